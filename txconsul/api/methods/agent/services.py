"""
Agent: the services and checks of the agent that is called.

Source: Consul's documentation of the agent HTTP API, services and checks.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

import msgspec
from twisted.internet.defer import Deferred

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.methods.agent.service_content_hash import content_hash
from txconsul.door.agent_context import LocalServices, Stored, require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.blocking_query import AgentQuery, bounded_seconds
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import AgentResponse, Rule, server
from txconsul.errors import NotFound
from txconsul.records.agent import (
    AgentExpose,
    AgentExposePath,
    AgentProxy,
    AgentServiceResponse,
    AgentUpstream,
    LocalRequest,
    MaintenanceRequest,
    RegisterCheckRequest,
    RegisterServiceRequest,
    ServiceHealth,
    UpdateCheckRequest,
)
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    ExposeConfig,
    ExposePath,
    NodeService,
    ServiceConnect,
    Upstream,
    Weights,
)
from txconsul.records.copying import FieldsOf, copier
from txconsul.records.filter import filter_for, select_untyped
from txconsul.records.health import CRITICAL, MAINTENANCE, MAINTENANCE_IDS, PASSING, WARNING, HealthCheck

_KINDS_WITH_PROXY = frozenset(
    {"connect-proxy", "mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway"}
)
_agent_service = copier(
    AgentServiceResponse,
    FieldsOf(NodeService, without="create_index modify_index locally_registered_as_sidecar peer_name"),
    given="tags meta tagged_addresses weights datacenter proxy connect",
)
_agent_proxy = copier(AgentProxy, FieldsOf(ConnectProxyConfig), given="expose upstreams")
_agent_expose = copier(AgentExpose, FieldsOf(ExposeConfig), given="paths")
_agent_path = copier(AgentExposePath, FieldsOf(ExposePath))
_agent_upstream = copier(AgentUpstream, FieldsOf(Upstream))


def _local_services(server: DoorContext) -> LocalServices:
    return require_part(server.agent.services, "This server runs no services or checks")


# ---- reading ----


def to_agent_service(service: NodeService, datacenter: str) -> AgentServiceResponse:
    """Convert a service to the form that C{/v1/agent/services} returns."""
    weights = service.weights or Weights(passing=1, warning=1)
    if weights.passing <= 0:
        weights = msgspec.structs.replace(weights, passing=1)
    return _agent_service(
        service,
        tags=service.tags or (),
        meta=service.meta or {},
        tagged_addresses=service.tagged_addresses or None,
        weights=weights,
        datacenter=datacenter,
        proxy=_to_agent_proxy(service.proxy) if service.kind in _KINDS_WITH_PROXY else None,
        connect=ServiceConnect(native=True) if service.connect.native else None,
    )


def _to_agent_proxy(proxy: ConnectProxyConfig) -> AgentProxy:
    paths, upstreams = proxy.expose.paths, proxy.upstreams
    expose = _agent_expose(proxy.expose, paths=paths and tuple(map(_agent_path, paths)))
    return _agent_proxy(proxy, expose=expose, upstreams=upstreams and tuple(map(_agent_upstream, upstreams)))


@server("Agent.Services", LocalRequest, Rule.AGENT)
def services(
    server: DoorContext, request: LocalRequest, authorizer: Authorizer
) -> AgentResponse[dict[str, AgentServiceResponse]]:
    """All services of the agent, by ID."""
    authorizer = authorizer.for_response()
    readable = authorizer.filter_readable([*_local_services(server).services().values()], acl_filters.service)
    datacenter = server.status.datacenter
    by_id = {service.id: to_agent_service(service, datacenter) for service in readable}
    expression = request.options.filter
    by_id = filter_for(expression, AgentServiceResponse).select_values(by_id) if expression else by_id
    return AgentResponse(by_id, authorizer.hidden)


@server("Agent.Checks", LocalRequest, Rule.AGENT)
def checks(server: DoorContext, request: LocalRequest, authorizer: Authorizer) -> AgentResponse[dict[str, HealthCheck]]:
    """All checks of the agent, by ID."""
    authorizer = authorizer.for_response()
    by_id = dict(authorizer.filter_readable([*_local_services(server).checks().items()], _may_read_check))
    expression = request.options.filter
    return AgentResponse(select_untyped(expression, HealthCheck, by_id) if expression else by_id, authorizer.hidden)


def _may_read_check(authorizer: Authorizer, pair: tuple[str, HealthCheck]) -> bool:
    """
    Whether a check may be read: for a check of a service, the permission for the service counts, not the node's.
    """
    check = pair[1]
    if check.service_name:
        return acl_filters.service_name(authorizer, check.service_name)
    return authorizer.may("read", "node", check.node)


def _service_with_hash(server: DoorContext, id: str, authorizer: Authorizer) -> AgentServiceResponse:
    registered = _local_services(server).service(id)
    if registered is None:
        raise NotFound(f"unknown service ID: {id}")
    authorizer.require("read", "service", registered.service)
    agent_service = to_agent_service(registered, server.status.datacenter)
    return msgspec.structs.replace(agent_service, content_hash=content_hash(agent_service))


@server("Agent.Service", LocalRequest, Rule.AGENT)
def service(
    server: DoorContext, request: LocalRequest, authorizer: Authorizer
) -> AgentServiceResponse | Deferred[AgentServiceResponse]:
    """Return one local service. If the request has a hash, wait until the service's hash differs or time is up."""
    current = _service_with_hash(server, request.id, authorizer)
    if not request.hash and (merging := server.agent.defaults_known(request.id)) is not None:
        # Envoy's bootstrap configuration is made from this response, perhaps just after the agent's start.
        return merging.addCallback(lambda _: _service_with_hash(server, request.id, authorizer))
    if not request.hash or request.hash != current.content_hash or server.closing:
        return current
    return AgentQuery(
        server,
        bounded_seconds(request.options.max_query_time, server.default_query_time, server.max_query_time),
        partial(_local_services(server).watch, request.id),
        lambda: _service_with_hash(server, request.id, server.current(authorizer)),
        lambda current: current.content_hash != request.hash,
        authorizer.secret,
    ).done


class LocalServiceHealth(NamedTuple):
    """
    The health of the local instances of a service, for C{/v1/agent/health/service}.

    @ivar status: the worst status of all checks, or why there is none.
    @ivar found: whether there is such a service.
    """

    status: str
    found: bool
    health: list[ServiceHealth]


def aggregate_status(checks: list[HealthCheck]) -> str:
    """
    The worst status of several checks.

    >>> aggregate_status([])
    'passing'
    """
    if any(check.check_id.startswith(MAINTENANCE_IDS) for check in checks):
        return MAINTENANCE
    statuses = {check.status for check in checks}
    return next((status for status in (CRITICAL, WARNING) if status in statuses), PASSING)


def _health_of_instances(local: LocalServices, datacenter: str, instances: list[NodeService]) -> list[ServiceHealth]:
    results = []
    for service in instances:
        applicable_checks = [*local.checks_of(service.id), *local.checks_of("")]
        results.append(
            ServiceHealth(
                aggregated_status=aggregate_status(applicable_checks),
                checks=tuple(applicable_checks),
                service=to_agent_service(service, datacenter),
            )
        )
    return results


@server("Agent.ServiceHealth", LocalRequest, Rule.AGENT)
def service_health(server: DoorContext, request: LocalRequest, authorizer: Authorizer) -> LocalServiceHealth:
    """The health of one service, by its ID."""
    local = _local_services(server)
    instance = local.service(request.id)
    if instance is None:
        missing = ServiceHealth(aggregated_status=CRITICAL)
        return LocalServiceHealth(f"ServiceId {request.id} not found", False, [missing])
    authorizer.require("read", "service", instance.service)
    health = _health_of_instances(local, server.status.datacenter, [instance])
    return LocalServiceHealth(health[0].aggregated_status, True, health)


_SEVERITY = {PASSING: 0, WARNING: 1}


@server("Agent.ServicesHealth", LocalRequest, Rule.AGENT)
def services_health(server: DoorContext, request: LocalRequest, authorizer: Authorizer) -> LocalServiceHealth:
    """The health of all services with a name; the worst one counts."""
    authorizer.require("read", "service", request.id)
    local = _local_services(server)
    instances = [service for service in local.services().values() if service.service == request.id]
    health = _health_of_instances(local, server.status.datacenter, instances)
    if not health:
        return LocalServiceHealth(f"ServiceName {request.id} Not Found", False, [])
    worst = max(health, key=lambda instance: _SEVERITY.get(instance.aggregated_status, len(_SEVERITY)))
    return LocalServiceHealth(worst.aggregated_status, True, health)


# ---- writing ----


def _wait_for_sync(server: DoorContext, stored: Stored) -> Stored:
    """Wait until a change is in the data directory and in the catalog, as Consul does before it responds."""
    if stored is None:
        return server.agent.synced()
    return stored.addCallback(lambda _: server.agent.synced())


@server("Agent.RegisterService", RegisterServiceRequest, Rule.AGENT)
def register_service(server: DoorContext, request: RegisterServiceRequest, authorizer: Authorizer) -> Stored:
    """Register a service."""
    local, definition = _local_services(server), request.definition
    local.permissions.register_service(definition, authorizer, server.authorizer)
    return _wait_for_sync(server, local.register_service(definition, request.token, request.replace_existing_checks))


@server("Agent.DeregisterService", LocalRequest, Rule.AGENT)
def deregister_service(server: DoorContext, request: LocalRequest, authorizer: Authorizer) -> Stored:
    """Deregister a service."""
    local = _local_services(server)
    local.permissions.deregister_service(request.id, authorizer)
    return _wait_for_sync(server, local.deregister_service(request.id))


@server("Agent.RegisterCheck", RegisterCheckRequest, Rule.AGENT)
def register_check(server: DoorContext, request: RegisterCheckRequest, authorizer: Authorizer) -> Stored:
    """Register a check."""
    local = _local_services(server)
    local.permissions.register_check(request.definition, authorizer)
    return _wait_for_sync(server, local.register_check(request.definition, request.token))


@server("Agent.DeregisterCheck", LocalRequest, Rule.AGENT)
def deregister_check(server: DoorContext, request: LocalRequest, authorizer: Authorizer) -> Stored:
    """Deregister a check."""
    local = _local_services(server)
    local.permissions.change_check(request.id, authorizer)
    return _wait_for_sync(server, local.deregister_check(request.id))


@server("Agent.UpdateCheck", UpdateCheckRequest, Rule.AGENT)
def update_check(server: DoorContext, request: UpdateCheckRequest, authorizer: Authorizer) -> Stored:
    """Set the status of a TTL check."""
    local = _local_services(server)
    local.permissions.change_check(request.check_id, authorizer)
    return _wait_for_sync(server, local.update_check(request.check_id, request.status, request.output))


@server("Agent.Maintenance", MaintenanceRequest, Rule.AGENT)
def maintenance(server: DoorContext, request: MaintenanceRequest, authorizer: Authorizer) -> Stored:
    """Enable or disable maintenance mode of a service or of the node."""
    local = _local_services(server)
    local.permissions.set_maintenance(request.service_id, authorizer)
    if request.service_id:
        stored = local.set_service_maintenance(request.service_id, request.enable, request.reason, request.token)
    else:
        stored = local.set_node_maintenance(request.enable, request.reason, request.token)
    return _wait_for_sync(server, stored)


class Reloaded(NamedTuple):
    """The keys of the changed settings that need a restart, and the warnings about the agent's tokens."""

    needs_restart: tuple[str, ...]
    warnings: Sequence[str]


@server("Agent.Reload", LocalRequest, Rule.AGENT)
def reload(server: DoorContext, request: LocalRequest, authorizer: Authorizer) -> Deferred[Reloaded]:
    """Reload the configuration, and return what the operator should know about the result."""
    authorizer.require("write", "agent", server.own_name)
    return server.agent.reload().addCallback(lambda keys: Reloaded(keys, server.agent.reload_warnings()))
