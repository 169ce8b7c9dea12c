"""Limits the DNS queries that wait for a server, so that one client cannot fill the memory or delay all others."""

from __future__ import annotations

import re
from collections.abc import Callable

#: The most waiting queries of one group.
GROUP_QUERIES_MAX = 1024
#: The same while the agent or its server is busy, for some seconds after the group has reached that. Other requests
#: wait behind their replies.
FLOODING_QUERIES_MAX, FLOODING_SECONDS = 128, 5.0
#: Above this total, a group may have only a few.
CROWDED_QUERIES, CROWDED_GROUP_MAX = 4096, 16
#: The most waiting queries of all groups.
QUERIES_MAX = 8192

#: The client's address, the end of the name, and whether the question is in the cache.
QueryGroup = tuple[str, bytes, bool]

#: The label of a name after which its datacenter or peer follows.
_KIND = re.compile(rb"\x07(?:service|connect|ingress|virtual)|\x04(?:node|_tcp)|\x05query")


def group_of(question: bytes, client_address: str, is_cached: bool) -> QueryGroup:
    """
    Return the group of an encoded question. This does not decode it, since a refusal must be much cheaper than an
    answer. Queries for a silent datacenter or for invented names fill only their own group.
    """
    name = question[:-4].lower()
    kind = _KIND.search(name)
    return client_address, b"" if kind is None else name[kind.start() :], is_cached


class PendingQueries:
    """Counts the waiting queries by their groups."""

    def __init__(self, seconds: Callable[[], float], is_busy: Callable[[], bool]) -> None:
        self._seconds = seconds
        self._is_busy = is_busy
        self._groups: dict[QueryGroup, int] = {}
        #: Until when a group can have the lower bound.
        self._flooding: dict[QueryGroup, float] = {}
        self.total = 0

    def is_full(self, group: QueryGroup) -> bool:
        """Return whether another query of a group must be refused."""
        waiting = self._groups.get(group, 0)
        if waiting >= GROUP_QUERIES_MAX:
            self._flooding[group] = self._seconds() + FLOODING_SECONDS
            return True
        if waiting >= FLOODING_QUERIES_MAX and self._seconds() < self._flooding.get(group, 0.0) and self._is_busy():
            return True
        return self.total >= (CROWDED_QUERIES if waiting >= CROWDED_GROUP_MAX else QUERIES_MAX)

    def add(self, group: QueryGroup) -> None:
        """Count a query that waits."""
        self._groups[group] = self._groups.get(group, 0) + 1
        self.total += 1

    def remove(self, group: QueryGroup) -> None:
        """Stop counting a query."""
        self.total -= 1
        if left := self._groups.pop(group) - 1:
            self._groups[group] = left
        else:
            self._flooding.pop(group, None)
