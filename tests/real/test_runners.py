"""One table of tests for Twisted's own web server and each of our services, under each way to run them."""

import contextlib
import os
import signal
import socket
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest

from tests.extending_page import examples
from tests.real.process import TWIST, TWISTD, Process, ProcessTestCase, until

USER = 65534
PORT = 8500
RUNNERS = {
    "twist": TWIST,
    "foreground": (*TWISTD, "-n"),
    "daemon": TWISTD,
    # The process keeps root's capabilities, since the user may not be allowed to read this installation.
    "uid": ("setpriv", "--securebits", "+no_setuid_fixup", *TWISTD, f"--uid={USER}", f"--gid={USER}"),
}
#: The arguments of each service. All listen on L{PORT}, and name their files C{data}.
SERVICES = {
    "web": "web --listen tcp:8500:interface=HOST",
    "mesh": "web --listen mesh:web:tcp:8500:interface=HOST",
    "agent": "txconsul --server --bind HOST --client HOST --data-dir data --log-file data/agent.log",
    "gossip": "txconsul-gossip --bind HOST:8500 --snapshot data",
    "embedded": "-y embedded.tac",
    "registered": "-y registered.tac",
}
REGISTERED = """
from twisted.application.service import Application
from twisted.internet import endpoints, protocol, reactor
import sys
from txconsul.client import Client, RegisteredServer

application = Application("registered")
services = Client().services
endpoint = endpoints.serverFromString(reactor, "tcp:8500:interface=127.0.0.1")
factory = protocol.Factory.forProtocol(protocol.Protocol)
RegisteredServer(endpoint, factory, lambda port: services.registered("web", port)).setServiceParent(application)
"""


class RunnerTests(ProcessTestCase):
    """The loop below this class makes the table's tests."""

    def setUp(self) -> None:
        super().setUp()
        self.pid_file = self.directory / "twistd.pid"
        self.addCleanup(self.signal_daemon, signal.SIGKILL)
        for name, code in (("embedded", examples("embedding")[2]), ("registered", REGISTERED)):
            (self.directory / f"{name}.tac").write_text(code.replace("127.0.0.1", self.bind_host))

    def signal_daemon(self, number: int) -> None:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(self.pid_file.read_text()), number)

    def daemon_handles(self, number: int) -> bool:
        status = Path(f"/proc/{int(self.pid_file.read_text())}/status").read_text()
        return bool(int(status.partition("SigCgt:")[2].split()[0], 16) >> (number - 1) & 1)

    def start(self, runner: str, service: str) -> Process:
        if runner == "uid" and os.getuid():
            raise SkipTest("needs root")
        arguments = SERVICES[service].replace("HOST", self.bind_host).split()
        return self.run_program(*RUNNERS[runner], *arguments, env={"CONSUL_HTTP_ADDR": f"{self.bind_host}:8501"})

    def assert_fails(self, process: Process, words: str) -> None:
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn(words, process.output)
        until(lambda: not self.pid_file.exists(), lambda: "the PID file remains")

    def taken_port(self, runner: str, service: str) -> None:
        """The command fails, and names the port."""
        with socket.create_server((self.bind_host, PORT)):
            self.assert_fails(self.start(runner, service), f":{PORT}")

    def bad_data(self, runner: str, service: str) -> None:
        """The command fails. A directory with files keeps its owner."""
        self.data.mkdir(0o700)
        (self.data / "lock").mkdir()
        self.assert_fails(self.start(runner, service), "data directory")
        self.assertEqual(self.data.stat().st_uid, os.getuid())

    def serves(self, runner: str, service: str) -> None:
        """The daemon listens when its command returns, and ends at SIGTERM. Its files belong to the user."""
        process = self.start(runner, service)
        self.assertEqual(process.wait(), 0, process.output)
        socket.create_connection((self.bind_host, PORT)).close()
        # twistd's command returns before the reactor handles signals. An earlier SIGTERM would leave the PID file.
        until(lambda: self.daemon_handles(signal.SIGTERM), lambda: "the daemon has no handler for SIGTERM")
        self.signal_daemon(signal.SIGTERM)
        until(lambda: not self.pid_file.exists(), lambda: "the daemon does not stop")
        self.assertNotIn("Traceback", (self.directory / "twistd.log").read_text())
        if service in ("agent", "gossip", "embedded"):
            self.assertEqual({path.stat().st_uid for path in (self.data, *self.data.rglob("*"))}, {USER})

    def test_unreadablePython(self) -> None:
        """If the user of C{--uid} cannot read Python's library, the command says so without a traceback."""
        if os.getuid():
            raise SkipTest("needs root")
        (hidden := self.directory / "hidden").mkdir(0o700)
        (hidden / "sitecustomize.py").write_text("import os\nos.__file__ = __file__\n")
        arguments = SERVICES["agent"].replace("HOST", self.bind_host).split()
        path = os.pathsep.join([str(hidden), *sys.path])
        process = self.run_program(*TWISTD, "-n", f"--uid={USER}", "--pidfile=", *arguments, env={"PYTHONPATH": path})
        self.assert_fails(process, f"cannot read {hidden}")
        self.assertNotIn("Traceback", process.output)

    def test_laterServiceFails(self) -> None:
        """
        If a service after the embedded agent fails to start, the C{twistd} command ends with status 1 instead of
        waiting for the agent.
        """
        with (self.directory / "embedded.tac").open("a") as file:
            file.write("from twisted.application.service import Service\n")
            file.write("later = Service(); later.startService = lambda: 1 / 0; later.setServiceParent(application)\n")
        self.assert_fails(self.start("daemon", "embedded"), "ended during its start")


for _check, _runners, _services in (
    (RunnerTests.taken_port, ["twist"], ["web", "mesh", "agent", "gossip"]),
    (RunnerTests.taken_port, ["foreground", "daemon"], list(SERVICES)),
    (RunnerTests.bad_data, ["uid"], ["agent", "embedded"]),
    (RunnerTests.serves, ["uid"], list(SERVICES)),
):
    for _row in [(runner, service) for runner in _runners for service in _services]:
        _name = "_".join(("test", _check.__name__, *_row))
        setattr(RunnerTests, _name, lambda self, check=_check, row=_row: check(self, *row))
