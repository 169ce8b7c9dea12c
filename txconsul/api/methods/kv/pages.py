"""
KVS.Page: some of the keys with a prefix, in order. Consul has no such method.

The cost of a page depends only on its size, also for tokens that may not read all keys: rules are for names and
prefixes, so a token may read ranges of keys, and each range is counted as a whole.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from functools import lru_cache
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.api.methods.kv.keys import empty_prefix_keys
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import read
from txconsul.errors import BadRequest
from txconsul.records.kv.keys import DirEntry, KeyPage, KeyPageRequest
from txconsul.state.db.sorted_rows import after
from txconsul.state.db.watches import kv_prefix

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The most keys in a page.
PAGE_KEYS_MAX = 1000
#: A page ends early when its values have this many bytes.
PAGE_BYTES_MAX = 4 << 20

#: The first key, and the one after the last; None for no end.
_Span = tuple[bytes, bytes | None]


@read(
    "KVS.Page",
    KeyPageRequest,
    lambda request: (kv_prefix(request.prefix),),
    watch_state=lambda store, request: empty_prefix_keys(store, request.prefix),
    reply=KeyPage,
    fails_unchecked=True,
)
def page(store: Store, request: KeyPageRequest, authorizer: Authorizer) -> long_reads.Rows[KeyPage]:
    """Return one page of the readable keys with a prefix, and the number of all such keys."""
    authorizer.require_key_list(request.prefix)
    if not 0 <= request.limit <= PAGE_KEYS_MAX:
        raise BadRequest(f"limit: expected a number from 0 to {PAGE_KEYS_MAX}")
    if not store.kv.is_settled:
        yield from store.kv.settle_in_steps()
    index, rows = store.kv.under(request.prefix)
    spans = readable_ranges(authorizer, request.prefix)
    count = len(rows) if authorizer.reads_all else store.kv.count(spans)
    if count < len(rows):
        authorizer.filtered = True
    entries, more = _collect(store, request, spans)
    if not request.values:
        entries = [replace(entry, value=None) if entry.value else entry for entry in entries]
    return index, KeyPage(count=count, entries=tuple(entries), more=more)


def _collect(store: Store, request: KeyPageRequest, spans: tuple[_Span, ...]) -> tuple[list[DirEntry], bool]:
    """Return the entries of the requested page within C{spans}, and whether more entries follow."""
    collected: list[DirEntry] = []
    value_bytes = 0
    for lowest, above in reversed(spans) if request.reverse else spans:
        if request.after and request.reverse:
            above = request.after if above is None else min(above, request.after)
        elif request.after:
            lowest = max(lowest, request.after + b"\0")
        if above is not None and lowest >= above:
            continue
        rows = store.kv.between(lowest, above)
        entries: Iterable[DirEntry] = reversed(rows) if request.reverse else rows
        for entry in entries:
            if len(collected) == request.limit or value_bytes >= PAGE_BYTES_MAX:
                return collected, True
            collected.append(entry)
            value_bytes += len(entry.value or b"") if request.values else 0
    return collected, False


def readable_ranges(authorizer: Authorizer, prefix: bytes) -> tuple[_Span, ...]:
    """The keys with a prefix that a token may read, as ranges in order."""
    decision = authorizer.decision
    return (
        ((prefix, after(prefix)),) if authorizer.reads_all or decision is None else _readable_ranges(decision, prefix)
    )


@lru_cache(256)
def _readable_ranges(decision: PolicyAuthorizer, prefix: bytes) -> tuple[_Span, ...]:
    end, edges = after(prefix), _edges(decision)
    first, last = bisect_right(edges, prefix), len(edges) if end is None else bisect_left(edges, end)
    spans: list[_Span] = []
    starts = [prefix, *edges[first:last]]
    for lowest, above in zip(starts, [*starts[1:], end], strict=True):
        if not decision.may("read", "key", lowest.decode("utf-8", "surrogateescape")):
            continue
        if spans and spans[-1][1] == lowest:
            spans[-1] = spans[-1][0], above
        else:
            spans.append((lowest, above))
    return tuple(spans)


@lru_cache(256)
def _edges(decision: PolicyAuthorizer) -> list[bytes]:
    """The keys, in order, at which other rules start to apply. Between two of them, the same rule does."""
    names, prefixes = (
        [name.encode("utf-8", "surrogateescape") for name in group] for group in decision.names_with_rules("key")
    )
    edges = {*names, *(name + b"\0" for name in names), *prefixes, *map(after, prefixes)}
    return sorted(edge for edge in edges if edge)
