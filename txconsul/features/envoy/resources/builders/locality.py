"""
Locality-aware routing: the priorities of instances by zone and region, and the order of failover targets by region.

Source: Consul's documentation of routing traffic to local upstreams; Envoy's documentation of priority levels.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from txconsul.connect.proxies.envoy_protobuf import Message, declare
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import Locality

declare("LocalityLbEndpoints: 5 priority uint32")

NO_LOCALITY = "PrioritizeByLocality has no effect, because neither the proxy nor its node has a locality"
#: The distances between two localities.
DISTANCES = SAME_ZONE, SAME_REGION, ELSEWHERE = range(3)
_UNKNOWN = Locality()


def first_locality(*localities: Locality | None) -> Locality:
    """The first one that is set; one without a region if there is none."""
    return next((locality for locality in localities if locality is not None and locality.region), _UNKNOWN)


def locality_of(instance: CheckServiceNode) -> Locality:
    """That of an instance, or else that of its node."""
    return first_locality(*(part.locality for part in (instance.service, instance.node) if part is not None))


def distance(proxy: Locality, instance: CheckServiceNode) -> int:
    """One of L{DISTANCES}."""
    other = locality_of(instance)
    if not proxy.region or other.region != proxy.region:
        return ELSEWHERE
    return SAME_ZONE if proxy.zone and other.zone == proxy.zone else SAME_REGION


def priority_fields(by_distance: Iterable[list[Message]]) -> Message:
    """The fields of a C{ClusterLoadAssignment} with a priority for each group. Envoy needs them without gaps."""
    groups = [group for group in by_distance if group] or [[]]
    return {"endpoints": [{"lb_endpoints": group, "priority": at or None} for at, group in enumerate(groups)]}


def order_by_region(targets: Mapping[str, set[str]], own: str, preferred: Sequence[str]) -> tuple[str, ...]:
    """
    Sort failover targets. Those in the same region, or in none of the named ones, keep their order.

    @param targets: the regions of each target, by its id. The best one counts.
    @param own: the proxy's region. It comes first, unless it has a place in C{preferred}.

    >>> order_by_region({"a": set(), "b": {"us"}, "c": {"asia", "eu"}}, "eu", ["us"])
    ('c', 'b', 'a')
    """
    order = [region for region in (preferred if own in preferred else (own, *preferred)) if region]

    def place(id: str) -> int:
        return next((at for at, region in enumerate(order) if region in targets[id]), len(order))

    return tuple(sorted(targets, key=place))
