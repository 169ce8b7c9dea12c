"""
Where the connections to a service go, by its compiled discovery chain. This does no I/O.

Source: Consul's documentation of C{/v1/discovery-chain}.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from random import Random
from typing import Any, NamedTuple


class RouteTarget(NamedTuple):
    """
    A group of instances.

    @ivar filter: selects the instances of a subset.
    """

    service: str
    datacenter: str
    filter: str
    only_passing: bool


class Routes:
    """
    The splits of a service, each with its target and then those for a failover.

    A router needs requests, so a connection takes its default route.

    @ivar is_plain: whether no resolver or splitter applies to a connection.
    @ivar unsupported: what only Envoy can obey, in words.
    @ivar warned: the warnings that were logged about this chain.
    """

    def __init__(self, chain: Mapping[str, Any]) -> None:
        nodes, targets = chain["Nodes"], chain["Targets"].values()
        self.is_plain = _is_plain(chain)
        reasons = {
            "its service-router": any(node["Type"] == "router" for node in nodes.values()),
            "its targets in cluster peers": any(target.get("Peer") for target in targets),
            "its mesh gateways": any(_needs_gateway(target, chain["Datacenter"]) for target in targets),
        }
        self.unsupported = [reason for reason, applies in reasons.items() if applies]
        self.warned: set[str] = set()
        splits = [*_splits(chain, chain["StartNode"], 1.0)]
        self._weights = [weight for weight, _ in splits]
        self._targets = [targets for _, targets in splits]

    @property
    def all_targets(self) -> list[RouteTarget]:
        """Return each target that a connection may get."""
        return [*dict.fromkeys(target for targets in self._targets for target in targets)]

    def choose(self, random: Random) -> list[RouteTarget]:
        """Return the targets of one split, in the order of their failover."""
        return random.choices(self._targets, self._weights)[0]


def _is_default(node: Mapping[str, Any]) -> bool:
    return bool((node.get("Resolver") or {}).get("Default"))


def _is_plain(chain: Mapping[str, Any]) -> bool:
    node = chain["Nodes"][chain["StartNode"]]
    if node["Type"] == "router":
        node = chain["Nodes"][node["Routes"][-1]["NextNode"]]
    return _is_default(node) and chain["Targets"][node["Resolver"]["Target"]]["Service"] == chain["ServiceName"]


def _needs_gateway(target: Mapping[str, Any], datacenter: str) -> bool:
    mode = (target.get("MeshGateway") or {}).get("Mode")
    return mode in ("local", "remote") and target.get("Datacenter") != datacenter


def _splits(chain: Mapping[str, Any], name: str, weight: float) -> Iterator[tuple[float, list[RouteTarget]]]:
    node = chain["Nodes"][name]
    if node["Type"] == "router":
        yield from _splits(chain, node["Routes"][-1]["NextNode"], weight)
    elif node["Type"] == "splitter":
        for split in node["Splits"]:
            if split.get("Weight"):
                yield from _splits(chain, split["NextNode"], weight * split["Weight"] / 100)
    else:
        resolver = node["Resolver"]
        ids = [resolver["Target"], *((resolver.get("Failover") or {}).get("Targets") or ())]
        yield weight, [_target(target) for id in ids if not (target := chain["Targets"][id]).get("Peer")]


def _target(fields: Mapping[str, Any]) -> RouteTarget:
    subset = fields.get("Subset") or {}
    return RouteTarget(
        fields["Service"], fields["Datacenter"], subset.get("Filter", ""), bool(subset.get("OnlyPassing"))
    )
