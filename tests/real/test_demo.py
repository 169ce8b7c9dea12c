"""C{txconsul demo}, and the cluster of processes below it."""

import contextlib
import os
import re
import signal
import sys
import tempfile
from functools import partial
from importlib import metadata
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import urlsplit

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, long_search
from tests.cli.invoking import invoke
from tests.real.process import COMMAND, ProcessTestCase
from tests.waiting import DEADLINE_SECONDS
from txconsul.demo import cluster as demo_cluster
from txconsul.demo.cluster import DemoCluster
from txconsul.demo.tour import Tour
from txconsul.testing import ClusterError, ProcessCluster, supervisor
from txconsul.testing.process_cluster import fetch
from txconsul.testing.supervisor import Supervisor, supervising


def exists(pid):
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, 0)
        return True
    return False


class DemoTests(ProcessTestCase):
    def setUp(self):
        super().setUp()
        self.temporary = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_demo(self, *arguments):
        return self.run_program(*COMMAND, "demo", *arguments, env={"TMPDIR": str(self.temporary)})

    def remains(self, pids):
        return [*self.temporary.iterdir(), *filter(exists, pids)]

    def starting_demo(self):
        """Return a demo that has started its first server, and the IDs of its programs."""
        demo = self.run_demo("-datacenters=1", "-servers=1", "-clients=0")
        demo.wait_for("Starting the services")
        (directory,) = self.temporary.iterdir()
        self.assertEqual(directory.stat().st_mode & 0o777, 0o700)
        return demo, Supervisor(directory).pids().values()

    def test_tour(self):
        """
        C{demo tour} passes all nine steps although the installed uvicorn is too old, and leaves no process or file
        behind.
        """
        (self.directory / "uvicorn.py").write_text("raise ModuleNotFoundError('uvicorn')")
        (self.directory / "uvicorn-0.1.egg-info").write_text("Name: uvicorn\nVersion: 0.1\n")
        variables = {"TMPDIR": str(self.temporary), "PYTHONPATH": os.pathsep.join([str(self.directory), str(ROOT)])}
        tour = self.run_program(sys.executable, "-u", "-m", "txconsul", "demo", "tour", env=variables)
        self.assertEqual(tour.wait(10 * DEADLINE_SECONDS), 0, tour.output)
        self.assertIn("All 9 steps passed", tour.output)
        pids = re.findall(r"(?m)^dc\S+ +(?:running|leader) +(\d+)", tour.output)
        self.assertEqual(len(pids), 12)
        self.assertEqual(self.remains(map(int, pids)), [])

    @long_search
    def test_failingStep(self):
        """A step fails if its command has another output or status than it should."""
        self.patch(Supervisor, "pids", lambda _: {})
        self.patch(supervisor, "WAIT_SECONDS", -1)
        demo = DemoCluster()
        demo.supervisor = Supervisor(self.temporary)
        for pattern, status, message in ("^other", 0, "the output was"), ("", 2, "status 0, not 2"):
            error = self.assertRaises(ClusterError, Tour(demo, lambda line: None)._expect, "version", pattern, status)
            self.assertIn(message, str(error))

    def test_healthy(self):
        """
        A demo cluster has a complete diagnosis without findings, some keys, and a service web whose upstreams db and
        api need no proxy. The api serves C{/orders} to web, and refuses C{/admin} with 403.
        """
        with DemoCluster(datacenters=1, servers=1, clients=0) as demo:
            get = partial(demo.service_agent().call, "GET")
            self.comes(lambda: get("/v1/txconsul/diagnosis").get("NotChecked") or [], [])
            self.assertEqual(get("/v1/txconsul/diagnosis").get("Findings") or [], [])
            self.assertTrue(get("/v1/kv/?keys"))
            upstreams = get("/v1/internal/ui/service-topology/web?kind=")["Upstreams"]
            self.assertEqual({one["Name"]: one["ConnectNative"] for one in upstreams}, {"db": True, "api": True})
            api = urlsplit(demo.variables(demo.service_agent())["DEMO_API"]).port
            self.assertEqual(fetch(api, "GET", "/orders"), b"api serves /orders to web\n")
            self.assertIn(": 403 ", str(self.assertRaises(ClusterError, fetch, api, "GET", "/admin")))

    def test_releasesOfUvicorn(self):
        """The demo regards uvicorn as available only if release 0.47.0 or later is installed."""
        missing = metadata.PackageNotFoundError()
        self.patch(metadata, "version", Mock(side_effect=[missing, "0.46.1", "0.47.0", "1.0.0rc1"]))
        self.assertEqual([demo_cluster._has_uvicorn() for _ in range(4)], [False, False, True, True])

    def test_interrupted(self):
        """A demo that gets SIGINT while it starts ends with status 0, and leaves no process or file behind."""
        demo, pids = self.starting_demo()
        demo.signal(signal.SIGINT)
        self.assertEqual((demo.wait(), self.remains(pids)), (0, []))

    def test_killed(self):
        """If the demo is killed, its agents and files go too."""
        demo, pids = self.starting_demo()
        demo.signal(signal.SIGKILL)
        self.comes(lambda: self.remains(pids), [])

    @long_search
    def test_finding(self):
        """
        C{demo status} reports an error if the only demo is not ready or if several run, and does not find the demos of
        another user.
        """
        self.patch(tempfile, "tempdir", str(self.temporary))
        for message in "not ready yet", "Several demos run":
            self.enterContext(supervising("txconsul-demo-")).start("program", "this")
            self.assertIn(message, invoke("demo", "status").err)
        self.patch(demo_cluster, "user_id", lambda: os.geteuid() + 1)
        self.assertIn("No demo runs", invoke("demo", "status").err)


class ProcessClusterTests(SynchronousTestCase):
    def test_agentDoesNotStart(self):
        """
        If an agent ends at its start, L{ProcessCluster} raises an error with the agent's name and the end of its log,
        and removes its directory.
        """
        cluster = ProcessCluster(configuration={"colour": "blue"})
        error = self.assertRaises(ClusterError, cluster.start)
        self.assertRegex(str(error), "(?s)^dc1-server1 has ended unexpectedly.*colour")
        self.assertFalse(cluster.supervisor.directory.exists())
