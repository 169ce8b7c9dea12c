"""
C{DataplaneService}: what a server offers, and what a dataplane needs to write Envoy's bootstrap file.

Source: Consul's public protobuf definitions.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING

from google.protobuf.message import Message
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.grpc_services.calls import Request, require_token, resolve_token, unary
from txconsul.api.methods.mesh.central_config import merge_service
from txconsul.connect.proxies.errors import BadSetting
from txconsul.door.rate_limits import DATAPLANE_BOOTSTRAP, RateLimiter
from txconsul.errors import BadRequest, NotCaughtUp
from txconsul.features.envoy.resources.bootstrap.access_log import admin_access_logs
from txconsul.language.go.quote import quote
from txconsul.net.grpc.server import GRPCError, Serve, StatusCode
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import AccessLogsConfig, NodeService
from txconsul.records.codec.json import to_json
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.records.query import Context

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

_MESSAGES = declare_messages(
    "hashicorp.consul.dataplane",
    """
enum Name: UNSPECIFIED WATCH_SERVERS EDGE_CERTIFICATE_MANAGEMENT ENVOY_BOOTSTRAP_CONFIGURATION FIPS
FeaturesRequest
FeaturesResponse: 1 features Feature*
Feature: 1 name Name, 2 supported bool
BootstrapRequest: 1 node_id, 2 node_name, 3 service_id, 6 proxy_id
BootstrapResponse: 2 service, 3 namespace, 4 partition, 5 datacenter, 6 config Struct, 8 node_name, 9 access_logs *, \
10 identity
""",
)
#: How often a follower looks again for a missing proxy, and the seconds between the attempts.
_ATTEMPTS, _PAUSE_SECONDS = 20, 0.1
_FEATURES = {
    "WATCH_SERVERS": True,
    "EDGE_CERTIFICATE_MANAGEMENT": True,
    "ENVOY_BOOTSTRAP_CONFIGURATION": True,
    "FIPS": False,
}

_log = Logger("txconsul.agent")


def _access_logs(settings: AccessLogsConfig) -> list[str]:
    """Return the access loggers of Envoy's admin interface as JSON. Invalid settings only cause a warning."""
    try:
        return [json.dumps(logger) for logger in admin_access_logs(to_json(AccessLogsConfig)(settings))]
    except BadSetting as error:
        _log.warn("A dataplane gets no access log for Envoy's admin interface: {error}", error=error)
        return []


class DataplaneService:
    """Every server responds from its own state."""

    def __init__(self, limits: RateLimiter, server: ServerContext) -> None:
        self._limits = limits
        self._server = server

    def methods(self) -> dict[str, Serve]:
        """The methods, by their paths."""
        service = "/hashicorp.consul.dataplane.DataplaneService"
        return {
            f"{service}/GetSupportedDataplaneFeatures": unary(_MESSAGES["FeaturesRequest"], self._features),
            f"{service}/GetEnvoyBootstrapParams": unary(_MESSAGES["BootstrapRequest"], self._bootstrap_parameters),
        }

    async def _features(self, request: Request, context: Context) -> Message:
        await require_token(self._server, context.token)
        features = [{"name": name, "supported": supported} for name, supported in _FEATURES.items()]
        return build_message(_MESSAGES["FeaturesResponse"], features=features)

    async def _bootstrap_parameters(self, request: Request, context: Context) -> Message:
        server = self._server
        self._limits.check(DATAPLANE_BOOTSTRAP, context)
        authorizer = await resolve_token(server, context.token)
        if not request.node_id and not request.node_name:
            raise BadRequest("node_id or node_name is required")
        node, service = await self._wait_for_proxy(request)
        authorizer.require("read", "service", service.service)
        proxy = merge_service(service, server.store.config_entries.get).proxy
        service_name = proxy.destination_service_name if service.kind == "connect-proxy" else service.service
        return build_message(
            _MESSAGES["BootstrapResponse"],
            service=service_name,
            identity=service_name,
            namespace="default",
            partition="default",
            datacenter=server.status.datacenter,
            node_name=node.node,
            config=proxy.config or {},
            access_logs=_access_logs(proxy.access_logs),
        )

    async def _wait_for_proxy(self, request: Request) -> tuple[Node, NodeService]:
        """A follower may not have the registration that the leader has just confirmed, and a dataplane asks once."""
        for _ in range(0 if self._server.status.is_leader else _ATTEMPTS):
            with suppress(GRPCError):
                return self._find_proxy(request)
            await deferLater(self._server.clock, _PAUSE_SECONDS)
        return self._find_proxy(request)

    def _find_proxy(self, request: Request) -> tuple[Node, NodeService]:
        """@raise GRPCError: the node or the service is not in the catalog."""
        if not self._server.status.caught_up:
            raise NotCaughtUp()
        store, id = self._server.store, request.service_id or request.proxy_id
        node = store.tables.node_by_id(request.node_id) if request.node_id else store.catalog.node(request.node_name)[1]
        if node is None:
            raise GRPCError(StatusCode.NOT_FOUND, f"node {quote(request.node_id or request.node_name)} not found")
        service = store.catalog.service(node.node, id)
        if service is None:
            raise GRPCError(StatusCode.NOT_FOUND, f"service {quote(id)} not found on node {quote(node.node)}")
        return node, service
