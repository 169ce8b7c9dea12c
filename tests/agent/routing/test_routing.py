"""An agent's way to servers, over a network without sockets."""

from random import Random
from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.configuring import host_info
from tests.api.methods.serving import Served
from tests.rpc.connections import no_tls
from txconsul.agent.routing.routing import Routing
from txconsul.api.rpc.endpoint import RPCEndpoint
from txconsul.basics.sized_cache import Budget
from txconsul.configuration import agent_flags, load
from txconsul.door.door_context import NextHop
from txconsul.errors import NoKnownServers, NoPathToDatacenter, ServerUnreachable
from txconsul.metrics.metrics import Metrics
from txconsul.net.memory import Wire
from txconsul.raft.stats import Stats
from txconsul.records.catalog.coordinates import Position
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.query import Context
from txconsul.rpc.call_server import CallServer
from txconsul.rpc.dialer import Dialer
from txconsul.rpc.server_port_protocols import ServerPort
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent, MembersChanged, UserEventReceived
from txconsul.serf.server_members import server_of
from txconsul.storage.disk_thread import Inline

AT = Context()


def member(
    name: str, number: int, datacenter: str = "dc1", status: MemberStatus = MemberStatus.ALIVE, **tags: str
) -> Member:
    """A server, unless the tags say otherwise."""
    labels = {"role": "consul", "dc": datacenter, "port": "8300", "vsn": "2", "id": name, "build": "1.21.4:", **tags}
    return Member(name, bytes([10, 0, 0, number]), 8301, labels, status, b"\1\5\2\2\5\4")


class FakePools:
    """Pools whose events come from the test."""

    def __init__(self) -> None:
        core = SimpleNamespace(members=[1, 2, 3])
        self.lan = SimpleNamespace(core=core, node=None)
        self.wan: Any = SimpleNamespace(core=core, node=None, earlier_members=tuple)
        self.callback: Any = None

    def listen(self, callback: Any) -> None:
        """Store the callback."""
        self.callback = callback

    def say(self, kind: EventKind, one: Member, wan: bool = False) -> None:
        """Something became of a member."""
        self.callback(self.wan if wan else self.lan, MemberEvent(kind, one))


class RoutingTests(SynchronousTestCase):
    """A client agent, and two servers that serve calls."""

    def setUp(self) -> None:
        """Start all."""
        self.clock = Clock()
        self.wire = Wire(self.clock, Random(1))
        self.served = {}
        for number in (1, 2):
            served = self.served[number] = Served()
            port = ServerPort(self.clock)
            CallServer(self.clock, RPCEndpoint(served.door).serve, port.warnings).register(port)
            host = self.wire.host(f"server{number}", f"10.0.0.{number}")
            self.successResultOf(host.listen("tcp:8300", port))
        here = self.wire.host("client", "10.0.0.9")
        keys = {"node_name": "client", "bind_addr": "10.0.0.9", "data_dir": "/nowhere", "datacenter": "dc1"}
        configuration = load(agent_flags([]), host=host_info(), defaults=keys)
        self.pools = FakePools()
        self.leader = ""
        pools: Any = self.pools
        self.routing = Routing(
            configuration, here, Dialer(here, no_tls), pools, Random(1), Metrics(), Inline(), Budget()
        )
        self.routing.forwarder.leader_address = lambda: self.leader
        self.routing.startService()

    def pass_time(self, seconds: float = 1.0) -> None:
        """In small steps, so that packets travel."""
        for _ in range(200):
            self.clock.advance(seconds / 200)

    def result(self, deferred: Any) -> Any:
        """Let time pass until it fired."""
        self.pass_time()
        return self.successResultOf(deferred)

    def test_asks(self) -> None:
        """
        A request raises L{NoKnownServers} until a server joins the gossip pool. Then a write and a read reach that
        server and return its answers.
        """
        self.assertRaises(NoKnownServers, self.routing.forwarder.send, NextHop.SERVER, "KVS.Get", KeyRequest(), AT)
        self.pools.say(EventKind.JOIN, member("server1", 1))
        put = KVSRequest(op="set", dir_ent=DirEntry(key=b"a", value=b"v"))
        self.assertIsNone(self.result(self.routing.forwarder.send(NextHop.SERVER, "KVS.Apply", put, AT)))
        answer = self.result(self.routing.forwarder.send(NextHop.SERVER, "KVS.Get", KeyRequest(key=b"a"), AT))
        self.assertEqual(answer, self.served[1].call("KVS.Get", KeyRequest(key=b"a")))

    def test_leader(self) -> None:
        """A write for the leader goes only to the server whose address is the Raft leader's."""
        for number in (1, 2):
            self.pools.say(EventKind.JOIN, member(f"server{number}", number))
        self.leader = "10.0.0.2:8300"
        put = KVSRequest(op="set", dir_ent=DirEntry(key=b"a", value=b"v"))
        self.result(self.routing.forwarder.send(NextHop.LEADER, "KVS.Apply", put, AT))
        self.assertIsNotNone(self.served[2].call("KVS.Get", KeyRequest(key=b"a")).value)
        self.assertIsNone(self.served[1].call("KVS.Get", KeyRequest(key=b"a")).value)

    def test_comeAndGo(self) -> None:
        """Requests are sent to no failed or left servers, to no clients, and to no servers of other datacenters."""
        router = self.routing.router
        pools: Any = self.pools
        one, other = member("server1", 1), member("server2", 2)
        pools.callback(pools.lan, MembersChanged(EventKind.JOIN, (one, other, member("n", 3, role="node"))))
        pools.say(EventKind.JOIN, member("server3", 4, "dc2"))
        pools.callback(pools.lan, UserEventReceived(1, "e", b"", False))
        self.assertEqual(sorted(known.name for known in router.locals()), ["server1", "server2"])
        pools.say(EventKind.FAILED, one)
        self.assertEqual([known.name for known in router.locals()], ["server2"])
        pools.say(EventKind.LEAVE, other)
        self.assertEqual(router.locals(), [])

    def test_otherDatacenters(self) -> None:
        """
        Requests still go to another datacenter's server that gossip reports as failed. Once that server is reaped,
        there is no path to the datacenter.
        """
        router = self.routing.router
        wide = member("server1.dc2", 1, "dc2")
        self.pools.say(EventKind.JOIN, wide, wan=True)
        self.pools.say(EventKind.FAILED, wide, wan=True)
        self.assertEqual(router.remote_server("dc2").address, "10.0.0.1:8300")
        there = self.served[1].context
        there.status = there.status._replace(datacenter="dc2")
        request = KeyRequest(datacenter="dc2")
        self.assertIsNone(self.result(self.routing.forwarder.send(NextHop.DATACENTER, "KVS.Get", request, AT)).value)
        self.pools.say(EventKind.REAP, wide, wan=True)
        self.assertRaises(NoPathToDatacenter, router.remote_server, "dc2")

    def test_ownDatacenterInWAN(self) -> None:
        """The WAN pool adds no address for a server of this datacenter."""
        self.pools.say(EventKind.JOIN, member("server1.dc1", 1, port="8302"), wan=True)
        self.assertRaises(NoPathToDatacenter, self.routing.router.remote_server, "dc1")

    def test_distances(self) -> None:
        """Other datacenters are listed in the order of their distance."""
        self.assertEqual(self.routing.other_datacenters(), [])
        members = [
            member("a.dc1", 1),
            member("b.dc2", 2, "dc2"),
            member("c.dc3", 3, "dc3"),
            member("d.dc4", 4, "dc4", MemberStatus.LEFT),
            member("e.dc0", 5, "dc0"),
        ]
        at = {"b.dc2": Position(vec=(0.3, 0.0)), "c.dc3": Position(vec=(0.1, 0.0))}
        vivaldi = SimpleNamespace(position=Position(vec=(0.0, 0.0)))
        self.pools.wan.node = SimpleNamespace(members=members, positions=at, vivaldi=vivaldi)
        self.assertEqual(self.routing.other_datacenters(), ["dc3", "dc2", "dc0"])

    def test_oneServer(self) -> None:
        """
        C{stats} and C{peers} return a given server's Raft statistics and peers. For an absent server, C{stats} fails
        with L{ServerUnreachable}.
        """
        server = server_of(member("server1", 1))
        assert server is not None
        self.assertEqual(self.result(self.routing.stats(server)), Stats(0.0, 2, 0))
        self.assertEqual(self.result(self.routing.peers(server)), ["127.0.0.1:8300"])
        gone = server_of(member("server7", 7))
        assert gone is not None
        asked = self.routing.stats(gone)
        self.pass_time(40)
        self.failureResultOf(asked, ServerUnreachable)

    def test_rebalances(self) -> None:
        """After 200 seconds, the router prefers the server that responds over one that does not exist."""
        self.pools.say(EventKind.JOIN, member("server1", 1))
        self.pools.say(EventKind.JOIN, member("server7", 7))
        self.pass_time(200)
        self.assertEqual(self.routing.router.local().name, "server1")

    def test_stops(self) -> None:
        """After the stop, requests fail at once."""
        self.pools.say(EventKind.JOIN, member("server1", 1))
        self.result(self.routing.forwarder.send(NextHop.SERVER, "KVS.Get", KeyRequest(), AT))
        self.result(self.routing.stopService())
        asked = self.routing.forwarder.send(NextHop.SERVER, "KVS.Get", KeyRequest(), AT)
        self.failureResultOf(asked, ServerUnreachable)
