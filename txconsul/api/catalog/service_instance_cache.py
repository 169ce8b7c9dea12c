"""
A cache of service instances as JSON. Responses that return the same instances in a different order each time can reuse
it.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.codec import json
from txconsul.records.catalog.nodes import CheckServiceNode

#: Cached instances; the oldest are dropped first. Each takes about one KB.
CACHED_INSTANCES_MAX = 4096


class RenderedInstances:
    """Renders instances, and caches the result by object identity, since records are immutable."""

    def __init__(self, instances_max: int = CACHED_INSTANCES_MAX) -> None:
        #: The instance is stored with its JSON, so that no other object can get its identity.
        self._cache: dict[int, tuple[CheckServiceNode, bytes]] = {}
        self._instances_max = instances_max

    def __len__(self) -> int:
        return len(self._cache)

    def __call__(self, instances: Iterable[CheckServiceNode]) -> list[bytes]:
        """The JSON of each instance. A list of checks that is empty becomes null."""
        find = self._cache.get
        return [
            cached[1] if (cached := find(id(instance))) is not None else self._render(instance)
            for instance in instances
        ]

    def _render(self, instance: CheckServiceNode) -> bytes:
        if len(self._cache) >= self._instances_max:
            del self._cache[next(iter(self._cache))]
        fields = {"Node": instance.node, "Service": instance.service, "Checks": instance.checks or None}
        data = json.encode(fields)
        self._cache[id(instance)] = (instance, data)
        return data
