"""
The server port: Raft between servers, and RPC from all agents.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from twisted.application.service import Service
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocol
from twisted.internet.protocol import Protocol
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.grpc_services.forwarded import forwarded_methods
from txconsul.agent.pools.pools import Pools
from txconsul.agent.server.datacenter_members import servers_in
from txconsul.agent.server.native_tls import NativeTLS
from txconsul.agent.server.server import ServerService
from txconsul.api.http.body_limits import BODY_BYTES_MAX
from txconsul.api.rpc.endpoint import RPCEndpoint
from txconsul.api.rpc.grpc_methods import GRPCMethods
from txconsul.api.rpc.health_subscriptions import HealthSubscriptions
from txconsul.api.rpc.methods import AUTO_CONFIG, WITHOUT_CERTIFICATE
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.rate_limits import RateLimiter
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import INetwork
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.metrics import GRPCMetrics
from txconsul.net.grpc.server import GRPCServer
from txconsul.raft.timing import Timing
from txconsul.rpc.call import INSECURE_REQUEST_BYTES_MAX, Body
from txconsul.rpc.call_server import CallServer
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.frame_server import serve_frames
from txconsul.rpc.raft.decoding import RaftHeader
from txconsul.rpc.raft.transport import RaftTransport
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.rpc.snapshot.server import SnapshotServer
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, MemberEvent
from txconsul.serf.server_members import by_id, server_of

#: Seconds that other agents may wait for responses while this one stops.
FINISH_SECONDS = 1.0


class PortClosed(TxconsulError):
    """The server port cannot be opened; the text says why."""


class OwnPort(Service):
    """
    The port of this server.

    @ivar port: the listener, which chooses a protocol by the first byte.
    @ivar raft: the Raft transport over this port.
    @ivar listening: the listening port, once it is open.
    @ivar auto_config: serves C{AutoConfig.InitialConfiguration}: C{(body, source) -> body}; None if that is disabled.
    """

    jobs = NoJob("it serves requests; the agent ends if the port cannot be opened")
    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        node_id: str,
        network: INetwork,
        dialer: Dialer,
        tls: InternalTLS,
        *,
        check_address: Callable[[str, str], str],
        accepts: Callable[[RaftHeader], bool],
        failed: Callable[[Failure], object],
        metrics: Metrics,
    ) -> None:
        """
        @param node_id: the node's UUID.
        @param dialer: opens connections to other servers.
        @param tls: the TLS settings of this port.
        @param check_address: C{(server ID, its address in gossip) -> the address for Raft}; empty for the configured
            one.
        @param accepts: whether Raft gets the requests of a server, by their header.
        @param failed: called if the port cannot be opened.
        """
        self._configuration = configuration
        self._network = network
        self._failed = failed
        self._metrics = metrics
        self._lan: GossipPool | None = None
        self._addresses: dict[str, str] = {}
        self._calls: list[CallServer] = []
        self.listening: IListeningPort | None = None
        self.auto_config: Callable[[bytes, str], Deferred[Body]] | None = None
        self.port = ServerPort(
            network.clock,
            handshake_timeout=configuration.limits.rpc_handshake_timeout,
            connections_per_client_max=configuration.limits.rpc_max_conns_per_client,
            tls=tls,
            metrics=metrics,
        )
        self._dialer = dialer
        self._tls = tls
        heartbeat = Timing.for_multiplier(configuration.performance.raft_multiplier).heartbeat
        self.raft = RaftTransport(
            node_id,
            str(configuration.rpc_advertise),
            dial=self._dial,
            clock=network.clock,
            heartbeat_timeout=heartbeat,
            locate=lambda id: check_address(id, self._addresses.get(id, "")),
            accepts=accepts,
            metrics=metrics,
        )
        self._raft_connections = metrics.counter("rpc.raft_handoff")
        self.port.protocols[FirstByte.RAFT] = self._serve_raft

    def serve(self, server: ServerService, door: RateLimiter, pools: Pools) -> None:
        """
        Connect the port with the server.

        @param door: gets the RPC requests.
        @param pools: their events give the addresses of the other servers.
        """
        self.raft.consensus = server.consensus
        self._lan = pools.lan
        pools.listen(self._on_event)
        endpoint = RPCEndpoint(door, do_long=server.context.slices.result)
        limits = self._configuration.limits
        calls = CallServer(
            self._network.clock,
            endpoint.serve,
            self.port.warnings,
            metrics=self._metrics,
            # Every request that an agent's HTTP API accepts must fit into an RPC. Records have all their fields, so
            # they can be several times as long as their JSON.
            request_bytes_max=max(4 * BODY_BYTES_MAX, 2 * limits.kv_max_value_size, 2 * limits.txn_max_req_len),
        )
        calls.register(self.port)
        serve_frames(calls, self.port)
        insecure = partial(self._serve_without_certificate, RPCEndpoint(door, WITHOUT_CERTIFICATE))
        calls_without_certificate = CallServer(
            self._network.clock,
            insecure,
            self.port.warnings,
            metrics=self._metrics,
            request_bytes_max=INSECURE_REQUEST_BYTES_MAX,
        )
        self.port.protocols[FirstByte.TLS_INSECURE] = calls_without_certificate.single
        self._calls = [calls, calls_without_certificate]
        SnapshotServer(self._network.clock, door, self.port.warnings, server.new_scratch_file).register(self.port)
        grpc = GRPCMethods(door).methods | forwarded_methods(door, server.context)
        if self._configuration.enable_streaming:
            grpc = {**grpc, **HealthSubscriptions(door, server.context).methods}
        self.port.protocols[FirstByte.GRPC] = GRPCServer(
            self._network.clock, grpc, self.port.warnings, metrics=GRPCMetrics(self._metrics, "internal")
        ).protocol
        self.port.native_tls = NativeTLS(self.port, self._tls, pools.wan).accept

    def _serve_without_certificate(
        self, endpoint: RPCEndpoint, method: str, body: bytes, source: str
    ) -> Body | Deferred[Body]:
        if method != AUTO_CONFIG:
            return endpoint.serve(method, body, source)
        if self.auto_config is None:
            raise InvalidRequest("Auto Config is disabled: this server has no auto_config.authorization.enabled")
        return self.auto_config(body, source)

    def _serve_raft(self, address: IAddress) -> Protocol | None:
        self._raft_connections.add()
        protocol: Protocol | None = self.raft.factory.buildProtocol(address)
        return protocol

    def change(self, configuration: AgentConfiguration) -> None:
        """Apply C{limits.rpc_max_conns_per_client} to new connections."""
        self.port.connections_per_client_max = configuration.limits.rpc_max_conns_per_client

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        """
        Follow the addresses of servers. The address in the gossip pool counts more than the one in the Raft
        configuration: a server that moved may be needed to change that.
        """
        if pool is not self._lan or not isinstance(event, MemberEvent) or server_of(event.member) is None:
            return
        newest_first = [one for one in reversed(servers_in(pool)) if one.datacenter == self._configuration.datacenter]
        servers = by_id(one for one in newest_first if one.id and one.status is not MemberStatus.LEFT)
        self._addresses = {id: server.address for id, server in servers.items()}
        self.port.server_hosts = frozenset(server.host for server in servers.values())

    def _dial(self, address: str, protocol: IProtocol, on_progress: Callable[[bool], object]) -> Deferred[None]:
        peer = Peer(address, address, self._configuration.datacenter)
        return self._dialer.dial(peer, FirstByte.RAFT, protocol, on_progress, self.raft.reconnect)

    # ---- start and stop ----

    def startService(self) -> None:
        """Open the port."""
        super().startService()
        Deferred.fromCoroutine(self._open()).addErrback(self._failed)

    async def _open(self) -> None:
        bind = self._configuration.rpc_bind
        try:
            listening = await self._network.listen(bind.endpoint(), self.port)
        except (CannotListenError, OSError) as error:
            raise PortClosed(f"Failed to listen for servers at {bind}: {error}") from None
        if not self.running:  # it was stopped meanwhile
            await listening.stopListening()
            return
        self.listening = listening
        self._log.info("Listening for servers and RPC on {address}", address=str(bind))

    def refuse_calls(self, source: str) -> None:
        """See L{CallServer.refuse}."""
        self._calls[0].refuse(source)

    async def finish(self) -> None:
        """Wait up to L{FINISH_SECONDS} until all requests have their responses."""
        for calls in self._calls:
            await calls.finish(FINISH_SECONDS)

    def stopService(self) -> Deferred[None]:
        """Close the port and all connections."""
        super().stopService()
        return Deferred.fromCoroutine(self._close())

    async def _close(self) -> None:
        listening, self.listening = self.listening, None
        if listening is not None:
            await maybeDeferred(listening.stopListening)
        self.raft.close()
        self.port.stop()
