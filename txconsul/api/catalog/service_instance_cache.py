"""
A cache of service instances as JSON.

Responses reuse it that have the same instances in another order, with another filter, or after a change of other
instances.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from msgspec import Raw

from txconsul.codec import json
from txconsul.codec.json_pieces import PIECE_BYTES, weigh
from txconsul.records.catalog.nodes import CheckServiceNode

#: The most bytes; the oldest instances are dropped first. This is enough for about 20,000.
BYTES_MAX = 48 << 20
#: Bytes of an entry beside its JSON. It may be the last reference to the instance's records.
_ENTRY_BYTES = 1200

#: Converts an instance for the JSON encoder.
ToJSON = Callable[[CheckServiceNode], object]


class RenderedInstances:
    """Renders instances, and caches the result by object identity, since records are immutable."""

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        #: The instance is stored with its JSON, so that no other object can get its identity.
        self._cache: OrderedDict[tuple[ToJSON, int], tuple[CheckServiceNode, Raw]] = OrderedDict()
        self._bytes_left = bytes_max

    def __len__(self) -> int:
        return len(self._cache)

    def render(self, to_json: ToJSON, instance: CheckServiceNode) -> object:
        """
        An instance for the JSON encoder: encoded already, unless it is so long that this must be done in pieces.

        @param to_json: pass the same function each time: it is part of the cache key.
        """
        cached = self._cache.get((to_json, id(instance)))
        if cached is not None:
            return cached[1]
        value = to_json(instance)
        if weigh(instance) > PIECE_BYTES:
            return value
        data = Raw(json.encode(value))
        self._cache[to_json, id(instance)] = (instance, data)
        self._bytes_left -= len(data) + _ENTRY_BYTES
        while self._bytes_left < 0:
            _, (_, dropped) = self._cache.popitem(last=False)
            self._bytes_left += len(dropped) + _ENTRY_BYTES
        return data


#: The cache of this process.
render_instance = RenderedInstances().render
