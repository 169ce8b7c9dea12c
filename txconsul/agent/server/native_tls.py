"""
Connections to the server port that begin with a TLS handshake: those of other datacenters' servers, through mesh
gateways. ALPN selects the protocol. Raft is not among them.

Every server with a certificate accepts them, so that datacenters can change to gateways one after the other.

Source: docs/internals/wire/rpc.md, section 11.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import cast

from cryptography import x509
from OpenSSL import SSL
from twisted.internet.interfaces import IAddress, IHandshakeListener, IProtocol
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.connect.ca.certificate_parsing import extension
from txconsul.gossip.pool import GossipPool
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.net.remote_address import format_address, host_of
from txconsul.net.tls.errors import tls_connection, tls_error
from txconsul.net.tls.transport import Creator, TLSTransport
from txconsul.rpc.server_port_protocols import ALPN_NAMES, ServerPort, ServerPortConnection
from txconsul.system.scheduling.alarm import Alarm
from txconsul.transports.mesh_gateway.packets import PACKETS, STREAM, PacketReceiver

_FIRST_BYTES = {name: byte for byte, name in ALPN_NAMES.items()}
_PROTOCOLS = (*_FIRST_BYTES, PACKETS, STREAM)


@implementer(IAddress)
@dataclass(frozen=True)
class _RemoteServer:
    """
    Where calls come from. The gateway's address would not do: all datacenters would share one client's limits, and a
    gateway on the leader's machine would pass for the leader.

    @ivar host: the name in the server's certificate.
    """

    host: str
    gateway: IAddress

    def __str__(self) -> str:
        return f"{self.host} through {format_address(self.gateway)}"


class NativeTLS:
    """Serves such connections of one port."""

    def __init__(self, port: ServerPort, tls: InternalTLS, wan: GossipPool | None) -> None:
        """@param wan: None if this server is not in the WAN pool."""
        self.port = port
        self._tls = tls
        self._wan = wan

    def accept(self, connection: ServerPortConnection) -> IProtocol | None:
        """Start TLS on a connection; None if it is refused."""
        tls = self._tls.of_remote_servers(_PROTOCOLS)
        if not tls.is_ready:
            self.report_refusal(connection.transport.getPeer(), "this server has no certificate or no CA")
            return None
        creator = cast(Creator, tls)
        return TLSTransport(creator, _Handshake(self, connection), is_client=False, handshakes=self.port.handshakes)

    def protocol_for(self, connection: ServerPortConnection, tls: SSL.Connection) -> IProtocol | None:
        """Return the protocol of a connection whose handshake is done; None if it is refused."""
        gateway, alpn, wan = connection.transport.getPeer(), tls.get_alpn_proto_negotiated(), self._wan
        server = _RemoteServer(_name_of(tls), gateway)
        if not self.port.count_for(connection, server.host):
            self.report_refusal(server, "it has too many connections (limits.rpc_max_conns_per_client)")
            return None
        if alpn in _FIRST_BYTES:
            return self.port.protocols[_FIRST_BYTES[alpn]](server)
        if alpn not in (PACKETS, STREAM):
            self.report_refusal(server, "it asks for no protocol that is served here (ALPN)")
            return None
        if wan is None or not wan.running:
            self.report_refusal(server, "the WAN pool is not open")
            return None
        if alpn == STREAM:
            return wan.accept_stream(gateway)
        sender = (host_of(gateway), getattr(gateway, "port", 0))
        return PacketReceiver(
            self.port.clock, lambda data: wan.receive_packet(data, sender), lambda why: self.report_refusal(server, why)
        )

    def report_refusal(self, peer: IAddress, why: str) -> None:
        """Log why a connection is closed, with a rate limit."""
        text = "A connection for WAN federation from {peer} is closed: {why}"
        self.port.warnings.warn((host_of(peer), why), text, peer=format_address(peer), why=why)


def _name_of(tls: SSL.Connection) -> str:
    """The longest name in a verified server's certificate: that with its node, if it has one."""
    certificate = tls.get_peer_certificate()
    assert certificate is not None
    names = extension(certificate.to_cryptography(), x509.SubjectAlternativeName)
    assert names is not None
    return max(names.get_values_for_type(x509.DNSName), key=lambda name: ("server." in name, len(name)))


@implementer(IHandshakeListener)
class _Handshake(ProtocolSwitch):
    """The protocol inside TLS until the end of the handshake."""

    def __init__(self, owner: NativeTLS, connection: ServerPortConnection) -> None:
        self._owner = owner
        self._connection = connection
        self._timeout = Alarm(owner.port.clock, self._on_timeout)

    def connectionMade(self) -> None:
        if self._owner.port.handshake_timeout:
            self._timeout.start(self._owner.port.handshake_timeout)

    def handshakeCompleted(self) -> None:
        self._timeout.close()
        protocol = self._owner.protocol_for(self._connection, tls_connection(self.transport))
        if protocol is None:
            self.transport.abortConnection()
        else:
            self.hand_over(protocol)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._timeout.close()
        if self.inner is None and (why := tls_error(reason, self.transport)):
            self._owner.report_refusal(self.transport.getPeer(), why)
        super().connectionLost(reason)

    def _on_timeout(self) -> None:
        self._owner.report_refusal(self.transport.getPeer(), "the TLS handshake takes too long")
        self.transport.abortConnection()
