"""
Agents as processes of their own, for tests: each has a directory, listens on a Unix socket in it, and is always killed.

Whoever waits here waits for something to happen, with a deadline: a line of the log, the end of the process, an answer.
"""

import contextlib
import http.client
import json
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from twisted.trial.unittest import SynchronousTestCase

from tests.real.forking import ForkedProgram
from tests.waiting import DEADLINE_SECONDS, may_block, pauses
from txconsul.system import IS_LINUX

#: The log line of a server that accepts requests.
ESTABLISHED = "Leadership is established"
#: What a listener logs.
LISTENING = "Listening for HTTP on"

#: Settings with which no member is taken for failed because it gets no CPU for ten seconds. A dead one is after 15.
PATIENT_GOSSIP = {"gossip_lan": {"suspicion_mult": 15}}

ROOT = Path(__file__).resolve().parent.parent.parent
COMMAND = (sys.executable, "-m", "txconsul")
AGENT = (*COMMAND, "agent")
TWIST = (sys.executable, "-c", "import sys; from twisted.application.twist._twist import Twist; Twist.main()")
TWISTD = (sys.executable, "-c", "from twisted.scripts.twistd import run; run()")


def environment(**more: str) -> dict[str, str]:
    """This process's environment, with the tested txconsul first on the path, and nothing that aims at an agent."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("CONSUL_", "NOTIFY_"))}
    path = os.pathsep.join(filter(None, [str(ROOT), kept.get("TXCONSUL_TEST_SITE")]))  # see script/without-linux
    return {**kept, "PYTHONPATH": path, "PYTHONUNBUFFERED": "1", **more}


def _loopback_addresses() -> Iterator[str]:
    """
    Addresses of a loopback network that no other running test process uses: a name bound in the abstract namespace
    reserves it. They begin at a place that depends on the process, as agents of a killed test run may still listen.
    """
    for network in range(110, 250):
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0txconsul-tests-{network}")
        except OSError:
            reservation.close()
            continue
        with reservation:
            for number in count(os.getpid() * 250):
                yield f"127.{network}.{number // 250 % 250}.{1 + number % 250}"
    raise AssertionError("no loopback network is free")


_HOSTS = _loopback_addresses()


def own_address() -> tuple[str, int]:
    """A loopback address that no other test uses, and a free port there."""
    host = next(_HOSTS)
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((host, 0))
        return host, probe.getsockname()[1]


class Answer(NamedTuple):
    """@ivar headers: lower-case names."""

    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        """The body, decoded."""
        return json.loads(self.body)

    @property
    def index(self) -> int:
        """C{X-Consul-Index}."""
        return int(self.headers["x-consul-index"])


def until[T](look: Callable[[], T], complaint: Callable[[], str], seconds: float = DEADLINE_SECONDS) -> T:
    """
    Call a function until it returns something. A connection error or an invalid answer counts as nothing yet.

    @param complaint: the text of the error if nothing comes.
    @return: what the function returned.
    @raise AssertionError: nothing comes in time.
    """
    may_block()
    end = time.monotonic() + seconds
    for pause in pauses():
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            if found := look():
                return found
        if time.monotonic() > end:
            break
        select.select([], [], [], pause)
    raise AssertionError(f"after {seconds:g} s: {complaint()}")


def fetch(
    host: str,
    port: int,
    method: str,
    path: str,
    body: bytes | str | None = None,
    timeout: float = DEADLINE_SECONDS,
    headers: Mapping[str, str] = {},
) -> Answer:
    """
    Send one request on its own connection.

    @raise OSError: there was no answer.
    """
    connection = http.client.HTTPConnection(host, port, timeout=timeout)
    try:
        return _asked(connection, method, path, body, dict(headers))
    except http.client.HTTPException as error:
        raise ConnectionError(f"{host}:{port} broke off: {error!r}") from error


def fetch_from_socket(
    socket_path: str,
    method: str,
    path: str,
    body: bytes | str | None = None,
    timeout: float = DEADLINE_SECONDS,
    headers: Mapping[str, str] = {},
) -> Answer:
    """Send one request to a Unix socket, on its own connection."""
    return _asked(_UnixConnection(socket_path, timeout), method, path, body, dict(headers))


def _asked(
    connection: http.client.HTTPConnection, method: str, path: str, body: bytes | str | None, headers: dict[str, str]
) -> Answer:
    may_block()
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        names = {name.lower(): value for name, value in response.getheaders()}
        return Answer(response.status, names, response.read())
    finally:
        connection.close()


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


@contextlib.contextmanager
def _usual_signals() -> Iterator[None]:
    """
    No program that is started meanwhile ignores signals because the tests do, as behind C{nohup} or in the background
    of a script: one that is handled here has its default there.
    """
    ignored = [one for one in (signal.SIGINT, signal.SIGHUP, signal.SIGQUIT) if signal.getsignal(one) is signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda *_: None)
    try:
        yield
    finally:
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)


class Process:
    """
    One run of a program, with its output. Ours are forked (L{tests.real.forking}), unless C{more} is given.

    @ivar lines: the output so far, standard output and error together.
    """

    def __init__(
        self, arguments: Sequence[str], *, cwd: str, env: Mapping[str, str], network: str = "", **more: Any
    ) -> None:
        """
        @param network: the path of a network namespace, for a forked program.
        @param more: for L{subprocess.Popen}.
        """
        self.lines: list[str] = []
        self._ended = False
        self._news = threading.Condition()
        self.popen: ForkedProgram | subprocess.Popen[bytes]
        with _usual_signals():
            if tuple(arguments[:3]) in (COMMAND, TWIST) and not more and IS_LINUX:
                program = "twist" if arguments[1] == "-c" else "txconsul"
                self.popen = ForkedProgram((program, *arguments[3:]), cwd=cwd, env=env, network=network)
            else:
                assert not network, "only a forked program enters a namespace"
                self.popen = subprocess.Popen(
                    arguments,
                    cwd=cwd,
                    env=env,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    **more,
                )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.popen.stdout is not None
        for line in self.popen.stdout:
            with self._news:
                self.lines.append(line.decode("utf-8", "replace").rstrip("\n"))
                self._news.notify_all()
        with self._news:
            self._ended = True
            self._news.notify_all()

    @property
    def output(self) -> str:
        """All lines."""
        return "\n".join(self.lines)

    def wait_for(self, pattern: str, seconds: float = DEADLINE_SECONDS, times: int = 1) -> str:
        """
        Wait for a line with this pattern, or for the second one, and so on, and return it.

        @raise AssertionError: it does not come, or the process ended without it.
        """
        may_block()
        until, seen = time.monotonic() + seconds, 0
        with self._news:
            while True:
                for line in self.lines[seen:]:
                    if re.search(pattern, line):
                        times -= 1
                        if not times:
                            return line
                seen = len(self.lines)
                left = until - time.monotonic()
                if self._ended or not self._news.wait(max(left, 0.0)):
                    raise AssertionError(f"no line {pattern!r} from the process:\n{self.output}")

    def wait(self, seconds: float = DEADLINE_SECONDS) -> int:
        """
        Wait for the end and the complete output, and return the exit status.

        @raise AssertionError: it does not end.
        """
        may_block()
        try:
            status = self.popen.wait(seconds)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"the process runs on:\n{self.output}") from None
        self._reader.join(seconds)
        return status

    def signal(self, number: int) -> None:
        """Send it a signal."""
        self.popen.send_signal(number)

    def kill(self) -> None:
        """End a running process at once, and release its resources."""
        if self.popen.poll() is None:
            self.popen.kill()
        self.popen.wait(DEADLINE_SECONDS)
        self._reader.join(DEADLINE_SECONDS)
        assert self.popen.stdout is not None
        self.popen.stdout.close()

    def memory_peak(self) -> int:
        """VmHWM: the most memory that was resident, in bytes."""
        return self._memory("VmHWM")

    def memory(self) -> int:
        """VmRSS, in bytes."""
        return self._memory("VmRSS")

    def _memory(self, name: str) -> int:
        status = Path(f"/proc/{self.popen.pid}/status").read_text()
        found = re.search(rf"{name}:\s*(\d+) kB", status)
        assert found is not None
        return int(found[1]) * 1024

    def _stat(self) -> list[str]:
        return Path(f"/proc/{self.popen.pid}/stat").read_text().rpartition(")")[2].split()

    def waits_for_events(self) -> bool:
        """Whether its main thread sleeps at each of many looks. That of a process in a busy loop does not."""
        return all(self._stat()[0] == "S" for _ in range(100))

    def cpu_seconds(self) -> float:
        """User and system time so far, for benchmarks."""
        fields = self._stat()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class ProcessTestCase(SynchronousTestCase):
    """
    A test with a directory of its own for one agent's configuration, data and socket.

    @ivar directory: short enough for the path of a Unix socket.
    @ivar bind_host: the address at which this test's agent gossips.
    """

    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="txc-"))
        self.addCleanup(shutil.rmtree, self.directory, ignore_errors=True)
        self.data = self.directory / "data"
        self.socket_path = str(self.directory / "http.sock")
        self.bind_host = self.own_address()[0]

    # ---- running ----

    def configuration(self, **more: Any) -> str:
        """
        Write the configuration of a lone server on a Unix socket, without DNS and gRPC, which need ports.

        @param more: keys that are added or replaced.
        @return: the file's path.
        """
        it: dict[str, Any] = {
            "server": True,
            "bootstrap_expect": 1,
            "node_name": "one",
            "data_dir": str(self.data),
            "bind_addr": self.bind_host,
            "addresses": {"http": f"unix://{self.socket_path}"},
            **more,
            "ports": {"dns": -1, "grpc": -1, **more.get("ports", {})},
        }
        path = self.directory / "agent.json"
        path.write_text(json.dumps(it))
        return str(path)

    def run_agent(self, *arguments: str, env: Mapping[str, str] = {}, **more: Any) -> Process:
        """An agent that has just been started with these arguments; it is killed when the test ends."""
        return self.run_program(*AGENT, *arguments, env=env, **more)

    def run_program(self, *arguments: str, env: Mapping[str, str] = {}, **more: Any) -> Process:
        """A program that has just been started; it is killed when the test ends."""
        process = Process(arguments, cwd=str(self.directory), env=environment(**env), **more)
        self.addCleanup(process.kill)
        return process

    def started(self, *, env: Mapping[str, str] = {}, **more: Any) -> Process:
        """Start an agent with L{configuration}, and wait until it accepts requests."""
        process = self.run_agent("-config-file", self.configuration(**more), env=env)
        places = more.get("addresses", {})
        self.wait_until_it_serves(process, listeners=len(str(places.get("http", "one")).split()))
        return process

    def wait_until_it_serves(self, process: Process, seconds: float = DEADLINE_SECONDS, listeners: int = 1) -> None:
        """
        Wait until a server listens and is the leader. @param listeners: the number for HTTP; those of HTTPS open later.
        """
        process.wait_for(LISTENING, seconds, listeners)
        process.wait_for(ESTABLISHED, seconds)

    def stopped(self, process: Process) -> None:
        """Ask an agent to stop, and see it stop cleanly."""
        process.signal(signal.SIGTERM)
        self.assertEqual(process.wait(), 0, process.output)

    def own_address(self) -> tuple[str, int]:
        """See L{own_address}."""
        return own_address()

    # ---- asking ----

    def comes[T](self, look: Callable[[], T], wanted: T, seconds: float = DEADLINE_SECONDS) -> None:
        """
        Call a function until it returns the expected value.

        @raise AssertionError: it does not.
        """
        found: list[T] = []

        def comes() -> bool:
            found[:] = [look()]
            return found == [wanted]

        until(comes, lambda: f"{found!r} instead of {wanted!r}", seconds)

    def connect(self, timeout: float = DEADLINE_SECONDS) -> socket.socket:
        """A connection to the agent's Unix socket; closed when the test ends."""
        link = socket.socket(socket.AF_UNIX)
        self.addCleanup(link.close)
        link.settimeout(timeout)
        link.connect(self.socket_path)
        return link

    def ask(
        self,
        method: str,
        path: str,
        body: bytes | str | None = None,
        *,
        timeout: float = DEADLINE_SECONDS,
        headers: Mapping[str, str] = {},
    ) -> Answer:
        """Send one request on its own connection."""
        return _asked(_UnixConnection(self.socket_path, timeout), method, path, body, dict(headers))

    def put(self, key: str, value: bytes | str) -> None:
        """Write a key, and see it written."""
        answer = self.ask("PUT", f"/v1/kv/{key}", value)
        self.assertEqual((answer.status, answer.body.strip()), (200, b"true"))

    def value(self, key: str) -> bytes | None:
        """A key's value."""
        answer = self.ask("GET", f"/v1/kv/{key}?raw")
        return None if answer.status == 404 else answer.body
