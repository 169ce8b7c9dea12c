"""Transports that wrap endpoints. The example of docs/extending/transports.md also runs the contract."""

from pathlib import Path
from types import SimpleNamespace

from twisted.application.service import IService, Service
from twisted.internet.protocol import Factory, Protocol
from twisted.protocols.policies import WrappingFactory
from twisted.trial.unittest import SynchronousTestCase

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
        self.assertRaises(ValueError, self.network, "clients")

    def test_unknownOptionIsRefused(self):
        self.assertRaises(ValueError, self.network, size="1")

    def test_prepareWithoutResultIsRefused(self):
        self.transport.prepare = lambda *_: None
        self.assertRaises(ValueError, self.network)

    def test_prepareWithOneMethodIsRefused(self):
        for name in ("wrap_client", "wrap_server"):
            self.transport.prepare = lambda *_, name=name: SimpleNamespace(**{name: getattr(self.transport, name)})
            self.assertRaises(ValueError, self.network)

    def test_arguments(self):
        self.network(colour="blue").connect("tcp:one:80", Factory.forProtocol(Protocol))
        self.assertEqual(self.transport.got, ("one", 80, {"colour": "blue"}, self.context, self.clock))

    def test_connectionOverTheLimitIsClosed(self):
        self.network(max_connections="8").listen("tcp:80", Factory.forProtocol(Protocol))
        other = self.wire.host("two", "10.0.0.2")
        for _ in range(17):
            other.connect("tcp:one:80", Factory.forProtocol(Protocol)).addCallback(
                lambda one: one.transport.write(b"t")
            )
            self.clock.advance(0.02)
        self.assertEqual(len(other.streams), 16)

    def test_serviceIsPassedOn(self):
        tunnels = Tunnels()
        self.transport.prepare = lambda *_: tunnels
        service = IService(self.network())
        service.startService()
        self.assertTrue(tunnels.running)
        service.stopService()
        self.assertFalse(tunnels.running)
