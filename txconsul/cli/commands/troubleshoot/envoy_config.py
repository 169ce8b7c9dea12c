"""
Find upstreams, routes and clusters in the configuration of a running Envoy.

Source: Envoy's documentation of C{/config_dump}.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_network
from typing import Any

#: A message of Envoy's API, as JSON.
Message = dict[str, Any]

#: The listener of a transparent proxy, with a filter chain for each upstream.
_TRANSPARENT = "outbound_listener"
_INBOUND = ("public_listener", "inbound_listener")
_QUERY = "prepared_query:"


class EnvoyConfig:
    """
    @ivar routes: route configurations by name.
    @ivar clusters: the active ones by name.
    @ivar missing_secrets: the names of the certificates that Envoy has requested by SDS, and not received.
    """

    def __init__(self, dump: Message) -> None:
        sections: Message = {name: value for config in dump.get("configs", ()) for name, value in config.items()}
        self.routes = _by_name(sections.get("dynamic_route_configs", ()), "route_config")
        clusters = (*sections.get("static_clusters", ()), *sections.get("dynamic_active_clusters", ()))
        self.clusters = _by_name(clusters, "cluster")
        self.missing_secrets: list[str] = [secret["name"] for secret in sections.get("dynamic_warming_secrets", ())]
        self._listeners: list[Message] = sections.get("dynamic_listeners", [])

    def upstream_ids(self) -> list[str]:
        """The IDs of the explicit upstreams, also of those whose listeners are not active."""
        ids = [
            _upstream_id(listener["name"])
            for listener in self._listeners
            if _active(listener).get("traffic_direction") != "INBOUND"
        ]
        return sorted({*ids} - {_TRANSPARENT, *_INBOUND})

    def chains(self, upstream_id: str) -> list[Message]:
        """The filter chains of an upstream's active listeners."""
        listeners = (listener for listener in self._listeners if _upstream_id(listener["name"]) == upstream_id)
        return [chain for listener in listeners for chain in _active(listener).get("filter_chains", ())]

    def transparent_chains(self) -> list[Message]:
        """The filter chains of a transparent proxy that match addresses."""
        return [chain for chain in self.chains(_TRANSPARENT) if address_ranges(chain)]

    def chains_for_address(self, address: IPv4Address | IPv6Address) -> list[Message]:
        """Those of L{transparent_chains} that match an address."""
        return [
            chain
            for chain in self.transparent_chains()
            if any(address in ip_network(one, strict=False) for one in address_ranges(chain))
        ]

    def cluster_names(self, chains: Iterable[Message]) -> list[str]:
        """The clusters to which filter chains lead, directly or by routes."""
        actions = []
        for config in _filter_configs(chains):
            if config.get("@type", "").endswith(".TcpProxy"):
                actions.append(config)
            routes = config.get("route_config") or self.routes.get(_route_name(config), {})
            hosts = routes.get("virtual_hosts", ())
            actions += [route.get("route", {}) for host in hosts for route in host.get("routes", ())]
        names = {action["cluster"] for action in actions if "cluster" in action}
        names |= {one["name"] for action in actions for one in action.get("weighted_clusters", {}).get("clusters", ())}
        return sorted(names)

    def failover_clusters(self, name: str) -> list[str]:
        """The members of an aggregate cluster; none for other clusters."""
        return [*self.clusters[name].get("cluster_type", {}).get("typed_config", {}).get("clusters", ())]


def route_names(chains: Iterable[Message]) -> list[str]:
    """The route configurations that filter chains get by xDS."""
    return sorted({*map(_route_name, _filter_configs(chains))} - {""})


def address_ranges(chain: Message) -> list[tuple[str, int]]:
    """The destinations that a filter chain matches: addresses with the lengths of their prefixes."""
    ranges = chain.get("filter_chain_match", {}).get("prefix_ranges", ())
    return [(one["address_prefix"], one.get("prefix_len", 0)) for one in ranges]


def _by_name(items: Iterable[Message], field: str) -> dict[str, Message]:
    return {item[field]["name"]: item[field] for item in items if field in item}


def _active(listener: Message) -> Message:
    config: Message = listener.get("active_state", {}).get("listener", {})
    return config


def _upstream_id(listener_name: str) -> str:
    """A listener's name without its address."""
    prefix = _QUERY if listener_name.startswith(_QUERY) else ""
    return prefix + listener_name.removeprefix(prefix).partition(":")[0]


def _filter_configs(chains: Iterable[Message]) -> Iterator[Message]:
    return (one.get("typed_config", {}) for chain in chains for one in chain.get("filters", ()))


def _route_name(filter_config: Message) -> str:
    return str(filter_config.get("rds", {}).get("route_config_name", ""))
