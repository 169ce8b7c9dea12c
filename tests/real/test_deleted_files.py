"""Agents and commands that run for long, after an upgrade has deleted their files."""

import json
import os
import shutil
import signal
import socket
import sys

from tests.real.process import ROOT, ProcessTestCase, own_address, until


class DeletedFilesTests(ProcessTestCase):
    def setUp(self):
        super().setUp()
        self.host, self.port = own_address()
        self.start_agent()

    def start_agent(self):
        http = {"addresses": {"http": f"{self.host} unix://{self.socket_path}"}, "ports": {"http": self.port}}
        self.agent = self.started(connect={"enabled": True}, disable_remote_exec=False, **http)

    def start(self, *words):
        """Start a command that finds all but Python's own library by links, which L{delete_files} removes."""
        (links := self.directory / "installed").mkdir()
        folders = [ROOT, *(path for path in sys.path if path.endswith("-packages"))]
        for number, folder in enumerate(folders):
            (links / str(number)).symlink_to(folder)
        path = os.pathsep.join(str(links / str(number)) for number in range(len(folders)))
        environment = {"CONSUL_HTTP_ADDR": f"{self.host}:{self.port}", "SHELL": "/bin/sh", "PYTHONPATH": path}
        self.command = self.run_program(sys.executable, "-S", "-P", "-m", "txconsul", *words, env=environment)
        return self.command

    def delete_files(self):
        shutil.rmtree(self.directory / "installed")

    def restart_agent(self):
        self.agent.kill()
        self.start_agent()

    def assertEnds(self, status, number=None):
        """Send a signal, if one is given, and check that the command ends without an error of Python."""
        if number:
            self.command.signal(number)
        self.assertEqual(self.command.wait(), status, self.command.output)
        self.assertNotRegex(self.command.output, "Traceback|No module named", self.command.output)

    def test_lock(self):
        """C{lock} releases its lock only after its program has cleaned up."""
        program = "trap 'sleep 0.2; echo CLEAN; exit' TERM; echo BEGIN; while kill -0 $PPID; do sleep 0.1; done"
        self.start("lock", "-verbose", "-monitor-retry=100", "jobs", program).wait_for("^BEGIN")
        self.delete_files()
        self.restart_agent()
        self.assertEnds(0, signal.SIGTERM)
        self.assertRegex(self.command.output, "(?s)CLEAN.*Cleanup succeeded")

    def test_watch(self):
        """C{watch} reports a change after a restart of its agent."""
        self.start("watch", "-type=key", "-key=colour", "-cursor-file=cursor", "cat").wait_for("null")
        self.delete_files()
        self.agent.kill()
        self.command.wait_for("connection refused")
        self.start_agent()
        self.ask("PUT", "/v1/kv/colour", "blue")
        self.command.wait_for("Ymx1ZQ==")
        self.assertEnds(0, signal.SIGTERM)

    def test_proxy(self):
        """C{connect proxy} makes its first connection after a restart of its agent, and deregisters at its end."""
        (host, public), (_, upstream) = own_address(), own_address()
        service = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        service.setblocking(False)
        addresses = f"-listen={host}:{public}", f"-service-addr=localhost:{service.getsockname()[1]}"
        self.start("connect", "proxy", "-service=web", f"-upstream=web:{host}:{upstream}", "-register", *addresses)
        until(lambda: self.ask("GET", "/v1/agent/services").json(), lambda: self.command.output)
        self.delete_files()
        self.restart_agent()

        def is_reached():
            self.enterContext(socket.create_connection((host, upstream))).sendall(b"hello")
            return self.enterContext(service.accept()[0])

        until(is_reached, lambda: self.command.output)
        self.assertEnds(0, signal.SIGTERM)
        self.assertEqual(self.ask("GET", "/v1/agent/services").json(), {})

    def test_uvicorn(self):
        """C{connect uvicorn} deregisters at its end, after a restart of its agent."""
        (self.directory / "main.py").write_text("async def app(scope, receive, send): pass")
        host, port = own_address()
        self.start("connect", "uvicorn", "-service=web", "--", "main:app", f"--host={host}", f"--port={port}")
        until(lambda: self.ask("GET", "/v1/agent/services").json(), lambda: self.command.output)
        self.delete_files()
        self.restart_agent()
        self.command.wait_for("The agent is away")
        self.assertEnds(-signal.SIGTERM, signal.SIGTERM)
        self.assertEqual(self.ask("GET", "/v1/agent/services").json(), {})

    def test_monitor(self):
        """C{monitor} ends with its agent."""
        self.start("monitor", "-log-level=debug")
        until(lambda: self.ask("GET", "/v1/kv/key") and self.command.lines, lambda: "no line of the log")
        self.delete_files()
        self.agent.kill()
        self.assertEnds(1)

    def test_top(self):
        """C{top} ends with its agent."""
        self.start("top", "-interval=1s").wait_for("Requests/s")
        self.delete_files()
        self.agent.kill()
        self.assertEnds(1)

    def test_exec(self):
        """C{exec} ends at a signal, after a restart of its agent."""
        self.start("exec", "echo BEGIN; sleep 3").wait_for("BEGIN")
        self.delete_files()
        self.restart_agent()
        self.assertEnds(1, signal.SIGTERM)

    def test_debug(self):
        """C{debug} writes its archive at a signal, after the end of its agent."""
        self.start("debug", "-capture=logs", "-capture=metrics", "-output=recorded").wait_for("Capture successful")
        self.delete_files()
        self.agent.kill()
        self.assertEnds(0, signal.SIGTERM)


class DeletedPackageTests(ProcessTestCase):
    """An agent whose own package has been deleted."""

    def test_agent(self):
        """An agent serves its UI, and loads the modules for its first auth method."""
        (link := self.directory / "installed").symlink_to(ROOT)
        acl = {"enabled": True, "tokens": {"initial_management": "root", "default": "root"}}
        self.started(ui_config={"enabled": True}, acl=acl, env={"PYTHONPATH": str(link), "PYTHONSAFEPATH": "1"})
        link.unlink()
        self.assertEqual(self.ask("GET", "/ui/").status, 200)
        method = {"Name": "company", "Type": "jwt", "Config": {"JWTValidationPubKeys": ["no key"]}}
        self.assertIn(b"public key", self.ask("PUT", "/v1/acl/auth-method", json.dumps(method)).body)
