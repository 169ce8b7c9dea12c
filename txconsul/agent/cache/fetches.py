"""Sends the reads that fill and refresh the entries of the agent cache, and gives their results to its core."""

from __future__ import annotations

from collections.abc import Callable, Sized
from functools import partial
from typing import Any
from weakref import ref

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.cache.stored_entries import EntryStorage, as_response, is_refusal, keeps_route
from txconsul.agent.tokens.default_token import WatchableCaller
from txconsul.basics.caching.core import Cache, CancelFetch, Fetch
from txconsul.basics.caching.entry import (
    CacheEntry,
)
from txconsul.basics.sized_cache import Budget
from txconsul.door.read_responses import ReadResponse, View
from txconsul.errors import (
    PermissionDenied,
    TokenUnchecked,
    TxconsulError,
)
from txconsul.language.duration import SECOND
from txconsul.records.memory_size import memory_size
from txconsul.records.query import Context, QueryOptions
from txconsul.system.scheduling.timers import cancel

#: Seconds that a background fetch waits for a change before it is repeated.
FETCH_SECONDS = 600
#: The same after a change of permissions. A secondary datacenter gets tokens, roles and policies one after the other,
#: and cannot end a query that is still on its way.
SHORT_FETCH_SECONDS = 5
#: The least seconds between two fetches with a token that the servers cannot check. Proxies retry twice a second.
UNCHECKED_SECONDS = 5.0


class CacheFetches:
    """Carries out the core's outputs L{Fetch} and L{CancelFetch}."""

    _log = Logger("txconsul.cache")

    def __init__(
        self,
        core: Cache,
        drain: Callable[[], object],
        ask: Callable[[str, Any, Context], Any],
        stored: EntryStorage | None,
        clock: IReactorTime,
        budget: Budget,
        on_unavailable: Callable[[str], object],
    ) -> None:
        """
        Begin without a running fetch.

        @param drain: carries out the core's outputs.
        @param ask: calls a method through the door.
        @param stored: None if the agent stores no responses.
        @param on_unavailable: called with the datacenter of each failed fetch, unless a server has refused the request.
        """
        self._core = core
        self._drain = drain
        self._ask = ask
        self._stored = stored
        self._clock = clock
        self._budget = budget
        self._on_unavailable = on_unavailable
        self._running: dict[int, Deferred[object]] = {}  # by their numbers

    def start(self, fetch: Fetch) -> None:
        """Send the read that fills or refreshes an entry. It is a blocking query if the core has given an index."""
        method, request, context = fetch.entry.request
        seconds = SHORT_FETCH_SECONDS if fetch.is_short else FETCH_SECONDS  # short after a change of permissions
        options = QueryOptions(
            # A cached response may be behind the leader anyway, so any server may respond.
            allow_stale=True,
            min_query_index=fetch.min_index,
            max_query_time=seconds * SECOND if fetch.min_index else 0,
            filter=request.options.filter,
            fails_unchecked=fetch.entry.is_for_proxy and fetch.entry.kind.by_token,
        )
        request = msgspec.structs.replace(request, options=options)
        try:
            if self._stored is None:
                response = self._ask(method, request, context)
            else:
                response = self._stored.fetch(fetch.entry, request)  # calls the door, and updates the copy on disk
        except TxconsulError as error:
            self._on_fetch_failed(Failure(error), fetch)
            return
        if type(response) is not Deferred:
            self._on_fetched(response, fetch)
            return
        self._running[fetch.number] = response
        response.addBoth(self._end_fetch, fetch)
        response.addCallbacks(self._on_fetched, self._on_fetch_failed, callbackArgs=(fetch,), errbackArgs=(fetch,))

    def _end_fetch(self, result: object, fetch: Fetch) -> object:
        self._running.pop(fetch.number, None)
        return result

    def with_view(self, entry: CacheEntry, response: ReadResponse[object]) -> tuple[ReadResponse[object], int]:
        """Return the response to cache, and its size. A collection gets a L{View}, so that clients share its JSON."""
        if response.streamed:  # it is from a subscription of HealthStreams, which already counts its size
            return response, 0
        view, size = None, memory_size(response.value) if response.view is None else response.view.size
        if isinstance(response.value, Sized):
            # Each rendering that is later added to the view increases the size of the entry.
            view = View(response.value, partial(self._on_growth, ref(entry)), self._budget)
        return msgspec.structs.replace(response, view=view), size

    def _on_fetched(self, result: object, fetch: Fetch) -> None:
        """Pass a fetched response to the core, which caches it and decides which waiting requests get it."""
        response, size = self.with_view(fetch.entry, as_response(result))
        entry, now = fetch.entry, self._clock.seconds()
        # Changed permissions or a restore of a snapshot can change a response without changing its index.
        previous = entry.value
        is_changed = isinstance(previous, ReadResponse) and _is_amended(previous, response)
        self._core.on_fetched(entry, fetch.number, response.index, response, size, now, is_changed)
        self._drain()

    def _on_growth(self, entry_ref: ref[CacheEntry], view: View, added: int) -> None:
        """
        Add the bytes of a view's new rendering, such as JSON, to the size of an entry if that still has the view. The
        reference to the entry is weak, because a reference cycle would never be freed after C{gc.freeze}.
        """
        entry = entry_ref()
        if entry is not None and isinstance(entry.value, ReadResponse) and entry.value.view is view:
            self._core.on_growth(entry, entry.value, added)

    def _on_fetch_failed(self, failure: Failure, fetch: Fetch) -> None:
        """Pass a fetch's error to the core. Unless a server has refused the request, also call C{on_unavailable}."""
        error, entry = failure.value, fetch.entry
        if entry.fetch != fetch.number:
            return  # this fetch was cancelled or replaced
        if not isinstance(error, TxconsulError):
            self._log.failure("a fetch failed: {method}", failure, method=entry.request[0])
            error = TxconsulError()
        elif keeps_route(error, entry):
            error = TokenUnchecked()
        if isinstance(error, TokenUnchecked):
            self._core.hold(entry, self._clock.seconds() + UNCHECKED_SECONDS)
        if not is_refusal(error, entry):
            self._on_unavailable(getattr(entry.request[1], "datacenter", ""))
        last = entry.value
        if isinstance(last, ReadResponse) and last.streamed and not entry.failures:  # only at the first failure
            # The subscription that counted the size of this response has ended, so the entry counts it from now on.
            assert last.view is not None
            last.view.on_growth = partial(self._on_growth, ref(entry))
            self._core.on_growth(entry, last, memory_size(last.value) + last.view.size)
        self._core.on_fetch_failed(entry, fetch.number, error, is_refusal(error, entry), self._clock.seconds())
        self._drain()

    def cancel(self, output: CancelFetch) -> None:
        """Cancel a fetch that the core no longer needs."""
        cancel(self._running.pop(output.number, None))


def call_denying_unchecked(door: WatchableCaller, method: str, request: Any, context: Context) -> Any:
    """Call a method, and turn L{TokenUnchecked} into a refusal. The servers may have another C{down_policy}."""

    def deny(failure: Failure) -> Failure:
        if str(failure.value).endswith(TokenUnchecked.text):
            raise PermissionDenied(f"{PermissionDenied.text}: {TokenUnchecked.text}, so acl.down_policy applies")
        return failure

    response = door.call(method, request, context)
    return response.addErrback(deny) if type(response) is Deferred else response


def _is_amended(before: ReadResponse[object], response: ReadResponse[object]) -> bool:
    """Return whether a response has the previous index, but differs in its value or in whether ACLs hid rows."""
    if before.index != response.index:
        return False
    return before.hidden != response.hidden or (before.value is not response.value and before.value != response.value)
