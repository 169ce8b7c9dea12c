"""
Views: values of reads, cached until something that they were made from changes.

All clients and blocking queries with the same request share one value and its renderings. A view is
dropped in the turn of the write that changes it, before any blocking query is woken. So a view never returns a value
that an uncached read would not return.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Hashable, Iterator, Sized
from types import GeneratorType
from typing import TYPE_CHECKING, Any
from weakref import ref

import msgspec
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.door.cached_responses import Rendering
from txconsul.driver import TimeSlicer
from txconsul.records.query import DEFAULT, QueryOptions, ReadRequest
from txconsul.state.db.watches import Wait

if TYPE_CHECKING:
    from txconsul.door.authorizer import Authorizer
    from txconsul.door.method_registry import Read
    from txconsul.state.store import Store

#: The most views; the oldest is dropped.
VIEWS_MAX = 4096
#: The most bytes of all views, about; the oldest are dropped. A response with 10,000 instances has about 10 MB as JSON.
BYTES_MAX = 64 << 20
#: Bytes for each row, beside the records of the state.
_ROW_BYTES = 300


class View:
    """
    One cached value.

    @ivar value: rows. Nobody may change them.
    @ivar index: the index of the state that they are from.
    @ivar filtered: whether rows were left out for the tokens that share this view.
    @ivar size: about how many bytes it takes, with its renderings.
    @ivar waiters: the requests that wait for the value; None when it is there.
    """

    __slots__ = ("__weakref__", "_on_growth", "_renderings", "filtered", "index", "size", "value", "wait", "waiters")

    def __init__(self, value: Sized, on_growth: Callable[[View, int], object]) -> None:
        self.value = value
        self.index = 0
        self.filtered = False
        self.size = len(value) * _ROW_BYTES
        self.waiters: list[Deferred[View]] | None = None
        self.wait: Wait | None = None
        self._on_growth = on_growth
        self._renderings: dict[Hashable, bytes | Rendering] = {}

    def rendering(self, form: Hashable, render: Callable[[Any], bytes | Iterator[bytes]]) -> bytes | Rendering:
        """
        The value encoded in one form, such as JSON. Each form is rendered once and cached.

        @param form: identifies this rendering.
        @param render: C{value -> bytes}, or an iterator of pieces, which may be called again.
        """
        data = self._renderings.get(form)
        if data is None:
            rendered, value, on_growth, weak_view = render(self.value), self.value, self._on_growth, ref(self)
            if isinstance(rendered, bytes):
                data = self._renderings[form] = rendered
                on_growth(self, len(rendered))
            else:

                def add_size(size: int) -> None:
                    view = weak_view()
                    if view is not None:
                        on_growth(view, size)

                data = Rendering(rendered, lambda: render(value), add_size)  # type: ignore[arg-type, return-value]
                self._renderings[form] = data
        return data


#: C{(index, value, view, hidden)}: the view is None if the value is not cached; C{hidden} says that rows were left out.
ReadResult = tuple[int, Any, View | None, bool]
_RunSteps = Callable[[Generator[None, None, object]], object]


class Views:
    """
    The views of one store.

    @ivar size: about how many bytes they take.
    @param slices: runs long reads.
    """

    def __init__(
        self, store: Store, slices: TimeSlicer, views_max: int = VIEWS_MAX, bytes_max: int = BYTES_MAX
    ) -> None:
        self._store = store
        self._slices = slices
        self._views: dict[Hashable, View] = {}
        self._views_max = views_max
        self._bytes_max = bytes_max
        self.size = 0

    def __len__(self) -> int:
        return len(self._views)

    def read(
        self, endpoint: Read, request: Any, authorizer: Authorizer, run_steps: _RunSteps | None = None
    ) -> ReadResult | Deferred[ReadResult]:
        """
        Run a read, or take its value from a view. There is one view for all tokens that may read everything, and one
        for each other set of permissions.

        @param run_steps: runs a long read; by default, in time slices.
        @return: the result; a Deferred for a long read.
        """
        store = self._store
        if endpoint.of_peer and request.peer_name:
            store, authorizer = endpoint.source(store, request), authorizer.for_imported()
        index = endpoint.view_index(store, request) if endpoint.view_index is not None else 0
        if index < 0:
            index = 0 if authorizer.reads_all else -index
        if not index:
            if not authorizer.reads_all:
                authorizer = authorizer.for_response()
            outcome = endpoint.function(store, request, authorizer)
            if type(outcome) is GeneratorType:
                outcome = (run_steps or self._slices.result)(outcome)
                if type(outcome) is Deferred:
                    return outcome.addCallback(lambda result: (*result, None, authorizer.hidden))
            index, value = outcome
            return index, value, None, authorizer.filtered and authorizer.reports_filtered
        # A weak reference, so that the view does not keep the rules of a deleted token in memory.
        permissions = None if authorizer.reads_all else ref(authorizer.decision)
        view_key = (endpoint.name, _without_options(request), permissions)
        view = self._views.get(view_key)
        if view is None:
            view = self._create_view(
                view_key, endpoint, store, request, authorizer.for_response(), run_steps or self._slices.result
            )
            index = view.index
        if view.waiters is not None:
            waiting: Deferred[View] = Deferred()
            view.waiters.append(waiting)
            return waiting.addCallback(
                lambda complete: (
                    complete.index,
                    complete.value,
                    complete,
                    complete.filtered and authorizer.reports_filtered,
                )
            )
        return index, view.value, view, view.filtered and authorizer.reports_filtered

    def _create_view(
        self,
        view_key: Hashable,
        endpoint: Read,
        store: Store,
        request: ReadRequest,
        authorizer: Authorizer,
        run_steps: _RunSteps,
    ) -> View:
        """Run a read and cache its value. A write drops the view even during the read, so it is never outdated."""
        view = self._views[view_key] = View((), self._on_growth)
        view.waiters = []
        keys = list(endpoint.watch_keys(self._store, request))
        if endpoint.order_keys is not None:
            keys.extend(endpoint.order_keys(request))
        view.wait = store.derived.wait(keys, lambda: self._drop(view_key))
        try:
            result = endpoint.function(store, request, authorizer)
            if type(result) is GeneratorType:
                result = run_steps(result)
        except Exception:
            if self._views.get(view_key) is view:
                self._drop(view_key)
            raise
        if type(result) is Deferred:
            result.addCallbacks(
                self._finish_view, self._on_read_failed, callbackArgs=(view, authorizer), errbackArgs=(view, view_key)
            )
        else:
            self._finish_view(result, view, authorizer)
        return view

    def _finish_view(self, result: tuple[int, Sized], view: View, authorizer: Authorizer) -> None:
        view.index, view.value = result
        view.filtered = authorizer.filtered
        waiting, view.waiters = view.waiters, None
        self._on_growth(view, len(view.value) * _ROW_BYTES)
        for waiter in waiting or ():
            waiter.callback(view)

    def _on_read_failed(self, failure: Failure, view: View, view_key: Hashable) -> None:
        if self._views.get(view_key) is view:
            self._drop(view_key)
        waiting, view.waiters = view.waiters, None
        for waiter in waiting or ():
            waiter.errback(failure)

    def _on_growth(self, view: View, size: int) -> None:
        if view.wait is not None:
            view.size += size
            self.size += size
            self._evict_oldest()

    def _evict_oldest(self) -> None:
        while self._views and (len(self._views) > self._views_max or self.size > self._bytes_max):
            self._drop(next(iter(self._views)))

    def _drop(self, view_key: Hashable) -> None:
        view = self._views.pop(view_key)
        self.size -= view.size
        if view.wait is not None:
            self._store.derived.cancel(view.wait)
            view.wait = None


def _without_options(request: ReadRequest) -> ReadRequest:
    """The request without its query options, except the filter: these do not change the value."""
    options = request.options
    if options == DEFAULT:
        return request
    return msgspec.structs.replace(request, options=QueryOptions(filter=options.filter) if options.filter else DEFAULT)
