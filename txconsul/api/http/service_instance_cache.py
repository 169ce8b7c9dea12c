"""
A cache of service instances as JSON.

Responses reuse it that have the same instances in another order, with another filter, or after a change of other
instances.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Raw

from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.codec import json
from txconsul.records.codec.json_pieces import PIECE_BYTES, weigh
from txconsul.records.memory_size import instance_bytes, text_size

#: The share of the budget. The instances of a larger service are cached in part.
INSTANCES_SHARE = 1 / 3
#: Bytes of an entry beside its JSON and its instance.
_ENTRY_BYTES = 400

#: Converts an instance for the JSON encoder.
ToJSON = Callable[[CheckServiceNode], object]


class RenderedInstances:
    """
    Renders instances, and caches the result by object identity, since records are immutable.

    @param has_state: the agent is a server, whose state has the records anyway. Otherwise they count for this cache.
    """

    def __init__(self, budget: Budget, has_state: bool = False) -> None:
        self._has_state = has_state
        #: The instance is stored with its JSON, so that no other object can get its identity.
        self._cache: SizedCache[tuple[ToJSON, int], tuple[CheckServiceNode, Raw]] = SizedCache(
            "instances", budget, share=INSTANCES_SHARE
        )

    def __len__(self) -> int:
        return len(self._cache)

    def render(self, to_json: ToJSON, instance: CheckServiceNode) -> object:
        """
        An instance for the JSON encoder: encoded already, unless it is so long that this must be done in pieces.

        @param to_json: pass the same function each time: it is part of the cache key.
        """
        cached = self._cache.get((to_json, id(instance)))
        if cached is not None:
            self._cache.hits += 1
            return cached[1]
        value = to_json(instance)
        if weigh(instance) > PIECE_BYTES:
            return value
        data = Raw(json.encode(value))
        budget = self._cache.budget
        if budget.size > budget.bytes_max and budget.is_exceeded:  # all else is in use, so this would be evicted
            return data
        size = text_size(len(data)) + (_ENTRY_BYTES if self._has_state else instance_bytes(instance, len(data) // 2))
        self._cache.offer((to_json, id(instance)), (instance, data), size)
        return data
