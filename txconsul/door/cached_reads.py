"""
Views: values of reads, cached until something that they were made from changes.

All clients that ask the same, and all blocking queries for the same, share one value and its renderings. A view is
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
    @ivar making: the requests that wait for the value; None when it is there.
    """

    __slots__ = ("__weakref__", "_grown", "_renderings", "filtered", "index", "making", "size", "value", "wait")

    def __init__(self, value: Sized, grown: Callable[[View, int], object]) -> None:
        self.value = value
        self.index = 0
        self.filtered = False
        self.size = len(value) * _ROW_BYTES
        self.making: list[Deferred[View]] | None = None
        self.wait: Wait | None = None
        self._grown = grown
        self._renderings: dict[Hashable, bytes | Rendering] = {}

    def rendering(self, how: Hashable, render: Callable[[Any], bytes | Iterator[bytes]]) -> bytes | Rendering:
        """
        The value as bytes, made once.

        @param how: identifies this rendering.
        @param render: C{value -> bytes}, or an iterator of pieces, which may be called again.
        """
        data = self._renderings.get(how)
        if data is None:
            rendered, value, grown, me = render(self.value), self.value, self._grown, ref(self)
            if isinstance(rendered, bytes):
                data = self._renderings[how] = rendered
                grown(self, len(rendered))
            else:

                def more(size: int) -> None:
                    view = me()
                    if view is not None:
                        grown(view, size)

                data = Rendering(rendered, lambda: render(value), more)  # type: ignore[arg-type, return-value]
                self._renderings[how] = data
        return data


#: C{(index, value, view, hidden)}: the view is None if the value is not cached; C{hidden} says that rows were left out.
Found = tuple[int, Any, View | None, bool]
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
        self,
        endpoint: Read,
        request: Any,
        authorizer: Authorizer,
        work: _RunSteps | None = None,
    ) -> Found | Deferred[Found]:
        """
        Run a read, or take its value from a view. There is one view for all tokens that may read everything, and one
        for each other set of permissions.

        @param work: runs a long read; by default, in time slices.
        @return: what is found; a Deferred for a long read.
        """
        store = self._store
        if endpoint.of_peer and request.peer_name:
            store, authorizer = endpoint.source(store, request), authorizer.for_imported()
        index = endpoint.view_index(store, request) if endpoint.view_index is not None else 0
        if index < 0:
            index = 0 if authorizer.reads_all else -index
        if not index:
            if not authorizer.reads_all:
                authorizer = authorizer.for_answer()
            found = endpoint.function(store, request, authorizer)
            if type(found) is GeneratorType:
                found = (work or self._slices.result)(found)
                if type(found) is Deferred:
                    return found.addCallback(lambda result: (*result, None, authorizer.hidden))
            index, value = found
            return index, value, None, authorizer.filtered and authorizer.reports_filtered
        # A weak reference, so that the view does not keep the rules of a deleted token in memory.
        permissions = None if authorizer.reads_all else ref(authorizer.decision)
        question = (endpoint.name, _without_options(request), permissions)
        view = self._views.get(question)
        if view is None:
            view = self._make(question, endpoint, store, request, authorizer.for_answer(), work or self._slices.result)
            index = view.index
        if view.making is not None:
            waiting: Deferred[View] = Deferred()
            view.making.append(waiting)
            return waiting.addCallback(
                lambda answer: (answer.index, answer.value, answer, answer.filtered and authorizer.reports_filtered)
            )
        return index, view.value, view, view.filtered and authorizer.reports_filtered

    def _make(
        self,
        question: Hashable,
        endpoint: Read,
        store: Store,
        request: ReadRequest,
        authorizer: Authorizer,
        work: _RunSteps,
    ) -> View:
        """
        Make a view. A change drops it also while it is being made, so that a later request does not get an older value.
        """
        view = self._views[question] = View((), self._grown)
        view.making = []
        keys = list(endpoint.watch_keys(self._store, request))
        if endpoint.order_keys is not None:
            keys.extend(endpoint.order_keys(request))
        view.wait = store.derived.wait(keys, lambda: self._drop(question))
        try:
            result = endpoint.function(store, request, authorizer)
            if type(result) is GeneratorType:
                result = work(result)
        except Exception:
            if self._views.get(question) is view:
                self._drop(question)
            raise
        if type(result) is Deferred:
            result.addCallbacks(
                self._finish_view, self._not_made, callbackArgs=(view, authorizer), errbackArgs=(view, question)
            )
        else:
            self._finish_view(result, view, authorizer)
        return view

    def _finish_view(self, found: tuple[int, Sized], view: View, authorizer: Authorizer) -> None:
        view.index, view.value = found
        view.filtered = authorizer.filtered
        waiting, view.making = view.making, None
        self._grown(view, len(view.value) * _ROW_BYTES)
        for waiter in waiting or ():
            waiter.callback(view)

    def _not_made(self, failure: Failure, view: View, question: Hashable) -> None:
        if self._views.get(question) is view:
            self._drop(question)
        waiting, view.making = view.making, None
        for waiter in waiting or ():
            waiter.errback(failure)

    def _grown(self, view: View, more: int) -> None:
        if view.wait is not None:
            view.size += more
            self.size += more
            self._make_room()

    def _make_room(self) -> None:
        while self._views and (len(self._views) > self._views_max or self.size > self._bytes_max):
            self._drop(next(iter(self._views)))

    def _drop(self, question: Hashable) -> None:
        view = self._views.pop(question)
        self.size -= view.size
        if view.wait is not None:
            self._store.derived.cancel(view.wait)
            view.wait = None


def _without_options(request: ReadRequest) -> ReadRequest:
    """The request without what says how, and not what, to read."""
    options = request.options
    if options == DEFAULT:
        return request
    return msgspec.structs.replace(request, options=QueryOptions(filter=options.filter) if options.filter else DEFAULT)
