"""Each command that runs or waits for something either finishes its work, or fails and says why."""

import json
import re
import signal
from dataclasses import dataclass
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.exec_agent import ExecAgent, use_clock
from tests.cli.invoking import answer, invoke
from tests.waiting import DEADLINE_SECONDS
from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.cli.commands import watch
from txconsul.cli.interrupts import Interrupted
from txconsul.client import locks
from txconsul.net.http_client.errors import TransportFailed


def reset(*_):
    raise TransportFailed("connection reset")


class BrokenBody:
    read = read1 = reset


#: What a request gets, and a pattern for what the command must say about it.
INTERRUPTIONS = {
    "election": (lambda: answer("No cluster leader", 500), "No cluster leader"),
    "lost agent": (reset, "connection reset"),
    "lost agent within a response": (lambda: APIResponse(200, {}, BrokenBody()), "connection reset"),
    "refusal": (lambda: answer("Permission denied", 403), "Permission denied"),
    "lost session": (lambda: answer("", 404, X_Consul_Index="9"), "deleted|has ended"),
}


@dataclass
class Row:
    """
    A command, and where it is interrupted.

    @ivar request: how the requests start that are interrupted.
    @ivar after: how many of them succeed before.
    @ivar has_session: they read the keys of a session.
    @ivar has_body: their responses have a body.
    """

    line: str
    request: str
    after: int = 0
    has_session: bool = False
    has_body: bool = True

    def can_have(self, interruption):
        return {"lost session": self.has_session, "lost agent within a response": self.has_body}.get(interruption, True)


LONG_JOB = f"-shell=false p sleep {DEADLINE_SECONDS}"
TABLE = [
    Row(f"lock {LONG_JOB}", "PUT /v1/session/create"),
    Row(f"lock {LONG_JOB}", "PUT /v1/txn"),
    Row(f"lock {LONG_JOB}", "GET /v1/kv/p/", after=1, has_session=True),
    Row(f"lock -child-exit-code {LONG_JOB}", "GET /v1/kv/p/", after=1, has_session=True),
    Row(f"lock -n=2 {LONG_JOB}", "GET /v1/kv/p/", after=1, has_session=True),
    Row("exec job", "PUT /v1/session/create"),
    Row("exec job", "PUT /v1/kv/"),
    Row("exec job", "PUT /v1/event/"),
    *(Row("exec job", "GET /v1/kv/_rexec/s-1/?", after, has_session=True) for after in range(3)),
    Row("exec job", "GET /v1/kv/_rexec/s-1/n1/out", has_session=True),
    Row("exec job", "GET /v1/kv/_rexec/s-1/n1/exit", has_session=True),
    Row("watch -type=nodes", "GET /v1/status/leader"),
    Row("reload", "PUT /v1/agent/reload", has_body=False),
    Row("leave", "PUT /v1/agent/leave", has_body=False),
    Row("snapshot save FILE", "GET /v1/snapshot"),
    Row("snapshot restore FILE", "PUT /v1/snapshot"),
    Row("keyring -list", "GET /v1/operator/keyring"),
    Row("keyring -install=a", "POST /v1/operator/keyring"),
    Row("keyring -use=a", "PUT /v1/operator/keyring"),
    Row("keyring -remove=a", "DELETE /v1/operator/keyring"),
    Row("migrate check", "GET /v1/snapshot"),
    *(Row("kv import -", "PUT /v1/", after) for after in range(2)),
]


class InterruptingAgent:
    """Responds normally, except to a number of a row's requests. So the command can still clean up."""

    def __init__(self, row, interrupt, times):
        self.row, self.interrupt, self.times = row, interrupt, times
        self.count = 0
        self.jobs = ExecAgent({"n1/ack": b""}, {"n1/out/00000": b"output"}, {"n1/exit": b"0"})
        self.is_released = False

    def connect(self, settings):
        return APIClient(settings, self.exchange)

    def exchange(self, request):
        line = f"{request.method} {request.target}"
        self.is_released |= "release=" in line or line.startswith("DELETE /v1/kv")
        if line.startswith(self.row.request) and not self.is_released:
            self.count += 1
            if 0 < self.count - self.row.after <= self.times:
                return self.interrupt()
        if line.startswith("GET /v1/kv/p/"):
            return answer("", 404, X_Consul_Index="1")
        if line == "PUT /v1/txn":
            return answer('{"Results": [{"KV": {"ModifyIndex": 5}}]}')
        return self.jobs.exchange(request)


@slow
class InterruptionTests(SynchronousTestCase):
    def setUp(self):
        use_clock(self)
        self.patch(locks, "RETRY_SECONDS", 0)
        self.file = Path(self.mktemp())
        self.file.touch()

    def interrupted(self, row, interrupt, times=1000):
        words = [str(self.file) if word == "FILE" else word for word in row.line.split()]
        keys = json.dumps([{"key": f"k{number}"} for number in range(70)]).encode()
        return invoke(*words, agent=InterruptingAgent(row, interrupt, times), stdin=keys)

    @slow
    def test_lasting(self):
        """Each listed command exits with 1 and prints the cause if one of its requests keeps failing."""
        wrong = []
        for row in TABLE:
            for name, (interrupt, cause) in INTERRUPTIONS.items():
                if row.can_have(name):
                    outcome = self.interrupted(row, interrupt)
                    if outcome.status != 1 or not re.search(cause, outcome.err):
                        wrong.append(f"{row}, {name}: {outcome.status} {outcome.err!r}")
        self.assertFalse(wrong, "\n".join(wrong))

    def test_execContinues(self):
        """After ten seconds without a leader or without its agent, C{exec} still shows all results."""
        for row in TABLE:
            if row.line.startswith("exec") and row.has_session:
                for name in ("election", "lost agent"):
                    outcome = self.interrupted(row, INTERRUPTIONS[name][0], times=10)
                    self.assertEqual((outcome.status, outcome.err), (0, ""), (row, name))
                    self.assertIn(b"n1: output\n==> n1: finished with exit code 0\n1 / 1", outcome.out)

    def test_watchContinues(self):
        """C{watch} names the cause and tries again, until a signal ends it."""
        pauses = []

        def pause(seconds):
            pauses.append(seconds)
            if len(pauses) % 3 == 0:
                raise Interrupted(signal.SIGTERM)

        self.patch(watch, "sleep", pause)
        for name in INTERRUPTIONS.keys() - {"lost session"}:
            interrupt, cause = INTERRUPTIONS[name]
            outcome = self.interrupted(Row("watch -type=nodes true", "GET /v1/catalog"), interrupt)
            self.assertEqual(outcome.err.count(cause), 3, outcome)
