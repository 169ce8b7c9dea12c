"""Checks within containers, by a daemon that a test plays."""

import json
import os
from typing import Any

from twisted.internet.defer import Deferred, succeed
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.checks.peers import PeerCase
from txconsul.agent.checks.docker import DEFAULT_HOST, DockerCheck, daemon_of
from txconsul.errors import InvalidRequest
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult


def answer(status: int, body: Any) -> bytes:
    """A response of the daemon."""
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    return b"HTTP/1.1 %d Word\r\nContent-Length: %d\r\n\r\n%b" % (status, len(data), data)


class Answered:
    """A network on which every connection is a transport to look into."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.protocols: list[Any] = []
        self.dialled: list[str] = []

    def connect(self, description: str, factory: Any) -> Deferred[Any]:
        """Connect immediately."""
        self.dialled.append(description)
        protocol = factory.buildProtocol(None)
        protocol.makeConnection(StringTransport())
        self.protocols.append(protocol)
        return succeed(protocol)


class DaemonTests(SynchronousTestCase):
    """The address of the Docker daemon."""

    def test_hosts(self) -> None:
        """
        The Docker host may be a socket file or a TCP address, with an optional path prefix and the default port 2375.
        Other forms are refused.
        """
        self.assertEqual(daemon_of(DEFAULT_HOST).target.description(), "unix:path=/var/run/docker.sock")
        daemon = daemon_of("tcp://10.0.0.1:2376/docker/")
        self.assertEqual((daemon.target.host, daemon.target.port, daemon.base), ("10.0.0.1", 2376, "/docker"))
        self.assertEqual(daemon_of("tcp://box").target.port, 2375)
        for host in ("box", "", "npipe:////./pipe/docker", "unix://", "tcp://h:x"):
            error = self.assertRaises(InvalidRequest, daemon_of, host)
            self.assertIn(f"unable to parse docker host `{host}`", str(error))


class DockerTests(SynchronousTestCase):
    """The three questions."""

    def setUp(self) -> None:
        """A container."""
        self.network = Answered()
        daemon = daemon_of("tcp://box:1/v1")
        self.check = DockerCheck(self.network, daemon, "web/1", ("check", "-x"), 30.0, 6)  # type: ignore[arg-type]

    def next(self, data: bytes, closes: bool = False) -> bytes:
        """Respond to the last request. @return: the request."""
        protocol = self.network.protocols[-1]
        asked: bytes = protocol.transport.value()
        protocol.dataReceived(data)
        if closes:
            protocol.connectionLost()
        return asked

    def output(self, found: Any) -> str:
        """The output of a critical result."""
        result = self.successResultOf(found)
        self.assertEqual(result.status, CRITICAL)
        return str(result.output)

    def test_runs(self) -> None:
        """A command is created and started. Its exit code has the same meaning as a script's."""
        for code, status in ((0, PASSING), (1, WARNING), (2, CRITICAL)):
            found = self.check.run()
            asked = self.next(answer(201, {"Id": "e1"}))
            head, _, body = asked.partition(b"\r\n\r\n")
            self.assertTrue(head.startswith(b"POST /v1/containers/web%2F1/exec HTTP/1.1\r\nHost: box:1\r\n"), head)
            self.assertEqual(json.loads(body)["Cmd"], ["check", "-x"])
            raw = b"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\nso it is"
            asked = self.next(raw, closes=True)
            self.assertTrue(asked.startswith(b"POST /v1/exec/e1/start "), asked)
            self.next(answer(200, {"ID": "e1", "Running": True, "ExitCode": None}))
            self.network.clock.advance(0.1)
            asked = self.next(answer(200, {"ID": "e1", "Running": False, "ExitCode": code}))
            self.assertTrue(asked.startswith(b"GET /v1/exec/e1/json "), asked)
            output = "Captured 6 of 8 bytes\n...\n it is"
            self.assertEqual(self.successResultOf(found), CheckResult(status=status, output=output))

    def test_refused(self) -> None:
        """Errors of the daemon are critical, with the reason."""
        for status, text in (
            (404, "create exec failed for unknown container web/1"),
            (409, "create exec failed since container web/1 is paused or stopped"),
            (500, 'create exec failed for container web/1 with status 500: "oh"'),
        ):
            found = self.check.run()
            self.next(answer(status, "oh"))
            self.assertEqual(self.output(found), text)
        found = self.check.run()
        self.next(answer(201, b"{"))
        self.assertIn("create exec response for container web/1 cannot be parsed: ", self.output(found))
        for status, text in (
            (404, "start exec failed for container web/1: invalid exec id e1"),
            (409, "start exec failed since container web/1 is paused or stopped"),
            (500, 'start exec failed for container web/1 with status 500: "oh"'),
        ):
            found = self.check.run()
            self.next(answer(201, {"Id": "e1"}))
            self.next(answer(status, "oh"))
            self.assertEqual(self.output(found), text)
        found = self.check.run()
        self.next(answer(201, {"Id": "e1"}))
        self.next(answer(200, b""))
        self.next(answer(404, "oh"))
        self.assertEqual(self.output(found), "inspect exec failed for container web/1: invalid exec id e1")

    def test_lost(self) -> None:
        """
        A Docker check is critical, with the reason, if the daemon closes the connection or does not respond in time.
        """
        found = self.check.run()
        self.network.protocols[-1].connectionLost()
        self.assertEqual(self.output(found), "create exec failed for container web/1: EOF")
        found = self.check.run()
        self.network.clock.advance(30)
        self.assertEqual(self.output(found), "Timed out (30s) running check")


@slow
class HangingTests(SynchronousTestCase):
    """Programs that outlast the timeout."""

    def setUp(self) -> None:
        self.network = Answered()
        self.check = DockerCheck(self.network, daemon_of("tcp://box:1"), "web", ("check",), 1.0, 64)
        #: For each started program, the status and the body of the response to an inspection.
        self.programs: list[tuple[int, Any]] = []
        self.hangs, self.start_status = True, 200

    def respond(self, protocol: Any) -> None:
        path = protocol.transport.value().split()[1].decode()
        if path.endswith("/exec"):
            protocol.dataReceived(answer(201, {"Id": str(len(self.programs))}))
        elif path.endswith("/json"):
            protocol.dataReceived(answer(*self.programs[int(path.split("/")[2])]))
        elif self.start_status != 200:
            protocol.dataReceived(answer(self.start_status, "no"))
        else:
            self.programs.append((200, {"Running": self.hangs, "ExitCode": 0}))
            if not self.hangs:
                protocol.dataReceived(answer(200, b""))

    def run_for(self, seconds: int) -> CheckResult:
        """Run the check once a second, and return the last result."""
        for _ in range(seconds):
            running = self.check.run()
            while self.network.protocols:
                self.respond(self.network.protocols.pop())
            self.network.clock.advance(1)
            result = self.successResultOf(running)
        return result

    def test_pauses(self) -> None:
        """After three hanging programs, each further one starts after a pause that doubles from one minute."""
        counts = [self.run_for(seconds) and len(self.programs) for seconds in (3, 60, 1, 120, 1, 240, 1)]
        self.assertEqual(counts, [3, 3, 4, 4, 5, 5, 6])

    def test_longestPause(self) -> None:
        """After a hang of two hours, the next program starts within ten minutes."""
        self.run_with_breaks(minutes=120)
        self.hangs = False
        self.assertEqual(self.run_with_breaks(minutes=11).status, PASSING)

    def test_rememberedPrograms(self) -> None:
        """A long hang does not make the check remember ever more programs."""
        self.assertIn("10 or more programs", self.run_with_breaks(minutes=120).output)

    def run_with_breaks(self, minutes: int) -> CheckResult:
        """Run the check once a minute, and return its last result."""
        for _ in range(minutes):
            self.network.clock.advance(59)
            result = self.run_for(1)
        return result

    def test_output(self) -> None:
        """During a pause the check is critical, and says why."""
        result = self.run_for(4)
        self.assertEqual(result.status, CRITICAL)
        self.assertIn("3 programs of earlier runs still hang in container web", result.output)

    def test_ended(self) -> None:
        """One more program starts when one ends or Docker forgets it, but not when Docker fails."""
        self.run_for(5)
        for number, (state, started) in enumerate([((200, {"Running": False}), 4), ((404, ""), 5), ((500, ""), 5)]):
            self.programs[number] = state
            self.run_for(5)
            self.assertEqual(len(self.programs), started)

    def test_finishedRun(self) -> None:
        """A finished run resets the count and the pause, although the earlier programs still hang."""
        self.run_for(70)
        self.hangs = False
        self.assertEqual(self.run_for(120).status, PASSING)
        self.hangs, before = True, len(self.programs)
        self.run_for(64)
        self.assertEqual(len(self.programs), before + 4)

    def test_refusedStarts(self) -> None:
        """Programs that Docker refuses to start do not count."""
        self.start_status = 500
        self.run_for(5)
        self.hangs, self.start_status = False, 200
        self.assertEqual(self.run_for(1).status, PASSING)


class Daemon(Protocol):
    """Responds that there is no container."""

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        self.transport.write(answer(404, b""))


class SocketTests(PeerCase):
    """By a socket file."""

    async def test_socket(self) -> None:
        """The daemon of C{DOCKER_HOST} is used. If it does not run, the output has the reason."""
        path = os.path.relpath(self.mktemp())
        missing = await DockerCheck(self.network, daemon_of(f"unix://{path}"), "web", ("true",), 10.0, 64).run()
        self.assertEqual(missing.status, CRITICAL)
        self.assertIn(f"create exec failed for container web: dial unix {path}: ", missing.output)
        port = await self.network.listen(f"unix:{path}", Factory.forProtocol(Daemon))
        self.addCleanup(port.stopListening)
        result = await DockerCheck(self.network, daemon_of(f"unix://{path}"), "web", ("true",), 10.0, 64).run()
        self.assertEqual(result.output, "create exec failed for unknown container web")
        await self.settled()
