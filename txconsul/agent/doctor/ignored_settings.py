"""Finds the agents whose proxies do not get their rate limits or locality-aware routing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache

from twisted.internet.defer import Deferred

from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import call_method
from txconsul.endpoints import ui
from txconsul.endpoints.mesh import config_entries
from txconsul.net.shared_results import SharedResults
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.locality import FAILOVER, ORDER_BY_LOCALITY
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryListAllRequest
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.consul_rpc_bodies import ServiceDumpBody
from txconsul.records.operator.doctor import LOCALITY_ROUTING, RATE_LIMITS
from txconsul.records.query import Context, QueryOptions
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import LIMITS_AND_LOCALITY, build_features

_ROUTING_KINDS = ("service-resolver", "service-router", "service-splitter")
_ENTRY_KINDS = ("proxy-defaults", "service-defaults", *_ROUTING_KINDS)
_SIDECAR = "connect-proxy"
#: In a set of services: all of them.
_ALL = "*"
#: Reading all proxies takes long, so the result is used for so many seconds if entries and agents are the same.
PROXIES_SECONDS = 30.0
_STALE = QueryOptions(allow_stale=True)

#: The names of agents, by what they ignore.
Ignoring = dict[str, tuple[str, ...]]


class IgnoredSettings:
    """Compares the config entries with what the agents of the datacenter support."""

    def __init__(self, context: DoorContext) -> None:
        self._context = context
        self._datacenter = context.status.datacenter
        self._searches: SharedResults[Ignoring] = SharedResults(
            context.clock, lambda _: PROXIES_SECONDS, PROXIES_SECONDS
        )

    async def ignoring_agents(self, token: str, members: Iterable[Member]) -> Ignoring:
        """
        Servers count without proxies, since any dataplane may use them.

        @param token: only the entries and services that it may read are found.
        """
        older = [
            member for member in members if member.status is MemberStatus.ALIVE and _is_older(member.tags.get("build"))
        ]
        if not older:
            return {}
        context = Context(token=token)
        request = ConfigEntryListAllRequest(datacenter=self._datacenter, kinds=_ENTRY_KINDS, options=_STALE)
        entries = (await call_method(self._context.ask, config_entries.list_all, request, context)).value
        limited, local = _limited_services(entries), _services_routed_by_locality(entries)
        if not limited and not local:
            return {}
        key = (token, frozenset(limited), frozenset(local), frozenset([member.name for member in older]))
        return await self._searches.get(
            key, lambda: Deferred.fromCoroutine(self._search_proxies(context, older, limited, local))
        )

    async def _search_proxies(
        self, context: Context, older: Sequence[Member], limited: set[str], local: set[str]
    ) -> Ignoring:
        servers = {member.name for member in older if member.tags.get("role") == "consul"}
        found = {name: {*servers} for name, services in ((RATE_LIMITS, limited), (LOCALITY_ROUTING, local)) if services}
        names = {member.name for member in older}
        for kind in (_SIDECAR, "ingress-gateway", "api-gateway"):
            dump = ServiceDumpBody(
                datacenter=self._datacenter, use_service_kind=True, service_kind=kind, nodes_only=True, options=_STALE
            )
            for instance in (await call_method(self._context.ask, ui.service_dump, dump, context)).value.nodes or ():
                node, proxy = instance.node, instance.service
                if node is not None and proxy is not None and node.node in names:
                    if proxy.proxy.destination_service_name.lower() in limited:
                        found[RATE_LIMITS].add(node.node)
                    if local and _may_call(proxy, local):
                        found[LOCALITY_ROUTING].add(node.node)
        return {name: tuple(sorted(agents)) for name, agents in found.items() if agents}


@lru_cache(maxsize=64)
def _is_older(build: str | None) -> bool:
    return LIMITS_AND_LOCALITY not in build_features({"build": build or ""})


def _limited_services(entries: Sequence[ConfigEntry]) -> set[str]:
    return {
        entry.name.lower()
        for entry in entries
        if isinstance(entry, ServiceConfigEntry) and entry.rate_limits and entry.rate_limits.instance_level.is_set
    }


def _services_routed_by_locality(entries: Sequence[ConfigEntry]) -> set[str]:
    """The services with such a setting, and those that are routed to them."""
    defaults = next((entry for entry in entries if isinstance(entry, ProxyConfigEntry)), ProxyConfigEntry())
    if _prioritizes(defaults):
        return {_ALL}
    found: list[str] = []
    callers: dict[str, list[str]] = {}
    for entry in (entry for entry in entries if entry.KIND in _ROUTING_KINDS):
        for other in entry.related_services:
            callers.setdefault(other.lower(), []).append(entry.entry_name.lower())
        if isinstance(entry, ServiceResolverConfigEntry):
            policies = [rule.policy or defaults.failover_policy for rule in (entry.failover or {}).values()]
            if _prioritizes(entry) or any(policy and policy.mode == ORDER_BY_LOCALITY for policy in policies):
                found.append(entry.name.lower())
    for name in found:
        found += callers.pop(name, ())
    return {*found}


def _prioritizes(entry: ProxyConfigEntry | ServiceResolverConfigEntry) -> bool:
    return entry.prioritize_by_locality is not None and entry.prioritize_by_locality.mode == FAILOVER


def _may_call(proxy: NodeService, services: set[str]) -> bool:
    """The registration of a gateway or of a transparent proxy does not name its upstreams."""
    if proxy.kind != _SIDECAR or proxy.proxy.mode == "transparent":
        return True
    upstreams = {upstream.destination_name.lower() for upstream in proxy.proxy.upstreams or ()}
    return bool(upstreams if _ALL in services else upstreams & services)
