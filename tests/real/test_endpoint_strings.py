"""Agents with inherited sockets, and behind the real HAProxy."""

import json
import shutil
import signal
import socket
import ssl
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest

from tests.agent.certificates.issued import SERVER, Files
from tests.real.process import AGENT, COMMAND, TWIST, Process, ProcessTestCase, fetch, until
from tests.waiting import DEADLINE_SECONDS

#: Does what systemd does between fork and exec. Its arguments are the descriptors, and the program.
ACTIVATE = """
import fcntl, os, sys
copies = [fcntl.fcntl(int(number), fcntl.F_DUPFD_CLOEXEC, 100) for number in sys.argv[1].split(",")]
for number in sys.argv[1].split(","):
    os.close(int(number))
for index, copy in enumerate(copies):
    os.dup2(copy, 3 + index)
os.execve(sys.argv[2], sys.argv[2:], {**os.environ, "LISTEN_FDS": str(len(copies)), "LISTEN_PID": str(os.getpid())})
"""
REQUEST = b"GET /v1/agent/self HTTP/1.0\r\n\r\n"


class ActivationTests(ProcessTestCase):
    """This process holds the sockets."""

    def setUp(self) -> None:
        super().setUp()
        self.tcp = socket.create_server((self.bind_host, 0))
        self.unix = socket.create_server(self.socket_path, family=socket.AF_UNIX)
        self.addCleanup(self.tcp.close)
        self.addCleanup(self.unix.close)

    def activate(self, *program: str, **env: str) -> Process:
        """Start a program with both sockets."""
        numbers = (self.tcp.fileno(), self.unix.fileno())
        descriptors = ",".join(map(str, numbers))
        return self.run_program(sys.executable, "-c", ACTIVATE, descriptors, *program, env=env, pass_fds=numbers)

    def connect_tcp(self) -> socket.socket:
        """A connection to the TCP socket."""
        connection = socket.create_connection(self.tcp.getsockname(), DEADLINE_SECONDS)
        self.addCleanup(connection.close)
        return connection

    def assert_served(self, connection: socket.socket) -> None:
        """The response to its request is 200."""
        self.assertEqual(connection.recv(12, socket.MSG_WAITALL)[9:], b"200")

    def test_restart(self) -> None:
        """
        With sockets inherited from systemd, a restart loses no request: the stopping agent serves a connection that it
        has accepted, and the next agent those that waited. The sockets stay open and keep their mode. A script check
        inherits neither the sockets nor the C{LISTEN_} variables.
        """
        Path(self.socket_path).chmod(0o600)
        addresses = {"http": "systemd:domain=INET:name=http systemd:domain=UNIX:index=1"}
        check = {"name": "child", "interval": "1s", "args": ["sh", "-c", "env; ls -l /proc/$$/fd/; echo end"]}
        path = self.configuration(
            addresses=addresses, transports={"clients": "twisted"}, check=check, enable_local_script_checks=True
        )
        first = self.activate(
            *TWIST, "--log-format=text", "txconsul", "-config-file", path, LISTEN_FDNAMES="http:local"
        )
        first.wait_for("Listening for HTTP", times=2)
        output = until(lambda: self.ask("GET", "/v1/agent/checks").json()["child"]["Output"], lambda: first.output)
        self.assertIn("end", output)
        self.assertNotIn("LISTEN_", output)
        self.assertNotIn("socket:", output)
        self.assertEqual(self.ask("PUT", "/v1/agent/reload").status, 200)
        accepted = self.connect_tcp()
        fetch(*self.tcp.getsockname(), "GET", "/v1/status/leader")  # connections are accepted in their order
        first.signal(signal.SIGTERM)
        first.wait_for("Closed the inherited sockets")
        accepted.sendall(REQUEST)
        self.assert_served(accepted)
        self.assertEqual(first.wait(), 0, first.output)

        waiting = [self.connect_tcp(), self.connect()]
        for connection in waiting:
            connection.sendall(REQUEST)
        path = self.configuration(addresses={"http": "systemd:INET:0 systemd:UNIX:1"})
        second = self.activate(*AGENT, "-config-file", path, TXCONSUL_KEEP_LOADED="1")  # without LISTEN_FDNAMES
        for connection in waiting:
            self.assert_served(connection)
        self.stopped(second)
        self.connect_tcp()
        self.connect()
        self.assertEqual(Path(self.socket_path).stat().st_mode & 0o777, 0o600)

    def test_missing(self) -> None:
        """
        A configuration with a C{systemd:} address passes C{validate}, but the agent ends with an error if it has
        inherited no sockets.
        """
        path = self.configuration(addresses={"http": "systemd:domain=INET:index=0"})
        self.assertEqual(self.run_program(*COMMAND, "validate", path).wait(), 0)
        agent = self.run_agent("-config-file", path)
        self.assertEqual(agent.wait(), 1)
        self.assertIn("HTTP at systemd:domain=INET:index=0: this process has inherited no sockets", agent.output)


class HAProxyTests(ProcessTestCase, Files):
    """HAProxy passes TCP on, with both versions of the header."""

    def test_auditLog(self) -> None:
        """
        Behind HAProxy with the PROXY protocol, the audit log records the original client's address, for HTTP and for
        HTTPS.
        """
        haproxy = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin")
        if haproxy is None:
            raise SkipTest("haproxy is not installed")
        host, client, log = self.bind_host, self.own_address()[0], self.directory / "audit.json"
        files = {name: str(Path(path).absolute()) for name, path in self.files(SERVER).items()}
        agent = self.started(
            addresses={"http": f"haproxy:unix:{self.socket_path}", "https": f"haproxy:tcp:9501:interface={host}"},
            tls={"https": files},
            audit={"enabled": True, "sink": {"file": {"path": str(log)}}},
        )
        agent.wait_for("Listening for HTTPS")
        (self.directory / "haproxy.cfg").write_text(
            "defaults\n mode tcp\n timeout connect 1m\n timeout client 1m\n timeout server 1m\n"
            f"listen http\n bind {host}:8500\n server agent unix@{self.socket_path} send-proxy\n"
            f"listen https\n bind {host}:8501\n server agent {host}:9501 send-proxy-v2 check\n"
        )
        balancer = self.run_program(haproxy, "-db", "-f", "haproxy.cfg")

        def connect(port: int) -> socket.socket:
            return until(
                lambda: socket.create_connection((host, port), DEADLINE_SECONDS, (client, 0)), lambda: balancer.output
            )

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        for connection in (connect(8500), tls.wrap_socket(connect(8501))):
            with connection:
                connection.sendall(REQUEST)
                self.assertIn(b" 200 ", connection.recv(100))
        self.stopped(agent)
        events = [json.loads(line) for path in self.directory.glob("audit*") for line in path.read_text().splitlines()]
        peers = [event["payload"]["request"]["remote_addr"].partition(":")[0] for event in events]
        self.assertEqual(peers, [client] * 4)
        self.assertNotIn("Refusing", agent.output)
