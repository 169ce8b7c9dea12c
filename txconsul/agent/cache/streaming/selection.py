"""
The instances of a subscription that one kind of request selects. A change is tested and sorted in, and nothing else.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from functools import partial
from weakref import ref

from msgspec import Struct

from txconsul.api.methods.catalog.reads import is_passing
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.cached_reads import request_bytes
from txconsul.door.read_responses import View
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.codec.json_pieces import PIECE_BYTES
from txconsul.records.health import CRITICAL

#: The name of an instance's node and the ID of its service, in lower case. Instances are sorted by it.
Key = tuple[str, str]

#: A selection that lacks more changes is made again from all instances.
CHANGES_MAX = 1000
#: Bytes of a selection with its request and an empty view.
SELECTION_BYTES = 2500


class SizedInstance(Struct, gc=False):
    """An instance, and about how many bytes it takes."""

    instance: CheckServiceNode
    size: int


def selection_key(request: ServiceSpecificRequest) -> Hashable:
    """The same for requests to one service that select the same instances."""
    node_meta = frozenset((request.node_meta_filters or {}).items())
    tags = frozenset(request.service_tags)
    return request.options.filter, tags, node_meta, request.must_be_passing, request.exclude_critical


class Selection:
    """
    The result of a request, as L{txconsul.api.methods.catalog.reads.health_service_nodes} would return it.

    @ivar view: has the instances; None while changes are not applied.
    @ivar size: its bytes without the view.
    """

    def __init__(self, request: ServiceSpecificRequest, on_growth: Callable[[int], object], budget: Budget) -> None:
        """
        @param on_growth: called with the change of the size in bytes.
        @raise BadExpression: the request's filter is not valid.
        """
        self.view: View | None = None
        self._request = request
        self._budget = budget
        self._filter = long_reads.filter_of(request, CheckServiceNode)
        self.size = SELECTION_BYTES + 3 * len(request_bytes(request)) + (self._filter.size if self._filter else 0)
        self._tags = set() if request.connect else {tag.lower() for tag in request.service_tags}
        self._on_growth = on_growth
        self._keys: list[Key] = []
        self._instances: list[CheckServiceNode] = []
        #: The keys of the changes to apply; None for all instances.
        self._changed: list[Key] | None = None
        #: The last view. It is used again if no selected instance has changed.
        self._last_view: View | None = None

    def note_changes(self, keys: Collection[Key]) -> None:
        """These instances were added, changed or removed."""
        self.view = None
        if self._changed is not None and len(self._changed) + len(keys) <= CHANGES_MAX:
            self._changed += keys
        else:
            self._changed = None

    def apply_changes(self, rows: Mapping[Key, SizedInstance], size: int) -> Steps[None]:
        """
        Set L{view}.

        @param rows: all instances. They must not change during the steps.
        @param size: their bytes.
        @raise TooCostly: the filter takes too long.
        """
        changed, self._changed = self._changed, None
        if changed is None:
            changed, self._keys, self._instances = [*rows], [], []
            self.drop_view()
        groups: Iterator[list[Key]] = (
            [key for key in keys if key in rows and self._matches(rows[key].instance)]
            for keys in long_reads.in_steps(changed)
        )
        if self._filter is not None:
            groups = self._filter.select_in_groups(groups, lambda key: rows[key].instance)
        selected: dict[Key, CheckServiceNode] = {}
        for keys in groups:
            selected.update({key: rows[key].instance for key in keys})
            if self._filter is not None or len(changed) > long_reads.STEP_ROWS:
                yield
        for number, key in enumerate(changed, 1):
            if self._set(key, selected.get(key)) and self._last_view is not None:
                self.drop_view()
            if number % long_reads.STEP_ROWS == 0:
                yield
        if self._last_view is None:
            self._last_view = View(self._instances.copy(), partial(_on_view_growth, ref(self)), self._budget)
            self._last_view.is_short = size <= PIECE_BYTES
            self._on_growth(self._last_view.size)
        self.view, self._changed = self._last_view, []

    def drop_view(self) -> None:
        """Free the result and its renderings."""
        view, self._last_view, self.view = self._last_view, None, None
        if view is not None:
            self._on_growth(-view.size)

    def _matches(self, instance: CheckServiceNode) -> bool:
        assert instance.node is not None
        assert instance.service is not None
        request = self._request
        if self._tags and not self._tags <= {tag.lower() for tag in instance.service.tags or ()}:
            return False
        if request.node_meta_filters and not request.node_meta_filters.items() <= (instance.node.meta or {}).items():
            return False
        if request.must_be_passing:
            return is_passing(instance)
        return not (request.exclude_critical and any(check.status == CRITICAL for check in instance.checks or ()))

    def _set(self, key: Key, instance: CheckServiceNode | None) -> bool:
        """Add, replace or remove an instance, and return whether that changes the selection."""
        start = bisect_left(self._keys, key)
        end = start + (self._keys[start : start + 1] == [key])
        self._keys[start:end] = [] if instance is None else [key]
        self._instances[start:end] = [] if instance is None else [instance]
        return instance is not None or end > start


def _on_view_growth(selection_ref: ref[Selection], view: View, size: int) -> None:
    """The reference is weak: in a cycle, the instances would wait for the garbage collector."""
    selection = selection_ref()
    if selection is not None and view is selection._last_view:
        view.size += size
        selection._on_growth(size)
