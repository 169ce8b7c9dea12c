"""The policies and roles that tokens link to, as servers have returned them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Generic, TypeVar
from uuid import UUID

from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken
from txconsul.records.memory_size import memory_size
from txconsul.sized_cache import Budget, SizedCache
from txconsul.state.db.uuid_keys import digits

R = TypeVar("R", ACLPolicy, ACLRole)

#: A reply is valid for at least this time, so that the requests that waited for it can use it.
SECONDS_MIN = 1.0
_UUID_DIGITS = re.compile("[0-9a-f]{32}")


class LinkCache(Generic[R]):
    """
    Cached policies or roles by ID, each with the time of its reply; None for one that does not exist.

    @param replicated: C{id -> policy}: those that this server has replicated.
    """

    def __init__(self, name: str, budget: Budget, seconds: float, replicated: Callable[[str], R | None]) -> None:
        self._seconds = max(seconds, SECONDS_MIN)
        self._replicated: Callable[[str], R | None] = replicated
        self._rows: SizedCache[str, tuple[R | None, float]] = SizedCache(name, budget)

    def look_up(self, ids: Iterable[str], now: float) -> tuple[dict[str, R | None], tuple[str, ...]]:
        """
        Return those that are replicated or were cached recently, by ID, and the IDs that must be requested. The caller
        keeps the result, since a policy that is evicted meanwhile would be missing from a token's permissions.
        """
        known: dict[str, R | None] = {}
        missing = []
        for id in sorted({*ids}):
            if (row := self._replicated(id)) is not None:
                known[id] = row
            elif (cached := self._rows.get(id)) is not None and now - cached[1] <= self._seconds:
                self._rows.hits += 1
                known[id] = cached[0]
            else:
                missing.append(id)
        return known, tuple(missing)

    def has_all(self, ids: Iterable[str]) -> bool:
        """Whether all those with some IDs are replicated."""
        return all(self._replicated(id) is not None for id in ids)

    def newest(self, ids: Iterable[str], copies: Iterable[R]) -> tuple[R, ...]:
        """Those with some IDs, without any request: the replicated ones, and copies in place of the others."""
        by_id = {digits(row.id): row for row in copies}
        return sorted_by_id({id: self._replicated(id) or by_id.get(digits(id)) for id in ids})

    def store(self, ids: Iterable[str], replies: Iterable[R], now: float) -> dict[str, R]:
        """Cache the reply to a request for some IDs, and return it by ID. Those that it lacks are cached as missing."""
        rows = {digits(row.id): row for row in replies}
        for id in ids:
            row = rows.get(digits(id))
            self._rows.put(id, (row, now), memory_size((id, row, now)))
        return {row.id: row for row in rows.values()}


def role_ids_of(token: ACLToken) -> list[str]:
    """The IDs of a token's roles."""
    return [link.id for link in token.roles or ()]


def policy_ids_of(token: ACLToken, roles: Iterable[ACLRole]) -> list[str]:
    """The IDs of the policies of a token and its roles."""
    holders: list[ACLToken | ACLRole] = [token, *roles]
    return [link.id for holder in holders for link in holder.policies or ()]


def usual_forms(ids: Iterable[str]) -> list[str]:
    """Return IDs as servers make them. Consul and earlier releases return a policy only for the stored form."""
    return [str(UUID(id)) if _UUID_DIGITS.fullmatch(digits(id)) else id for id in ids]


def sorted_by_id(rows: Mapping[str, R | None]) -> tuple[R, ...]:
    """The rows that exist, in the order of their IDs."""
    return tuple([row for id in sorted(rows) if (row := rows[id]) is not None])
