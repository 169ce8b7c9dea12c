"""C{txconsul exec}."""

import json
import threading
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.exec_agent import ExecAgent, use_clock
from tests.cli.invoking import FakeAgent, Outcome, answer, invoke
from tests.waiting import DEADLINE_SECONDS
from txconsul.cli import sessions
from txconsul.net.http_client.agent_settings import ClientSettings


def run(agent: ExecAgent, *words: str, stdin: bytes = b"") -> Outcome:
    """Run the command, with short waits."""
    return invoke("exec", "-wait=30ms", "-wait-repl=0s", *words, agent=agent, stdin=stdin)  # type: ignore[arg-type]


class ExecTests(SynchronousTestCase):
    """Against an agent whose pool runs commands."""

    def setUp(self) -> None:
        self.clock = use_clock(self)

    def test_heldRequest(self) -> None:
        """
        A request that takes 25 seconds, as in an election, does not make C{exec} give up on an agent, before or after
        the agent's acknowledgement.
        """
        ack, end = {"n1/ack": b""}, {"n1/exit": b"0"}
        for steps in ((25, 2, ack, end), (ack, 25, 2, 2, end)):
            found = run(ExecAgent(*steps), "-wait=2s", "job")
            self.assertEqual((found.status, found.err), (0, ""))

    def test_renewalsOutlastTTL(self) -> None:
        """The session is still renewed after an outage that is longer than its TTL."""
        self.patch(sessions, "TTL_SECONDS", 0.015)
        statuses, renewed = [500] * 20 + [200] * 2, threading.Event()

        def renew(request):
            if not statuses:
                renewed.set()
            return answer('[{"ID": "s"}]', statuses.pop(0) if statuses else 200)

        agent = FakeAgent({"PUT /v1/session/create": answer('{"ID": "s"}'), "PUT /v1/session/renew/s": renew})
        session = sessions.ExecSession(SimpleNamespace(client=lambda: agent.connect(ClientSettings())))
        session.open({})
        self.addCleanup(session.end, "p")
        self.assertTrue(renewed.wait(DEADLINE_SECONDS))

    def test_silence(self) -> None:
        """The command ends after -wait if all agents have finished. It waits longer for a silent one, and names it."""
        run(ExecAgent({"n1/ack": b"", "n1/exit": b"0"}), "-wait=2s", "job")
        self.assertEqual(self.clock.seconds(), 2)
        found = run(ExecAgent({"n1/ack": b""}), "-wait=2s", "job")
        self.assertEqual((found.status, self.clock.seconds() - 2), (2, 19))
        self.assertEqual(found.err, "Error: n1 has stopped reporting. The command may still run there.\n")

    def test_prefixWithSlash(self) -> None:
        """A C{-prefix} with a trailing slash gives keys without an empty segment."""
        agent = ExecAgent({"n1/ack": b"", "n1/exit": b"0"})
        run(agent, "-prefix=_rexec/", "job")
        self.assertIn("/kv/_rexec/s-1/job", agent.bodies)
        self.assertEqual(agent.asked[-1], ("DELETE", "/kv/_rexec/s-1"))

    def test_exitAfterOutput(self) -> None:
        """
        C{exec} prints a node's output before its exit code, even if one response has both and lists the exit code
        first.
        """
        found = run(ExecAgent({"job": b"{}", "n1/ack": b"", "n1/exit": b"0", "n1/out/00000": b"a"}), "echo", "a")
        self.assertEqual(found.out.decode().splitlines()[:2], ["    n1: a", "==> n1: finished with exit code 0"])

    def test_shown(self) -> None:
        """
        C{exec} prints each line of output with its node's name, each exit code, and the number of finished nodes, and
        exits with 2 if a node failed. The session and the keys are deleted at the end.
        """
        agent = ExecAgent(
            {"job": b"{}", "n1/ack": b""},
            {"n1/out/00000": b"a\nb\n", "n2/ack": b""},
            {"n1/out/00001": b"", "n1/exit": b"0", "n2/exit": b"3"},
        )
        found = run(agent, "echo", "hi")
        self.assertEqual(
            (found.status, found.out.decode(), found.err),
            (
                2,
                "    n1: a\n    n1: b\n    n1:\n==> n1: finished with exit code 0\n==> n2: finished with exit code 3\n"
                "2 / 2 node(s) completed / acknowledged\n",
                "",
            ),
        )
        self.assertEqual(json.loads(agent.bodies["/kv/_rexec/s-1/job"][1]), {"Command": "echo hi", "Wait": 30_000_000})
        self.assertEqual(json.loads(agent.bodies["/event/fire/_rexec"][1]), {"Prefix": "_rexec", "Session": "s-1"})
        self.assertEqual(agent.asked[-2:], [("PUT", "/session/destroy/s-1"), ("DELETE", "/kv/_rexec/s-1")])

    def test_verbose(self) -> None:
        """
        C{exec -verbose} prints each step, acknowledgement and heartbeat. The exit status is 2 if the command does not
        finish on an agent.
        """
        found = run(ExecAgent({"n1/ack": b"", "n1/out/00000": b""}), "-verbose", "-node=n", "sleep 9")
        self.assertEqual(found.status, 2)
        self.assertEqual(
            found.out.decode().splitlines()[:-1],
            [
                "Created remote execution session: s-1",
                "Uploaded remote execution spec",
                "Fired remote execution event: e-1",
                "==> n1: acknowledged",
                "==> n1: heartbeat received",
                "0 / 1 node(s) completed / acknowledged",
            ],
        )

    def test_noAnswer(self) -> None:
        """If no agent answers, the command fails with a filter, and only warns without one."""
        for filters, status, start in (
            (("-node=n",), 2, "Error"),
            (("-service=s",), 2, "Error"),
            (("-service=s", "-tag=t"), 2, "Error"),
            ((), 0, "Warning"),
        ):
            found = run(ExecAgent(), *filters, "echo")
            self.assertEqual((found.status, found.out), (status, b"0 / 0 node(s) completed / acknowledged\n"))
            self.assertTrue(found.err.startswith(f"{start}: no agent has answered."), found.err)

    def test_kinds(self) -> None:
        """Without a shell, the arguments are sent one by one. A script comes from standard input."""
        agent = ExecAgent()
        self.assertEqual(run(agent, "-shell=false", "-prefix=p", "echo", "a b").status, 0)
        self.assertEqual(json.loads(agent.bodies["/kv/p/s-1/job"][1])["Args"], ["echo", "a b"])
        run(agent, "-", stdin=b"#!/bin/sh\n")
        self.assertEqual(json.loads(agent.bodies["/kv/_rexec/s-1/job"][1])["Script"], "IyEvYmluL3NoCg==")

    def test_oddKeys(self) -> None:
        """Unknown keys are reported and ignored."""
        found = run(ExecAgent({"n1/other": b"", "n1/exit": b"x", "ack": b""}), "echo")
        self.assertEqual(found.out, b"0 / 0 node(s) completed / acknowledged\n")
        self.assertEqual(
            sorted(found.err.splitlines()[:-1]),
            ["Failed to parse exit code 'x'", "Unknown key 'ack', ignoring.", "Unknown key 'n1/other', ignoring."],
        )

    def test_elsewhere(self) -> None:
        """In another datacenter, the session belongs to the node of a server there."""
        agent = ExecAgent()
        self.assertEqual(run(agent, "-datacenter=dc2", "echo").status, 0)
        wanted = json.loads(agent.bodies["/session/create"][1])
        self.assertEqual((wanted["Node"], wanted["Name"]), ("far", "Remote Exec via n1@dc1"))
        agent.servers = []
        found = run(agent, "-datacenter=dc2", "echo")
        self.assertEqual(found.err, "Failed to create session: Failed to find Consul server in remote datacenter\n")

    def test_refused(self) -> None:
        """
        Invalid arguments make C{exec} fail before any request. If the job's key cannot be acquired, the session is
        destroyed.
        """
        for words, said in (
            ((), "Must specify a command to execute\n\nUsage: txconsul exec"),
            (("-",), "Must specify a command to execute\n\nUsage: txconsul exec"),
            (("-shell=false", "-"), "Cannot configure -shell=false when reading from stdin\n"),
            (("-node=(", "x"), "Failed to compile node filter regexp: error parsing regexp"),
            (("-tag=x", "x"), "Cannot provide tag filter without service filter.\n"),
        ):
            agent = ExecAgent()
            found = run(agent, *words)
            self.assertEqual((found.status, found.out, agent.asked), (1, b"", []), words)
            self.assertTrue(found.err.startswith(said), found.err)
        agent = ExecAgent()
        agent.acquired = False
        found = run(agent, "echo")
        self.assertEqual(found.err, "Failed to create job file: failed to acquire key _rexec/s-1/job\n")
        self.assertIn(("PUT", "/session/destroy/s-1"), agent.asked)
