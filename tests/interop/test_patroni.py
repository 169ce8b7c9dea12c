"""
Patroni, which keeps one of three PostgreSQL servers the primary by a lock in our cluster, while primaries and our
leaders are killed.

C{TXCONSUL_TEST_PATRONI_KILLS} says how many of each are; one if it says nothing.
"""

import contextlib
import json
import os
import pwd
import signal
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import SkipTest

from tests import long_search
from tests.interop.discovering import needs
from tests.real.cluster import PATIENT, Cluster
from tests.real.process import Process, ProcessTestCase, fetch, until

KILLS = int(os.environ.get("TXCONSUL_TEST_PATRONI_KILLS", "1"))
#: Of Debian's packages.
PROGRAMS = Path("/usr/lib/postgresql")
#: Whether Patroni finds its client. Trial gives its workers a C{PYTHONPATH} of another Python, which -I ignores.
PYTHON_CLIENT = ("/usr/bin/python3", "-I", "-c", "import consul")
#: PostgreSQL refuses to run as root.
USER = "postgres"
#: Of Patroni's REST API, and of PostgreSQL.
REST_PORT, DATABASE_PORT = 8008, 5432
#: How often it is asked who is the primary: several times in each of Patroni's rounds.
WATCH_SECONDS = 0.4


class Watch(threading.Thread):
    """
    Asks all nodes again and again whether they are the primary.

    @ivar seen: the primaries, one after the other.
    @ivar double: two that were so at the same time.
    """

    def __init__(self, hosts: dict[str, str]) -> None:
        super().__init__(daemon=True)
        self.seen: list[str] = []
        self.double: list[tuple[str, str]] = []
        self.count = 0
        self._hosts = hosts
        self._over = threading.Event()

    def is_primary(self, name: str) -> bool:
        """Whether its PostgreSQL server is the primary, whatever the lock contains."""
        try:
            said = fetch(self._hosts[name], REST_PORT, "GET", "/patroni", timeout=1.0).json()
        except OSError, ValueError:  # it is not there, or ended in the middle of its answer
            return False
        return said.get("role") in ("master", "primary")

    def run(self) -> None:
        """Watch the servers until L{stop}."""
        while not self._over.wait(WATCH_SECONDS):
            primaries = [name for name in self._hosts if self.is_primary(name)]
            # The first one was the primary before the last one was checked. If it still is, both were at the same time.
            if len(primaries) > 1 and self.is_primary(primaries[0]):
                self.double.append((primaries[0], primaries[1]))
            if len(primaries) == 1 and primaries != self.seen[-1:]:
                self.seen += primaries
            self.count += 1

    def stop(self) -> None:
        """End it."""
        self._over.set()
        self.join()


@long_search
class PatroniTests(ProcessTestCase):
    """Three nodes, each with Patroni and PostgreSQL."""

    def setUp(self) -> None:
        needs("patroni")
        versions = sorted(PROGRAMS.glob("*/bin"))
        if not versions or subprocess.run(PYTHON_CLIENT, capture_output=True).returncode:
            raise SkipTest("PostgreSQL or python3-consul is not installed: script/debian-packages")
        super().setUp()
        self.programs = str(versions[-1])
        self.cluster = Cluster(
            self.directory,
            clients=1,
            autopilot={"min_quorum": 3},  # a restarted server is a voter before the next one is killed
            **PATIENT,
        )
        self.addCleanup(self.cluster.stop)
        self.cluster.start()
        self.cluster.wait()
        self.hosts = {f"pg{number}": self.own_address()[0] for number in (1, 2, 3)}
        self.nodes: dict[str, Process] = {}
        self.directory.chmod(0o755)
        for name in self.hosts:
            self.prepare(name)

    def prepare(self, name: str) -> None:
        """Write a node's configuration, in a directory of its user."""
        host = self.hosts[name]
        home = self.directory / name
        home.mkdir()
        settings = {
            "scope": "demo",
            "name": name,
            "restapi": {"listen": f"{host}:{REST_PORT}", "connect_address": f"{host}:{REST_PORT}"},
            "consul": {
                "host": f"{self.cluster.agents[-1].host}:8500",
                "register_service": True,
                "service_check_interval": "2s",
            },
            "bootstrap": {
                # A primary steps down if it cannot renew its lock for retry_timeout seconds, also on a busy machine.
                "dcs": {"ttl": 30, "loop_wait": 2, "retry_timeout": 14, "postgresql": {"use_pg_rewind": True}},
                "initdb": [{"encoding": "UTF8"}, "no-sync"],
                "pg_hba": [
                    "local all all trust",
                    "host all all 127.0.0.0/8 trust",
                    "host replication all 127.0.0.0/8 trust",
                ],
            },
            "postgresql": {
                "listen": f"{host}:{DATABASE_PORT}",
                "connect_address": f"{host}:{DATABASE_PORT}",
                "data_dir": str(home / "data"),
                "bin_dir": self.programs,
                "pgpass": str(home / "pgpass"),
                "authentication": {name: {"username": "postgres"} for name in ("superuser", "replication", "rewind")},
                "parameters": {"unix_socket_directories": str(home), "fsync": "off", "shared_buffers": "16MB"},
            },
        }
        (home / "patroni.json").write_text(json.dumps(settings))
        if os.getuid() == 0:
            user = pwd.getpwnam(USER)
            for path in home, home / "patroni.json":
                os.chown(path, user.pw_uid, user.pw_gid)

    def start(self, name: str) -> None:
        """Start Patroni, which starts PostgreSQL."""
        who = {"user": USER, "group": USER, "extra_groups": []} if os.getuid() == 0 else {}
        self.nodes[name] = self.run_program("patroni", str(self.directory / name / "patroni.json"), **who)
        self.addCleanup(self.kill, name)

    def kill(self, name: str) -> None:
        """Kill both processes, like a failure of the machine."""
        node = self.nodes[name]
        if node.popen.poll() is None:
            node.signal(signal.SIGKILL)
        pid_file = self.directory / name / "data" / "postmaster.pid"
        if pid_file.exists():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid_file.read_text().split()[0]), signal.SIGKILL)
            pid_file.unlink()
        node.kill()  # after PostgreSQL has closed its output

    def until(self, what: str, condition: Callable[[], Any]) -> Any:
        """Wait for something. @return: what the condition gave."""

        def description() -> str:
            last = "\n".join("\n".join(node.lines[-20:]) for node in self.nodes.values())
            return f"{what} did not come to be:\n{last}"

        return until(condition, description)

    def in_catalog(self, tag: str) -> list[str]:
        """Names of the healthy nodes of the service with this tag."""
        answer = self.cluster.agents[-1].ask("GET", f"/v1/health/service/demo?passing&tag={tag}")
        return sorted(one["Service"]["ID"].rpartition("/")[2] for one in answer.json())

    def test_onePrimary(self) -> None:
        """
        A killed primary is replaced, a killed leader of ours changes nothing, and there is never more than one primary.
        The primary is in the catalog.
        """
        watch = Watch(self.hosts)
        watch.start()
        self.addCleanup(watch.stop)
        for name in self.hosts:
            self.start(name)
        for number in range(KILLS):
            primary = self.seen_primary(watch)
            self.assertEqual(watch.seen[number:], [primary])
            self.kill_our_leader()
            self.assertEqual(self.settled(), primary)
            self.kill(primary)
            self.until("another primary", lambda count=number + 1: len(watch.seen) > count)
            self.start(primary)
        primary = self.seen_primary(watch)
        self.assertEqual(watch.seen[KILLS:], [primary])
        watch.stop()
        self.assertEqual(watch.double, [])

    def seen_primary(self, watch: Watch) -> str:
        """Like L{settled}, but also wait until the watch has seen the primary: the catalog can have it earlier."""
        primary = self.settled()
        self.until("a primary that the watch has seen", lambda: watch.seen[-1:] == [primary])
        return primary

    def settled(self) -> str:
        """Wait until there are a primary and two replicas. @return: the primary."""
        self.until("two replicas", lambda: len(self.in_catalog("replica")) == 2)
        (primary,) = self.until("a primary", lambda: self.in_catalog("master"))
        return str(primary)

    def kill_our_leader(self) -> None:
        """Kill the leader, wait for the next one, and restart the old one."""
        leader = self.until("a leader", self.cluster.leader)
        leader.kill()
        self.cluster.wait()
        leader.start()
        self.cluster.wait()
