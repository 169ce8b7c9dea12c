"""Instances of a relayed datacenter get local ports. The servers are replaced by a function."""

from random import Random
from types import SimpleNamespace

from twisted.internet.defer import Deferred, succeed
from twisted.internet.protocol import Factory

from tests.agent.configuring import ConfigurationTestCase
from tests.net.protocols import Side, Sides
from txconsul.agent.dial_out import local_ports
from txconsul.agent.dial_out.local_ports import INSTANCES_PER_TURN, UNUSED_SECONDS, LocalPorts
from txconsul.agent.dial_out.reachable import REPEAT_SECONDS, ReachableInstances
from txconsul.agent.dial_out.relay_counts import RelayCounts
from txconsul.agent.dial_out.stored_ports import REVIEW_SECONDS
from txconsul.agent.dial_out.targets import LinkTarget, NoWay
from txconsul.agent.listeners.limited_network import LOCAL_PORTS, LimitedNetwork
from txconsul.agent.local.local_state import LocalState
from txconsul.basics.event_source import EventSource
from txconsul.configuration.own_files import LOCAL_PORTS_FILE
from txconsul.door.read_responses import ReadResponse
from txconsul.metrics.entrances import Entrance
from txconsul.metrics.metrics import Metrics
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService, ServiceAddress
from txconsul.records.health import HealthCheck
from txconsul.storage.disk_thread import Inline
from txconsul.storage.named_files import FilesInMemory
from txconsul.testing import MemoryCluster

PRIVATE = "192.168.1.10"


def instance(id, status="passing", kind="connect-proxy", port=7000):
    node = Node(node="shop", address=PRIVATE, tagged_addresses={"wan": PRIVATE})
    tagged = {"wan": ServiceAddress(address=PRIVATE, port=port)}
    service = NodeService(id=id, kind=kind, address=PRIVATE, port=port, tagged_addresses=tagged)
    return CheckServiceNode(node=node, service=service, checks=(HealthCheck(status=status),))


def many(name, count):
    return [instance(f"{name}{number}") for number in range(count)]


class ReachableTestCase(ConfigurationTestCase):
    """The agent is at 10.0.0.1. C{targets} has what was asked of the servers, and C{far} their ends of connections."""

    hcl = 'client_addr = "10.0.0.1"'

    def setUp(self):
        super().setUp()
        self.cluster = cluster = MemoryCluster(0)
        self.host, configuration = cluster.wire.host("agent", "10.0.0.1"), self.load("-bind=10.0.0.1", hcl=self.hcl)
        self.network = LimitedNetwork(self.host, configuration)
        self.network.divide(65536)
        self.closed, self.targets, self.far = {"dc2"}, [], Sides()
        self.relayed = SimpleNamespace(on_change=EventSource(), has_servers=True, ask=lambda: None)
        self.relayed.needs_ports = lambda name: succeed(name in self.closed)
        cluster.wire.host("server", "10.0.0.2").listen("tcp:8300", self.far)
        self.local, self.entrance = LocalState(0.0, False, Random(1)), Entrance("local-ports", cluster.clock.seconds)
        self.metrics = Metrics()
        self.configuration, self.files = configuration, {}
        self.start_ports()

    def start_ports(self):
        clock, counts = self.cluster.clock, RelayCounts(self.network, self.metrics)
        files = FilesInMemory(self.files)
        self.ports = LocalPorts(
            self.configuration, self.network, self.local, self.connect, self.entrance, counts, files, Inline()
        )
        self.reachable = ReachableInstances("dc1", self.relayed, self.ports, clock)
        self.ports.startService()
        self.reachable.startService()

    async def connect(self, target, protocol):
        self.targets.append(target)
        if target.service_id == "gone":
            raise NoWay("the link is down")
        await self.host.connect("tcp:10.0.0.2:8300", Factory.forProtocol(lambda: protocol))

    def start_read(self, instances, name="till", datacenter="dc2", index=0):
        """Begin a query. One with an index blocks for ever."""
        request = ServiceSpecificRequest(datacenter=datacenter, service_name=name)
        self.response = response = ReadResponse(5, instances)
        reading = self.reachable.read(request, lambda index: Deferred() if index else succeed(response), index)
        return Deferred.fromCoroutine(reading)

    def read(self, instances, name="till"):
        """Return the ports by the instances' IDs."""
        found = self.cluster.result(self.start_read(instances, name)).value
        return {one.service.id: one.service.port for one in found}

    def call(self, port, host="10.0.0.1", network=None):
        caller = self.cluster.result((network or self.host).connect(f"tcp:{host}:{port}", Factory.forProtocol(Side)))
        caller.transport.write(b"hello")
        self.cluster.advance(1)
        return caller

    def errors(self):
        return [failure.error for failure in self.reachable.failures()]


class AddressTests(ReachableTestCase):
    def test_replaced(self):
        """No field of an instance keeps its own address."""
        (found,) = self.cluster.result(self.start_read([instance("a")])).value
        self.assertNotIn(PRIVATE, repr(found))
        self.assertEqual(found.service.address, "10.0.0.1")

    def test_openDatacenter(self):
        """The response of an open datacenter is passed on at once and as it is, and no files are set aside."""
        self.assertIs(self.successResultOf(self.start_read([instance("a")], datacenter="dc3")), self.response)
        self.assertNotIn(LOCAL_PORTS, self.network._limits)

    def test_stablePorts(self):
        """Each instance has a port of its own, and keeps it."""
        first = self.read(many("a", 2))
        self.assertEqual((self.read(many("a", 2)), len({*first.values()})), (first, 2))

    def test_cannotBeRelayed(self):
        """Instances outside the mesh, or without a port, are left out until they change, and the reason is kept."""
        for odd, reason in ((instance("b", kind=""), "not in the mesh"), (instance("b", port=0), "no TCP port")):
            self.assertEqual([*self.read([instance("a"), odd])], ["a"])
            self.assertIn(reason, self.errors()[0])
        self.read([instance("a")])
        self.assertEqual(self.errors(), [])

    def test_withoutServers(self):
        """An agent that has had no server since its start gives no instances."""
        self.relayed.has_servers = False
        self.assertEqual(self.read([instance("a")]), {})

    def test_change(self):
        """A blocking query returns when its datacenter closes, also if the caller sends it just after that."""
        self.closed.clear()
        early = self.start_read([instance("a")], index=5)
        self.closed.add("dc2")
        self.relayed.on_change.notify()
        self.assertNotIn(PRIVATE, repr(self.cluster.result(early, 1)))
        late = self.start_read([instance("a")], index=5)
        self.assertNotIn(PRIVATE, repr(self.cluster.result(late, REPEAT_SECONDS)))


class LimitTests(ReachableTestCase):
    def test_steps(self):
        """However many queries there are, one turn of the reactor opens few ports."""
        opened, listen, clock = [], self.host.listen, self.cluster.clock
        call_later, turns = clock.callLater, []
        self.patch(self.host, "listen", lambda *arguments: opened.append(len(turns)) or listen(*arguments))
        self.patch(clock, "callLater", lambda *arguments: turns.append(None) or call_later(*arguments))
        reads = [self.start_read(many(name, 50), name) for name in "ab"]
        self.assertEqual((opened, len(turns)), ([], 1))
        self.assertEqual([len(self.cluster.result(one).value) for one in reads], [50, 50])
        self.assertEqual(max(map(opened.count, opened)), INSTANCES_PER_TURN)

    def test_largeService(self):
        """A service with too many instances gets ports for its healthy ones first, and leaves some to the others."""
        self.patch(local_ports, "PORTS_MAX", 8)
        found = self.read([instance("sick", "critical"), *many("a", 9)])
        self.assertEqual([*found], [f"a{number}" for number in range(6)])
        self.assertRegex(*self.errors(), "lack 4 of the instances of till in dc2: .* 6 local ports, its limit is 8")
        self.assertEqual([*self.read([instance("b")], "other")], ["b"])

    def test_shuffled(self):
        """A service with too many instances gets no further ports when they come in another order."""
        self.patch(local_ports, "PORTS_MAX", 8)
        self.assertEqual(self.read(many("a", 9)), self.read(many("a", 9)[::-1]))

    def test_unused(self):
        """A port closes to make room only after it was long unused."""
        self.patch(local_ports, "PORTS_MAX", 1)
        self.read([instance("a")])
        self.assertEqual(self.read([instance("b")], "other"), {})
        self.cluster.advance(UNUSED_SECONDS)
        self.assertEqual([*self.read([instance("b")], "other")], ["b"])

    def test_fewFiles(self):
        """With few open files, the ports leave enough of them for connections."""
        self.network.divide(64)
        found = self.read(many("a", 30))
        self.assertIn("too few open files", *self.errors())
        for port in found.values():
            self.call(port)
        self.assertEqual([side.data for side in self.far.made], [b"hello"] * len(found))


class ConnectionTests(ReachableTestCase):
    def test_metrics(self):
        """A connection and its bytes count for the instance's datacenter, and it is open until its end."""
        caller, labels = self.call(self.read(many("a", 1))["a0"]), {"datacenter": "dc2", "kind": "mesh"}
        gauge = self.metrics.level("dial_out.relay.open", **labels)
        self.assertEqual((self.metrics.counter("dial_out.relay.tx_bytes", **labels).count, gauge.value), (5, 1))
        caller.transport.loseConnection()
        self.cluster.advance(1)
        self.assertEqual(gauge.value, 0)

    def test_relayed(self):
        """A connection is passed to the servers with the name of its instance, and counts in the ports' own share."""
        caller = self.call(self.read(many("a", 2))["a1"])
        self.assertEqual((self.targets, self.far.made[0].data), ([LinkTarget("dc2", "shop", "a1")], b"hello"))
        files = self.network.share(LOCAL_PORTS)
        self.assertEqual((files.count, self.network._limits["gossip"].count), (6, 0))
        caller.transport.loseConnection()
        self.cluster.advance(1)
        self.assertEqual(files.count, 4)

    def test_noWay(self):
        """If the servers do not connect, the caller's connection ends, and lasting failures are reported."""
        port = self.read([instance("gone")])["gone"]
        callers = [self.call(port) for _ in range(7)]
        self.assertTrue(all(caller.reason for caller in callers))
        (failure,) = self.entrance.lasting()
        self.assertEqual(failure.error, "cannot connect to gone in dc2: the link is down")

    def test_stop(self):
        """When the agent stops, it closes the ports and their connections."""
        caller = self.call(self.read([instance("a")])["a"])
        self.ports.stopService()
        self.cluster.advance(1)
        self.assertEqual((bool(caller.reason), self.network.share(LOCAL_PORTS).count), (True, 0))


class ContainerTests(ReachableTestCase):
    """The API is on loopback and at a Unix socket."""

    hcl = 'addresses { grpc = "unix:///run/grpc.sock" } ports { grpc = 8502 }'

    def test_moves(self):
        """When a sidecar with its own address is registered, the ports move to where it, but no stranger, gets in."""
        self.assertEqual(self.cluster.result(self.start_read([instance("a")])).value[0].service.address, "127.0.0.1")
        waiting = self.start_read([instance("a")], index=5)
        self.local.add_service(NodeService(id="proxy", kind="connect-proxy", address="10.0.1.1"))
        service = self.cluster.result(waiting, 1).value[0].service
        for name, address, count in (("stranger", "10.0.1.2", 0), ("container", "10.0.1.1", 1)):
            self.call(service.port, service.address, self.cluster.wire.host(name, address))
            self.assertEqual(len(self.targets), count)


class PortRestartTests(ReachableTestCase):
    def restart(self, meanwhile=lambda: None):
        self.cluster.result(self.ports.stopService())
        meanwhile()
        self.start_ports()
        self.successResultOf(Deferred.fromCoroutine(self.ports.load()))
        self.ports.reopen()
        self.cluster.advance(1)

    def test_sameInstance(self):
        """A port leads to its instance again before any caller has asked."""
        ports = self.read(many("a", 20))
        self.restart()
        self.call(ports["a19"])
        self.assertEqual((self.targets, self.read(many("a", 20))), ([LinkTarget("dc2", "shop", "a19")], ports))

    def test_taken(self):
        """Only an instance whose number another program has taken gets a new one."""
        old = self.read(many("a", 2))
        self.restart(lambda: self.host.listen(f"tcp:{old['a0']}:interface=10.0.0.1", Factory()))
        new = self.read(many("a", 2))
        self.assertEqual((new["a0"] == old["a0"], new["a1"]), (False, old["a1"]))

    def test_unused(self):
        """A port that no caller has asked for in a long time is not opened again."""
        self.read(many("a", 2))
        self.cluster.advance(UNUSED_SECONDS / 2)
        self.read([instance("a1")])
        self.cluster.advance(UNUSED_SECONDS / 2 + REVIEW_SECONDS + 1)
        self.restart()
        self.assertEqual([LinkTarget("dc2", "shop", id) in self.ports for id in ("a0", "a1")], [False, True])

    def test_damaged(self):
        """A damaged file is replaced."""
        self.files[LOCAL_PORTS_FILE] = b"[[damaged"
        self.restart()
        ports = self.read([instance("a")])
        self.restart()
        self.assertEqual(self.read([instance("a")]), ports)

    def test_noPorts(self):
        """An agent without local ports writes nothing, and sets no files aside."""
        self.restart()
        self.assertEqual((self.files, LOCAL_PORTS in self.network._limits), ({}, False))
