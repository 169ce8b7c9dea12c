"""What a connection of the mesh does before its protocol is made. tests/real/client has the duties after that."""

from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.error import NoProtocol
from twisted.internet.interfaces import IProtocolNegotiationFactory
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import implementer

from tests.net.tls.chains import CLIENT, INTERMEDIATE, SERVER, STRANGER, identity
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.client.mesh.accepting import ADMISSION_SECONDS, AcceptingFactory
from txconsul.client.mesh.dialing import dial_for_proxy, dial_instance
from txconsul.client.mesh.transport import STEP_RECORDS_MAX
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import PermissionDenied
from txconsul.net.dialing import CannotDial, OutgoingTLS
from txconsul.net.memory import Wire
from txconsul.net.tls.contexts import RenewableOptions, server_options

WEB = ServiceID("example.consul", "dc1", "web")
INSTANCE = SimpleNamespace(address="10.0.0.1", port=1, service="db", datacenter="dc1")


class Greeter(Protocol):
    heard, is_lost = b"", False

    def connectionMade(self):
        self.transport.write(b"hello")

    def dataReceived(self, data):
        self.heard += data

    def connectionLost(self, reason=None):
        self.is_lost = True


class Leaving(Greeter):
    def connectionMade(self):
        super().connectionMade()
        self.transport.loseConnection()


class Keeping(Factory):
    """Keeps the protocols that it has made."""

    def __init__(self, protocol=Greeter):
        self.protocol, self.made = protocol, []

    def buildProtocol(self, addr):
        self.made.append(self.protocol())
        return self.made[-1]


class FakeAdmission:
    """Gives the verdict that a test has set."""

    service, reason = "db", ""

    def __init__(self):
        self.options = RenewableOptions(server_options(identity(SERVER, INTERMEDIATE), verify_incoming=True))
        self.verdict, self.asked, self.released = succeed(WEB), [], []
        self.release = self.released.append

    def refusal(self):
        return self.reason

    async def admit(self, transport):
        self.asked.append(transport)
        return await self.verdict


def refuse(*arguments):
    raise PermissionDenied("it is another service")


def dial_as_program(network, *arguments):
    """Call L{dial_instance} for a caller whose roots are never dropped."""
    return dial_instance(network, Mock(), *arguments)


class ConnectionTestCase(SynchronousTestCase):
    def setUp(self):
        self.clock, self.admission, self.server = Clock(), FakeAdmission(), Keeping()
        self.host = Wire(self.clock, Random(1)).host("a", INSTANCE.address)
        self.listener = AcceptingFactory(self.server, self.admission, self.clock)
        self.host.listen("tcp:1", self.listener)
        self.credentials = SimpleNamespace(
            outgoing=OutgoingTLS(identity(CLIENT, INTERMEDIATE)), verify=lambda *_: None, closing_mark=0
        )

    def advance(self, seconds=1):
        self.clock.pump([seconds / 50] * 50)

    def dial(self, factory=None, function=dial_as_program):
        dialing = Deferred.fromCoroutine(function(self.host, self.credentials, INSTANCE, factory or Keeping(), 5))
        self.advance()
        return dialing


@implementer(IProtocolNegotiationFactory)
class Negotiating(Keeping):
    """Has protocols for ALPN, as a web server's factory does."""

    def __init__(self, *protocols):
        super().__init__()
        self.acceptableProtocols = lambda: list(protocols)


class NegotiationTests(ConnectionTestCase):
    """A factory's protocols for ALPN do not disturb these connections."""

    def negotiate(self, *offered):
        self.listener.wrappedFactory = Negotiating(b"h2", b"http/1.1")
        return self.successResultOf(self.dial(Negotiating(*offered)))

    def test_repeatedConnections(self):
        """Factories with protocols for ALPN get each of their connections."""
        self.assertEqual([self.negotiate(b"h2").heard for _ in range(2)], [b"hello"] * 2)

    def test_noCommonProtocol(self):
        """A caller without a common protocol is served."""
        self.assertEqual(self.negotiate(b"other").heard, b"hello")

    def test_eachConnection(self):
        """Each connection gets the server's first choice among its own caller's protocols."""
        offers = [(b"http/1.1", b"h2"), (b"http/1.1",), ()]
        chosen = [self.negotiate(*offer).transport.negotiatedProtocol or None for offer in offers]
        negotiates = hasattr(TLSMemoryBIOFactory, "_applyProtocolNegotiation")
        self.assertEqual(chosen, [b"h2", b"http/1.1", None] if negotiates else [None] * 3)


class AcceptingTests(ConnectionTestCase):
    def test_earlyData(self):
        """What a caller sends before a slow authorization arrives after it, also if the caller has closed."""
        self.admission.verdict = Deferred()
        self.dial(Keeping(Leaving))
        self.assertEqual(self.server.made, [])
        self.admission.verdict.callback(WEB)
        self.advance()
        self.assertEqual([(one.heard, one.is_lost) for one in self.server.made], [(b"hello", True)])

    def test_earlyDataIsLimited(self):
        """A caller is not read while it waits for its authorization."""
        self.admission.verdict = Deferred()
        caller, calls = self.successResultOf(self.dial()), []
        producer = SimpleNamespace(pauseProducing=lambda: calls.append("pause"), resumeProducing=calls.clear)
        caller.transport.registerProducer(producer, True)
        caller.transport.write(bytes(5_000_000))
        self.advance()
        self.assertEqual(calls, ["pause"])

    def test_refused(self):
        """A refused caller gets no protocol, and is released."""
        self.admission.verdict = succeed(None).addCallback(refuse)
        caller = self.successResultOf(self.dial())
        self.assertEqual((caller.is_lost, self.server.made, self.admission.released), (True, [], self.admission.asked))

    def test_stranger(self):
        """A caller with a certificate from another CA is disconnected before its authorization is even asked for."""
        self.credentials.outgoing = OutgoingTLS(identity(STRANGER, INTERMEDIATE))
        caller = self.successResultOf(self.dial())
        self.assertEqual((caller.is_lost, self.admission.asked), (True, []))

    def test_timeLimit(self):
        """An authorization that takes too long closes the connection."""
        self.admission.verdict = Deferred()
        caller = self.successResultOf(self.dial())
        self.advance(ADMISSION_SECONDS)
        self.assertEqual((caller.is_lost, self.server.made), (True, []))

    def test_noLimitAfterAdmission(self):
        """An authorized connection stays open beyond the time limit for authorizations."""
        caller = self.successResultOf(self.dial())
        self.advance(2 * ADMISSION_SECONDS)
        self.assertEqual((caller.heard, caller.is_lost), (b"hello", False))

    def test_abortedBeforeVerdict(self):
        """No protocol is made for a connection that is closed when its good verdict arrives."""
        self.admission.verdict = Deferred()
        self.dial()
        self.admission.asked[0].abortConnection()
        self.admission.verdict.callback(WEB)
        self.assertEqual(self.server.made, [])

    def test_abortedWithEarlyData(self):
        """Data that has waited is not delivered after an abort."""
        self.admission.verdict = Deferred()
        self.dial()
        self.admission.verdict.callback(WEB)
        self.admission.asked[0].abortConnection()
        self.advance()
        self.assertEqual([(one.heard, one.is_lost) for one in self.server.made], [(b"", True)])

    def test_releasedAfterReplacement(self):
        """A connection is released although its protocol was replaced."""
        caller = self.successResultOf(self.dial())
        self.server.made[0].transport.wrappedProtocol = Protocol()
        caller.transport.loseConnection()
        self.advance()
        self.assertEqual(self.admission.released, [self.server.made[0].transport])

    def test_lastSmallWrite(self):
        """A close delivers what a producer writes just before it unregisters."""
        caller = self.successResultOf(self.dial())
        transport = self.server.made[0].transport
        transport.registerProducer(Protocol(), True)
        transport.loseConnection()
        self.advance()
        transport.write(b" and goodbye")
        transport.unregisterProducer()
        self.advance()
        self.assertEqual((caller.heard, caller.is_lost), (b"hello and goodbye", True))

    def test_errorWithEarlyData(self):
        """An error of the protocol in data that has waited ends only its connection."""
        self.server.protocol = type("Failing", (Greeter,), {"dataReceived": lambda self, data: 1 / 0})
        caller = self.successResultOf(self.dial())
        self.assertEqual((caller.is_lost, len(self.flushLoggedErrors(ZeroDivisionError))), (True, 1))

    def test_handshakesTakeTurns(self):
        """
        A TLS handshake waits for the next reactor turn if the port's handshakes have used up their time in this one.
        """
        self.listener.handshakes._spent = SLICE_SECONDS
        dialing = self.dial()
        self.assertNoResult(dialing)
        self.listener.handshakes._start_turn()
        self.advance()
        self.assertEqual(self.successResultOf(dialing).heard, b"hello")

    def test_manyRecords(self):
        """A handshake in tiny records takes several turns, during which the caller is not read."""
        transport, wire = self.listener.buildProtocol(None), StringTransport()
        transport.makeConnection(wire)
        message = b"\x01\x00\x10\x00" + bytes(2 * STEP_RECORDS_MAX)
        transport.dataReceived(b"".join(b"\x16\x03\x01\x00\x01%c" % byte for byte in message))
        self.assertEqual(wire.producerState, "paused")
        self.clock.advance(0)
        self.assertEqual(wire.producerState, "producing")

    def test_splitRecords(self):
        """A handshake may arrive byte by byte."""
        build = self.listener.buildProtocol

        def splitting(addr):
            transport = build(addr)
            receive = transport.dataReceived
            transport.dataReceived = lambda data: [receive(data[at : at + 1]) for at in range(len(data))]
            return transport

        self.listener.buildProtocol = splitting
        self.dial()
        self.assertEqual(self.server.made[0].heard, b"hello")


class DialingTests(ConnectionTestCase):
    def test_closedBeforeHandshake(self):
        """A server that closes new connections cannot be dialed, so that the next one is tried."""
        self.admission.reason = "the token is refused"
        self.failureResultOf(self.dial(factory := Keeping()), CannotDial)
        self.assertEqual((factory.made, factory.numPorts, self.admission.asked), ([], 0, []))

    def test_wrongService(self):
        """No protocol is made for another service, and the connection ends."""
        self.credentials.verify = refuse
        self.failureResultOf(self.dial(factory := Keeping()), CannotDial)
        self.assertEqual((factory.made, factory.numPorts), ([], 0))

    def test_wrongServiceOfProxy(self):
        """The protocol of the built-in proxy is not connected to another service."""
        self.credentials.verify = refuse
        self.failureResultOf(self.dial(protocol := Greeter(), dial_for_proxy), CannotDial)
        self.assertIsNone(protocol.transport)

    def test_completeChain(self):
        """A complete chain is sent without its authority, which would cost time at both ends."""
        self.credentials.outgoing = OutgoingTLS(identity(CLIENT, INTERMEDIATE)._replace(is_complete=True))
        self.dial()
        self.assertEqual(self.server.made[0].transport.getHandle().get_peer_cert_chain(), [])

    def test_otherAuthority(self):
        """The error names a certificate that is not trusted."""
        self.credentials.outgoing = OutgoingTLS(identity(CLIENT, STRANGER))
        self.assertIn("unknown authority", self.failureResultOf(self.dial(), CannotDial).getErrorMessage())

    def test_timeLimit(self):
        """A silent server cannot be dialed, and its connection ends."""
        self.listener.buildProtocol = lambda addr: Protocol()
        dialing = self.dial(factory := Keeping())
        self.advance(5)
        self.assertIn("timeout", self.failureResultOf(dialing, CannotDial).getErrorMessage())
        self.assertEqual(factory.numPorts, 0)

    def test_cancel(self):
        """To cancel during the handshake ends the connection."""
        self.listener.buildProtocol = lambda addr: Protocol()
        dialing = self.dial(factory := Keeping())
        dialing.cancel()
        self.advance()
        self.failureResultOf(dialing, CancelledError)
        self.assertEqual(factory.numPorts, 0)

    def test_noProtocol(self):
        """Dialing fails with L{NoProtocol} and stops the factory if the factory builds no protocol."""
        self.failureResultOf(self.dial(factory := Keeping(lambda: None)), NoProtocol)
        self.assertEqual(factory.numPorts, 0)

    def test_errorOfFactory(self):
        """The application's own error is passed on, and is no reason to try another instance."""
        self.failureResultOf(self.dial(Keeping(refuse)), PermissionDenied)
