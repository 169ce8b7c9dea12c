"""Finds the agents whose proxies do not get their rate limits, locality-aware routing or newer settings."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from twisted.internet.defer import Deferred

from txconsul.api.methods import ui
from txconsul.api.methods.mesh import config_entries
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import call_method
from txconsul.net.shared_results import SharedResults
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry, TCPRouteConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.locality import FAILOVER, ORDER_BY_LOCALITY
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryListAllRequest
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.consul_rpc_bodies import ServiceDumpBody
from txconsul.records.newer_settings import newer_settings
from txconsul.records.operator.doctor import LOCALITY_ROUTING, NEWER_SETTINGS, RATE_LIMITS
from txconsul.records.query import Context, QueryOptions
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import has_extensions

_ROUTING_KINDS = ("service-resolver", "service-router", "service-splitter")
_GATEWAY_KINDS = ("ingress-gateway", "api-gateway")
_ENTRY_KINDS = (
    "mesh",
    "proxy-defaults",
    "service-defaults",
    "http-route",
    "tcp-route",
    *_ROUTING_KINDS,
    *_GATEWAY_KINDS,
)
_SIDECAR = "connect-proxy"
#: In a set of services: all of them.
_ALL = "*"
#: Reading all proxies takes long, so the result is used for so many seconds if entries and agents are the same.
PROXIES_SECONDS = 30.0
_STALE = QueryOptions(allow_stale=True)

#: The names of agents, by what they ignore.
Ignoring = dict[str, tuple[str, ...]]


class IgnoredSettings:
    """Finds the agents that ignore settings of config entries, because their version does not support the settings."""

    def __init__(self, context: DoorContext) -> None:
        """Prepare the searches for affected proxies. Each result will be reused for L{PROXIES_SECONDS}."""
        self._context = context
        self._datacenter = context.status.datacenter
        self._searches: SharedResults[Ignoring] = SharedResults(
            context.clock, lambda _: PROXIES_SECONDS, PROXIES_SECONDS
        )

    async def ignoring_agents(self, token: str, members: Iterable[Member]) -> Ignoring:
        """
        Find the agents whose release is too old for a service mesh setting that is in use. Return their names, grouped
        by setting.

        An old client agent is listed only if one of its proxies needs the setting. An old server is always listed.

        @param token: the caller's ACL token. Only config entries and services that it may read are searched.
        @param members: the gossip members to check.
        """
        older = [member for member in members if member.status is MemberStatus.ALIVE and not has_extensions(member)]
        if not older:
            return {}
        context = Context(token=token)
        request = ConfigEntryListAllRequest(datacenter=self._datacenter, kinds=_ENTRY_KINDS, options=_STALE)
        entries = (await call_method(self._context.ask, config_entries.list_all, request, context)).value
        users = {setting: frozenset(names) for setting in _USERS if (names := _USERS[setting](entries))}
        if not users:
            return {}
        key = (token, tuple(users.items()), frozenset([(member.name, member.tags.get("build")) for member in older]))
        return await self._searches.get(
            key, lambda: Deferred.fromCoroutine(self._search_proxies(context, older, users))
        )

    async def _search_proxies(
        self, context: Context, older: Sequence[Member], users: Mapping[str, frozenset[str]]
    ) -> Ignoring:
        """
        Return, for each setting, the older agents that are servers or have a proxy that needs the setting.

        @param users: for each setting, the services that have it.
        """
        names = {member.name for member in older}
        servers = [member.name for member in older if member.tags.get("role") == "consul"]
        # A server counts even without proxies, since any dataplane may use the server.
        found = {setting: set(servers) for setting in users}
        for kind in (_SIDECAR, *_GATEWAY_KINDS):
            dump = ServiceDumpBody(
                datacenter=self._datacenter, use_service_kind=True, service_kind=kind, nodes_only=True, options=_STALE
            )
            for instance in (await call_method(self._context.ask, ui.service_dump, dump, context)).value.nodes or ():
                node, proxy = instance.node, instance.service
                if node is not None and proxy is not None and node.node in names:
                    for setting in users:
                        if _is_affected(proxy, setting, users[setting]):
                            found[setting].add(node.node)
        return {setting: tuple(sorted(agents)) for setting, agents in found.items() if agents}


def _is_affected(proxy: NodeService, setting: str, services: frozenset[str]) -> bool:
    if setting == LOCALITY_ROUTING:
        return _may_call(proxy, services)
    if setting == RATE_LIMITS:
        return proxy.proxy.destination_service_name.lower() in services
    return _ALL in services or (proxy.proxy.destination_service_name or proxy.service).lower() in services


def _services_with_newer_settings(entries: Sequence[ConfigEntry]) -> set[str]:
    """Return the names of the services and gateways whose config entries have settings that older agents ignore."""
    names: set[str] = set()
    for entry in entries:
        if any(newer_settings(entry)):
            if isinstance(entry, HTTPRouteConfigEntry | TCPRouteConfigEntry):
                names.update(parent.name.lower() for parent in entry.parents or ())
            else:
                names.add(_ALL if entry.KIND in ("mesh", "proxy-defaults") else entry.entry_name.lower())
    return names


def _limited_services(entries: Sequence[ConfigEntry]) -> set[str]:
    return {
        entry.name.lower()
        for entry in entries
        if isinstance(entry, ServiceConfigEntry) and entry.rate_limits and entry.rate_limits.instance_level.is_set
    }


def _services_routed_by_locality(entries: Sequence[ConfigEntry]) -> set[str]:
    """Return the services whose instances are chosen by locality, and the services that are routed to them."""
    defaults = next((entry for entry in entries if isinstance(entry, ProxyConfigEntry)), ProxyConfigEntry())
    if _prioritizes(defaults):
        return {_ALL}
    services: list[str] = []
    callers: dict[str, list[str]] = {}
    for entry in (entry for entry in entries if entry.KIND in _ROUTING_KINDS):
        for target in entry.related_services:
            callers.setdefault(target.lower(), []).append(entry.entry_name.lower())
        if isinstance(entry, ServiceResolverConfigEntry):
            policies = [rule.policy or defaults.failover_policy for rule in (entry.failover or {}).values()]
            if _prioritizes(entry) or any(policy and policy.mode == ORDER_BY_LOCALITY for policy in policies):
                services.append(entry.name.lower())
    for name in services:
        services += callers.pop(name, ())
    return {*services}


def _prioritizes(entry: ProxyConfigEntry | ServiceResolverConfigEntry) -> bool:
    return entry.prioritize_by_locality is not None and entry.prioritize_by_locality.mode == FAILOVER


def _may_call(proxy: NodeService, services: frozenset[str]) -> bool:
    """
    Return whether a proxy may call any of the services. Gateways and transparent proxies may call all services, since
    their registrations do not name their upstreams.
    """
    if proxy.kind != _SIDECAR or proxy.proxy.mode == "transparent":
        return True
    upstreams = {upstream.destination_name.lower() for upstream in proxy.proxy.upstreams or ()}
    return bool(upstreams if _ALL in services else upstreams & services)


#: For each setting, the function that finds the services that have it.
_USERS = {
    RATE_LIMITS: _limited_services,
    LOCALITY_ROUTING: _services_routed_by_locality,
    NEWER_SETTINGS: _services_with_newer_settings,
}
