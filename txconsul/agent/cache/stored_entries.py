"""The entries of the agent cache and their stored responses: what happens between a fetch and its result."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.stored.kept_keys import KEY_METHODS
from txconsul.agent.stored.response_owners import ResponseKey
from txconsul.agent.stored.responses import StoredResponses
from txconsul.api.methods.mesh import discovery_chain
from txconsul.api.rpc.remote_errors import HOP
from txconsul.basics.caching.entry import CacheEntry
from txconsul.door.door_context import Ask
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import (
    InvalidRequest,
    PermissionDenied,
    RequestRefused,
    StoredDataDropped,
    TokenUnchecked,
    TooManyRequests,
    TxconsulError,
    is_acl_not_found,
)
from txconsul.records.query import QueryOptions, ReadRequest
from txconsul.system.scheduling.timers import cancel

#: A stored response with its age in seconds; None if there is none.
Loaded = tuple[ReadResponse[object], float] | None


def as_response(result: object) -> ReadResponse[object]:
    """The result of any cached method, with an index."""
    return result if type(result) is ReadResponse else ReadResponse(1, result)


def is_refusal(error: BaseException | None, entry: CacheEntry) -> bool:
    """
    Whether the source has refused a request. A server's error with an unknown text counts as an invalid request. If
    the request was valid before, it is rather a failure, such as a leader that this server cannot reach.
    """
    if type(error) is InvalidRequest and str(error).startswith(HOP) and (entry.index or entry.awaits_stored):
        return False
    return isinstance(error, RequestRefused) and not (isinstance(error, TooManyRequests) or keeps_route(error, entry))


def keeps_route(error: BaseException | None, entry: CacheEntry) -> bool:
    """
    Whether the mesh keeps a response despite a denial, since that only says that the token cannot be checked. Without
    its discovery chain, for example, a proxy would drop the instances of an upstream. Kept keys stay too.
    """
    is_needed = entry.is_for_proxy or entry.request[0] in (discovery_chain.get.name, *KEY_METHODS)
    is_unchecked = isinstance(error, PermissionDenied) and str(error).endswith(TokenUnchecked.text)
    return is_needed and is_unchecked and bool(entry.index or entry.awaits_stored)


class EntryStorage:
    """
    Loads the stored responses of new entries, and stores what is fetched.

    @param is_roots: for a method and a request.
    @param on_loaded: called when the servers have been tried long enough for an entry.
    """

    _log = Logger("txconsul.cache")

    def __init__(
        self,
        responses: StoredResponses,
        ask: Ask,
        is_roots: Callable[[str, Any], bool],
        on_loaded: Callable[[CacheEntry, Loaded], object],
    ) -> None:
        self.responses = responses
        self._ask = ask
        self._is_roots = is_roots
        self._on_loaded = on_loaded
        self._loading: dict[CacheEntry, Deferred[None]] = {}

    def on_added(self, entry: CacheEntry) -> None:
        """Load the stored response of a new entry, unless a server responds first."""
        if (key := _key_of(entry)) is None:
            return
        self.responses.on_added(key)
        if self.responses.has(key):
            entry.awaits_stored = True
            loading: Deferred[Any] = Deferred.fromCoroutine(self.responses.load(key, entry.request[1]))
            self._loading[entry] = loading
            loading.addErrback(self._on_load_failed).addCallback(self._end_load, entry)

    def on_removed(self, entry: CacheEntry, is_stopping: bool) -> None:
        """An entry is not refreshed any more."""
        cancel(self._loading.get(entry))
        if (key := _key_of(entry)) and not is_stopping:
            self.responses.on_removed(key)

    def _on_load_failed(self, failure: Failure) -> None:
        if not failure.check(CancelledError):
            self._log.failure("a stored response cannot be used", failure)

    def _end_load(self, loaded: Loaded, entry: CacheEntry) -> None:
        del self._loading[entry]
        self._on_loaded(entry, loaded)

    def fetch(self, entry: CacheEntry, request: ReadRequest) -> Deferred[Any]:
        """Send a request. Its response or refusal is returned only once the disk has no older response any more."""
        method, _, context = entry.request
        response: Deferred[Any] = maybeDeferred(self._ask, method, request, context)
        if key := _key_of(entry):
            response.addCallback(lambda result: Deferred.fromCoroutine(self._store(as_response(result), entry, key)))
            response.addErrback(self._on_fetch_failed, entry, key)
        return response

    async def _store(self, response: ReadResponse[object], entry: CacheEntry, key: ResponseKey) -> ReadResponse[object]:
        method, request, context = entry.request
        if self.responses.is_behind(key, response.index, is_first=entry.value is None):
            fails_unchecked = entry.is_for_proxy and entry.kind.by_token
            options = QueryOptions(filter=request.options.filter, fails_unchecked=fails_unchecked)
            leader_request = replace(request, options=options)
            response = as_response(await maybeDeferred(self._ask, method, leader_request, context))
        cancel(self._loading.get(entry))
        previous = None if entry.is_stored else entry.value
        if written := self.responses.store(key, request, response, previous, self._is_roots(method, request)):
            await written
        if not entry.kind.refreshes:
            self.responses.on_fetched_once(key)
        return response

    def _on_fetch_failed(self, failure: Failure, entry: CacheEntry, key: ResponseKey) -> Failure | Deferred[Failure]:
        error = failure.value
        if is_refusal(error, entry):
            cancel(self._loading.get(entry))
            deleted = self.responses.delete(key, entry.request[1], is_token_unknown=is_acl_not_found(error))
            return deleted.addCallback(lambda _: failure)
        if entry.fetch and not entry.index and entry not in self._loading:  # a cancelled fetch may have stored data
            self.on_added(entry)
        if isinstance(error, TxconsulError) and self.responses.on_failure(key):
            return Failure(StoredDataDropped())
        return failure


def _key_of(entry: CacheEntry) -> ResponseKey | None:
    """None for the entry of a single request, while the caches are switched off."""
    key: Any = entry.key
    return key if len(key) == 3 else None
