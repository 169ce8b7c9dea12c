"""The reads that a replication sends to another datacenter, and their token."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.door.method_registry import Method, call_method
from txconsul.door.server_context import ServerContext
from txconsul.errors import PermissionDenied, TooManyRequests
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.query import Context, ReadRequest

#: Requests or commands that are in progress at the same time.
REQUESTS_AT_ONCE = 64
#: How often a request that a rate limit refuses is repeated, after a pause each. The lowest rate allows one in 10 s.
REPEATS_MAX = 12
REPEAT_SECONDS = 1.0


def consistent[T: ReadRequest](request: T) -> T:
    """
    Return a read with the consistency mode C{consistent}, which each read of a replication needs.

    A follower may be cut off, or may have just lost its disk. And a new leader of Consul responds to default reads
    while it still replays its log. Replication would delete whatever such a response lacks.
    """
    return replace(request, options=replace(request.options, allow_stale=False, require_consistent=True))


def call_datacenter[T: ReadRequest, Result](
    server: ServerContext, method: Method[T, Result], request: T, token: str = ""
) -> Deferred[Result]:
    """Send a L{consistent} read to the datacenter that it names, by default with the replication token."""
    return call_method(server.ask, method, consistent(request), Context(token=token or server.acl.replication_token()))


class RoundToken:
    """
    The token that L{call_datacenter} uses at the start of a round. It may be replaced or deleted during the query.

    @ivar is_anonymous: the source takes it for the anonymous token, whose lists do not say whether something is hidden.
    @ivar stored: None if this datacenter has no copy of it yet.
    """

    def __init__(self, server: ServerContext, token: str = "") -> None:
        self._present = lambda: token or server.acl.replication_token()
        self._secret = self._present()
        self.stored = server.store.tables.acl.tokens.rows.get(self._secret)
        self._is_local = self.stored is not None and self.stored.local
        self.is_anonymous = self._is_local or self._secret in ("", ANONYMOUS_SECRET)

    def is_replaced(self) -> bool:
        """Return whether requests have another token now. Its permissions say nothing about an earlier list."""
        return self._present() != self._secret

    def explain(self, omission: str) -> str:
        """Add the cause to the description of what a local token may not read."""
        return (
            f"the token is local, so other datacenters treat it as anonymous: {omission}"
            if self._is_local
            else omission
        )


async def may_read[T: ReadRequest](
    server: ServerContext, method: Method[T, object], requests: Sequence[T], token: str = ""
) -> list[bool]:
    """Return for each request whether it was permitted; see L{read_each}."""
    return [response is not None for response in await read_each(server, method, requests, token)]


async def read_each[T: ReadRequest, Result](
    server: ServerContext, method: Method[T, Result], requests: Sequence[T], token: str = ""
) -> list[Result | None]:
    """
    Send up to L{REQUESTS_AT_ONCE} requests to another datacenter. Those that its rate limit refuses are repeated one
    by one, since the next round would send all of them again, and be refused at the same place.

    @return: the responses, with None for each request that was not permitted.
    @raise TooManyRequests: one of them is still refused after L{REPEATS_MAX} pauses.
    """

    async def read(request: T, repeats: int) -> Result | None:
        while True:
            try:
                return await call_datacenter(server, method, request, token)
            except PermissionDenied:
                return None
            except TooManyRequests:
                if not repeats:
                    raise
            repeats -= 1
            await deferLater(server.clock, REPEAT_SECONDS)

    results = await DeferredList([Deferred.fromCoroutine(read(one, 0)) for one in requests], consumeErrors=True)
    for _, result in results:
        if isinstance(result, Failure) and not result.check(TooManyRequests):
            result.raiseException()
    return [
        await read(request, REPEATS_MAX) if isinstance(result, Failure) else result
        for request, (_, result) in zip(requests, results, strict=True)
    ]
