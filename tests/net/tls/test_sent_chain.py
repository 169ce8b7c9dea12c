"""Which certificates of authorities are sent in a handshake."""

import contextlib

from OpenSSL import SSL
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.chains import INTERMEDIATE, ROOT, SERVER, identity
from tests.net.tls.issued import authority
from txconsul.net.tls.contexts import server_options


def sent_authorities(own):
    """Return the certificates that a server with an identity sends after its own."""
    server = SSL.Connection(server_options(own, verify_incoming=True, protocols=()).getContext())
    client = SSL.Connection(SSL.Context(SSL.TLS_METHOD))
    client.set_connect_state()
    server.set_accept_state()
    for one, other in ((client, server), (server, client)) * 2:
        if client.get_peer_certificate() is None:
            with contextlib.suppress(SSL.WantReadError):
                one.do_handshake()
            other.bio_write(one.bio_read(1 << 16))
    with contextlib.suppress(SSL.WantReadError):
        client.do_handshake()
    return client.get_peer_cert_chain(as_cryptography=True)[1:]


class SentChainTests(SynchronousTestCase):
    """A peer gets the authorities that it may lack."""

    def test_root(self):
        """A root that has issued the certificate is not sent."""
        self.assertEqual(sent_authorities(identity(authority("server", ROOT), INTERMEDIATE, ROOT)), [])

    def test_intermediate(self):
        """An intermediate certificate among the trusted ones is sent."""
        self.assertIn(INTERMEDIATE[0], sent_authorities(identity(SERVER, ROOT, INTERMEDIATE)))

    def test_intermediateNamedLikeRoot(self):
        """An intermediate certificate is sent if only its signature shows that it is no root."""
        renewed = authority("Root", ROOT, ca=True)
        self.assertIn(renewed[0], sent_authorities(identity(authority("server", renewed), renewed)))

    def test_rootNamedLikeIntermediate(self):
        """An intermediate certificate is sent although a trusted root has its name."""
        self.assertIn(INTERMEDIATE[0], sent_authorities(identity(SERVER, authority("Intermediate"), INTERMEDIATE)))

    def test_nameInOtherCase(self):
        """
        An intermediate is sent if only another root has the issuer's exact name. OpenSSL ignores the case of names.
        """
        other = authority("INTERMEDIATE")
        server = authority("server", (other[0], INTERMEDIATE[1]))
        self.assertIn(INTERMEDIATE[0], sent_authorities(identity(server, other, INTERMEDIATE)))
