"""Whom a caller's context of the module C{ssl} accepts, without an agent or an HTTP library."""

import contextlib
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from unittest.mock import Mock

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from twisted.trial.unittest import SynchronousTestCase

from tests.client.mesh.roots import NEW, OLD, response_with, roots_with, verified_by
from tests.waiting import DEADLINE_SECONDS
from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.lockout import CALLER_SECONDS
from txconsul.client.mesh.ssl_contexts import LockoutCheck, MeshDestination, server_context

WEB, BANK = (f"spiffe://trust.consul/ns/default/dc/dc1/svc/{name}" for name in ("web", "bank"))


def credentials_of_web():
    """Return credentials whose certificate is its own root. It has the ID of C{bank} as a DNS name before its URI."""
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=web")
    start, end = (datetime(year, 1, 1, tzinfo=UTC) for year in (2000, 2200))
    names = x509.SubjectAlternativeName([x509.DNSName(BANK), x509.UniformResourceIdentifier(WEB)])
    builder = x509.CertificateBuilder().issuer_name(name).subject_name(name).public_key(key.public_key())
    builder = builder.serial_number(1).not_valid_before(start).not_valid_after(end).add_extension(names, False)
    certificate = builder.sign(key, SHA256()).public_bytes(Encoding.PEM).decode()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    leaf = {"CertPEM": certificate, "PrivateKeyPEM": private, "ServiceURI": WEB, "ValidBefore": end.isoformat()}
    roots = {"TrustDomain": "trust.consul", "Roots": [{"RootCert": certificate}]}
    return MeshCredentials("web", roots, leaf, {}, {}, {})


class DelegatingContext(ssl.SSLContext):
    """Leaves its connections to another context, as that of truststore does."""

    def wrap_bio(self, *arguments):
        return ssl._create_unverified_context().wrap_bio(*arguments)


class VerifierTests(SynchronousTestCase):
    """The server is C{web}."""

    def setUp(self):
        self.credentials = credentials_of_web()
        self.server = server_context(self.credentials, ["http/1.1"])

    def by_buffers(self, service, context_class=ssl.SSLContext):
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        caller = MeshDestination(self.credentials, service, "dc1", context_class, Mock()).context().wrap_bio(down, up)
        for side in caller, self.server.wrap_bio(up, down, server_side=True):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        caller.do_handshake()
        return caller.getpeercert()

    def by_socket(self, service):
        context = MeshDestination(self.credentials, service, "dc1", ssl.SSLContext, Mock()).context()
        near, far = socket.socketpair()
        near.settimeout(DEADLINE_SECONDS)
        with ThreadPoolExecutor(1) as thread, near:
            thread.submit(lambda: self.server.wrap_socket(far, server_side=True).close())
            with context.wrap_socket(near) as caller:
                return caller.getpeercert()

    def test_commentInRoot(self):
        """A TLS handshake succeeds even if the root's PEM text begins with a comment that is not ASCII."""
        self.credentials.roots = "# Müller\n".encode() + self.credentials.roots
        self.server = server_context(self.credentials, ["http/1.1"])
        self.assertIn(("URI", WEB), self.by_buffers("web")["subjectAltName"])

    def test_rightService(self):
        """A caller that expects C{web} accepts the certificate of C{web}, over memory buffers and over a socket."""
        for connect in self.by_buffers, self.by_socket:
            self.assertIn(("URI", WEB), connect("web")["subjectAltName"])

    def test_otherService(self):
        """
        A caller that expects C{bank} refuses the certificate of C{web}, although that has the ID of C{bank} as a DNS
        name.
        """
        for connect in self.by_buffers, self.by_socket:
            self.assertIn("/svc/web answers instead of", str(self.assertRaises(ssl.SSLError, connect, "bank")))

    def test_otherContext(self):
        """The handshake fails with an explanation if the context class hands its connections to another context."""
        error = self.assertRaises(ssl.SSLError, self.by_buffers, "web", DelegatingContext)
        self.assertIn("has replaced ssl.SSLContext", str(error))


class LockoutTests(SynchronousTestCase):
    def is_closed(self, root, seconds):
        """Return whether a root's connection fails so long after a drop."""
        subscriber = Mock()
        plane = subscriber.view().plane
        plane.trusted_roots = roots_with(OLD, mark=0).updated(response_with(NEW, mark=1), 100)
        plane.runtime.seconds.return_value = 100 + seconds
        try:
            LockoutCheck(subscriber, Mock()).check(verified_by(root))
        except ssl.SSLError:
            return True
        return False

    def test_wait(self):
        """A connection that is locked out fails only after the caller's wait, which begins at the drop."""
        self.assertEqual([self.is_closed(OLD, CALLER_SECONDS - early) for early in (0.1, 0)], [False, True])

    def test_renewed(self):
        """A connection that the remaining root has verified goes on."""
        self.assertFalse(self.is_closed(NEW, 60))

    def test_nothingSent(self):
        """A connection that fails its check sends nothing, over memory buffers and over a socket."""
        credentials, lockout = credentials_of_web(), Mock(check=Mock(side_effect=ssl.SSLError("locked out")))
        context, server = (
            MeshDestination(credentials, "web", "dc1", ssl.SSLContext, lockout).context(),
            server_context(credentials, []),
        )
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        by_buffers = context.wrap_bio(down, up)
        for side in by_buffers, server.wrap_bio(up, down, server_side=True):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        near, far = socket.socketpair()
        near.settimeout(DEADLINE_SECONDS)
        with ThreadPoolExecutor(1) as thread:
            thread.submit(lambda: server.wrap_socket(far, server_side=True).close())
            by_socket = self.enterContext(context.wrap_socket(near))
        for send in by_buffers.write, by_socket.sendall:
            self.assertIn("locked out", str(self.assertRaises(ssl.SSLError, send, b"secret")))
