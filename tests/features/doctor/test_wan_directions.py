"""The doctor when calls between two datacenters work in only one direction."""

from itertools import product

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow
from tests.features.doctor.faults import FaultTestCase, SecuredFaultTestCase
from txconsul.features.doctor.rules.wan_directions import check_directions
from txconsul.net.memory import Conditions
from txconsul.records.operator.doctor import AgentReport, Examination, SilentServer
from txconsul.records.operator.link_measurements import DROPPED, LinkMeasurement
from txconsul.records.operator.probes import DATACENTER, PROBE_OK, ProbeResult
from txconsul.records.operator.wan_connections import WANDirections
from txconsul.testing import MemoryCluster

BOTH = ("dc1", "dc2")
FAILED_RETURN = WANDirections(datacenter="dc1", is_reached=True, error="no response within 2.5 s")


class DirectionRuleTests(SynchronousTestCase):
    def problems(self, result=FAILED_RETURN, silent=(), **fields):
        probes = (ProbeResult(name=DATACENTER, subject="dc1", state=PROBE_OK),)
        report = AgentReport(node="a", probes=probes, wan_directions=(result,), **fields)
        examination = Examination(reports=(report,), silent=silent, primary="dc1")
        return [finding.problem for finding in check_directions(examination, "dc2")]

    def test_otherCauses(self):
        """A call that does not come back is a finding only if nothing else explains it."""
        self.assertEqual(self.problems(), ["one-way-wan"])
        for other in (
            {"links": (LinkMeasurement(datacenter="dc1", large_message=DROPPED),)},
            {"links": (LinkMeasurement(datacenter="dc1", round_trip=1, pings=120, lost=40, gaps=30),)},
            {"silent": (SilentServer(node="b"),)},
            {"result": replace(FAILED_RETURN, silence=0)},
            {"result": replace(FAILED_RETURN, error="remote error: tls: bad certificate")},
        ):
            self.assertEqual(self.problems(**other), [], other)


class DirectionsMixin:
    def start_both(self, servers=1):
        self.start(servers, 0, BOTH)
        self.cluster.advance(20)
        self.leaders = [self.cluster.leader(name) for name in BOTH]

    def hosts(self, datacenter):
        return [one.name for one in self.cluster.servers if one.configuration["datacenter"] == datacenter]

    def restart_all(self, datacenter):
        """End the connections that were open before a firewall."""
        for name in self.hosts(datacenter):
            self.cluster[name].kill()
            self.cluster[name].start()

    def one_way_findings(self):
        return [self.until_found(leader, "one-way-wan", 90) for leader in self.leaders]

    def assertNeverOneWay(self, seconds):
        """Ask the running doctors again and again."""
        end = self.cluster.clock.now + seconds
        while self.cluster.clock.now < end:
            for leader in filter(None, map(self.cluster.leader, BOTH)):
                self.assertNotIn("one-way-wan", str(self.findings(leader)))
            self.cluster.advance(2)


@slow
class SecuredDirectionTests(DirectionsMixin, SecuredFaultTestCase):
    def test_primaryBehindNAT(self):
        """Both doctors say that the primary cannot be reached, and neither suggests that it dials out."""
        self.start_both()
        self.cluster.put_behind_nat("dc1")
        self.restart_all("dc1")
        for finding in self.one_way_findings():
            self.assertIn("dc2 cannot reach dc1", finding["Title"])
            self.assertNotIn("dial-out", finding["Action"])

    def test_powerCut(self):
        """A datacenter that loses power leaves open connections, and later returns. That is never one direction."""
        self.start_both()
        self.leaders[1].kill(silent=True)
        self.assertNeverOneWay(45)
        self.leaders[1].start()
        self.assertNeverOneWay(30)

    def test_cutAndHealed(self):
        """A cut in both directions is not taken for one in a single direction, neither during it nor just after."""
        self.start_both()
        self.cluster.part(*map(self.hosts, BOTH))
        self.assertNeverOneWay(25)
        self.cluster.mend()
        self.assertNeverOneWay(20)

    @long_search
    def test_slowLink(self):
        """A link with round trips of over a second works in both directions."""
        self.start_both()
        self.cluster.wire.between("server1", "dc2-server1", Conditions(delay=0.6))
        self.restart_all("dc2")
        self.assertNeverOneWay(45)

    @long_search
    def test_serversDown(self):
        """A datacenter that loses one server, and then its quorum, is still reached in both directions."""
        self.start_both(3)
        for name in [name for name in self.hosts("dc2") if name != self.leaders[1].name]:
            self.cluster[name].kill(silent=True)
            self.assertNeverOneWay(20)


@slow
class DirectionsWithoutTLSTests(DirectionsMixin, FaultTestCase):
    def test_serverPort(self):
        """Without certificates, both doctors find a firewall that blocks only the server port in one direction."""
        self.cluster = MemoryCluster(2, datacenters=BOTH, configuration={"primary_datacenter": "dc1"})
        self.addCleanup(self.cluster.stop)
        for source, target in product(*map(self.hosts, BOTH)):
            self.cluster.wire.block(source, target, "TCP", 8300)
        self.cluster.start().advance(30)
        for server in self.cluster.servers:
            finding = self.findings(server)[0]
            self.assertIn("dc1 cannot reach dc2", finding["Title"])
            self.assertIn("restart its servers with --dial-out", finding["Action"])
