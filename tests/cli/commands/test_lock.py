"""txconsul lock: where it differs from the Python client, whose locks are tested in C{tests.client}."""

import json
from base64 import b64encode
from functools import partial
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.waiting import DEADLINE_SECONDS
from txconsul.cli.commands import lock as lock_command
from txconsul.cli.locks import command_lock
from txconsul.client import locks
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed

MUTEX = 3304740253564472344
SEMAPHORE = 16210313421097356768
READ, LIST = "GET /v1/kv/p/.lock?consistent=", "GET /v1/kv/p/?consistent=&recurse="
CREATE, TXN, DESTROY = "PUT /v1/session/create", "PUT /v1/txn", "PUT /v1/session/destroy/s"
RELEASE, DELETE = f"PUT /v1/kv/p/.lock?flags={MUTEX}&release=s", "DELETE /v1/kv/p/.lock?cas=5"
ABSENT, REFUSED, NO_LEADER = (404, ""), (403, "no"), (500, "no leader")


def entry(flags, session="", value=b"", key="p/.lock"):
    """A key in the format of the API."""
    indexes = {"CreateIndex": 5, "ModifyIndex": 5, "LockIndex": 1}
    return {"Key": key, "Flags": flags, "Session": session, "Value": b64encode(value).decode(), **indexes}


def responding(*responses):
    """A function that gives these responses in turn, and then repeats the last: JSON, status and text, or an error."""
    left = list(responses)

    def respond(request):
        one = left.pop(0) if len(left) > 1 else left[0]
        if isinstance(one, Exception):
            raise one
        status, text = one if isinstance(one, tuple) else (200, json.dumps(one))
        return answer(text, status, X_Consul_Index="0")

    return respond


def agent_with(changes):
    """An agent at which the lock and the semaphore are free. A change is a list of responses."""
    usual = {"GET /v1/agent/self": {}, CREATE: {"ID": "s"}, READ: ABSENT, LIST: ABSENT, "DELETE /v1/kv/p/s": True}
    usual |= {TXN: {"Results": [{"KV": {"ModifyIndex": 5}}]}, RELEASE: True, DELETE: True, DESTROY: True}
    responses = {request: [one] for request, one in usual.items()} | changes
    return FakeAgent({request: responding(*many) for request, many in responses.items()})


def lock_at(agent, limit):
    """The command's lock or semaphore, with the prefix C{p}."""
    return command_lock(SimpleNamespace(client=partial(agent.connect, ClientSettings())), "p", limit)


def sent(agent):
    """The agent's requests."""
    return [f"{request.method} {request.target}" for request in agent.requests]


class LockTests(SynchronousTestCase):
    """The lock without the command's program."""

    def acquired(self, agent, limit=1, seconds=0.0, retries=0):
        self.patch(locks, "RETRY_SECONDS", 0)
        lock = lock_at(agent, limit)
        self.addCleanup(lock.release)
        self.assertTrue(lock.acquire("name", seconds, retries))
        return lock

    @slow
    def test_errors(self):
        """An error ends the command at once with Consul's message, also without a leader. No session is left."""
        denied = (409, json.dumps({"Errors": [{"What": "Permission denied"}]}))
        other_limit = entry(SEMAPHORE, value=b'{"Limit": 3, "Holders": {}}')
        for limit, request, response, text in (
            (1, READ, [entry(SEMAPHORE)], "Existing key does not match lock use"),
            (1, READ, NO_LEADER, "failed to read lock: Unexpected response code: 500 (no leader)"),
            (1, TXN, denied, "failed to acquire lock: Unexpected response code: 403 (Permission denied)"),
            (1, TXN, TransportFailed("EOF"), 'failed to acquire lock: Put "http://127.0.0.1:8500/v1/txn": EOF'),
            (2, LIST, [entry(MUTEX)], "Existing key does not match semaphore use"),
            (2, LIST, [other_limit], "semaphore limit conflict (lock: 3, local: 2)"),
            (2, LIST, [entry(SEMAPHORE, value=b'{"Limit": 2}')], "lock decoding failed: 'Holders'"),
            (2, LIST, REFUSED, "failed to read prefix: Unexpected response code: 403 (no)"),
            (2, TXN, denied, "failed to make contender entry: Unexpected response code: 403 (Permission denied)"),
        ):
            agent = agent_with({request: [response]})
            outcome = invoke("lock", f"-n={limit}", "p", "x", agent=agent)
            self.assertEqual((outcome.status, outcome.err), (1, f"Lock acquisition failed: {text}\n"))
            self.assertEqual(sent(agent)[-1], DESTROY)

    def test_sessions(self):
        """
        A lock's session has a lock delay of 15 seconds and releases its key. A semaphore's session has no delay and no
        node checks, and deletes its key.
        """
        for limit, fields in (
            (1, {"LockDelay": "15000ms", "Behavior": "release"}),
            (2, {"LockDelay": "0ms", "Behavior": "delete", "NodeChecks": []}),
        ):
            self.acquired(agent := agent_with({}), limit)
            self.assertEqual(json.loads(agent.bodies[0]), {"Name": "name", "TTL": "15000ms", **fields})

    def test_shortTimeout(self):
        """A free lock is acquired however short the time limit is. One that is held is not."""
        self.acquired(agent_with({}), seconds=1e-9)
        outcome = invoke("lock", "-timeout=1ns", "p", "x", agent=agent_with({READ: [[entry(MUTEX, "other")]]}))
        self.assertEqual((outcome.status, outcome.err), (1, "Shutdown triggered or timeout during lock acquisition\n"))

    def test_lost(self):
        """
        A lock is reported as lost when its key loses the session or is deleted, when a read is refused, or when more
        reads fail in a row than the retries allow. C{is_held} stays true.
        """
        mine = [entry(MUTEX, "s")]
        for retries, reads in (
            (3, [mine, [entry(MUTEX)]]),
            (3, [mine, ABSENT]),
            (3, [REFUSED]),
            (1, [NO_LEADER, mine, NO_LEADER, TransportFailed("EOF")]),
        ):
            agent = agent_with({READ: [ABSENT, *reads]})
            lock = self.acquired(agent, retries=retries)
            self.assertTrue(lock.lost.wait(DEADLINE_SECONDS))
            self.assertEqual((sent(agent).count(READ), lock.is_held), (1 + len(reads), True))

    def test_failedRelease(self):
        """If releasing the lock fails, the error is returned, and the session is still destroyed."""
        agent = agent_with({RELEASE: [REFUSED]})
        error = self.acquired(agent).release()
        self.assertEqual(str(error), "failed to release lock: Unexpected response code: 403 (no)")
        self.assertIn(DESTROY, sent(agent))

    def test_cleanUp(self):
        """
        C{clean_up} deletes the key of a lock or semaphore without holders. The result is false if there is a holder, or
        if the key has changed meanwhile.
        """
        holders = entry(SEMAPHORE, value=b'{"Limit": 2, "Holders": {"b": true}}')
        for limit, found, deleted, is_unused in (
            (1, ABSENT, None, True),
            (1, [entry(MUTEX, "other")], None, False),
            (1, [entry(MUTEX)], True, True),
            (1, [entry(MUTEX)], False, False),
            (2, ABSENT, None, True),
            (2, [holders, entry(SEMAPHORE, "b", key="p/b")], None, False),
            (2, [holders], True, True),
        ):
            agent = agent_with({READ: [found], LIST: [found], DELETE: [deleted]})
            self.assertEqual(lock_at(agent, limit).clean_up(), is_unused)
            self.assertEqual(DELETE in sent(agent), deleted is not None)


class CommandTests(SynchronousTestCase):
    """The command's arguments."""

    def test_mistakes(self) -> None:
        """Wrong arguments are reported before the first request."""
        for words, text in (
            (["-n=0", "p", "x"], "Lock holder limit must be positive"),
            (["p"], "Key prefix and child command must be specified"),
            (["-timeout=-1s", "p", "x"], "Timeout must be positive"),
            (["-try=-1s", "p", "x"], "Timeout must be positive"),
            (["-monitor-retry=-1", "p", "x"], "Number for 'monitor-retry' must be >= 0"),
        ):
            outcome = invoke("lock", *words)
            self.assertEqual((outcome.status, outcome.out, outcome.err), (1, b"", text + "\n"))

    def test_missingNode(self) -> None:
        """A session that is refused for its node gets advice, which depends on whether a datacenter was named."""
        refusal = (500, "apply failed: Missing node registration")
        for flags, query, advice in ([], "", "not registered yet"), (["-datacenter=dc2"], "?dc=dc2", "machine of dc2"):
            agent = agent_with({f"GET /v1/agent/self{query}": [{}], f"{CREATE}{query}": [refusal]})
            outcome = invoke("lock", *flags, "p", "x", agent=agent)
            self.assertEqual(outcome.status, 1)
            self.assertIn(advice, outcome.err)

    def test_noAgent(self) -> None:
        """
        C{lock} fails with the cause if the agent refuses its first request or the session, or if a semaphore's prefix
        is empty.
        """
        agent = FakeAgent({"GET /v1/agent/self": answer("no", 403)})
        outcome = invoke("lock", "p", "x", agent=agent)
        expected = "Error querying Consul agent: Unexpected response code: 403 (no)\n"
        self.assertEqual((outcome.status, outcome.err), (1, expected))
        agent = FakeAgent({"GET /v1/agent/self": answer("{}"), "PUT /v1/session/create": answer("no leader", 500)})
        outcome = invoke("lock", "p", "x", agent=agent)
        expected = "Lock acquisition failed: failed to create session: Unexpected response code: 500 (no leader)\n"
        self.assertEqual((outcome.status, outcome.err), (1, expected))
        outcome = invoke("lock", "-n=2", "/", "x", agent=FakeAgent({"GET /v1/agent/self": answer("{}")}))
        self.assertEqual((outcome.status, outcome.err), (1, "Lock setup failed: missing prefix\n"))

    def test_wordsOfProgram(self) -> None:
        """The program gets all words behind its name. Dashes before that name are dropped."""
        programs = []
        self.patch(lock_command, "_run_locked", lambda call, lock, name, words, _: programs.append(words))
        for line in ("p dump -h db -- -n", "p -- dump -h db -- -n", "-- p dump -h db -- -n"):
            invoke("lock", *line.split(), agent=agent_with({}))
        self.assertEqual(programs, [["dump", "-h", "db", "--", "-n"]] * 3)

    def test_verbose(self) -> None:
        """C{lock -verbose} prints the path of the lock or semaphore, and that it tries to acquire it."""
        for words, expected in (
            (["p"], "Setting up lock at path: p/.lock"),
            (["-n=2", "p"], "Setting up semaphore (limit 2) at prefix: p"),
        ):
            agent = FakeAgent({"GET /v1/agent/self": answer("{}"), "PUT /v1/session/create": answer("no", 500)})
            outcome = invoke("lock", "-verbose", *words, "x", agent=agent)
            self.assertEqual(outcome.out.decode().splitlines(), [expected, "Attempting lock acquisition"])
