"""
Reads cached prepared queries for a client with an address, such as one of DNS.

All clients share the result without an address. It serves them if the order does not depend on their addresses, and
it serves those without a recent result of their own while no server responds.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.agent.cache.cache_options import DEFAULT_MAX_AGE_SECONDS, cache_options
from txconsul.api.methods.catalog.query_execution import Execution
from txconsul.basics.caching.entry import CachedType
from txconsul.errors import NotFound, PermissionDenied, TxconsulError
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteRequest
from txconsul.records.query import Context

#: Seconds that a client waits for a result in its own order, and for which that is kept after its last use.
SORTING_SECONDS, SORTED_RETENTION_SECONDS = 1.0, 600.0


def read_for_client(
    read: Callable[[CachedType, PreparedQueryExecuteRequest, Context, float | None], Execution | Deferred[Execution]],
    kind: CachedType,
    request: PreparedQueryExecuteRequest,
    context: Context,
    is_closed: Callable[[], bool],
) -> Execution | Deferred[Execution]:
    """
    Return the result of a prepared query in the order for the request's address.

    @param read: reads from the cache. Its last argument is how long it waits, if there is another response.
    @param is_closed: whether the cache can no longer be read.
    """

    def sort(shared: Execution) -> Execution | Deferred[Execution]:
        if not shared.value.near_client or is_closed():
            return shared
        sorted_kind = replace(kind, retention_seconds=SORTED_RETENTION_SECONDS)
        max_age = cache_options(sorted_kind, request.options, True).max_age or 0.0
        is_outdated = _age(shared) > (max_age or DEFAULT_MAX_AGE_SECONDS)  # so the servers were awaited in vain
        for_client = read(sorted_kind, request, context, 0.0 if is_outdated else SORTING_SECONDS)

        def choose(result: Execution) -> Execution:
            return result if _age(result) <= _age(shared) + max_age else shared

        def on_failure(failure: Failure) -> Execution | Failure:
            return shared if failure.check(TxconsulError) and not failure.check(PermissionDenied, NotFound) else failure

        return for_client.addCallbacks(choose, on_failure) if isinstance(for_client, Deferred) else choose(for_client)

    shared = read(kind, replace(request, source=replace(request.source, ip="")), context, None)
    return shared.addCallback(sort) if isinstance(shared, Deferred) else sort(shared)


def _age(response: Execution) -> float:
    return 0.0 if response.cached is None else response.cached.age
