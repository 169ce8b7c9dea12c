"""
The discovery chain of a service: the routing that results from all config entries that affect it.

A router sends requests to services, splitters divide them, and resolvers choose the instances. Config entries that
would lead to an invalid chain are refused, so every chain in the state is valid.

Source: Consul's documentation of the discovery chain. The error messages are Consul's.
"""

from __future__ import annotations

from txconsul.connect.chain_config_entries import Read, entries_of_chain
from txconsul.connect.chain_targets import ANYWHERE, ChainParameters, ChainTargets
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.recursion import Recursive, run_recursive
from txconsul.records.config_entry.base import HTTP_LIKE, ConfigEntry, as_kind
from txconsul.records.config_entry.router import (
    ServiceRoute,
    ServiceRouteDestination,
    ServiceRouteHTTPMatch,
    ServiceRouteMatch,
    ServiceRouterConfigEntry,
)
from txconsul.records.config_entry.splitter import ServiceSplitterConfigEntry
from txconsul.records.mesh.discovery_chain import DiscoveryGraphNode, DiscoveryRoute, DiscoverySplit, DiscoveryTarget

#: The most splitters in a row. Servers of all releases must refuse the same entries.
SPLITTERS_MAX = 300
#: The most splits of one chain, because a few entries can multiply to more than fits into memory.
SPLITS_MAX = 10_000


class Chain:
    """
    @ivar entries: the config entries that affect it.
    @ivar protocol: the protocol of all its services.
    @ivar protocol_sources: the kinds of the entries that it is taken from.
    @ivar start: the key of the first node.
    @ivar nodes: all nodes by key, with each splitter as it was written.
    @ivar targets: all targets by id.
    @ivar customized: the names of the fields of the L{ChainParameters} that had an effect.
    """

    def __init__(self, service: str, read: Read, setting: ChainParameters = ANYWHERE) -> None:
        """
        @param read: C{(kind, name) -> entry}.
        @raise InvalidRequest: it has a cycle or a missing target, or its services have different protocols.
        """
        if not service:
            raise InvalidRequest("serviceName is required")
        self.service = service
        self.entries = entries_of_chain(service, read)
        self._allows_routing = not setting.protocol or setting.protocol in HTTP_LIKE
        self._targets = ChainTargets(service, self.entries, setting)
        self.nodes: dict[str, DiscoveryGraphNode] = self._targets.nodes
        self.targets: dict[str, DiscoveryTarget] = self._targets.targets
        self.customized: set[str] = self._targets.customized
        #: Splitter -> the total number of splits after it.
        self._split_counts: dict[str, int] = {}
        self.start = self._start_node()
        self.protocol = self._targets.protocol
        self.protocol_sources = self._targets.protocol_sources
        if self._split_counts:
            self._check_cycles()
            self._check_split_count()
        if not self.start.startswith("resolver:") and self.protocol not in HTTP_LIKE:
            hint = self._targets.protocol_hint
            need = hint and f", which the service-{self.start.partition(':')[0]} {quote(service)} needs"
            raise InvalidRequest(
                f"discovery chain {quote(service)} uses a protocol {quote(self.protocol)}"
                f" that does not permit advanced routing or splitting behavior{hint}{need}"
            )

    def _router_or_splitter[E: ConfigEntry](self, kind: type[E], name: str) -> E | None:
        """A router or splitter, unless the protocol makes it ineffective."""
        entry = as_kind(self.entries.get((kind.KIND, name)), kind)
        if entry is not None and not self._allows_routing:
            self.customized.add("protocol")
            return None
        return entry

    def _start_node(self) -> str:
        router = self._router_or_splitter(ServiceRouterConfigEntry, self.service)
        if router is None:
            return self._splitter_or_resolver(self.service)
        self._targets.record_protocol(self.service)
        routes = []
        for route in router.routes or ():
            goal = route.destination
            service, subset = (goal.service or self.service, goal.service_subset) if goal else (self.service, "")
            next_key = self._targets.resolver_node(service, subset) if subset else self._splitter_or_resolver(service)
            routes.append(DiscoveryRoute(definition=route, next_node=next_key))
        routes.append(
            DiscoveryRoute(definition=_catch_all_route(router.name), next_node=self._splitter_or_resolver(router.name))
        )
        node = DiscoveryGraphNode(type="router", name=f"{router.name}.default.default", routes=tuple(routes))
        self.nodes[node.key] = node
        return node.key

    def _splitter_or_resolver(self, service: str) -> str:
        """The first node for requests to a service."""
        return run_recursive(self._splitter_node(service)) or self._targets.resolver_node(service)

    def _splitter_node(self, service: str, depth: int = 0) -> Recursive[str]:
        """
        Add the node of a service's splitter and the nodes after it. Return its key; empty if there is no splitter.
        @param depth: the number of splitters before this one.
        """
        name = f"{service}.default.default"
        key = f"splitter:{name}"
        if key in self.nodes:
            return key
        splitter = self._router_or_splitter(ServiceSplitterConfigEntry, service)
        if splitter is None:
            return ""
        if depth > SPLITTERS_MAX:
            raise InvalidRequest(
                f"discovery chain {quote(self.service)} has more than {SPLITTERS_MAX} splitters in a row"
            )
        self.nodes[key] = DiscoveryGraphNode()  # so that a later splitter finds it if there is a cycle
        splits, balancer, split_count = [], None, 0
        for split in splitter.splits or ():
            goal = split.service or service
            after = (yield self._splitter_node(goal, depth + 1)) if goal != service and not split.service_subset else ""
            split_count += self._split_counts.get(after, 1)
            if not after:
                after = self._targets.resolver_node(goal, split.service_subset)
                load_balancer = self.nodes[after].load_balancer
                if balancer is None and load_balancer is not None and load_balancer.is_by_hash:
                    balancer = load_balancer
            splits.append(DiscoverySplit(definition=split, weight=split.weight, next_node=after))
        self._split_counts[key] = split_count
        self.nodes[key] = DiscoveryGraphNode(type="splitter", name=name, splits=tuple(splits), load_balancer=balancer)
        return key

    def _check_cycles(self) -> None:
        """@raise InvalidRequest: there is a cycle of splitters."""
        todo, path, seen = [self.start], dict[str, None](), set()
        while todo:
            key = todo.pop()
            if not key:  # everything after the last node of the path was visited
                seen.add(path.popitem()[0])
            elif key in path:
                raise InvalidRequest(f"detected circular reference: [{' -> '.join([*path, key])}]")
            elif key not in seen:
                path[key] = None
                todo += ["", *self.nodes[key].next_nodes]

    def _check_split_count(self) -> None:
        """@raise InvalidRequest: nested splitters lead to too many splits."""
        if (
            self._split_counts
            and sum(self._split_counts.get(key, 0) for key in (self.start, *self.nodes[self.start].next_nodes))
            > SPLITS_MAX
        ):
            raise InvalidRequest(f"discovery chain {quote(self.service)} has more than {SPLITS_MAX} splits")


def _catch_all_route(service: str) -> ServiceRoute:
    """The route for requests that match no other."""
    return ServiceRoute(
        match=ServiceRouteMatch(http=ServiceRouteHTTPMatch(path_prefix="/")),
        destination=ServiceRouteDestination(service=service, namespace="default", partition="default"),
    )
