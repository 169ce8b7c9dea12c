"""Which protocol two sides of TLS agree on, and which certificates they believe."""

import contextlib
from collections.abc import Sequence
from typing import Any

from OpenSSL import SSL, crypto
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.chains import CLIENT, INTERMEDIATE, SERVER, STRANGER, identity
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import RenewableOptions, server_options
from txconsul.net.tls.errors import untrusted_reason


def shake(client: Any, server: Any) -> tuple[SSL.Connection, SSL.Connection]:
    """Run the handshake of two connections. @raise SSL.Error: one side refuses the other."""
    ends = client.clientConnectionForTLS(None), server.serverConnectionForTLS(None)
    ends[0].set_connect_state()
    ends[1].set_accept_state()
    for _ in range(4):
        for one, other in (ends, ends[::-1]):
            with contextlib.suppress(SSL.WantReadError):
                one.do_handshake()
            with contextlib.suppress(SSL.WantReadError):
                other.bio_write(one.bio_read(1 << 16))
    return ends


class ProtocolTests(SynchronousTestCase):
    """ALPN, with and without a choice of ours."""

    def agreed(self, offered: Sequence[bytes], known: Sequence[bytes]) -> bytes:
        """On what they agree."""
        options = server_options(identity(SERVER), verify_incoming=False, protocols=known)
        client, server = shake(ClientTLS(verify=False, protocols=offered).creator(None), RenewableOptions(options))
        self.assertEqual(client.get_alpn_proto_negotiated(), server.get_alpn_proto_negotiated())
        return client.get_alpn_proto_negotiated()

    def test_agreed(self) -> None:
        """
        ALPN selects the first of the server's protocols that the client offers. Without a common one, the handshake
        succeeds with no protocol.
        """
        for offered, known, wanted in (
            ((b"h2", b"http/1.1"), (b"http/1.1",), b"http/1.1"),
            ((b"h2", b"http/1.1"), (), b""),
            ((b"h2",), (b"http/1.1",), b""),
            ((), (b"http/1.1",), b""),
            ((b"http/1.1", b"h2"), (b"h2", b"http/1.1"), b"h2"),
        ):
            self.assertEqual(self.agreed(offered, known), wanted)


class TrustTests(SynchronousTestCase):
    """An authority whose certificate another one has signed, without that one."""

    def test_server(self) -> None:
        """
        A client that trusts only the intermediate CA accepts the server's certificate, and one that trusts another
        refuses it.
        """
        options = RenewableOptions(server_options(identity(SERVER), verify_incoming=False))
        shake(ClientTLS(identity(CLIENT, INTERMEDIATE)).creator(None), options)
        with self.assertRaises(SSL.Error):
            shake(ClientTLS(identity(CLIENT, STRANGER)).creator(None), options)

    def test_client(self) -> None:
        """
        A server that trusts only the intermediate CA accepts a client with a certificate from it, and refuses a
        stranger.
        """
        options = RenewableOptions(server_options(identity(SERVER, INTERMEDIATE), verify_incoming=True))
        _, server = shake(ClientTLS(identity(CLIENT), verify=False).creator(None), options)
        self.assertEqual(untrusted_reason(server), "")
        self.assertIsInstance(server.get_peer_certificate(), crypto.X509)
        with self.assertRaises(SSL.Error):
            shake(ClientTLS(identity(STRANGER), verify=False).creator(None), options)
