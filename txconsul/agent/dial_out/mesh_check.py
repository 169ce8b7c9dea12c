"""
Checks that an address is a mesh port of a service: it shows the service's certificate, and asks for the caller's.

The check sends only a TLS hello, and ends the handshake before its own second message. So the instance sees what it
sees of a TCP health check, and the server needs no certificate of a service.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime

from OpenSSL import SSL
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IProtocol
from twisted.internet.protocol import Protocol
from zope.interface import implementer

from txconsul.connect.ca.certificate_parsing import uris_of
from txconsul.connect.ca.spiffe import ServiceID, parse_spiffe_id
from txconsul.errors import InvalidRequest, PeerMisbehaved, Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.dialing import DialTarget, dial_tls, factory_for
from txconsul.net.remote_address import host_of
from txconsul.net.tls.certificates import certificates
from txconsul.net.tls.contexts import trust_partial_chains
from txconsul.net.tls.errors import untrusted_reason, verify_callback
from txconsul.net.tls.handshakes import HandshakeQueue

#: The state of OpenSSL after it has verified a server that asks for a certificate, and those after one that does not.
_ASKED = b"SSLv3/TLS write client certificate"
_NOT_ASKED = (b"SSLv3/TLS write client key exchange", b"SSLv3/TLS write finished")


class NotInMesh(Unavailable):
    """An address accepts connections, but is no mesh port of the expected service."""


class MeshCheck:
    """Checks addresses against one set of roots. @ivar roots: as PEM."""

    def __init__(self, network: INetwork, roots: Sequence[str], datacenter: str) -> None:
        self.roots = roots
        self._network = network
        self._datacenter = datacenter
        self._handshakes = HandshakeQueue(network.clock)
        self._context = context = SSL.Context(SSL.TLS_METHOD)
        context.set_verify(SSL.VERIFY_PEER, verify_callback)
        context.set_info_callback(_on_step)
        trust_partial_chains(context)
        store = context.get_cert_store()
        assert store is not None
        self._store = store
        for root in roots:
            for certificate in certificates(root.encode()):
                store.add_cert(certificate)

    async def check(self, address: DialTarget, service: str, server_name: str, now: float, seconds: float) -> str:
        """
        Return the IP address that has passed the check.

        @param server_name: for SNI; empty for none.
        @param now: when the certificates must be valid, in seconds since 1970.
        @raise NotInMesh: the address has failed the check.
        @raise CannotDial: it accepts no connection, or is silent.
        """
        self._store.set_time(datetime.fromtimestamp(now, UTC))
        attempt = _Attempt(self._context, server_name)
        with suppress(PeerMisbehaved):  # no handshake is completed
            await dial_tls(self._network, address, attempt, factory_for(Protocol), seconds, self._handshakes)
        if attempt.uris is None:
            raise NotInMesh(attempt.problem)
        if not any(self._is_of(uri, service) for uri in attempt.uris):
            raise NotInMesh(f"its certificate is not that of the service {service!r} in {self._datacenter}")
        return attempt.host

    def _is_of(self, uri: str, service: str) -> bool:
        try:
            identity = parse_spiffe_id(uri)
        except InvalidRequest:
            return False
        if not isinstance(identity, ServiceID):
            return False
        return (identity.service.lower(), identity.datacenter.lower()) == (service.lower(), self._datacenter.lower())


@implementer(IOpenSSLClientConnectionCreator)
class _Attempt:
    """
    Creates the TLS of one check, and keeps its result.

    @ivar uris: those of the verified certificate; None unless the other side has also asked for one.
    @ivar problem: why there are none.
    """

    def __init__(self, context: SSL.Context, server_name: str) -> None:
        self.host = ""
        self.uris: list[str] | None = None
        self.problem = "it does not respond to a TLS hello as the mesh does"
        self._context = context
        self._server_name = server_name

    def clientConnectionForTLS(self, protocol: IProtocol) -> SSL.Connection:
        self.host = host_of(protocol.transport.getPeer())  # type: ignore[attr-defined]
        connection = _Connection(self._context, None)
        connection.attempt = self
        connection.set_app_data(protocol)
        if self._server_name:
            connection.set_tlsext_host_name(self._server_name.encode(errors="replace"))
        return connection


class _Connection(SSL.Connection):
    attempt: _Attempt


def _on_step(connection: SSL.Connection, where: int, result: int) -> None:
    """Note the result of a check, and abort it before it sends more than its hello. OpenSSL calls this."""
    assert isinstance(connection, _Connection)
    attempt = connection.attempt
    state = connection.get_state_string()
    if where & SSL.SSL_CB_ALERT:
        attempt.problem = untrusted_reason(connection) or attempt.problem
    elif state == _ASKED and (certificate := connection.get_peer_certificate()) is not None:
        attempt.uris = []
        with suppress(ValueError, InvalidRequest):  # a certificate that only OpenSSL can read
            attempt.uris = uris_of(certificate.to_cryptography())
    elif state in _NOT_ASKED:
        attempt.problem = "it asks for no certificate"
    else:
        return
    connection.get_app_data().abortConnection()
