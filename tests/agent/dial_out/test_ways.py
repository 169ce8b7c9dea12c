"""Which control connection a request takes, and what other agents may ask for."""

from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.dial_out.messages import Packet
from txconsul.agent.dial_out.remote_servers import RemoteServer, RemoteServers
from txconsul.agent.dial_out.targets import LinkTarget, NoWay, TargetRefused
from txconsul.agent.dial_out.ways import Ways
from txconsul.rpc.dialer import Peer

OFFICE, NEIGHBOUR, CLIENT = LinkTarget("dc1", "office"), LinkTarget("dc1", "neighbour"), LinkTarget("dc1", "client")
SHOP, OTHER_SHOP = LinkTarget("dc2", "shop"), LinkTarget("dc3", "shop")


def instance_at(server):
    return LinkTarget(server.datacenter, server.node, "till")


class FakeControl:
    """Records requests and packets. @ivar error: of each request."""

    host = "192.0.2.1"

    def __init__(self, other, *, has_dialed=False, is_late=False, error=None):
        self.other = other
        self.is_server = other != CLIENT
        self.has_dialed = has_dialed
        self.is_late = is_late
        self.error = error
        self.got = []

    async def open(self, target, protocol):
        self.got.append(target)
        if self.error is not None:
            raise self.error

    def send(self, packet):
        self.got.append(packet.target)


class WaysTestCase(SynchronousTestCase):
    def ways_at(self, me, *controls):
        self.clock, self.remote = Clock(), RemoteServers(me.datacenter, has_setting=False)
        self.remote.closed = {"dc2", "dc3"}
        ways = Ways(me, me != CLIENT, self.remote, self.clock, Random(1), Random(1).randbytes)

        async def serve_here(caller, target):
            return target

        ways.serve_here = None if me == CLIENT else serve_here
        for control in controls:
            ways.add(control)
        return ways

    def connect(self, ways, target):
        return Deferred.fromCoroutine(ways.connect(target, Protocol(), is_dialing=False))


class WayPermissionTests(WaysTestCase):
    def allowed(self, me, caller):
        """The targets that a caller gets from an agent that has a direct way to each shop."""
        ways, allowed = self.ways_at(me, FakeControl(SHOP), FakeControl(OTHER_SHOP)), []
        servers = (OFFICE, NEIGHBOUR, SHOP, LinkTarget("dc2", "second"), OTHER_SHOP)
        for target in (*servers, *map(instance_at, (OFFICE, SHOP, OTHER_SHOP))):
            serving = Deferred.fromCoroutine(ways.serve(FakeControl(caller), target))
            serving.addCallbacks(allowed.append, lambda reason: reason.trap(TargetRefused, NoWay))
        return allowed

    def test_clientAgent(self):
        """A client agent gets the instances of other datacenters, and no server port."""
        self.assertEqual(self.allowed(OFFICE, CLIENT), [instance_at(SHOP), instance_at(OTHER_SHOP)])

    def test_ownServer(self):
        """A server of the same datacenter gets the targets of other datacenters to which there is a direct way."""
        expected = [SHOP, OTHER_SHOP, instance_at(SHOP), instance_at(OTHER_SHOP)]
        self.assertEqual(self.allowed(OFFICE, NEIGHBOUR), expected)

    def test_atOpenServer(self):
        """A closed server gets an open server's own port, its instances, and the targets of other closed sites."""
        expected = [OFFICE, OTHER_SHOP, instance_at(OFFICE), instance_at(OTHER_SHOP)]
        self.assertEqual(self.allowed(OFFICE, SHOP), expected)

    def test_atClosedServer(self):
        """An open server gets only a closed server's own port and its instances."""
        self.assertEqual(self.allowed(SHOP, OFFICE), [SHOP, instance_at(SHOP)])

    def test_atClientAgent(self):
        """A client agent serves nothing."""
        self.assertEqual(self.allowed(CLIENT, OFFICE), [])

    def test_packetOfClientAgent(self):
        """A client agent's packets reach neither gossip nor another server."""
        shop, delivered = FakeControl(SHOP), []
        ways = self.ways_at(OFFICE, shop)
        ways.deliver = lambda packet, host: delivered.append(packet.target)
        for sender in (CLIENT, OTHER_SHOP):
            for target in (OFFICE, SHOP):
                ways.on_packet(FakeControl(sender), Packet(target, "", b""))
        self.assertEqual((delivered, shop.got), ([OFFICE], [SHOP]))

    def test_packetsDoNotCircle(self):
        """A packet from a server of the same datacenter is not passed to another. A closed server passes none."""
        for me, sender, dialed in ((OFFICE, NEIGHBOUR, NEIGHBOUR), (SHOP, OFFICE, OFFICE)):
            control = FakeControl(dialed, has_dialed=True)
            self.ways_at(me, control).on_packet(FakeControl(sender), Packet(OTHER_SHOP, "", b""))
            self.assertEqual(control.got, [])


class WayChoiceTests(WaysTestCase):
    def test_directFirst(self):
        """A request goes to another server of this datacenter only if the direct way fails."""
        shop, neighbour = FakeControl(SHOP), FakeControl(NEIGHBOUR, has_dialed=True)
        ways = self.ways_at(OFFICE, neighbour, shop)
        self.successResultOf(self.connect(ways, SHOP))
        shop.error = NoWay("busy")
        self.successResultOf(self.connect(ways, SHOP))
        self.assertEqual((shop.got, neighbour.got), ([SHOP] * 2, [SHOP]))

    def test_finalRefusal(self):
        """A target that is refused is not asked for again."""
        neighbour = FakeControl(NEIGHBOUR, has_dialed=True)
        ways = self.ways_at(OFFICE, neighbour, FakeControl(SHOP, error=TargetRefused("no")))
        self.failureResultOf(self.connect(ways, SHOP), TargetRefused)
        self.assertEqual(neighbour.got, [])

    def test_lateHeartbeat(self):
        """A connection whose heartbeat is late gets no requests while another works."""
        late = FakeControl(OFFICE, has_dialed=True, is_late=True)
        ways = self.ways_at(SHOP, late, FakeControl(NEIGHBOUR, has_dialed=True))
        for _ in range(20):
            self.successResultOf(self.connect(ways, OTHER_SHOP))
        self.assertEqual(late.got, [])

    def test_clientAgentIsNoWay(self):
        """A server asks for nothing at an agent of its datacenter that has dialed it."""
        self.failureResultOf(self.connect(self.ways_at(OFFICE, FakeControl(CLIENT)), CLIENT), NoWay)

    def test_waitsForLivingServer(self):
        """A request for a living server waits a second for its control connection, and no longer than needed."""
        ways = self.ways_at(OFFICE)
        self.remote.servers[SHOP] = RemoteServer(Peer("shop", "", "dc2"), "", is_member=True, is_alive=True)
        first = self.connect(ways, SHOP)
        self.clock.advance(0.5)
        second = self.connect(ways, SHOP)
        self.clock.advance(0.5)
        self.assertIn("no control connection towards shop in dc2", str(self.failureResultOf(first, NoWay).value))
        ways.add(FakeControl(SHOP))
        self.successResultOf(second)
