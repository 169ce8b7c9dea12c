"""The healthy instances of a service in the mesh: native ones and sidecars."""

from __future__ import annotations

from bisect import bisect
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from itertools import accumulate
from random import Random
from typing import Any

from txconsul.client.services import Instance
from txconsul.records.mesh.subscriptions import ONLY_GATEWAY, InstanceRow


class InstanceGroup:
    """The instances of one update, in the agent's order. To choose one takes the same time however many there are."""

    def __init__(self, rows: Sequence[InstanceRow]) -> None:
        self.rows = rows
        self.has_gateway = rows == ONLY_GATEWAY

    @cached_property
    def _weight_sums(self) -> list[int]:
        return [*accumulate(max(row[-1], 0) for row in self.rows)]

    @property
    def has_weight(self) -> bool:
        """Return whether any instance has a weight above 0. Envoy takes the others for unhealthy."""
        return bool(self.rows and self._weight_sums[-1])

    def in_order(self, *, weighted: bool) -> Iterator[Instance]:
        """Yield the instances as the agent has sorted them. @param weighted: leave out those with weight 0."""
        return (Instance(*row[:-1]) for row in self.rows if row[-1] > 0 or not weighted)

    def at_random(self, random: Random, *, weighted: bool) -> Iterator[Instance]:
        """Yield the instances in random order. @param weighted: choose the first by weight, and none with weight 0."""
        rows = self.rows
        if not (self.has_weight if weighted else rows):
            return
        cumulative_weights = self._weight_sums if weighted else range(1, len(rows) + 1)
        first_index = bisect(cumulative_weights, random.randrange(cumulative_weights[-1]))
        yield Instance(*rows[first_index][:-1])
        others = [row for index, row in enumerate(rows) if index != first_index and (row[-1] > 0 or not weighted)]
        random.shuffle(others)
        yield from (Instance(*row[:-1]) for row in others)


def rows_in(health: Sequence[Mapping[str, Any]] | None, tag: str = "") -> list[InstanceRow]:
    """Convert a response of the health API. A sidecar gets the name of its service. Gateways are left out."""
    rows = []
    for entry in health or ():
        node, service = entry["Node"], entry["Service"]
        statuses = [check["Status"] for check in entry.get("Checks") or ()]
        has_tag = not tag or tag.lower() in map(str.lower, service.get("Tags") or ())  # the route ignores tags
        is_native = (service.get("Connect") or {}).get("Native")
        name = service["Service"] if is_native else (service.get("Proxy") or {}).get("DestinationServiceName")
        if name and has_tag and "critical" not in statuses:
            address, port = service["Address"] or node["Address"], service.get("Port", 0)
            weight = (service.get("Weights") or {}).get("Warning" if "warning" in statuses else "Passing", 1)
            rows.append((name, service["ID"], address, port, node["Node"], node["Datacenter"], weight))
    has_gateway = any(entry["Service"].get("Kind") == "terminating-gateway" for entry in health or ())
    return ONLY_GATEWAY if has_gateway and not rows else rows
