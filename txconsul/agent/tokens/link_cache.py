"""The policies and roles that tokens link to, as servers have returned them."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from math import inf
from uuid import UUID

from twisted.internet.defer import Deferred

from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken
from txconsul.records.memory_size import memory_size
from txconsul.state.db.uuid_keys import digits

#: A reply is valid for at least this time, so that the requests that waited for it can use it.
SECONDS_MIN = 1.0
_UUID_DIGITS = re.compile("[0-9a-f]{32}")


class LinkCache[R: (ACLPolicy, ACLRole)]:
    """
    Cached policies or roles by ID, each with the time of its reply; None for one that does not exist.

    @param ttl: the seconds for which one counts after its reply.
    @param seconds: monotonic.
    @param replicated: C{id -> policy}: those that this server has replicated.
    """

    def __init__(
        self, name: str, budget: Budget, ttl: float, seconds: Callable[[], float], replicated: Callable[[str], R | None]
    ) -> None:
        self.ttl = max(ttl, SECONDS_MIN)
        self._seconds = seconds
        self._replicated: Callable[[str], R | None] = replicated
        self._rows: SizedCache[str, tuple[R | None, float]] = SizedCache(name, budget)
        #: By ID: when its last open request began, and who waits for that.
        self._requests: dict[str, tuple[float, list[Deferred[None]]]] = {}

    async def get(
        self, ids: Sequence[str], max_age: float, request: Callable[[tuple[str, ...]], Awaitable[Iterable[R]]]
    ) -> tuple[tuple[R, ...], float]:
        """
        Return the roles or policies with these IDs, and the time at which the first of them is outdated.
        @param max_age: a cached object counts only if it is younger than so many seconds.
        @param request: requests the objects that are not cached from a server.
        """
        known, missing, oldest = self._look_up(ids, max_age)
        # All tokens with a policy need it again at the same moment. An older request may never get a reply.
        since = self._seconds() - min(max_age, SECONDS_MIN)
        recent = [self._requests[id][1] for id in missing if id in self._requests and self._requests[id][0] > since]
        if recent:
            recent[0].append(waiter := Deferred[None]())
            await waiter
            known, missing, oldest = self._look_up(ids, max_age)
        if missing:
            known |= await self._request(missing, request)
            oldest = min(oldest, self._seconds())
        return sorted_by_id(known), oldest + self.ttl

    def _look_up(self, ids: Iterable[str], max_age: float) -> tuple[dict[str, R | None], tuple[str, ...], float]:
        """
        Return those that are replicated or cached, the IDs of the others, and the time of the oldest reply. The caller
        keeps the result, since a policy that is evicted meanwhile would be missing from a token's permissions.
        """
        known: dict[str, R | None] = {}
        missing, oldest = [], inf
        for id in sorted({*ids}):
            if (row := self._replicated(id)) is not None:
                known[id] = row
            elif (cached := self._rows.get(id)) is not None and self._seconds() < cached[1] + min(max_age, self.ttl):
                self._rows.hits += 1
                known[id], oldest = cached[0], min(oldest, cached[1])
            else:
                missing.append(id)
        return known, tuple(missing), oldest

    async def _request(
        self, ids: tuple[str, ...], request: Callable[[tuple[str, ...]], Awaitable[Iterable[R]]]
    ) -> dict[str, R]:
        """Request roles or policies, cache them, and return them by ID. IDs that the reply lacks are cached too."""
        waiters: list[Deferred[None]] = []
        self._requests |= dict.fromkeys(ids, (self._seconds(), waiters))
        try:
            replies = await request(ids)
            rows, now = {digits(row.id): row for row in replies}, self._seconds()
            for id in ids:
                row: R | None = rows.get(digits(id))
                self._rows.put(id, (row, now), memory_size((id, row, now)))
            return {row.id: row for row in rows.values()}
        finally:
            for id in ids:
                self._requests.pop(id, None)
            for waiter in waiters:
                waiter.callback(None)

    def has_all(self, ids: Iterable[str]) -> bool:
        """Whether all those with some IDs are replicated."""
        return all(self._replicated(id) is not None for id in ids)

    def newest(self, ids: Iterable[str], copies: Iterable[R]) -> tuple[R, ...]:
        """Those with some IDs, without any request: the replicated ones, and copies in place of the others."""
        by_id = {digits(row.id): row for row in copies}
        return sorted_by_id({id: self._replicated(id) or by_id.get(digits(id)) for id in ids})


def role_ids_of(token: ACLToken) -> list[str]:
    """The IDs of a token's roles."""
    return [link.id for link in token.roles or ()]


def policy_ids_of(*holders: ACLToken | ACLRole) -> list[str]:
    """The IDs of the policies that tokens or roles link to."""
    return [link.id for holder in holders for link in holder.policies or ()]


def usual_forms(ids: Iterable[str]) -> list[str]:
    """Return IDs as servers make them. Consul and earlier releases return a policy only for the stored form."""
    return [str(UUID(id)) if _UUID_DIGITS.fullmatch(digits(id)) else id for id in ids]


def sorted_by_id[R: (ACLPolicy, ACLRole)](rows: Mapping[str, R | None]) -> tuple[R, ...]:
    """The rows that exist, in the order of their IDs."""
    return tuple([row for id in sorted(rows) if (row := rows[id]) is not None])
