"""TLS connections that end one half after the other."""

from random import Random
from typing import Any

from OpenSSL import crypto
from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.internet.ssl import CertificateOptions
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import implementer

from tests.net.tls.issued import CA, SERVER
from txconsul.net.http_client.http1 import HTTPClientProtocol
from txconsul.net.memory import Wire
from txconsul.net.tls.certificates import Identity
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.transport import TLSFactory


@implementer(IHalfCloseableProtocol)
class Half(Protocol):
    """Sends some data, ends its half, and records the received data."""

    def __init__(self, first: bytes = b"", answer: bytes = b"") -> None:
        self.first = first
        self.answer = answer
        self.received = b""
        self.happened: list[str] = []

    def connectionMade(self) -> None:
        """See L{Protocol}."""
        if self.first:
            transport: Any = self.transport
            transport.write(self.first)
            transport.loseWriteConnection()
            transport.write(b"too late")
            transport.loseWriteConnection()

    def dataReceived(self, data: bytes) -> None:
        """See L{Protocol}."""
        self.received += data

    def readConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""
        self.happened.append("read ended")
        transport: Any = self.transport
        if self.answer:
            transport.write(self.answer)
        transport.loseConnection()

    def writeConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}."""
        self.happened.append("lost")


class Plain(Protocol):
    """Knows nothing of halves."""

    def __init__(self) -> None:
        self.received = b""
        self.lost: Failure | None = None

    def dataReceived(self, data: bytes) -> None:
        """See L{Protocol}."""
        self.received += data

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}."""
        self.lost = reason


class HalvesTests(SynchronousTestCase):
    """Both sides, connected without sockets."""

    def connect(self, server: Protocol, client: Protocol) -> Clock:
        """Let them talk."""
        clock = Clock()
        wire = Wire(clock, Random(1))
        one, other = wire.host("one", "10.0.0.1"), wire.host("other", "10.0.0.2")
        options = CertificateOptions(
            privateKey=crypto.PKey.from_cryptography_key(SERVER[1]),
            certificate=crypto.X509.from_cryptography(SERVER[0]),
        )
        creator = ClientTLS(Identity(trusted=(crypto.X509.from_cryptography(CA[0]),))).creator("localhost")

        def plain(protocol: Protocol) -> Any:
            return Factory.forProtocol(lambda: protocol)  # type: ignore[arg-type]

        one.listen("tcp:1", TLSFactory(options, plain(server), is_client=False))
        other.connect("tcp:10.0.0.1:1", TLSFactory(creator, plain(client), is_client=True))
        for _ in range(200):
            clock.advance(0.01)
        self.assertEqual(clock.getDelayedCalls(), [])
        return clock

    def test_cancelledRequest(self) -> None:
        """The connection of a cancelled HTTP request ends, although its server does not read."""
        server: Any = Plain()
        client: Any = HTTPClientProtocol()
        clock = self.connect(server, client)
        server.transport.pauseProducing()
        response = client.request(b"GET / HTTP/1.1\r\n\r\n").addTimeout(1, clock, lambda result, _: result)
        clock.pump([1, 1])
        self.failureResultOf(response, CancelledError)
        self.assertTrue(client.transport.transport.is_lost)

    def test_answerAfterTheEnd(self) -> None:
        """Data that is written before the end of the handshake arrives and is answered, also after a half-close."""
        for size in (1, 100_000, 3_000_000):
            server, client = Half(answer=b"a" * size), Half(first=b"q" * size)
            self.connect(server, client)
            self.assertEqual((len(server.received), len(client.received)), (size, size))
            self.assertEqual(server.happened, ["read ended", "lost"])
            self.assertEqual(client.happened, ["read ended", "lost"])

    def test_whoKnowsNothingOfHalves(self) -> None:
        """
        A protocol without half-close gets the data and then loses its whole connection when the other side ends its
        writing.
        """
        server, client = Plain(), Half(first=b"q")
        self.connect(server, client)
        self.assertEqual(server.received, b"q")
        assert server.lost is not None
        self.assertIn("lost", client.happened)
