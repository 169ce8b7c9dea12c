"""Each reason for which a secured agent refuses a certificate, a connection, an address or another datacenter."""

from types import SimpleNamespace

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.secure.authorities import chain_of, cluster_of, credentials_of
from tests.leader.secure.founded import NOW, FoundedTestCase, caller, id_of, member
from txconsul.agent.secure import operator_parts
from txconsul.agent.secure.exchange import RETRY, SILENT_SECONDS, DatacenterExchange
from txconsul.agent.secure.open_connections import OpenConnections
from txconsul.agent.secure.server_addresses import RETRY_SECONDS, ConfirmedAddresses
from txconsul.agent.secure.trust import NotTrusted, Trust, VerifiedPeer
from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.connect.ca.known_datacenters import report_of
from txconsul.errors import NoLeader, Unavailable
from txconsul.records.raft.status import ServerIdentity
from txconsul.records.secure.cluster import CLIENT, CLOSE_SECONDS, SERVER, KnownDatacenter, ServerAddresses
from txconsul.records.secure.setup import SetupRefused, SetupRequest, SetupResponse
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent


class TrustTests(SynchronousTestCase):
    """The certificates of other agents."""

    def test_refused(self):
        """
        L{Trust.verify} refuses a validly signed chain from an unknown CA, with a removed key, or with the wrong role or
        domain. Own agents and another trusted datacenter's servers are accepted.
        """
        own, other = cluster_of("dc1"), cluster_of("dc2", removed_keys=(caller("gone").key,))
        trust = Trust(credentials_of(cluster_of("dc1", others=[other, cluster_of("dc1", "false")])), lambda: NOW)
        trust.refuse([caller("client").key])
        for cause, chain in (
            ("unknown authority", chain_of(own)[1:]),
            ("unknown authority", chain_of(cluster_of("dc3"))),
            ("unknown authority", chain_of(cluster_of("dc1", "false"))),
            ("was removed", chain_of(other, name="gone")),
            ("was removed", chain_of(own, CLIENT, "client")),
            ("not valid for server.dc2", chain_of(other, CLIENT)),
            ("not valid for server.dc1", chain_of(replace(own, domain="other"), CLIENT)),
        ):
            self.assertIn(cause, str(self.assertRaises(NotTrusted, trust.verify, chain)))
        found = [trust.verify(chain)[:2] for chain in (chain_of(own), chain_of(own, CLIENT), chain_of(other))]
        self.assertEqual(found, [("dc1", True), ("dc1", False), ("dc2", True)])

    def test_changes(self):
        """
        Listeners of L{Trust} are called once for each change of the removed keys, and not when the same change is
        repeated.
        """
        trust, heard = Trust(credentials_of(cluster_of("dc1")), lambda: NOW), []
        trust.listen(lambda: heard.append(trust.removed_keys))
        for _ in range(2):
            trust.update(credentials_of(cluster_of("dc1", removed_keys=("a",))))
            trust.refuse(["b"])
        self.assertEqual(heard, [{"a"}, {"a", "b"}])


class OpenConnectionTests(SynchronousTestCase):
    """Open connections after a change of the trust."""

    def test_closed(self):
        """
        After the trust changes, a connection stays open only if its peer has a trusted root of its datacenter, or a key
        recorded for its role and datacenter. A removed key's connection is closed.
        """
        cluster = cluster_of("dc1", others=[cluster_of("dc2", server_keys=("remote",))], server_keys=("server",))
        credentials, root, clock = credentials_of(cluster), fingerprint(cluster.authority.roots[0]), Clock()
        stays = {
            VerifiedPeer("dc1", False, "new", root): True,
            VerifiedPeer("dc1", False, "gone", root): False,
            VerifiedPeer("dc2", True, "new", root): False,
            VerifiedPeer("dc1", False, "client", "old"): True,
            VerifiedPeer("dc1", False, "server", "old"): False,
            VerifiedPeer("dc1", True, "server", "old"): True,
            VerifiedPeer("dc1", True, "client", "old"): False,
            VerifiedPeer("dc1", True, "remote", "old"): False,
            VerifiedPeer("dc2", True, "remote", "old"): True,
        }
        connections = [(StringTransport(), peer) for peer in stays]
        secured = SimpleNamespace(credentials=credentials, trust=Trust(credentials, lambda: NOW))
        OpenConnections(secured, SimpleNamespace(open_connections=lambda: connections), clock, "client".__eq__)
        secured.trust.refuse(["gone"])
        clock.advance(CLOSE_SECONDS)
        self.assertEqual({peer: not transport.disconnecting for transport, peer in connections}, stays)


class AddressTests(FoundedTestCase):
    """The addresses at which Raft calls servers."""

    def test_moved(self):
        """An address from gossip is used only after that server has responded there, and is asked only once."""
        self.set_group("s1", "s2")
        self.identities = {"new": ServerIdentity(id=id_of("s2")), "s1": ServerIdentity(id=id_of("s1"))}
        asked = []
        addresses = ConfirmedAddresses(lambda at: asked.append(at) or self.identify(at), self.consensus, self.clock)
        for gossiped, used, questions in (
            ("s2", "", []),
            ("s1", "", ["s1"]),
            ("new", "new", ["new"]),
            ("new", "new", []),
            ("silent", "new", ["silent"]),
            ("", "", []),
        ):
            asked.clear()
            self.assertEqual([addresses.address_for_raft(id_of("s2"), gossiped) for _ in range(2)], [used, used])
            self.assertEqual(asked, questions)
            self.clock.advance(RETRY_SECONDS)

    def test_forgotten(self):
        """The address of a server outside of Raft is forgotten, but only after the pause between two questions."""
        self.set_group("s1", "s2")
        self.identities = {f"new-{name}": ServerIdentity(id=id_of(name)) for name in ("s2", "s3", "s4", "s5")}
        asked = []
        addresses = ConfirmedAddresses(lambda at: asked.append(at) or self.identify(at), self.consensus, self.clock)
        for names, questions in ((("s2", "s3", "s4", "s3"), ["s2", "s3", "s4"]), (("s5", "s2", "s3"), ["s5", "s3"])):
            asked.clear()
            for name in names:
                addresses.address_for_raft(id_of(name), f"new-{name}")
            self.assertEqual(asked, [f"new-{name}" for name in questions])
            self.clock.advance(RETRY_SECONDS)

    def test_warning(self):
        """An address that is not confirmed is logged, unless the agent has stopped."""
        addresses = ConfirmedAddresses(self.identify, self.consensus, self.clock)
        with capturedLogs() as events:
            addresses.address_for_raft("stopped", "a")
            self.start(addresses).address_for_raft("running", "a")
        self.assertEqual([event["id"] for event in events], ["running"])

    def test_outdatedAgents(self):
        """A distrust waits only for admitted agents that are alive and lack the version."""
        members = [member("late"), member("forged"), member("off", MemberStatus.FAILED), member("ok", authority="2")]
        pools = SimpleNamespace(lan=SimpleNamespace(node=object(), core=SimpleNamespace(members=members)))
        admission = SimpleNamespace(is_admitted=lambda one: one.name != "forged")
        self.assertEqual(operator_parts._outdated_agents(pools, admission, 2), ["late"])

    def test_removalBeforePools(self):
        """The removal of a server does nothing in a pool that has not started."""
        pools = SimpleNamespace(lan=SimpleNamespace(node=None, do=self.fail), wan=None)
        self.assertIsNone(operator_parts._force_leave(pools, "dc1", SimpleNamespace(name="lost", role="server")))


class UnadmittedMemberTests(SynchronousTestCase):
    """The failed members that the leader marks as left. This object stands for the LAN pool."""

    def setUp(self):
        self.expelled = []
        self.node = SimpleNamespace(expel=lambda name, now: self.expelled.append(name))
        self.core = SimpleNamespace(members=SimpleNamespace(failed=["known", "early"], get=member))
        self.duty = operator_parts.UnadmittedMembers(self, SimpleNamespace(is_admitted=lambda one: one.name == "known"))

    def do(self, action):
        action(self.node, 0.0)

    def test_onlyLeaderAndLAN(self):
        """Only the leader acts, on earlier and new failures in the LAN pool."""
        self.duty.on_event(self, MemberEvent(EventKind.FAILED, member("before")))
        self.duty.startService()
        self.duty.on_event(object(), MemberEvent(EventKind.FAILED, member("wan")))
        self.duty.on_event(self, MemberEvent(EventKind.FAILED, member("late")))
        self.assertEqual(self.expelled, ["early", "late"])

    def test_closedPool(self):
        """The leader expels no member if the LAN pool is not open."""
        self.node = None
        self.duty.startService()
        self.assertEqual(self.expelled, [])


class ExchangeTests(FoundedTestCase):
    """
    The exchange with C{dc2}. This object stands for the WAN pool and for the calls.

    @ivar calls: the addresses and the Deferred of each call.
    """

    def setUp(self):
        super().setUp()
        self.other = cluster_of("dc2", removed_keys=(caller("gone").key,))
        self.known = KnownDatacenter(authority=self.other.authority, servers=(ServerAddresses(name="a", rpc="a:1"),))
        self.change_cluster(datacenters=(self.known,))
        self.calls = []
        self.exchange = DatacenterExchange(self.writer, self, lambda datacenter: self, lambda datacenter: False)

    def listen(self, callback):
        pass

    def own_servers(self):
        return ()

    def addresses_of(self, known, leader):
        return [known.servers[0].rpc]

    async def configured_addresses(self, known):
        return []

    async def join(self, report):
        pass

    def prune(self, datacenter, kept):
        pass

    def first_response(self, addresses, request, expected):
        self.calls.append((addresses, Deferred()))
        return self.calls[-1][1]

    def report(self, name="dc2", is_leader=True, **authority):
        servers = (*self.known.servers, ServerAddresses(name="b", rpc="b:1"))
        report = report_of(cluster_of(name, **{"version": 2, **authority}), servers, is_primary=False)
        return replace(report, is_leader=is_leader, leader="b")

    def serve(self, report, name="a", signer=None, role=SERVER):
        calling = caller(name)._replace(chain=chain_of(signer or self.other, role, name))
        return self.result(self.exchange.serve(SetupRequest(report=report), calling)).report

    def respond(self, report):
        self.calls[-1][1].callback(SetupResponse(report=report))
        return "".join(job.status(0).last_error for job in self.exchange.jobs)

    def assertUnchanged(self):
        self.assertEqual([known.authority for known in self.writer.cluster.datacenters], [self.other.authority])

    def test_callers(self):
        """Only a server of a known datacenter that was not removed gets a report, or has its own stored."""
        for cause, arguments in (
            ("has no report", (None,)),
            ("does not know a datacenter", (self.report("dc3"),)),
            ("it was removed", (self.report(), "gone")),
            ("not from the expected CA", (self.report(), "gone", cluster_of("dc2", "false"))),
            ("not valid for server.dc2", (self.report(), "a", None, CLIENT)),
            ("another cluster with the name dc2", (self.report(cluster_id="copy"),)),
        ):
            self.assertFails(SetupRefused, cause, self.serve, *arguments)
        self.set_status(caught_up=False)
        self.assertFails(NoLeader, "", self.serve, self.report())
        self.set_status(caught_up=True, is_leader=False)
        self.assertFalse(self.serve(self.report()).is_leader)
        self.assertUnchanged()

    def test_sharedSecrets(self):
        """Only the primary datacenter sends the shared secrets, and only when it has fully become that."""
        for primary, changes, sends in (("", False, True), ("", True, False), ("dc2", False, False)):
            self.server.primary, self.server.changes_role = primary, lambda changes=changes: changes
            self.assertEqual(bool(self.serve(self.report()).replication_token), sends)

    def fail_for(self, seconds, report=None):
        """Let each call fail for a time, or get the report of a server that does not lead."""
        for _ in range(int(seconds)):
            while not self.calls[-1][1].called:
                self.respond(report) if report else self.calls[-1][1].errback(Unavailable())
            self.clock.advance(1)

    def test_restoredCopy(self):
        """
        A report from another cluster with a known datacenter's name replaces that datacenter once it has been silent
        for C{SILENT_SECONDS}. The replacement is logged once.
        """
        self.start(self.exchange)
        self.fail_for(SILENT_SECONDS + RETRY.longest)
        with capturedLogs() as events:
            for _ in range(2):
                self.serve(self.report(cluster_id="copy"))
        self.assertEqual(self.writer.cluster.datacenters[0].authority.cluster_id, "copy")
        self.assertEqual(sum("taken the place" in event["log_format"] for event in events), 1)

    def test_copyDuringOutage(self):
        """
        A report from another cluster with a known datacenter's name is refused after a short outage of that datacenter,
        and while it responds without a leader.
        """
        self.start(self.exchange)
        for seconds, report in ((SILENT_SECONDS - 1, None), (4 * SILENT_SECONDS, self.report(is_leader=False))) * 2:
            self.fail_for(seconds, report)
            self.assertFails(SetupRefused, "still responds", self.serve, self.report(cluster_id="copy"))

    def test_responses(self):
        """
        A response without a report, or with another datacenter's report, fails the exchange and changes no stored
        datacenter.
        """
        third = KnownDatacenter(authority=cluster_of("dc3").authority)
        self.change_cluster(datacenters=(self.known, third))
        self.start(self.exchange)
        for report in (None, self.report("dc3")):
            self.assertIn("has not sent the report of that datacenter", self.respond(report))
            self.clock.advance(20)
        self.assertEqual(self.writer.cluster.datacenters, (self.known, third))

    def test_leader(self):
        """After a follower's response the leader is called. The exchange is done only when a leader has responded."""
        self.start(self.exchange)
        self.respond(self.report(is_leader=False))
        self.assertIn("has no leader", self.respond(self.report(is_leader=False)))
        self.clock.advance(20)
        self.respond(self.report())
        self.assertEqual([addresses for addresses, _ in self.calls], [["a:1"], ["b:1"], ["a:1"]])
        self.assertEqual(self.exchange.jobs[0].status(0).failing_since, 0)

    def test_replacedMeanwhile(self):
        """A response is not stored if its datacenter was replaced or forgotten during the call."""
        for cause, others in (("was replaced", (replace(self.known, generation=9),)), ("does not know", ())):
            self.setUp()
            self.start(self.exchange)
            self.change_cluster(datacenters=others)
            self.assertIn(cause, self.respond(self.report()))
            self.assertEqual(self.writer.cluster.datacenters, others)

    def test_forgottenBeforeCall(self):
        """A datacenter is not called after it was forgotten, and none before the cluster is founded."""
        found = Deferred()
        self.addresses_of, self.configured_addresses = lambda *_: [], lambda known: found
        self.start(self.exchange)
        self.change_cluster(datacenters=())
        found.callback(["a:1"])
        self.assertIn("does not know", self.exchange.jobs[0].status(0).last_error)
        self.delete(self.writer.cluster)
        self.clock.advance(20)
        self.assertEqual(self.calls, [])
