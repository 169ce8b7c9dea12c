"""
The settings of config entries that the Community Edition of Consul 1.21 lacks.

Its servers would ignore or lose them, or stop at an unknown kind, also in a secondary datacenter. So they are accepted
only while every server of every datacenter announces that it knows them. Client agents may be older, so they get no
routes for an API gateway that they would open too far.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry, BoundAPIGatewayConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.newer_settings import newer_settings

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

#: The ends of the newer fields without which a gateway would serve plain text, or match the opposite.
_RESTRICTIONS = ("TLS", "SDS", "Invert")


def require_upgraded_servers(entry: ConfigEntry, leader: LeaderContext) -> None:
    """@raise NotYetUpgraded: a server would ignore a setting of this entry."""
    leader.require_extensions(_enterprise_setting(entry) or next(newer_settings(entry), ""))


def gateway_entries(bound: BoundAPIGatewayConfigEntry) -> list[tuple[str, str]]:
    """The kinds and names of the gateway's own entry and of its routes."""
    routes = [(route.kind, route.name) for listener in bound.listeners or () for route in listener.routes or ()]
    return [(APIGatewayConfigEntry.KIND, bound.name), *routes]


def for_older_agent(store: Store, bound: BoundAPIGatewayConfigEntry) -> BoundAPIGatewayConfigEntry:
    """
    The bound entry for an agent that ignores the newer fields. If one of them restricts access, it has no routes, so
    all ports of the gateway close. Refusing its registration would not do that: agents serve their proxies anyway.
    """
    listeners = bound.listeners or ()
    for kind, name in gateway_entries(bound):
        entry = store.config_entries.get(kind, name)
        if entry is not None and any(setting.endswith(_RESTRICTIONS) for setting in newer_settings(entry)):
            return replace(bound, listeners=tuple([replace(one, routes=None) for one in listeners]), services=None)
    return bound


def _enterprise_setting(entry: ConfigEntry) -> str:
    """The name of a setting that the Community Edition refuses; empty if there is none."""
    if isinstance(entry, ServiceConfigEntry) and entry.rate_limits is not None:
        return "RateLimits"
    near = entry.prioritize_by_locality if isinstance(entry, ServiceResolverConfigEntry | ProxyConfigEntry) else None
    if near is not None and near.mode:
        return "PrioritizeByLocality"
    rules = entry.failover or {} if isinstance(entry, ServiceResolverConfigEntry) else {}
    return "Failover.Policy" if any(rule.policy and rule.policy.mode for rule in rules.values()) else ""
