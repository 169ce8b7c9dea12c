"""Checks and watches with unusual URLs, redirects and TLS servers, on a simulated network."""

import os
from types import SimpleNamespace

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from OpenSSL import SSL
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IOpenSSLServerConnectionCreator
from twisted.internet.protocol import Factory, Protocol
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import directlyProvides

from tests.agent.checks.peers import TRUSTING
from tests.net.tls.issued import CA, SERVER
from txconsul.agent.checks.check_types import CheckEnvironment, make_check
from txconsul.agent.watches.actions import handler_of
from txconsul.agent.watches.watch_definitions import configured_watches
from txconsul.net.dialing import OutgoingTLS
from txconsul.records.catalog.services import CheckType
from txconsul.records.watches.change_detection import Cursor, WatchUpdate
from txconsul.testing.contracts.hosts import SimulatedHosts

OK = b"HTTP/1.1 204 No Content\r\n\r\n"
#: A ServerHello of TLS 1.2 without extensions, and so without that of RFC 5746.
LEGACY_HELLO = bytes.fromhex("160303002a 02000026 0303") + bytes(32) + bytes.fromhex("00 c02f 00")
ALERT = 21


class ServerCase(SimulatedHosts, SynchronousTestCase):
    def setUp(self):
        self.network, self.server = self.wire.host("test", "10.0.0.1"), self.wire.host("web", "10.0.0.2", "10.0.0.3")
        self.received = []

    def serve(self, port, respond=lambda data, transport: OK, certificate=None, key=SERVER[1]):
        received = self.received

        class Server(Protocol):
            def dataReceived(self, data):
                received.append(data)
                self.transport.write(respond(data, self.transport))

        factory = Factory.forProtocol(Server)
        if certificate:
            context = SSL.Context(SSL.TLS_METHOD)
            context.set_max_proto_version(SSL.TLS1_2_VERSION)
            context.set_cipher_list(b"DEFAULT:@SECLEVEL=0")
            context.use_certificate(certificate)
            context.use_privatekey(key)
            options = SimpleNamespace(serverConnectionForTLS=lambda _: SSL.Connection(context))
            directlyProvides(options, IOpenSSLServerConnectionCreator)
            factory = TLSMemoryBIOFactory(options, False, factory, self.clock)
        self.server.listen(f"tcp:{port}", factory)

    def finish(self, pending):
        self.received.clear()
        self.clock.advance(15)
        return self.successResultOf(pending)

    def check(self, **fields):
        environment = CheckEnvironment(self.network, OutgoingTLS(TRUSTING), None, {})
        return self.finish(make_check(CheckType(interval=1, **fields), environment, 100).run())

    def notify(self, url, method="POST"):
        values = {"type": "nodes", "handler_type": "http", "http_handler_config": {"path": url, "method": method}}
        self.patch(os, "environ", {})
        handler = handler_of(configured_watches([values])[0], None, self.network)
        return self.finish(Deferred.fromCoroutine(handler(WatchUpdate(7, None, b"[1]\n", Cursor("d")))))


class URLTests(ServerCase):
    def test_paths(self):
        """A path is escaped. Its own escapes and the query stay as they are."""
        self.serve(80)
        for path, sent in (
            ("/santé?a=|é", "/sant%C3%A9?a=|é"),
            ('/ "<>\\^`{|}', "/%20%22%3C%3E%5C%5E%60%7B%7C%7D"),
            ("/%2f!$&'()*+,;=:@[]~", "/%2f!$&'()*+,;=:@[]~"),
            ("/%2F/a (b)", "/%2F/a%20%28b%29"),
        ):
            self.check(http="http://web" + path)
            self.assertEqual(self.received[0].split()[1].decode(), sent)

    def redirect(self):
        """Let C{/307?URL} redirect to the URL with that status."""

        def respond(data, transport):
            status, _, location = data.split()[1][1:].partition(b"?")
            return b"HTTP/1.1 %b\r\nLocation: %b\r\nContent-Length: 0\r\n\r\n" % (status, location) if location else OK

        self.serve(80, respond)
        self.serve(81)

    def test_watchFollows(self):
        """After 307 and 308, a watch sends the same request to the new path."""
        self.redirect()
        for path in "/307?/new", "/308?/new":
            self.assertTrue(self.notify("http://web" + path))
            self.assertEqual(self.received[1:], [self.received[0].replace(path.encode(), b"/new")])

    def test_watchDoesNotFollow(self):
        """A watch fails at a redirect that would drop its body, or that leads to another host."""
        self.redirect()
        for path in "/301?/new", "/302?/new", "/303?/new", "/307?//web:81/", "/307?//10.0.0.3/":
            for method in "POST", "GET":
                self.assertEqual((self.notify("http://web" + path, method), len(self.received)), (False, 1), path)


class TLSTests(ServerCase):
    def test_finalDot(self):
        """A server name is sent and verified without its final dot."""
        self.serve(443, lambda _, tls: b"HTTP/1.1 204 %b\r\n\r\n" % tls.getHandle().get_servername(), SERVER[0])
        self.assertIn("204 localhost Output", self.check(http="https://web", tls_server_name="localhost.").output)

    def test_legacyServer(self):
        """
        An HTTPS check continues the handshake with a server that lacks secure renegotiation (RFC 5746). A TCP check
        with TLS and a watch's HTTP handler refuse that server.
        """
        self.serve(443, lambda *_: LEGACY_HELLO)
        self.assertIn("timeout", self.check(http="https://web").output)
        self.assertIn("legacy renegotiation", self.check(tcp="web:443", tcp_use_tls=True).output)
        self.notify("https://web")
        self.assertEqual(self.received[-1][0], ALERT)

    def test_noRenegotiation(self):
        """An HTTPS check refuses to renegotiate: it sends no second ClientHello, which would have new random bytes."""
        handshakes = []

        def respond(data, transport):
            connection = transport.getHandle()
            handshakes.append((connection, connection.client_random()))
            connection.renegotiate()
            self.clock.callLater(1, transport.write, OK[1:])
            return OK[:1]

        self.serve(443, respond, SERVER[0])
        self.check(http="https://web", tls_server_name="localhost")
        [(connection, first)] = handshakes
        self.assertEqual(connection.client_random(), first)

    def test_namedErrors(self):
        """The output names the fault of a certificate that a trusted authority has signed."""
        server, client = x509.ExtendedKeyUsageOID.SERVER_AUTH, x509.ExtendedKeyUsageOID.CLIENT_AUTH
        dates = CA[0].not_valid_before_utc, CA[0].not_valid_after_utc
        for port, key, extension, message in (
            (1, rsa.generate_private_key(65537, 1024), x509.ExtendedKeyUsage([server]), "key is too short"),
            (2, SERVER[1], x509.ExtendedKeyUsage([client]), "incompatible key usage"),
            (3, SERVER[1], x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b"\5\0"), "critical extension"),
        ):
            builder = x509.CertificateBuilder(CA[0].subject, SERVER[0].subject, key.public_key(), port, *dates)
            self.serve(port, certificate=builder.add_extension(extension, True).sign(CA[1], hashes.SHA256()), key=key)
            self.assertIn(message, self.check(http=f"https://web:{port}").output)
