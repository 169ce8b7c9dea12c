"""Real agents on a Python from which Linux's calls are removed. script/without-linux runs these tests."""

import os
import resource
import socket
import sys
from pathlib import Path

from tests.real.cluster import PATIENT, Cluster
from tests.real.process import TWIST, Process, ProcessTestCase, until
from txconsul.system import IS_LINUX

APPLICATION_TESTS = """
import urllib.request
import pytest

def put(server):
    return urllib.request.urlopen(urllib.request.Request(server.url + "/v1/kv/a", b"1", method="PUT")).read().strip()

def test_restart(consul_server):
    assert put(consul_server) == b"true"
    consul_server.stop()
    with pytest.raises(OSError):
        put(consul_server)
    consul_server.start()
    assert put(consul_server) == b"true"

def test_cluster(consul_cluster):
    assert put(consul_cluster.leader()) == b"true"
"""


class AgentTests(ProcessTestCase):
    if IS_LINUX:
        skip = "needs script/without-linux"

    def descriptors(self, process: Process) -> set[str]:
        """What a process has open, but for what it closes meanwhile."""
        return {os.path.basename(os.path.realpath(path)) for path in Path(f"/proc/{process.popen.pid}/fd").iterdir()}

    def test_server(self) -> None:
        """A server runs checks, takes snapshots, describes its host, and has its data after a kill."""
        backups = self.directory / "backups"
        backups.mkdir()
        settings = {
            "enable_local_script_checks": True,
            "checks": [
                {"id": "script", "name": "script", "args": ["sh", "-c", "echo hello; exit 1"], "interval": "1s"},
                {"id": "tcp", "name": "tcp", "tcp": f"{self.bind_host}:8300", "interval": "1s"},
            ],
            "snapshot_agent": {"snapshot": {"interval": "1s"}, "local_storage": {"path": str(backups)}},
            "telemetry": {"enable_host_metrics": True},
        }
        process = self.started(**settings)
        self.assertNotIn("anon_inode:[eventpoll]", self.descriptors(process))
        self.put("a", "kept")
        self.comes(
            lambda: {name: check["Status"] for name, check in self.ask("GET", "/v1/agent/checks").json().items()},
            {"script": "warning", "tcp": "passing"},
        )
        until(lambda: list(backups.glob("*.snap")), lambda: process.output)
        host = self.ask("GET", "/v1/agent/host").json()
        self.assertIsNone(host["Errors"])
        self.assertGreater(host["Memory"]["total"], 0)

        def has_gauges() -> bool:
            names = " ".join(gauge["Name"] for gauge in self.ask("GET", "/v1/agent/metrics").json()["Gauges"])
            return "runtime.alloc_bytes" in names and "host.uptime" in names

        until(has_gauges, lambda: process.output)
        process.kill()
        self.assertNotIn("Traceback", process.output)
        process = self.started(env={"TXCONSUL_KEEP_LOADED": "1"})
        self.assertEqual(self.value("a"), b"kept")
        self.stopped(process)

    def test_manyConnections(self) -> None:
        """
        An agent under C{twist} serves 1,100 open connections, more than a limit of 256 files or select(2) would allow.
        """
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if hard < 4096:
            self.skipTest("too few files may be open")
        flags = ("-config-file", self.configuration(limits={"http_max_conns_per_client": 0}))
        process = self.run_program(*TWIST, "--log-format=text", "txconsul", *flags)
        self.wait_until_it_serves(process)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        self.addCleanup(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        for _ in range(1100):
            link = self.connect()
            link.sendall(b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n")
            self.assertEqual(link.recv(12, socket.MSG_WAITALL), b"HTTP/1.1 200")
        self.assertGreater(len(self.descriptors(process)), 1100)

    def test_threeServers(self) -> None:
        """A client agent reads and writes after the leader is killed."""
        cluster = Cluster(self.directory, clients=1, **PATIENT)
        self.addCleanup(cluster.stop)
        cluster.start()
        cluster.wait()
        client = cluster.agents[-1]

        def voters() -> int:
            servers = client.ask("GET", "/v1/operator/raft/configuration").json()["Servers"]
            return sum(server["Voter"] for server in servers)

        self.comes(voters, 3)
        self.comes(lambda: client.ask("PUT", "/v1/kv/a", "1").status, 200)
        cluster.wait_for_leader().kill()
        self.comes(lambda: client.ask("PUT", "/v1/kv/b", "2").status, 200)
        self.comes(lambda: client.ask("GET", "/v1/kv/a?raw&consistent").body, b"1")
        self.assertEqual([line for agent in cluster.agents for line in agent.lines if "Traceback" in line], [])

    def test_fixtures(self) -> None:
        """The pytest plugin starts, stops and restarts servers."""
        (self.directory / "test_application.py").write_text(APPLICATION_TESTS)
        pytest = (sys.executable, "-m", "pytest", "-q", "-p", "txconsul.testing.pytest_plugin")
        process = self.run_program(*pytest, env={"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
        self.assertEqual(process.wait(), 0, process.output)
        self.assertIn("2 passed", process.output)
