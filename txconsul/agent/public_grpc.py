"""
Put together the services of an agent's gRPC ports. Only an agent with such a port loads this.

The token is in the metadata C{x-consul-token}. "Any token" excludes the anonymous token. Only servers have these
methods:

  - C{DataplaneService/GetSupportedDataplaneFeatures} and C{ServerDiscoveryService/WatchServers} need any token.
  - C{DataplaneService/GetEnvoyBootstrapParams} needs C{service:read}.

All agents have these methods:

  - C{ACLService/Login} and C{Logout} need no permission, and C{DNSService/Query} needs the same as DNS.
  - C{ConnectCAService/WatchRoots} needs any token, and C{ConnectCAService/Sign} needs C{service:write}.
  - C{ConfigEntryService/GetResolvedExportedServices} needs C{mesh:read}.
  - C{OperatorService/TransferLeader} needs C{operator:write}.

A stream ends within five seconds after its token does; at a client agent, after C{acl.token_ttl}. Errors have gRPC's
usual statuses. C{FAILED_PRECONDITION} means that access control, the mesh or token replication is off.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from txconsul.agent.grpc_services.dns import dns_methods
from txconsul.agent.grpc_services.forwarded import forwarded_methods
from txconsul.agent.grpc_services.server_discovery import ServerDiscoveryService
from txconsul.api.dns.server import DNSServer
from txconsul.api.rpc.grpc_methods import CONFIG_ENTRY_SERVICE, GRPCMethods
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.door_context import DoorContext
from txconsul.door.rate_limits import RateLimiter
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.metrics import GRPCMetrics
from txconsul.net.grpc.server import Converse, GRPCServer, Keepalive
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.agent.server.server import ServerService


class PublicServices:
    """The methods of C{ports.grpc} and C{ports.grpc_tls}. As in Consul, only servers have those for dataplanes."""

    def __init__(
        self,
        configuration: AgentConfiguration,
        door: RateLimiter,
        agent: DoorContext,
        dns: DNSServer,
        metrics: Metrics,
        server: ServerService | None,
    ) -> None:
        """@param server: None in a client agent."""
        internal = GRPCMethods(door).methods
        self._methods = {path: serve for path, serve in internal.items() if path.startswith(CONFIG_ENTRY_SERVICE)}
        self._methods |= forwarded_methods(door, agent) | dns_methods(dns)
        self._conversations: dict[str, Converse] = {}
        if server is not None:
            self._add_methods_of_server(door, server)
        clock, performance = agent.clock, configuration.performance
        keepalive = Keepalive(performance.grpc_keepalive_interval, performance.grpc_keepalive_timeout)
        self.grpc = GRPCServer(
            clock, self._methods, ThrottledLog(clock), self._conversations, keepalive, GRPCMetrics(metrics, "external")
        )

    def _add_methods_of_server(self, door: RateLimiter, server: ServerService) -> None:
        from txconsul.agent.server.cluster_peering_port import serve_secret_exchange
        from txconsul.leader.peering.connections import STREAM
        from txconsul.leader.peering.tokens import EXCHANGE

        self._methods |= ServerDiscoveryService(server.context).methods()
        if server.mesh.peers is not None:
            self._methods[EXCHANGE] = partial(serve_secret_exchange, door)
            self._conversations[STREAM] = server.mesh.peers.accept
