"""Which authorities a client trusts, and what a server demands, in handshakes without a network."""

import contextlib
import os
from pathlib import Path
from unittest.mock import Mock, patch

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from OpenSSL import SSL
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.certificates.issued import CA, MESH, SERVER, shown
from tests.net.tls.issued import certificate_pem, key_pem
from txconsul.net.tls.certificates import ANONYMOUS, TLSUnusable, _openssl_message, identity, pair
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import select_protocol, server_options
from txconsul.net.tls.errors import untrusted_reason
from txconsul.net.tls.names import is_address


class HandshakeTests(SynchronousTestCase):
    """The server has a certificate of the agents' CA."""

    def write(self, data):
        path = Path(self.mktemp())
        path.write_bytes(data)
        return str(path)

    def problem(self, tls, name=None):
        """Return why the client refuses the server; empty if it does not."""
        client = tls.creator(name).clientConnectionForTLS(Mock(transport=None))
        server = SSL.Connection(server_options(shown(SERVER), verify_incoming=False, protocols=()).getContext(), None)
        client.set_connect_state()
        server.set_accept_state()
        for one, other in ((client, server), (server, client)) * 2:
            try:
                one.do_handshake()
            except SSL.WantReadError:
                pass
            except SSL.Error:
                return untrusted_reason(client) or "refused"
            with contextlib.suppress(SSL.WantReadError):
                other.bio_write(one.bio_read(1 << 16))
        return untrusted_reason(client)

    def test_authorities(self):
        """
        A client trusts the system's authorities only if it has no authorities of its own, and checks the server's
        name only if it is given one. With C{verify=False}, it accepts any server.
        """
        self.assertIn("unknown authority", self.problem(ClientTLS()))
        self.assertFalse(self.problem(ClientTLS(verify=False), "other"))
        self.enterContext(patch.dict(os.environ, SSL_CERT_FILE=self.write(certificate_pem(CA[0]))))
        self.assertFalse(self.problem(ClientTLS()))
        self.assertIn("not valid for other", self.problem(ClientTLS(), "other"))
        self.assertIn(
            "unknown authority", self.problem(ClientTLS(ANONYMOUS._replace(trusted=shown(SERVER, MESH).trusted)))
        )

    def test_clients(self):
        """
        C{verify_incoming} without an authority is refused, and C{select_protocol} chooses the protocol that both sides
        know.
        """
        self.assertRaises(TLSUnusable, server_options, shown(SERVER), verify_incoming=True, protocols=())
        self.assertEqual(select_protocol((b"a", b"b"), None, [b"c", b"b"]), b"b")

    def test_files(self):
        """
        A key file without a certificate gives the anonymous identity. An empty CA directory, a key that does not match
        the certificate and an empty key are each refused.
        """
        self.assertEqual(identity("", self.write(key_pem(SERVER[1])), "", ""), ANONYMOUS)
        Path(empty := self.mktemp()).mkdir()
        self.assertRaises(TLSUnusable, identity, "", "", "", empty)
        error = self.assertRaises(TLSUnusable, pair, certificate_pem(SERVER[0]), key_pem(CA[1]))
        self.assertEqual(str(error), "certificate and key do not go together: key values mismatch")
        self.assertRaises(TLSUnusable, pair, certificate_pem(SERVER[0]), key_pem(Ed25519PrivateKey.generate()))
        self.assertIn(
            "no usable PEM private key", str(self.assertRaises(TLSUnusable, pair, certificate_pem(CA[0]), b""))
        )

    def test_messages(self):
        """
        C{_openssl_message} gives a readable reason for an error with a list of entries, with plain text or without
        arguments.
        """
        for error, message in (
            (SSL.Error([("library", "", "first"), (), ("library", "", "second")]), "first; second"),
            (SSL.Error("text"), "text"),
            (SSL.Error(), "no reason given"),
            (ValueError(["text"]), "['text']"),
        ):
            self.assertEqual(_openssl_message(error), message)

    def test_addresses(self):
        """C{is_address} is true for an IPv4 and an IPv6 address, and false for a host name."""
        self.assertEqual([*map(is_address, ("::1", "127.0.0.1", "a"))], [True, True, False])
