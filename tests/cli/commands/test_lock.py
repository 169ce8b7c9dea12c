"""txconsul lock: its requests, and its limits of time, with a fake clock."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.api_client import Client, Request, Response
from txconsul.cli.lock_session import Renewal, create_session, watch_lock
from txconsul.cli.locks import Clock, LockError, Mutex, Semaphore
from txconsul.net.http.agent_settings import ClientSettings
from txconsul.net.http.errors import TransportFailed

MUTEX = 3304740253564472344
SEMAPHORE = 16210313421097356768


def entry(key: str, flags: int, session: str = "", value: bytes = b"", index: int = 5) -> dict[str, Any]:
    """A key in the format of the API."""
    shown = {"Key": key, "Flags": flags, "Value": b64encode(value).decode(), "ModifyIndex": index}
    return {**shown, **({"Session": session} if session else {})}


def holders(*sessions: str, limit: int = 2) -> dict[str, Any]:
    """A semaphore's C{.lock}."""
    value = json.dumps({"Limit": limit, "Holders": dict.fromkeys(sessions, True)}).encode()
    return entry("p/.lock", SEMAPHORE, value=value)


class LockCase(SynchronousTestCase):
    """
    @ivar script: the answers to come, each with the request that it belongs to.
    @ivar waits: seconds that were waited.
    """

    def setUp(self) -> None:
        """A clock by which each request takes four seconds."""
        self.now = 0.0
        self.waits: list[float] = []
        self.script: list[tuple[str, Response | Exception]] = []
        self.clock = Clock(lambda: self.now, self.waits.append)

    def client(self, *script: tuple[str, Any]) -> Client:
        """An agent that expects these requests in this order. JSON answers have the index 9."""
        self.script = [
            (asked, one if isinstance(one, Response | Exception) else answer(json.dumps(one), X_Consul_Index="9"))
            for asked, one in script
        ]
        return Client(ClientSettings(), self._exchange)

    def _exchange(self, request: Request) -> Response:
        self.now += 4
        expected, found = self.script.pop(0)
        self.assertEqual(f"{request.method} {request.target}", expected)
        if isinstance(found, Exception):
            raise found
        return found

    def tearDown(self) -> None:
        """All expected requests have come."""
        self.assertEqual(self.script, [])


ABSENT = answer("", 404, X_Consul_Index="9")
READ = "GET /v1/kv/p/.lock?wait=15000ms"
ACQUIRE = f"PUT /v1/kv/p/.lock?acquire=s&flags={MUTEX}"


class MutexTests(LockCase):
    """L{Mutex}."""

    def acquire(self, client: Client, seconds: float | None = None) -> bool:
        """Acquire the lock. @return: whether it is held."""
        return Mutex("p").acquire(client, "s", seconds, self.clock)

    def test_free(self) -> None:
        """A free lock is acquired."""
        self.assertTrue(self.acquire(self.client((READ, answer("", 404)), (ACQUIRE, True))))

    def test_taken(self) -> None:
        """The command waits for a lock that is held."""
        client = self.client(
            (READ, [entry("p/.lock", MUTEX, "other")]),
            (f"{READ.replace('?', '?index=9&')}", [entry("p/.lock", MUTEX)]),
            (ACQUIRE, True),
        )
        self.assertTrue(self.acquire(client))

    def test_delayed(self) -> None:
        """During the lock delay, the command tries again after some time."""
        client = self.client(
            (READ, [entry("p/.lock", MUTEX)]),
            (ACQUIRE, False),
            ("GET /v1/kv/p/.lock", [entry("p/.lock", MUTEX)]),
            (READ, [entry("p/.lock", MUTEX)]),
            (ACQUIRE, True),
        )
        self.assertTrue(self.acquire(client))
        self.assertEqual(self.waits, [5])

    def test_raced(self) -> None:
        """If another session acquires the lock first, the command waits."""
        client = self.client(
            (READ, answer("", 404)),
            (ACQUIRE, False),
            ("GET /v1/kv/p/.lock", [entry("p/.lock", MUTEX, "other")]),
            (READ.replace("?", "?index=9&"), [entry("p/.lock", MUTEX, "s")]),
        )
        self.assertTrue(self.acquire(client))

    def test_timeOut(self) -> None:
        """With a time limit, each request waits for the rest of it. Then the lock is not acquired."""
        taken = [entry("p/.lock", MUTEX, "other")]
        client = self.client(
            ("GET /v1/kv/p/.lock?wait=6000ms", taken),
            ("GET /v1/kv/p/.lock?index=9&wait=2000ms", taken),
        )
        self.assertFalse(self.acquire(client, 6))

    def test_strange(self) -> None:
        """A key that is no lock is not changed, and an error of the agent is shown."""
        error = self.assertRaises(LockError, self.acquire, self.client((READ, [entry("p/.lock", SEMAPHORE)])))
        self.assertEqual(str(error), "Existing key does not match lock use")
        error = self.assertRaises(LockError, self.acquire, self.client((READ, answer("no", 403))))
        self.assertEqual(str(error), "failed to read lock: Unexpected response code: 403 (no)")
        client = self.client((READ, answer("", 404)), (ACQUIRE, answer("no", 403)))
        error = self.assertRaises(LockError, self.acquire, client)
        self.assertEqual(str(error), "failed to acquire lock: Unexpected response code: 403 (no)")

    def test_cleanUp(self) -> None:
        """The key is deleted, unless the lock is held or the key has changed."""
        read, delete = "GET /v1/kv/p/.lock", "DELETE /v1/kv/p/.lock?cas=5"
        for script, unused in (
            (((read, answer("", 404)),), True),
            (((read, [entry("p/.lock", MUTEX, "other")]),), False),
            (((read, [entry("p/.lock", MUTEX)]), (delete, True)), True),
            (((read, [entry("p/.lock", MUTEX)]), (delete, False)), False),
        ):
            self.assertEqual(Mutex("p").clean_up(self.client(*script)), unused)

    def test_release(self) -> None:
        """The key is released; the prefix is a clean path."""
        Mutex("p").release(self.client((f"PUT /v1/kv/p/.lock?flags={MUTEX}&release=s", True)), "s")
        self.assertEqual([Mutex(one).key for one in ("", "p/", "p//q")], [".lock", "p/.lock", "p/q/.lock"])


LIST = "GET /v1/kv/p?recurse=&wait=15000ms"
CONTEND = f"PUT /v1/kv/p/s?acquire=s&flags={SEMAPHORE}"
WRITE = f"PUT /v1/kv/p/.lock?cas=5&flags={SEMAPHORE}"


class SemaphoreTests(LockCase):
    """L{Semaphore}."""

    def acquire(self, *script: tuple[str, Any]) -> bool:
        """Acquire one of two slots. @return: whether it is held."""
        client = self.client((CONTEND, True), *script)
        return Semaphore("p", 2).acquire(client, "s", None, self.clock)

    def test_free(self) -> None:
        """The first holder writes the list."""
        own = entry("p/s", SEMAPHORE, "s")
        self.assertTrue(self.acquire((LIST, [own]), (WRITE.replace("cas=5", "cas=0"), True)))

    def test_dead(self) -> None:
        """Holders without a contender key do not count. After a lost check-and-set, the command tries again."""
        alive = [entry("p/s", SEMAPHORE, "s"), entry("p/b", SEMAPHORE, "b")]
        self.assertTrue(
            self.acquire(
                (LIST, [holders("a", "b"), *alive]),
                (WRITE, False),
                (LIST, alive),
                (WRITE.replace("cas=5", "cas=0"), True),
            )
        )

    def test_full(self) -> None:
        """The command waits for a free slot."""
        alive = [entry(f"p/{one}", SEMAPHORE, one) for one in "abs"]
        self.assertTrue(
            self.acquire(
                (LIST, [holders("a", "b"), *alive]),
                (LIST.replace("?", "?index=9&"), [holders("a"), *alive]),
                (WRITE, True),
            )
        )

    def test_conflicts(self) -> None:
        """Another limit, and a key that is no semaphore, are errors."""
        error = self.assertRaises(LockError, self.acquire, (LIST, [holders(limit=3)]))
        self.assertEqual(str(error), "semaphore limit conflict (lock: 3, local: 2)")
        error = self.assertRaises(LockError, self.acquire, (LIST, [entry("p/.lock", MUTEX)]))
        self.assertEqual(str(error), "Existing key does not match semaphore use")
        for value in (b"{", b"[]", b'{"Limit": "x", "Holders": {}}', b'{"Limit": 2}'):
            error = self.assertRaises(LockError, self.acquire, (LIST, [entry("p/.lock", SEMAPHORE, value=value)]))
            self.assertTrue(str(error).startswith("lock decoding failed: "))
        self.assertEqual(str(self.assertRaises(LockError, Semaphore, "", 2)), "missing prefix")

    def test_release(self) -> None:
        """A slot is released, with more tries after a lost check-and-set, and the contender key is deleted."""
        read = "GET /v1/kv/p/.lock"
        client = self.client(
            (read, [holders("s", "b")]),
            (WRITE, False),
            (read, [holders("s")]),
            (WRITE, True),
            ("DELETE /v1/kv/p/s", True),
        )
        Semaphore("p", 2).release(client, "s")

    def test_cleanUp(self) -> None:
        """The list is deleted when it is empty."""
        everything, delete = "GET /v1/kv/p?recurse=", "DELETE /v1/kv/p/.lock?cas=5"
        for script, unused in (
            (((everything, answer("", 404)),), True),
            (((everything, [holders("b"), entry("p/b", SEMAPHORE, "b")]),), False),
            (((everything, [holders("b")]), (delete, True)), True),
        ):
            self.assertEqual(Semaphore("p", 2).clean_up(self.client(*script)), unused)


class KeepingTests(LockCase):
    """The session, and the watch on the lock."""

    def test_session(self) -> None:
        """A session has a name and a time to live."""
        asked: list[bytes] = []

        def exchange(request: Request) -> Response:
            assert isinstance(request.body, bytes)
            asked.append(request.body)
            return answer('{"ID": "abc"}')

        self.assertEqual(create_session(Client(ClientSettings(), exchange), "n", Semaphore.session_settings), "abc")
        self.assertEqual(json.loads(asked[0]), {"Name": "n", "TTL": "15s", "Behavior": "delete", "NodeChecks": []})
        client = self.client(("PUT /v1/session/create", {}))
        self.assertRaises(LockError, create_session, client, "n", {})

    def until(self, count: int) -> Callable[[float], bool]:
        """A wait that returns true after so many calls."""

        def wait(seconds: float) -> bool:
            self.waits.append(seconds)
            self.now += seconds
            return len(self.waits) > count

        return wait

    def renewal(self, *responses: Any) -> Renewal:
        """For a session that was requested now."""
        script = [("PUT /v1/session/renew/s", response) for response in responses]
        return Renewal(self.client(*script), "s", self.now, self.clock.now)

    def test_renews(self) -> None:
        """A session is renewed half its TTL after the last successful request was sent, and soon after a failure."""
        renewal = self.renewal([], TransportFailed("EOF"), [])
        renewal.keep_alive(self.until(3))
        self.assertEqual((self.waits, renewal.seconds_left), ([7.5, 3.5, 1, 3.5], 7.5))

    def test_ended(self) -> None:
        """A session that has ended is not renewed again, and has no time left."""
        renewal = self.renewal(answer("", 404))
        renewal.keep_alive(self.until(9))
        self.assertEqual((self.waits, renewal.seconds_left), ([7.5], 0))

    def test_expiry(self) -> None:
        """Without a renewal, the session expires a TTL after it was requested."""
        self.assertTrue(self.renewal().wait_for_expiry(self.until(9)))
        self.assertEqual(self.waits, [15])
        self.assertFalse(self.renewal().wait_for_expiry(lambda _: True))

    def test_watches(self) -> None:
        """The lock is lost with its session, and after too many failed requests."""
        first, later = "GET /v1/kv/p/.lock?consistent=", "GET /v1/kv/p/.lock?consistent=&index=9"
        mine, broken = [entry("p/.lock", MUTEX, "s")], TransportFailed("EOF")
        for script, retries in (
            (((first, mine), (later, [entry("p/.lock", MUTEX)])), 3),
            (((first, mine), (later, ABSENT)), 3),
            (((first, mine), (later, answer("no leader", 500)), (first, broken)), 1),
            (((first, answer("no", 403)),), 3),
        ):
            self.assertTrue(watch_lock(self.client(*script), Mutex("p"), "s", retries, lambda _: False))
        self.assertFalse(watch_lock(self.client(), Mutex("p"), "s", 3, lambda _: True))

    def test_watchesSemaphore(self) -> None:
        """A slot is lost with its contender key."""
        first = "GET /v1/kv/p?consistent=&recurse="
        later = "GET /v1/kv/p?consistent=&index=9&recurse="
        script = ((first, [holders("s"), entry("p/s", SEMAPHORE, "s")]), (later, [holders("s")]))
        self.assertTrue(watch_lock(self.client(*script), Semaphore("p", 2), "s", 3, lambda _: False))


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

    def test_noAgent(self) -> None:
        """An error of the agent is shown."""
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

    def test_verbose(self) -> None:
        """C{-verbose} shows the keys."""
        for words, expected in (
            (["p"], "Setting up lock at path: p/.lock"),
            (["-n=2", "p"], "Setting up semaphore (limit 2) at prefix: p"),
        ):
            agent = FakeAgent({"GET /v1/agent/self": answer("{}"), "PUT /v1/session/create": answer("no", 500)})
            outcome = invoke("lock", "-verbose", *words, "x", agent=agent)
            self.assertEqual(outcome.out.decode().splitlines(), [expected, "Attempting lock acquisition"])
