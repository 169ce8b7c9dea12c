"""What the doctor says of links that work in part, with TLS and ACLs unless a test says otherwise."""

from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow
from tests.agent.cluster.probed import ProbeTestCase
from tests.features.doctor.faults import FaultTestCase, SecuredFaultTestCase
from txconsul.errors import RemoteError
from txconsul.features.doctor.reports.link_probe import FIRST_PINGS, LinkProbe
from txconsul.features.doctor.rules import diagnose
from txconsul.language.duration import SECOND
from txconsul.net.memory import Conditions
from txconsul.net.memory.stream import MemoryStream
from txconsul.records.operator.doctor import RPC_PURPOSE, AgentReport, ClosedPort, Examination, KnownServer
from txconsul.records.operator.link_measurements import LARGE_BYTES, EchoMessage, LinkMeasurement
from txconsul.serf import server_members


class LinkFaults:
    """Faults that the simulated network lacks, and the doctor's view of them."""

    def change_streams(self, source, target, change):
        """Call C{change(stream, data, send)} for all that one agent sends to another by TCP."""
        emit = MemoryStream._emit

        def changed(stream, data):
            if (stream.network.name, stream.other.network.name) == (source.name, target.name):
                change(stream, data, lambda: emit(stream, data))
            else:
                emit(stream, data)

        return self.patch(MemoryStream, "_emit", changed)

    def drop_large(self, source, target, size=1200):
        """A large write never arrives, nor does anything after it on its connection."""
        hanging = set()

        def drop(stream, data, send):
            if len(data) > size:
                hanging.add(stream)
            if stream not in hanging:
                send()

        return self.change_streams(source, target, drop)

    def hold_up(self, source, target, seconds):
        """What is sent on the present connections waits, as behind a large transfer."""
        busy, clock = {*self.cluster.wire.hosts[source.name].streams}, self.cluster.clock
        self.change_streams(
            source, target, lambda stream, _, send: clock.callLater(seconds, send) if stream in busy else send()
        )

    def examine(self, agent, token=None):
        self.cluster.advance(2.1)
        began = self.cluster.clock.now
        self.said = agent.ask("GET", "/v1/txconsul/diagnosis", b"", {"X-Consul-Token": token or self.token}).json()
        self.assertLess(self.cluster.clock.now - began, 5)
        return [finding["Problem"] for finding in self.said["Findings"] or ()]

    def measured(self):
        return [link for report in self.said["Examination"]["Reports"] for link in report.get("Links", ())]


@slow
class PlainTests(LinkFaults, ProbeTestCase):
    """One server and one client agent, without TLS and ACLs."""

    def setUp(self):
        self.client = self.start(1, 1)["client1"]

    def test_idle(self):
        """
        An agent measures its link to the server only when the doctor is asked. On a healthy link, no ping is lost and
        the large test message returns.
        """
        runs, run = [], LinkProbe.run
        self.patch(LinkProbe, "run", lambda *arguments: runs.append(1) or run(*arguments))
        self.cluster.advance(60)
        self.assertEqual(runs, [])
        self.assertEqual((self.examine(self.client), runs), ([], [1]))
        [link] = self.measured()
        self.assertEqual((link["Pings"], link["Lost"], link["LargeMessage"]), (FIRST_PINGS, 0, "returns"))

    def test_largeResponses(self):
        """
        If large writes from the server never reach the client agent, the doctor reports C{large-packets-dropped}, and
        not C{no-servers}.
        """
        self.drop_large(self.leader, self.client)
        self.assertEqual(self.examine(self.client), ["large-packets-dropped"])
        self.assertNotIn("no-servers", str(self.said["Findings"]))

    def test_largeRequests(self):
        """
        If large writes from the client agent never reach the server, the doctor reports C{large-packets-dropped}.
        Repeated examinations do not pile up hanging connections, and the first one after a repair finds nothing.
        """
        fault = self.drop_large(self.client, self.leader)
        self.assertEqual(self.examine(self.client), ["large-packets-dropped"])
        streams = self.cluster.wire.hosts[self.leader.name].streams
        for _ in range(10):
            self.examine(self.client)
        self.assertLess(len(streams), 6)
        fault.restore()
        self.assertEqual(self.examine(self.client), [])

    def test_olderServer(self):
        """
        If a server is too old to echo a large message, the doctor lists large packets from that server as not checked.
        Large packets that are dropped on the way to the server are still reported.
        """
        self.patch(server_members, "OLDEST_RELEASE", (99,))
        self.assertEqual(self.examine(self.client), [])
        self.assertIn("large packets from server1", str(self.said["NotChecked"]))
        self.cluster.advance(30)
        self.drop_large(self.client, self.leader)
        self.assertEqual(self.examine(self.client), ["large-packets-dropped"])

    def test_busy(self):
        """
        If the server's responses are 2.7 seconds late, the doctor only warns of a slow link. The probes that got no
        response in time have the state C{unknown}.
        """
        self.hold_up(self.leader, self.client, 2.7)
        self.assertEqual((self.examine(self.client), self.said["Verdict"]), (["slow-link"], "warning"))
        probes = self.said["Examination"]["Reports"][0]["Probes"]
        self.assertEqual({(probe["State"], probe["Error"][:11]) for probe in probes}, {("unknown", "no response")})

    def test_tooBusyForReport(self):
        """
        If the server's responses are six seconds late, longer than an examination lasts, the doctor only warns of a
        slow link.
        """
        self.hold_up(self.leader, self.client, 6)
        self.assertEqual((self.examine(self.client), self.said["Verdict"]), (["slow-link"], "warning"))

    def test_latePings(self):
        """The doctor finds nothing wrong if all UDP datagrams arrive, but each is 0.35 seconds late."""
        self.patch(self.cluster.wire, "datagram_delays", lambda *_: [0.35])
        self.cluster.advance(10)
        self.assertEqual(self.examine(self.leader), [])

    def test_broadcastsAreKept(self):
        """
        Gossip broadcasts are still queued at both agents after 20 measuring pings between them have been answered.
        """
        own, other = (agent.agent.pools.lan for agent in (self.client, self.leader))
        for pool in (own, other):
            pool.change_tags({**pool.tags, "new": "1"})
        address = other.core.swim.me.address
        pings = [own.do(lambda node, now: node.time_ping(address, other.name, now, 1)) for _ in range(20)]
        self.cluster.advance(0.01)
        self.assertTrue(all(ping.round_trip for ping in pings))
        self.assertTrue(own.core.swim.queued and other.core.swim.queued)

    def test_echo(self):
        """C{Status.Echo} returns a text of C{LARGE_BYTES}, and refuses a text that is one byte longer."""
        routing = self.client.agent.routing
        [server] = routing.router.locals()

        def echo(size):
            return self.cluster.result(routing.forwarder.ask(server, "Status.Echo", EchoMessage(text="x" * size)))

        self.assertEqual(len(echo(LARGE_BYTES)), LARGE_BYTES)
        self.assertRaises(RemoteError, echo, LARGE_BYTES + 1)


@slow
class MeasuredLinkTests(LinkFaults, FaultTestCase):
    @long_search
    def test_idleServers(self):
        """Healthy servers measure nothing by themselves."""
        self.start()
        self.cluster.advance(60)
        runs, run = [], LinkProbe.run
        self.patch(LinkProbe, "run", lambda *arguments: runs.append(1) or run(*arguments))
        self.cluster.advance(400)
        self.assertEqual(runs, [])

    def test_loss(self):
        """
        If one server loses 15% of the packets to both other servers, the doctor at a client agent reports one
        C{packet-loss} finding that names this server. The finding goes when the loss ends.
        """
        self.start()
        lossy, others = self.followers[0].name, (self.leader.name, self.followers[1].name)
        for other in others:
            self.cluster.wire.between(lossy, other, Conditions(loss=0.15))
        self.assertEqual(self.examine(self.client), ["packet-loss"])
        self.assertEqual(self.said["Findings"][0]["Nodes"], [lossy])
        for other in others:
            self.cluster.wire.between(lossy, other, Conditions())
        self.until_found(self.client, None)

    def test_distance(self):
        """
        The doctor finds nothing wrong if the links to another datacenter have 120 ms of delay and 1% of loss. The
        report lists each server of that datacenter, and the measured round trips are about 0.3 seconds.
        """
        self.start(3, 0, ("dc1", "dc2"))
        for near in "123":
            for far in "123":
                self.cluster.wire.between(f"server{near}", f"dc2-server{far}", Conditions(delay=0.12, loss=0.01))
        for _ in range(10):
            self.assertEqual(self.examine(self.leader), [])
        remote = [link for link in self.measured() if link["Datacenter"]]
        self.assertEqual(sorted(link["Node"] for link in remote), [f"dc2-server{far}" for far in "123"])
        for link in remote:
            if link["RoundTrip"] or not link["Unfinished"]:  # a new measurement may just have begun
                self.assertApproximates(link["RoundTrip"] / SECOND, 0.3, 0.1)
        self.assertTrue(any(link["RoundTrip"] for link in remote))

    def test_handshake(self):
        """
        If writes above 700 bytes from another datacenter are dropped, which already stops the handshake, the doctor
        reports C{large-packets-dropped} and names that datacenter.
        """
        self.start(1, 0, ("dc1", "dc2"))
        self.cluster.advance(30)
        self.drop_large(self.cluster["dc2-server1"], self.leader, 700)
        self.assertEqual(self.examine(self.leader), ["large-packets-dropped"])
        self.assertEqual(self.said["Findings"][0]["Datacenters"], ["dc2"])

    def test_pausedServer(self):
        """
        If the only server is paused during a measurement, the doctor reports C{no-servers}, and neither packet loss nor
        dropped large packets.
        """
        self.start(1)
        self.cluster.wire.conditions = Conditions(delay=0.02)
        self.cluster.clock.callLater(2.18, self.leader.pause, 20)
        for _ in range(3):
            self.assertFalse({*self.examine(self.client)} & {"packet-loss", "large-packets-dropped"})
        self.assertEqual(self.said["Findings"][0]["Problem"], "no-servers")

    def test_uncheckedToken(self):
        """
        If the link is too slow for the caller's token to be checked, the doctor reports C{slow-link} in a limited
        diagnosis that names no node.
        """
        self.start(1)
        token = self.do(self.leader, "PUT", "acl/token", {})["SecretID"]
        self.hold_up(self.leader, self.client, 6)
        self.assertEqual((self.examine(self.client, token), self.said["Limited"]), (["slow-link"], True))
        self.assertNotRegex(str(self.said), "server1|client1")

    @long_search
    def test_outsideWANPool(self):
        """
        If the leader's WAN gossip port (8302) is blocked, the doctor at a follower reports only C{outside-wan-pool} and
        names the leader. The finding goes when the port is open again.
        """
        self.start(3, 0, ("dc1", "dc2"))
        for other in self.cluster.agents:
            for kind in ("TCP", "UDP"):
                self.cluster.wire.block(other, self.leader.name, kind, 8302)
                self.cluster.wire.block(self.leader.name, other, kind, 8302)
        self.cluster.advance(600)
        self.assertEqual(self.examine(self.followers[0]), ["outside-wan-pool"])
        self.assertEqual(self.said["Findings"][0]["Nodes"], [self.leader.name])
        self.cluster.mend()
        self.until_found(self.leader, None)


@slow
class SecuredLinkTests(LinkFaults, SecuredFaultTestCase):
    def test_healthy(self):
        """
        In a healthy secured cluster, the server of each datacenter is pinged C{FIRST_PINGS} times and echoes the large
        test message.
        """
        self.start(1, 1, ("dc1", "dc2"))
        self.examine(self.client)
        links = [(link["Datacenter"], link["LargeMessage"], link["Pings"]) for link in self.measured()]
        self.assertEqual(links, [("", "returns", FIRST_PINGS), ("dc2", "returns", FIRST_PINGS)])


class RuleTests(SynchronousTestCase):
    def test_lossy(self):
        """
        A link is lossy with 19 of 120 pings lost in 6 gaps, but neither with only 18 lost pings nor with only 5 gaps.
        """
        for lost, gaps, expected in ((18, 18, False), (19, 6, True), (60, 5, False)):
            self.assertEqual(LinkMeasurement(pings=120, lost=lost, gaps=gaps).is_lossy, expected)

    def test_lateIsNotBlocked(self):
        """
        Probes that time out cause a C{cut-link} finding, unless the node responds to an unfinished measurement of the
        link. In that case, the diagnosis says that the link is still being measured.
        """
        port = ClosedPort(node="b", address="b:1", purpose=RPC_PURPOSE, error="no response within 2 s")
        link = LinkMeasurement(node="b", responds=True, round_trip=SECOND, unfinished=True)
        for links, expected in (((), ["cut-link"]), ((link,), [])):
            own = AgentReport(
                node="a", address="a:1", leader="a:1", voters=("a:1",), closed=(port,), unanswered={"b": 5}, links=links
            )
            said = diagnose(Examination(reports=(own,), servers=(KnownServer(node="a", address="a:1"),)), "dc1")
            self.assertEqual([finding.problem for finding in said.findings], expected)
        self.assertIn("still being measured", said.not_checked[0])
