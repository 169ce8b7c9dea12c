"""The servers that checks connect to in tests: listeners on this host, with and without TLS."""

from typing import Any

from OpenSSL import SSL, crypto
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol
from twisted.internet.ssl import Certificate, CertificateOptions, trustRootFromCertificates
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import TestCase

from tests.net.tls.issued import CA, CLIENT, SERVER
from txconsul.net.dialing import OutgoingTLS, TLSOptions
from txconsul.net.direct import DirectNetwork
from txconsul.net.tls.certificates import Identity


def _x509(certificate: Any) -> crypto.X509:
    return crypto.X509.from_cryptography(certificate)


#: Who trusts the tests' authority, and who also has a certificate of it.
TRUSTING = Identity(trusted=(_x509(CA[0]),))
AGENT = Identity((_x509(CLIENT[0]),), CLIENT[1], (_x509(CA[0]),))


def secure(
    identity: Identity = TRUSTING, name: str = "localhost", verify: bool = True, *protocols: bytes
) -> TLSOptions:
    """TLS as a check has it."""
    return TLSOptions(OutgoingTLS(identity), name, verify, protocols)


class PeerCase(TestCase):
    """Listens on this host."""

    def setUp(self) -> None:
        """A network of real sockets."""
        self.network = DirectNetwork(reactor)

    async def listen(
        self,
        factory: Any,
        *,
        tls: bool = False,
        client_needed: bool = False,
        protocols: tuple[bytes, ...] = (b"http/1.1",),
    ) -> str:
        """
        Listen, with the certificate of C{localhost} if there is TLS.

        @param client_needed: clients need a certificate of the tests' authority.
        @return: host and port.
        """
        factory.noisy = False
        if tls:
            options: dict[str, Any] = {"certificate": _x509(SERVER[0])}
            options["privateKey"] = crypto.PKey.from_cryptography_key(SERVER[1])
            if client_needed:
                options["trustRoot"] = trustRootFromCertificates([Certificate(_x509(CA[0]))])
            if protocols:
                options["acceptableProtocols"] = list(protocols)
            factory = TLSMemoryBIOFactory(CertificateOptions(**options), False, factory, self.network.clock)
        port = await self.network.listen("tcp:0:interface=127.0.0.1", factory)
        self.addCleanup(port.stopListening)
        return f"127.0.0.1:{port.getHost().port}"

    def forget_tls_errors(self) -> None:
        """Forget the TLS errors of the listener, after clients that refused its certificate."""
        self.flushLoggedErrors(SSL.Error)

    def settled(self) -> Deferred[None]:
        """Wait for a turn of the reactor, after which closed connections are gone."""
        later: Deferred[None] = Deferred()
        reactor.callLater(0.01, later.callback, None)  # type: ignore[attr-defined]
        return later


class Page(Protocol):
    """A page with the name in the client's certificate."""

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        shown = getattr(self.transport, "getPeerCertificate", lambda: None)()
        name = b"nobody" if shown is None else shown.get_subject().CN.encode()
        self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(name), name))


class Redis(Protocol):
    """Responds to a ping, or refuses it."""

    answer = b"+PONG\r\n"

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        self.transport.write(self.answer if data == b"PING\r\n" else b"-ERR what\r\n")
