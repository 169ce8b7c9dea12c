"""Transports that wrap endpoints. The example of docs/extending/transports.md also runs the contract."""

from pathlib import Path
from types import SimpleNamespace

from twisted.application.service import IService, Service
from twisted.internet.defer import Deferred, TimeoutError, succeed
from twisted.internet.error import NoProtocol
from twisted.internet.protocol import Factory, Protocol
from twisted.protocols.policies import TimeoutFactory, WrappingFactory
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import slow
from txconsul.testing import MemoryCluster, contracts
from txconsul.testing.contracts.hosts import SimulatedHosts
from txconsul.testing.contracts.transports import server_context
from txconsul.transports.endpoints import EndpointTransport


class Wrapping(EndpointTransport):
    name, option_names = "wrapping", ["colour"]

    def wrap_client(self, endpoint, *arguments):
        self.got = endpoint.host, endpoint.port, *arguments
        return endpoint.wrapped(WrappingFactory)

    def wrap_server(self, endpoint, *arguments):
        return endpoint.wrapped(WrappingFactory)


class Tunnels(Wrapping, Service):
    pass


class EndpointTransportTests(SimulatedHosts, SynchronousTestCase):
    def setUp(self):
        self.transport, self.below = Wrapping(), self.wire.host("one", "10.0.0.1")

    def network(self, link="rpc", **options):
        self.context = server_context(Path(self.mktemp()), "one", "dc1", link, "calls")
        return self.transport.network(options, self.below, self.context)

    def test_clientsAreRefused(self):
        """Creating the network of an L{EndpointTransport} for the link C{clients} raises L{ValueError}."""
        self.assertRaises(ValueError, self.network, "clients")

    def test_unknownOptionIsRefused(self):
        self.assertRaises(ValueError, self.network, size="1")

    def test_prepareWithoutResultIsRefused(self):
        """Creating the network raises L{ValueError} if the transport's C{prepare} returns C{None}."""
        self.transport.prepare = lambda *_: None
        self.assertRaises(ValueError, self.network)

    def test_prepareWithOneMethodIsRefused(self):
        """
        Creating the network raises L{ValueError} if the result of C{prepare} has only one of C{wrap_client} and
        C{wrap_server}.
        """
        for name in ("wrap_client", "wrap_server"):
            self.transport.prepare = lambda *_, name=name: SimpleNamespace(**{name: getattr(self.transport, name)})
            self.assertRaises(ValueError, self.network)

    def test_arguments(self):
        """
        C{wrap_client} gets an endpoint with the destination's host and port, the transport's options, its context and
        the clock.
        """
        self.network(colour="blue").connect("tcp:one:80", Factory.forProtocol(Protocol))
        self.assertEqual(self.transport.got, ("one", 80, {"colour": "blue"}, self.context, self.clock))

    def test_connectionOverTheLimitIsClosed(self):
        """With C{max_connections} of 8, a port keeps twice as many incoming connections: 16 of 17 stay open."""
        self.network(max_connections="8").listen("tcp:80", Factory.forProtocol(Protocol))
        other = self.wire.host("two", "10.0.0.2")
        for _ in range(17):
            other.connect("tcp:one:80", Factory.forProtocol(Protocol)).addCallback(
                lambda one: one.transport.write(b"t")
            )
            self.clock.advance(0.02)
        self.assertEqual(len(other.streams), 16)

    def test_noPoolWithoutFraming(self):
        """A transport that does not change the bytes refuses the option C{max_connections}."""
        self.transport.changes_bytes = False
        self.assertRaises(ValueError, self.network, max_connections="8")

    @slow
    def test_timeLimitWithoutFraming(self):
        """
        With a transport that does not change the bytes, a connection attempt that hangs fails after 5 seconds on the
        link C{rpc}, and after 15 on C{wan}.
        """
        self.transport.changes_bytes = False
        self.transport.wrap_client = lambda *_: SimpleNamespace(connect=lambda _: Deferred())
        for link, seconds in (("rpc", 5), ("wan", 15)):
            connecting = self.network(link).connect("tcp:one:80", Factory.forProtocol(Protocol))
            self.clock.advance(seconds - 1)
            self.assertNoResult(connecting)
            self.clock.advance(1)
            self.failureResultOf(connecting, TimeoutError)

    def test_earlyResultIsExplained(self):
        """
        If a wrapped endpoint reports success before it has built the protocol, connecting fails with a L{NoProtocol}
        that says so.
        """
        self.transport.wrap_client = lambda *_: SimpleNamespace(connect=succeed)
        connecting = self.network().connect("tcp:one:80", Factory.forProtocol(Protocol))
        self.assertIn("before its protocol", self.failureResultOf(connecting, NoProtocol).getErrorMessage())

    def test_serviceIsPassedOn(self):
        """If C{prepare} returns a service, starting and stopping the network starts and stops that service."""
        tunnels = Tunnels()
        self.transport.prepare = lambda *_: tunnels
        service = IService(self.network())
        service.startService()
        self.assertTrue(tunnels.running)
        service.stopService()
        self.assertFalse(tunnels.running)


class TimingOut(EndpointTransport):
    name, changes_bytes = "timeout", False

    def wrap_client(self, endpoint, *arguments):
        return endpoint.wrapped(lambda factory: TimeoutFactory(factory, 600))

    wrap_server = wrap_client


@slow
class UnchangedBytesTests(contracts.TransportContract, TestCase):
    make_provider = TimingOut

    def test_mixedCluster(self):
        """A server with the transport works with a client agent and another datacenter that lack it."""
        transport = Wrapping()
        transport.changes_bytes = False
        cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"), plugins=[transport])
        cluster["server1"].configuration["transports"] = dict.fromkeys(self.links, transport.name)
        with cluster:
            cluster.advance(20)
            self.assertEqual(cluster["client1"].ask("PUT", "/v1/kv/a?dc=dc2").status, 200)
            self.assertEqual(cluster["dc2-client1"].ask("PUT", "/v1/kv/a?dc=dc1").status, 200)
        self.assertTrue(transport.got)
