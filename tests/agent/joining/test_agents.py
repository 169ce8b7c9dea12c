"""Whole agents that join, on a simulated network."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase
from txconsul.agent.joining.retry_join import RetriesExhausted
from txconsul.agent.pools.pools import Pools
from txconsul.testing import MemoryCluster


@slow
class JoinTests(SynchronousTestCase):
    """One server in each of two datacenters."""

    def cluster(self, **configuration: Any) -> MemoryCluster:
        """Return a cluster that is not started; only the second server has the configuration."""
        cluster = MemoryCluster(datacenters=("dc1", "dc2"))
        cluster["dc2-server1"].configuration.update(configuration)
        self.addCleanup(cluster.stop)
        return cluster

    def known(self, cluster: MemoryCluster, name: str) -> set[str]:
        """Return the members of an agent's WAN pool."""
        agent = cluster[name].agent
        pools: Pools | None = None if agent is None else agent.pools
        assert pools is not None and pools.wan is not None
        return {one.name for one in pools.wan.core.members}

    def test_joined(self) -> None:
        """
        A server retries C{retry_join_wan} while the named server is down. Once that server starts, both are in each
        other's WAN pool within one interval.
        """
        cluster = self.cluster(retry_join_wan=["server1"], retry_interval_wan="7s")
        cluster["dc2-server1"].start()
        cluster.advance(20.0)
        self.assertEqual(self.known(cluster, "dc2-server1"), {"dc2-server1.dc2"})
        cluster.start()
        cluster.advance(7.0)
        both = {"server1.dc1", "dc2-server1.dc2"}
        self.assertEqual([self.known(cluster, name) for name in cluster.agents], [both, both])

    def test_exhausted(self) -> None:
        """A server whose WAN joins keep failing stops with L{RetriesExhausted} after C{retry_max_wan} retries."""
        cluster = self.cluster(retry_join_wan=["10.0.0.9:1", "nowhere"], retry_interval_wan="5s", retry_max_wan=2)
        cluster.start()
        cluster.advance(9.0)
        self.assertTrue(cluster["dc2-server1"].is_up)
        cluster.until(lambda: not cluster["dc2-server1"].is_up, 200.0)
        failure = cluster["dc2-server1"].failure
        assert failure is not None
        failure.trap(RetriesExhausted)
        self.assertEqual(failure.getErrorMessage(), "agent: max join WAN retry exhausted, exiting")

    def test_stranger(self) -> None:
        """
        A server that tries to join the LAN pool of another datacenter does not become a member there, and keeps
        running.
        """
        cluster = self.cluster(retry_join=["10.0.0.1"], retry_interval="5s").start()
        cluster.advance(12.0)
        agent = cluster["server1"].agent
        assert agent is not None
        self.assertEqual([one.name for one in agent.pools.lan.core.members], ["server1"])
        self.assertTrue(cluster["dc2-server1"].is_up)


@slow
class OtherDatacenterTests(LoggingTestCase):
    """C{retry_join_wan} goes on until the other datacenters are found."""

    def make(self, servers, datacenters, **configuration):
        """Return a cluster that is not started, and in which no server joins the WAN pool."""
        keys = {"retry_join_wan": [], "retry_interval_wan": "5s", **configuration}
        self.cluster = MemoryCluster(servers, datacenters=datacenters, configuration=keys)
        self.addCleanup(self.cluster.stop)
        return self.cluster

    def datacenters(self, name):
        """Those of which a server knows a living server."""
        members = self.cluster[name].ask("GET", "/v1/agent/members?wan=1").json()
        return {member["Tags"]["dc"] for member in members if member["Status"] == 1}

    def failing_jobs(self, name):
        """The causes of the doctor's findings about joining."""
        findings = self.cluster[name].ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        return " ".join(finding["Cause"] for finding in findings if finding.get("Job") == "retry_join")

    def test_neighbour(self):
        """
        A server that has joined only a server of its own datacenter keeps trying C{retry_join_wan} beyond
        C{retry_max_wan}, and the doctor says why. The attempts and the finding end when it finds the other datacenter.
        """
        cluster = self.make(2, ("dc1", "dc2"))
        cluster["server2"].configuration |= {"retry_join_wan": ["server1", "10.1.0.1"], "retry_max_wan": 1}
        for name in ("server1", "server2"):
            cluster[name].start()
        cluster.advance(60)
        self.assertIn("no server of another datacenter", self.failing_jobs("server2"))
        cluster["server1"].kill()
        cluster.advance(40)
        cluster.start().advance(20)
        self.assertEqual((self.datacenters("server2"), self.failing_jobs("server2")), ({"dc1", "dc2"}, ""))
        self.events.clear()
        cluster.advance(30)
        self.assertEqual(self.lines("(WAN) joining"), [])

    def test_joinedByTheOther(self):
        """
        The doctor's finding about a failing C{retry_join_wan} goes as soon as the other datacenter joins this one.
        """
        cluster = self.make(1, ("dc1", "dc2"), retry_join_wan=["server1"], retry_interval_wan="1h")
        cluster["server1"].start()
        cluster.advance(70)
        self.assertNotEqual(self.failing_jobs("server1"), "")
        cluster["dc2-server1"].start()
        cluster.advance(3)
        self.assertEqual(self.failing_jobs("server1"), "")

    def test_twoSecondaries(self):
        """Secondaries that have found only each other go on until they find the primary."""
        cluster = self.make(1, ("dc1", "dc2", "dc3"), primary_datacenter="dc1")
        for name in ("dc2-server1", "dc3-server1"):
            cluster[name].configuration["retry_join_wan"] = [server.address for server in cluster.servers]
            cluster[name].start()
        cluster.advance(60)
        self.assertEqual(self.datacenters("dc2-server1"), {"dc2", "dc3"})
        self.assertIn("no server of the primary datacenter dc1", self.failing_jobs("dc2-server1"))
        cluster["server1"].start()
        cluster.advance(40)
        self.assertEqual(self.datacenters("server1"), {"dc1", "dc2", "dc3"})

    def test_lostLater(self):
        """
        A server that has lost all servers of the other datacenter tries C{retry_join_wan} again, and finds them at
        their new addresses. The doctor reports no failing join in the meantime.
        """
        cluster = self.make(2, ("dc1", "dc2"))
        cluster["server1"].configuration["retry_join_wan"] = ["server2", "dc2-server1"]
        cluster.start().advance(20)
        far = cluster.servers[2:]
        for server in far:
            server.kill()
        cluster.until(lambda: self.datacenters("server1") == {"dc1"})
        cluster.advance(30)
        self.assertEqual(self.failing_jobs("server1"), "", "the finding failed-datacenter says it")
        for number, server in enumerate(far, 1):
            server.start(f"10.1.9.{number}")
        cluster.until(lambda: self.datacenters("server1") == {"dc1", "dc2"}, 60)
