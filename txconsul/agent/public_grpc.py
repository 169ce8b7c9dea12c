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

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from txconsul.agent.grpc_services.dns import dns_methods
from txconsul.agent.grpc_services.forwarded import forwarded_methods
from txconsul.agent.grpc_services.server_discovery import ServerDiscoveryService
from txconsul.agent.routing.routing import Routing
from txconsul.api.dns.server import DNSServer
from txconsul.api.rpc.grpc_methods import CONFIG_ENTRY_SERVICE, GRPCMethods
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.door_context import DoorContext
from txconsul.door.rate_limits import RateLimiter
from txconsul.features.envoy.dataplane.catalog_registration import CatalogRegistration
from txconsul.features.envoy.dataplane.leader_contact import LeaderContact
from txconsul.features.envoy.dataplane.service import DataplaneService
from txconsul.features.envoy.dataplane.xds_capacity import XDSCapacity
from txconsul.features.envoy.proxies.proxy_registration import RegistrationSource
from txconsul.net.grpc.server import Converse, GRPCServer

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
        routing: Routing,
        server: ServerService | None,
    ) -> None:
        """@param server: None in a client agent."""
        self._node_name = configuration.node_name
        self._from_catalog: Callable[[str, str, Callable[[], object]], RegistrationSource] | None = None
        internal = GRPCMethods(door).methods
        self._methods = {path: serve for path, serve in internal.items() if path.startswith(CONFIG_ENTRY_SERVICE)}
        self._methods |= forwarded_methods(door, agent) | dns_methods(dns)
        self._conversations: dict[str, Converse] = {}
        if server is not None:
            self._add_methods_of_server(door, server)
            is_balanced = configuration.performance.enable_xds_load_balancing
            capacity = XDSCapacity(server.context, server.consensus.id, routing, enabled=is_balanced)
            self._from_catalog = partial(CatalogRegistration, server.store, capacity, LeaderContact(server.context))

    def _add_methods_of_server(self, door: RateLimiter, server: ServerService) -> None:
        from txconsul.agent.server.cluster_peering_port import serve_secret_exchange
        from txconsul.leader.peering.connections import STREAM
        from txconsul.leader.peering.tokens import EXCHANGE

        self._methods |= DataplaneService(door, server.context).methods()
        self._methods |= ServerDiscoveryService(server.context).methods()
        if server.mesh.peers is not None:
            self._methods[EXCHANGE] = partial(serve_secret_exchange, door)
            self._conversations[STREAM] = server.mesh.peers.accept

    def catalog_registration(self, node: str, id: str, changed: Callable[[], object]) -> RegistrationSource | None:
        """The source of a proxy's registration if this is a server, and the proxy is on another node; else None."""
        if self._from_catalog is None or node.lower() in ("", self._node_name.lower()):
            return None
        return self._from_catalog(node, id, changed)

    def add_to(self, grpc: GRPCServer) -> None:
        """Serve these methods beside those of a gRPC server."""
        grpc.methods = {**grpc.methods, **self._methods}
        grpc.conversations = {**grpc.conversations, **self._conversations}
