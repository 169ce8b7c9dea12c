"""A datacenter that is down: DNS at a server that has restarted since, and the start of the outage."""

import os
from unittest.mock import patch

from twisted.internet.defer import maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.busy import query
from txconsul.agent.pools import gossip_settings
from txconsul.agent.server.stores import Stores
from txconsul.api.dns.message import NXDOMAIN, SERVFAIL, read_rcode
from txconsul.language.go.time import parse_time, unpack_time
from txconsul.testing import MemoryCluster, memory_agent

RECONNECT_SECONDS = 300.0


@slow
class MissingDatacenterTests(SynchronousTestCase):
    """Two datacenters, each with a server and a client agent."""

    def setUp(self):
        self.patch(gossip_settings, "RECONNECT_SECONDS", RECONNECT_SECONDS)
        self.cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"))
        self.near, self.far = self.cluster["server1"], self.cluster["dc2-server1"]
        self.serf = self.mktemp()
        os.mkdir(self.serf)
        self.start_near()
        self.cluster.start().advance(10)
        self.addCleanup(self.cluster.stop)

    def start_near(self):
        """Start the server of dc1 with files for its gossip, which agents in memory otherwise lack."""
        with patch.object(memory_agent, "Stores", lambda **stores: Stores(**stores)._replace(serf=self.serf)):
            self.near.start()

    def restart(self):
        self.cluster.result(self.near.stop())
        self.start_near()
        self.cluster.until(lambda: self.near.leads)
        self.cluster.advance(30)

    def lose_far(self):
        """Kill the server of dc2, and wait until dc1 lists it as failed."""
        self.far.kill()
        self.cluster.until(lambda: '"Status":4' in self.near.ask("GET", "/v1/agent/members?wan=1").text)

    def codes(self, datacenter="dc2"):
        """Return the response codes of the server and the client agent of dc1."""
        ports = (self.cluster[name].agent.listeners.dns for name in ("server1", "client1"))
        responses = (maybeDeferred(dns.respond, query(f"consul.service.{datacenter}"), False, "a") for dns in ports)
        return {read_rcode(self.cluster.result(response)) for response in responses}

    def test_failed(self):
        """A datacenter that had failed gives SERVFAIL, however often the server restarts."""
        self.lose_far()
        self.restart()
        self.restart()
        self.assertEqual(self.codes(), {SERVFAIL})

    def test_secondOutage(self):
        """The doctor dates a datacenter's second outage from its own start, although it has not seen the first end."""
        self.lose_far()
        self.outage_start()
        self.far.start()
        self.cluster.advance(60)
        repaired_at = parse_time(self.near.ask("GET", "/v1/txconsul/timeline").json()["Time"])
        self.lose_far()
        self.assertGreater(unpack_time(self.outage_start()), unpack_time(repaired_at))

    def outage_start(self):
        finding = self.near.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"][0]
        self.assertEqual(finding["Problem"], "failed-datacenter")
        return parse_time(finding["Since"])

    def test_failsUnnoticed(self):
        """A datacenter that fails just before the restart gives SERVFAIL."""
        self.far.kill()
        self.restart()
        self.assertEqual(self.codes(), {SERVFAIL})

    def test_neverKnown(self):
        """A name that only ends like that of a failed datacenter does not exist."""
        self.lose_far()
        self.restart()
        self.assertEqual(self.codes("c2"), {NXDOMAIN})

    def test_forcedOut(self):
        """A failed datacenter that was forced to leave does not exist."""
        self.lose_far()
        self.near.ask("PUT", f"/v1/agent/force-leave/{self.far.node_name}.dc2?wan")
        self.restart()
        self.assertEqual(self.codes(), {NXDOMAIN})

    def test_forcedOutAfterRestart(self):
        """C{force-leave} also removes a datacenter that only an earlier run has listed, and for good."""
        self.lose_far()
        self.restart()
        self.assertEqual(self.force_out(self.near).status, 200)
        self.assertEqual(self.codes(), {NXDOMAIN})
        self.restart()
        self.assertEqual(self.codes(), {NXDOMAIN})

    def test_forcedOutElsewhere(self):
        """C{force-leave} works at a server that has never listed the datacenter."""
        self.lose_far()
        self.restart()
        other = self.cluster.add()
        other.start()
        self.cluster.advance(20)
        self.assertEqual((self.force_out(other).status, self.codes()), (200, {NXDOMAIN}))

    def test_leftMeanwhile(self):
        """A server learns from another one that a datacenter has left while it was down."""
        self.cluster.add().start()
        self.cluster.advance(20)
        self.near.kill()
        self.far.ask("PUT", "/v1/agent/leave")
        self.cluster.advance(10)
        self.start_near()
        self.cluster.advance(60)
        self.assertEqual(self.codes(), {NXDOMAIN})

    def force_out(self, server):
        return server.ask("PUT", f"/v1/agent/force-leave/{self.far.node_name}.dc2?wan&prune")

    def test_forgotten(self):
        """A failed datacenter is forgotten for good after the reconnect timeout."""
        self.lose_far()
        self.restart()
        self.cluster.advance(RECONNECT_SECONDS)
        self.restart()
        self.assertEqual(self.codes(), {NXDOMAIN})
