"""The leader updates the catalog and the Raft group from the gossip pool."""

from collections.abc import Callable
from uuid import NAMESPACE_DNS, uuid5

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.leader.fake_raft import Raft
from txconsul.errors import DiskFull
from txconsul.leader.autopilot import Autopilot
from txconsul.leader.catalog.member_registration import own_registration
from txconsul.leader.catalog.reconcile import INTERVAL_SECONDS, RETRY_SECONDS, Reconcile
from txconsul.leader.catalog.unseen_agents import UnseenAgents
from txconsul.leader.gossip_quorum import GossipQuorum
from txconsul.leader.guards import OpenAdmission
from txconsul.leader.raft_membership import RaftMembership
from txconsul.raft.autopilot import Known, NodeStatus
from txconsul.raft.stats import Stats
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import Locality, NodeService
from txconsul.records.operator.autopilot import DEFAULT_AUTOPILOT
from txconsul.records.raft.log import Suffrage
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.swim.probing import PingSample

VSN = bytes([1, 5, 2, 2, 5, 4])


def node_id(name: str) -> str:
    """Return a UUID for a name."""
    return str(uuid5(NAMESPACE_DNS, name))


def client(name: str, status: MemberStatus = MemberStatus.ALIVE, **tags: str) -> Member:
    """Return a client agent at 10.0.0.9."""
    tags = {"role": "node", "dc": "dc1", "id": node_id(name), "build": "1.21.4:", "vsn": "2"} | tags
    return Member(name, bytes([10, 0, 0, 9]), 8301, tags, status, VSN)


def server(name: str, status: MemberStatus = MemberStatus.ALIVE, **tags: str) -> Member:
    """Return a server. The last byte of its address is the position of its name's first letter."""
    tags = {"role": "consul", "dc": "dc1", "id": node_id(name), "port": "8300", "build": "1.21.4:", "vsn": "2"} | tags
    return Member(name, bytes([10, 0, 0, ord(name[0]) - 96]), 8301, {"raft_vsn": "3"} | tags, status, VSN)


class Gossip:
    """A gossip pool with given members."""

    def __init__(self, *members: Member) -> None:
        self.all = {one.name: one for one in members}
        self.forced: list[str] = []

    def members(self) -> list[Member]:
        """Return all members."""
        return list(self.all.values())

    def servers(self) -> list[Known]:
        """Return the members with a port, all alive."""
        return [
            Known(one.tags["id"], one.name, f"10.0.0.{one.addr[3]}:8300", NodeStatus.ALIVE)
            for one in self.all.values()
            if "port" in one.tags
        ]

    def member_counts(self) -> tuple[int, int]:
        """Count the servers as alive."""
        return len(self.servers()), 0

    def ping_sample(self) -> PingSample:
        """No member responds."""
        return PingSample()

    def name_of(self, id: str) -> str:
        """Names are the same as ids."""
        return id

    def stats(self, server: Known) -> Deferred[Stats]:
        """The servers are up to date."""
        return succeed(Stats(0.0, 3, 100))

    def force_leave(self, name: str) -> None:
        """Record the call."""
        self.forced.append(name)


class ReconcileTests(SynchronousTestCase):
    """The server C{a} is the leader."""

    def setUp(self) -> None:
        self.served = Served()
        self.raft = Raft("a")
        self.gossip = Gossip(server("a", id="a"))
        self.autopilot = Autopilot(
            self.served.store,
            self.raft,  # type: ignore[arg-type]  # as much of a consensus as it uses
            self.gossip,
            DEFAULT_AUTOPILOT,
            self.served.clock,
            lambda: b"",
        )
        self.tending = RaftMembership(self.autopilot, self.raft, self.gossip, self.served.clock, OpenAdmission())
        registration = own_registration(
            datacenter="dc1",
            node="a",
            node_id="00000000-0000-0000-0000-000000000001",
            address="10.0.0.1",
            port=8300,
            grpc_port=8502,
            version="1.21.4",
            tagged_addresses={"lan": "10.0.0.1"},
            node_meta={"rack": "1"},
            locality=Locality(region="west"),
        )
        self.reconcile = Reconcile(
            self.served.store,
            self.served.term,
            self.raft,  # type: ignore[arg-type]
            self.tending,
            self.gossip,
            registration,
            self.served.clock,
            admission=OpenAdmission(),
            may_add=lambda server: True,
            unseen=UnseenAgents(self.served.store, self.served.clock.seconds, lambda: None),
            acls_enabled=False,
        )

    def lead(self, *members: Member) -> None:
        """Become the leader, with these additional members in the pool."""
        self.gossip.all |= {one.name: one for one in members}
        if not self.autopilot.running:
            self.autopilot.startService()
            self.tending.startService()
        self.reconcile.startService()
        self.served.clock.advance(0)

    def hear(self, member: Member, reaped: bool = False) -> None:
        """Receive an event about a member."""
        self.gossip.all[member.name] = member
        if reaped:
            del self.gossip.all[member.name]
        self.reconcile.member_changed(member, reaped=reaped)
        self.served.clock.advance(0)

    def health(self, node: str) -> str:
        """Return the status of a node's check; empty if there is none."""
        _, checks = self.served.store.catalog.node_checks(node)
        return next((one.status for one in checks if one.check_id == "serfHealth"), "")

    def changes(self, act: Callable[[], object]) -> int:
        """Return the number of writes during a call."""
        before = self.served.consensus.last_index
        act()
        return self.served.consensus.last_index - before

    def test_ownNode(self) -> None:
        """The leader's own node is registered with its own data, also before a pool is open."""
        del self.gossip.all["a"]
        self.lead()
        _, found = self.served.store.catalog.node_services("a")
        assert found is not None
        node, services = found
        assert node.meta is not None
        self.assertEqual((node.meta["rack"], services["consul"].port, self.health("a")), ("1", 8300, "passing"))
        self.assertEqual(node.locality, Locality(region="west"))

    def test_again(self) -> None:
        """Data that is already in the catalog is not written again."""
        self.lead(client("c"), server("b"))
        self.reconcile.stopService()
        self.assertEqual(self.changes(self.lead), 0)
        self.assertEqual(self.changes(lambda: self.served.clock.advance(INTERVAL_SECONDS)), 0)

    def test_alive(self) -> None:
        """A member's node has a passing check; the data from its agent stays when it returns."""
        self.lead(client("c"))
        self.assertEqual(self.health("c"), "passing")
        _, node = self.served.store.catalog.node("c")
        assert node is not None
        self.assertEqual((node.id, node.address, node.meta), (node_id("c"), "10.0.0.9", {"consul-version": "1.21.4"}))
        updated = RegisterRequest(node="c", id=node_id("c"), address="10.0.0.9", node_meta={"rack": "7"})
        self.successResultOf(self.served.call("Catalog.Register", updated))
        self.hear(client("c", MemberStatus.FAILED))
        self.hear(replace(client("c"), addr=bytes([10, 0, 0, 10])))
        _, node = self.served.store.catalog.node("c")
        assert node is not None
        self.assertEqual((node.address, node.meta, self.health("c")), ("10.0.0.10", {"rack": "7"}, "passing"))

    def test_failed(self) -> None:
        """A failed member's check is critical; a node that was never registered gets none."""
        self.lead(client("c"))
        self.hear(client("c", MemberStatus.FAILED))
        self.assertEqual(self.health("c"), "critical")
        self.assertEqual(self.changes(lambda: self.hear(client("d", MemberStatus.FAILED))), 0)

    def test_left(self) -> None:
        """A member that left or was reaped is removed from the catalog with all its data."""
        self.lead(client("c"), client("d"))
        self.hear(client("c", MemberStatus.LEFT))
        self.hear(client("d", MemberStatus.FAILED), reaped=True)
        self.assertEqual([one.node for one in self.served.store.catalog.nodes()[1]], ["a"])

    def instances(self) -> list[str]:
        """Return the nodes of the service C{consul}."""
        return sorted(one.node for one in self.served.store.catalog.service_nodes("consul")[1])

    def test_formerServer(self) -> None:
        """A server that returns as a client agent is no instance of C{consul}, also with a new ID or if it fails."""
        self.lead(server("b"), server("c"), server("d"))
        self.assertEqual(self.instances(), ["a", "b", "c", "d"])
        for member in (client("b"), client("c", id=node_id("new")), client("d", MemberStatus.FAILED)):
            self.hear(member)
        self.assertEqual(self.instances(), ["a"])
        self.assertEqual([*map(self.health, "bcd")], ["passing", "passing", "critical"])

    def test_ownServiceNamedConsul(self) -> None:
        """A service C{consul} that a user has registered at a client agent stays."""
        self.lead(client("c"))
        request = RegisterRequest(node="c", address="10.0.0.9", service=NodeService(id="consul", service="consul"))
        self.successResultOf(self.served.call("Catalog.Register", request))
        self.hear(client("c"))
        self.assertEqual(self.instances(), ["a", "c"])

    def test_reapedServer(self) -> None:
        """A failed server that gossip forgets stays in the group only if it responds in Raft."""
        self.lead(server("b"), server("c"))
        self.raft.responding = {node_id("b")}
        for name in "bc":
            self.hear(server(name, MemberStatus.FAILED), reaped=True)
        self.assertEqual([*self.raft.servers], ["a", node_id("b")])

    def test_failedWithoutGossipQuorum(self) -> None:
        """A leader that does not see a majority of voters in gossip leaves a failed member's health check passing."""
        self.lead(client("c"))
        self.raft.servers |= dict.fromkeys("xy", Suffrage.VOTER)
        self.hear(client("c", MemberStatus.FAILED))
        self.assertEqual(self.health("c"), "passing")

    def stay_without_quorum(self) -> None:
        """Lead the server b and the client agent c, and then believe gossip only about client agents."""
        self.lead(server("b"), client("c"))
        self.patch(GossipQuorum, "is_trusted", lambda _: False)
        self.patch(GossipQuorum, "is_trusted_about_clients", lambda _: True)

    def test_failedWhileStaying(self) -> None:
        """
        A leader that stays in office without a quorum in gossip marks a failed client agent as critical, but not a
        failed server.
        """
        self.stay_without_quorum()
        self.hear(server("b", MemberStatus.FAILED))
        self.hear(client("c", MemberStatus.FAILED))
        self.assertEqual([*map(self.health, "bc")], ["passing", "critical"])

    def test_leftWhileStaying(self) -> None:
        """
        A leader that stays in office without a quorum in gossip deregisters a client agent that has left, but not a
        server.
        """
        self.stay_without_quorum()
        self.hear(server("b", MemberStatus.LEFT))
        self.hear(client("c", MemberStatus.LEFT))
        self.assertEqual([*map(self.health, "bc")], ["passing", ""])

    def test_unknownWhileStaying(self) -> None:
        """
        A leader that stays in office without a quorum in gossip deregisters a client agent that gossip does not know,
        but not a server.
        """
        self.stay_without_quorum()
        del self.gossip.all["b"], self.gossip.all["c"]
        self.served.clock.advance(INTERVAL_SECONDS)
        self.assertEqual([*map(self.health, "bc")], ["passing", ""])

    def test_nothingToWithhold(self) -> None:
        """
        While gossip misses most voters, a member's failure that the catalog already shows does not trigger an early
        reconciliation.
        """
        self.lead(client("c"))
        self.hear(client("c", MemberStatus.FAILED))
        self.raft.servers |= dict.fromkeys("xy", Suffrage.VOTER)
        self.hear(client("c", MemberStatus.FAILED))
        self.gossip.all["d"] = client("d")  # only a round would find it
        self.served.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.health("d"), "")

    def test_rebuilt(self) -> None:
        """
        A live member with a known name but a new node ID replaces the catalog's node, and this is logged once. A new
        address, or the same ID in upper case, only updates the node.
        """
        self.lead(client("web"))
        with capturedLogs() as events:
            self.assertEqual(self.changes(lambda: self.hear(replace(client("web"), addr=bytes([10, 0, 0, 7])))), 1)
            self.assertEqual(self.changes(lambda: self.hear(client("web", id=node_id("web").upper()))), 1)
            self.assertEqual(self.changes(lambda: self.hear(client("web", id=node_id("new")))), 2)
            self.served.clock.advance(INTERVAL_SECONDS)
        replacing = [line for line in map(formatEvent, events) if line.startswith("Replacing")]
        self.assertEqual(replacing, ["Replacing node=web and ending its sessions, it has another node ID"])

    def test_renamed(self) -> None:
        """A node stays while a copy with its ID and another name runs beside it. It goes when its own name fails."""
        self.lead(client("web"))
        self.hear(client("copy", id=node_id("web")))
        self.served.clock.advance(INTERVAL_SECONDS)
        self.assertEqual((self.health("web"), self.health("copy")), ("passing", ""))
        with capturedLogs() as events:
            self.hear(client("web", MemberStatus.FAILED))
        self.assertEqual((self.health("web"), self.health("copy")), ("", "passing"))
        self.assertEqual(formatEvent(events[0]), "Deregistering node=web, its node ID is alive with another name")

    def test_forgottenWhileAway(self) -> None:
        """
        The periodic round removes the node of a member that gossip no longer knows, but keeps a node that was only
        registered through the catalog.
        """
        self.lead(client("c"))
        self.successResultOf(self.served.call("Catalog.Register", RegisterRequest(node="other", address="10.0.0.5")))
        del self.gossip.all["c"]
        self.served.clock.advance(INTERVAL_SECONDS)
        self.served.clock.advance(0)
        self.assertEqual([one.node for one in self.served.store.catalog.nodes()[1]], ["a", "other"])

    def test_startedAgain(self) -> None:
        """A restarted leader waits for members to rejoin before it removes their nodes."""
        self.lead(client("c"), client("d"))
        self.reconcile.stopService()
        del self.gossip.all["c"], self.gossip.all["d"]
        self.assertEqual(self.changes(self.lead), 0)
        self.hear(client("c"))
        self.served.clock.advance(INTERVAL_SECONDS)
        self.served.clock.advance(0)
        self.assertEqual([one.node for one in self.served.store.catalog.nodes()[1]], ["a", "c"])

    def test_ownFarewell(self) -> None:
        """A leader that sees itself as left in gossip keeps its own node in the catalog."""
        self.lead()
        self.hear(server("a", MemberStatus.LEFT))
        self.assertEqual(self.health("a"), "passing")

    def test_strangers(self) -> None:
        """Members of other datacenters, and members that are not Consul agents, are ignored."""
        self.lead(client("c", dc="dc2"), server("d", dc="dc2"), client("e", role="web"))
        self.assertEqual([one.node for one in self.served.store.catalog.nodes()[1]], ["a"])

    def test_serverJoins(self) -> None:
        """A new server joins the group as a non-voter, and has the service C{consul}."""
        self.lead(server("b", grpc_tls_port="8503"))
        self.assertEqual(self.raft.servers[node_id("b")], Suffrage.NONVOTER)
        _, found = self.served.store.catalog.node_services("b")
        assert found is not None
        meta = found[1]["consul"].meta
        assert meta is not None
        self.assertEqual((meta["grpc_tls_port"], meta["serf_protocol_max"], meta["version"]), ("8503", "5", "1.21.4"))

    def test_serverChangesPorts(self) -> None:
        """The service C{consul} follows each port of a server, also if only that one has changed."""
        for tag in "port", "grpc_port", "grpc_tls_port":
            self.setUp()
            self.lead(server("b"))
            self.hear(server("b", MemberStatus.ALIVE, **{tag: "9000"}))
            service = self.served.store.tables.services.rows["b", "consul"]
            self.assertEqual({"port": str(service.port), **(service.meta or {})}.get(tag), "9000", tag)

    def test_serverLeaves(self) -> None:
        """A server that left is also removed from the group."""
        self.lead(server("b"))
        self.hear(server("b", MemberStatus.LEFT))
        self.assertEqual(list(self.raft.servers), ["a"])

    def test_twoBootstrap(self) -> None:
        """A second server in bootstrap mode is not added."""
        self.gossip.all["a"] = server("a", id="a", bootstrap="1")
        self.lead(server("b", bootstrap="1"))
        self.assertEqual(list(self.raft.servers), ["a"])

    def test_refusedByTheDisk(self) -> None:
        """A failed write is retried soon, while the server is the leader."""
        self.served.consensus.refused = DiskFull()
        self.lead(client("c"))
        self.served.consensus.refused = None
        self.served.clock.advance(RETRY_SECONDS)
        self.served.clock.advance(0)
        self.assertEqual((self.health("a"), self.health("c")), ("passing", "passing"))

    def test_raftRefuses(self) -> None:
        """A failed change of the Raft group is retried soon."""
        self.raft.broken = True
        self.lead(server("b"))
        self.assertNotIn(node_id("b"), self.raft.servers)
        self.raft.broken = False
        self.served.clock.advance(RETRY_SECONDS)
        self.served.clock.advance(0)
        self.assertIn(node_id("b"), self.raft.servers)

    def test_leadershipLost(self) -> None:
        """A former leader writes nothing."""
        self.lead()
        self.reconcile.stopService()
        self.assertEqual(self.changes(lambda: self.hear(client("c"))), 0)

    @slow
    def test_many(self) -> None:
        """A thousand members are all registered in the catalog within 20 reactor turns."""
        self.lead(*(client(f"c{number}") for number in range(1000)))
        for _ in range(20):
            self.served.clock.advance(0)
        self.assertEqual(len(self.served.store.catalog.nodes()[1]), 1001)
