"""
The settings of config entries that the Community Edition of Consul 1.21 lacks.

Its servers and those of older releases would ignore or lose them, or stop at an unknown kind, also in a secondary
datacenter. So they are accepted only while every server of every datacenter announces that it knows them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.newer_settings import newer_settings
from txconsul.serf.server_members import LIMITS_AND_LOCALITY, NEWER_ENTRIES

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext


def require_upgraded_servers(entry: ConfigEntry, leader: LeaderContext) -> None:
    """@raise NotYetUpgraded: a server would ignore a setting of this entry."""
    leader.require_servers_with(LIMITS_AND_LOCALITY, _enterprise_setting(entry))
    leader.require_servers_with(NEWER_ENTRIES, next(newer_settings(entry), ""))


def _enterprise_setting(entry: ConfigEntry) -> str:
    """The name of a setting that the Community Edition refuses; empty if there is none."""
    if isinstance(entry, ServiceConfigEntry) and entry.rate_limits is not None:
        return "RateLimits"
    near = entry.prioritize_by_locality if isinstance(entry, ServiceResolverConfigEntry | ProxyConfigEntry) else None
    if near is not None and near.mode:
        return "PrioritizeByLocality"
    rules = entry.failover or {} if isinstance(entry, ServiceResolverConfigEntry) else {}
    return "Failover.Policy" if any(rule.policy and rule.policy.mode for rule in rules.values()) else ""
