"""
The parts of a query: parameters, filters, timeout, and the state of a running query.

Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil, log10

import msgspec

from txconsul.language.regexp.matching import Allowance, Pattern, TooCostly
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.records.base import Record
from txconsul.records.codec import gomsgpack

#: The default timeout: this many gossip intervals, times the logarithm of the pool's size.
_TIMEOUT_MULT = 16
_BY_NODES = 0
_BY_TAG = 1


class QueryParameters(msgspec.Struct, frozen=True, kw_only=True):
    """
    The parameters of a query.

    @ivar nodes: only these members respond; empty for all.
    @ivar tags: only members whose tags match these patterns respond.
    @ivar wants_acks: whether members acknowledge the query at once.
    @ivar relay_factor: the number of members that relay a copy of each response.
    @ivar timeout: seconds; None for the default.
    @ivar repeats: whether it is sent once more, directly, to each member whose response is missing.
    """

    nodes: Sequence[str] = ()
    tags: Mapping[str, str] = {}
    wants_acks: bool = False
    relay_factor: int = 0
    timeout: float | None = None
    repeats: bool = False


class _TagFilter(Record, frozen=True):
    """@ivar expr: a Go regular expression; it must match somewhere in the tag's value."""

    expr: str = ""
    tag: str = ""


def default_timeout(gossip_interval: float, members: int) -> float:
    """The default timeout of a query, in seconds."""
    return gossip_interval * _TIMEOUT_MULT * ceil(log10(members + 1))


def write_filters(parameters: QueryParameters) -> tuple[bytes, ...] | None:
    """Encode the filters of a query."""
    filters = []
    if parameters.nodes:
        filters.append(bytes([_BY_NODES]) + gomsgpack.pack(list(parameters.nodes)))
    for tag, pattern in parameters.tags.items():
        filters.append(bytes([_BY_TAG]) + gomsgpack.encode(_TagFilter(expr=pattern, tag=tag)))
    return tuple(filters) or None


def matches_filters(filters: Sequence[bytes], name: str, tags: Mapping[str, str]) -> bool:
    """
    Whether a node passes the filters of a query. No node passes an invalid filter.

    @param name: the node's name.
    """
    return all(_matches_filter(condition, name, tags) for condition in filters)


def _matches_filter(data: bytes, name: str, tags: Mapping[str, str]) -> bool:
    try:
        if data[:1] == bytes([_BY_NODES]):
            names = gomsgpack.unpack(data[1:])
            return isinstance(names, list) and name.encode("utf-8", "surrogateescape") in names
        if data[:1] == bytes([_BY_TAG]):
            filter = gomsgpack.decode(_TagFilter, data[1:])
            return Pattern(filter.expr, Allowance()).search(tags.get(filter.tag, ""))
    except gomsgpack.BadMessage, BadRegexp, TooCostly:
        return False
    return False


class SentQuery:
    """
    A running query of this node.

    @ivar key: Lamport time and id, which the responses repeat.
    @ivar responded: the names of the members that have responded.
    """

    __slots__ = ("_acked", "_most", "deadline", "key", "responded")

    def __init__(self, key: tuple[int, int], deadline: float, members: int) -> None:
        """@param members: the highest possible number of responses."""
        self.key = key
        self.deadline = deadline
        self._most = members
        self._acked: set[str] = set()
        self.responded: set[str] = set()

    def is_new(self, sender: str, *, ack: bool) -> bool:
        """Whether this is the member's first ack or response. Relays deliver duplicates."""
        senders = self._acked if ack else self.responded
        if sender in senders or len(senders) >= self._most:
            return False
        senders.add(sender)
        return True
