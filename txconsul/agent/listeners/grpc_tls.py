"""
The port for gRPC with TLS, C{ports.grpc_tls}. Envoys and cluster peers share it, with certificates of their own: the
server name that a client asks for says which of them it is.

Source: Consul's documentation of C{tls.grpc}, C{ports.grpc_tls} and cluster peering.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from OpenSSL import SSL
from twisted.internet.interfaces import IAddress, IOpenSSLServerConnectionCreator
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.ssl import CertificateOptions
from zope.interface import implementer

from txconsul.agent.listeners.https import grpc_options
from txconsul.agent.listeners.ports import Ports
from txconsul.configuration.addresses import wildcard_last
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics
from txconsul.net.connection_limit import ClientLimit
from txconsul.net.dialing import TLSHandshake, factory_for
from txconsul.net.tls.certificates import Identity
from txconsul.net.tls.contexts import RenewableOptions, wrap
from txconsul.net.tls.errors import tls_connection
from txconsul.records.operator.entrances import CONNECTIONS
from txconsul.system.scheduling.flat_lock import FlatLock

if TYPE_CHECKING:
    from txconsul.net.grpc.server import GRPCServer

#: The most seconds for a handshake.
HANDSHAKE_SECONDS = 5.0
#: The attribute of a connection that says whether its whole handshake has the options for Envoys.
_IS_ENVOY = "has_envoy_options"


class _Service(NamedTuple):
    """@ivar name: the server name that its clients ask for; empty for any."""

    options: RenewableOptions
    grpc: GRPCServer
    name: bytes = b""


@implementer(IOpenSSLServerConnectionCreator)
class GRPCTLSPort:
    """
    The gRPC port with TLS. It is open while it serves Envoys or cluster peers.

    @ivar fallback: while the port is open only for peers, this serves clients that do not ask for the peers' name.
    @ivar client_limit: counts the connections to this port, and to the gRPC port without TLS.
    """

    def __init__(self, configuration: AgentConfiguration, network: INetwork, metrics: Metrics) -> None:
        self._addresses = configuration.grpc_tls_addresses
        self.clock = network.clock
        self.fallback: GRPCServer | None = None
        self._envoys: _Service | None = None
        self._peers: _Service | None = None
        self._ports = Ports(network, configuration)
        self._changing = FlatLock()
        maximum = configuration.limits.grpc_max_conns_per_client
        self.client_limit = ClientLimit(
            "limits.grpc_max_conns_per_client", maximum, self.clock, metrics.entrances[CONNECTIONS]
        )

    async def serve_envoys(self, options: RenewableOptions, grpc: GRPCServer) -> None:
        """
        Accept Envoys.

        @param options: of L{envoy_options}.
        @raise CannotStart: an address is in use; then the port is closed.
        """
        self._envoys = _Service(options, grpc)
        await self._open()

    async def serve_peers(self, options: RenewableOptions, grpc: GRPCServer, name: str) -> None:
        """
        Accept cluster peers.

        @param name: the name in the certificate, which peers ask for.
        @raise CannotStart: an address is in use; then the port is closed.
        """
        self._peers = _Service(options, grpc, name.encode())
        await self._open()

    async def end_peers(self) -> None:
        """Accept no more cluster peers. Their connections stay open."""
        self._peers = None
        await self._close_unused()

    async def end_envoys(self) -> None:
        """Accept no more Envoys. Their connections stay open."""
        self._envoys = self.fallback = None
        await self._close_unused()

    def envoy_options(self, configuration: AgentConfiguration, issued: Identity) -> CertificateOptions:
        """
        The options for Envoys, from C{tls.grpc}.

        @param issued: the certificate that the servers issued for this client.
        @raise TLSUnusable: a file or a setting is invalid.
        """
        return grpc_options(
            configuration, issued, lambda context: context.set_tlsext_servername_callback(self._name_received)
        )

    # ---- listening ----

    async def _open(self) -> None:
        """Open the port, unless it is open already."""
        async with self._changing:
            if not self._ports.is_open:
                await self._listen()

    async def _close_unused(self) -> None:
        """Close the port if it serves nothing."""
        async with self._changing:
            if self._envoys is None and self._peers is None:
                await self._ports.close()

    async def _listen(self) -> None:
        factory = self.client_limit.apply_to(wrap(self, _AfterTLS(self), self.clock))  # type: ignore[arg-type]
        try:
            for address in wildcard_last(self._addresses):
                await self._ports.listen("gRPC with TLS", address, factory)
        except BaseException:
            await self._ports.close()
            raise

    # ---- connections ----

    def serverConnectionForTLS(self, tlsProtocol: object) -> SSL.Connection:
        """See L{IOpenSSLServerConnectionCreator}."""
        service = self._envoys or self._peers
        assert service is not None
        connection = SSL.Connection(service.options.options.getContext(), None)
        vars(connection)[_IS_ENVOY] = service is self._envoys
        return connection

    def _name_received(self, connection: SSL.Connection) -> None:
        """Switch to the peering certificate if SNI names it. Peers need no certificate, as in Consul."""
        peers = self._peers
        if peers is not None and connection.get_servername() == peers.name:
            vars(connection)[_IS_ENVOY] = False
            connection.set_context(peers.options.options.getContext())
            connection.set_verify(SSL.VERIFY_NONE)

    def server_for(self, connection: SSL.Connection) -> GRPCServer | None:
        """Return the gRPC server for a client whose handshake is done; None if that server has ended meanwhile."""
        peers = self._peers
        non_peer_server = self.fallback if self._envoys is None else self._envoys.grpc
        if peers is not None and (non_peer_server is None or connection.get_servername() == peers.name):
            return peers.grpc
        if self._envoys is not None and not vars(connection)[_IS_ENVOY]:  # no certificate was requested
            return None
        return non_peer_server


class _AfterTLS(Factory):
    """Starts HTTP/2 when the TLS handshake is done, since the server name selects the gRPC server."""

    noisy = False

    def __init__(self, port: GRPCTLSPort) -> None:
        self._port = port

    def buildProtocol(self, addr: IAddress | None) -> Protocol:
        """See L{Factory}."""

        assert addr is not None

        def make_protocol() -> Protocol:
            transport = handshake.transport
            server = self._port.server_for(tls_connection(transport))
            if server is None:
                transport.abortConnection()
                return Protocol()
            return server.protocol(addr)

        handshake: TLSHandshake = TLSHandshake(factory_for(make_protocol))

        def forget_handshake(_: object) -> None:
            """End its reference cycle. Errors of a handshake are the client's."""
            nonlocal handshake
            del handshake

        handshake.completed.addTimeout(HANDSHAKE_SECONDS, self._port.clock).addBoth(forget_handshake)
        return handshake
