"""
KVS.Folder and KVS.Search: keys with their size, lock and expiry, and without their values. Consul has neither.

Both look only at the ranges of keys that the token may read. So counts, limits and the place at which the next part
starts say nothing about other keys.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING

from txconsul.api.methods.kv.keys import empty_prefix_keys
from txconsul.api.methods.kv.pages import readable_ranges
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import read
from txconsul.records.kv.browsing import KeyFolderRequest, KeyListing, KeySearchRequest, ListedKey, ValueMatch
from txconsul.records.kv.keys import DirEntry
from txconsul.state.db.sorted_rows import after
from txconsul.state.db.watches import kv_prefix

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: A search ends after so many matches, keys, or MiB of keys and values.
MATCHES_MAX = 200
SEARCHED_KEYS_MAX = 100_000
SEARCHED_MIB_MAX = 64
#: So many keys are looked up at once.
GROUP_KEYS = 1000
#: The characters of a line that are shown on each side of a match.
_CHARACTERS_BESIDE = 60
_STEP_BYTES = 1 << 16

#: The first key, and the one after the last; None for no end.
_Spans = list[tuple[bytes, bytes | None]]


def _readable_spans(store: Store, authorizer: Authorizer, prefix: bytes, start: bytes) -> Steps[tuple[int, _Spans]]:
    """Return the index of a prefix, and the ranges of its keys from C{start} on that the token may read."""
    authorizer.require_key_list(prefix)
    if not store.kv.is_settled:
        yield from store.kv.settle_in_steps()
    index, rows = store.kv.under(prefix)
    spans = readable_ranges(authorizer, prefix)
    if not authorizer.reads_all and store.kv.count(spans) < len(rows):
        authorizer.filtered = True
    return index, [(max(lowest, start), above) for lowest, above in spans if above is None or start < above]


def _listed(entry: DirEntry, match: ValueMatch | None = None) -> ListedKey:
    return ListedKey(
        key=entry.key,
        size=len(entry.value or b""),
        session=entry.session,
        expires_at=entry.expires_at,
        modify_index=entry.modify_index,
        match=match,
    )


def _folder_end(name: bytes, prefix: bytes) -> bytes | None:
    """The first key behind a folder that is below a prefix; None if the name is that of a key."""
    return after(name) if name.endswith(b"/") and name != prefix else None


@read(
    "KVS.Folder",
    KeyFolderRequest,
    lambda request: (kv_prefix(request.prefix),),
    watch_state=lambda store, request: empty_prefix_keys(store, request.prefix),
    reply=KeyListing,
    fails_unchecked=True,
)
def folder(store: Store, request: KeyFolderRequest, authorizer: Authorizer) -> long_reads.Rows[KeyListing]:
    """Some of the keys and folders directly below a prefix."""
    request.validate()
    start = request.after and (_folder_end(request.after, request.prefix) or request.after + b"\0")
    index, spans = yield from _readable_spans(store, authorizer, request.prefix, start)
    keys: list[ListedKey] = []
    for row in _folder_rows(store, request.prefix, spans):
        if keys and keys[-1].key == row.key:  # a folder with keys in several ranges
            keys[-1] = ListedKey(key=row.key, count=keys[-1].count + row.count)
        elif len(keys) == request.limit:
            return index, KeyListing(keys=tuple(keys), after=keys[-1].key, limit=f"{request.limit:,} keys and folders")
        else:
            keys.append(row)
    return index, KeyListing(keys=tuple(keys))


def _folder_rows(store: Store, prefix: bytes, spans: _Spans) -> Iterator[ListedKey]:
    for lowest, above in spans:
        for name in store.kv.between(lowest, above).folders(len(prefix), b"/"):
            if end := _folder_end(name, prefix):
                yield ListedKey(key=name, count=len(store.kv.between(max(lowest, name), min(end, above or end))))
            elif entry := store.kv.get(name)[1]:
                yield _listed(entry)


@read(
    "KVS.Search",
    KeySearchRequest,
    lambda request: (kv_prefix(request.prefix),),
    watch_state=lambda store, request: empty_prefix_keys(store, request.prefix),
    reply=KeyListing,
    fails_unchecked=True,
)
def search(store: Store, request: KeySearchRequest, authorizer: Authorizer) -> long_reads.Rows[KeyListing]:
    """Return the keys whose names contain the request's words and whose values contain its text, up to a limit."""
    request.validate()
    words, value_text = {*_fold(_text(request.name)).split()}, _fold(_text(request.value))
    index, spans = yield from _readable_spans(
        store, authorizer, request.prefix, request.after and request.after + b"\0"
    )
    matches: list[ListedKey] = []
    last_key, searched_bytes, bytes_at_pause = b"", 0, 0
    for count, entry in enumerate(_entries(store, spans)):
        if limit := _limit_reached(len(matches), count, searched_bytes):
            return index, KeyListing(keys=tuple(matches), after=last_key, limit=limit)
        last_key, searched_bytes = entry.key, searched_bytes + len(entry.key)
        name = _fold(_text(entry.key[len(request.prefix) :]))
        if all(word in name for word in words):
            if not value_text:
                matches.append(_listed(entry))
            elif entry.value:
                searched_bytes += len(entry.value)
                if match := _first_match(_text(entry.value), value_text):
                    matches.append(_listed(entry, match))
        if (count + 1) % long_reads.STEP_ROWS == 0 or searched_bytes - bytes_at_pause > _STEP_BYTES:
            bytes_at_pause = searched_bytes
            yield
    return index, KeyListing(keys=tuple(matches))


def _entries(store: Store, spans: _Spans) -> Iterator[DirEntry]:
    """The entries of some ranges. They are looked up in groups, so the store may change between two of them."""
    for lowest, above in spans:
        while group := [*islice(store.kv.between(lowest, above), GROUP_KEYS)]:
            yield from group
            lowest = group[-1].key + b"\0"
            if above is not None and lowest >= above:
                break


def _limit_reached(matches: int, keys: int, size: int) -> str:
    if matches >= MATCHES_MAX:
        return f"{MATCHES_MAX} matches"
    if keys >= SEARCHED_KEYS_MAX:
        return f"{SEARCHED_KEYS_MAX:,} keys"
    return f"{SEARCHED_MIB_MAX} MiB" if size >= SEARCHED_MIB_MAX << 20 else ""


def _text(data: bytes) -> str:
    return data.decode("utf-8", "replace")


def _fold(text: str) -> str:
    """A text in lower case, in which each character keeps its place."""
    text = text.replace("\N{LATIN CAPITAL LETTER I WITH DOT ABOVE}", "i")  # its lower case has two characters
    return text.lower().replace("\N{GREEK SMALL LETTER FINAL SIGMA}", "\N{GREEK SMALL LETTER SIGMA}")


def _first_match(text: str, wanted: str) -> ValueMatch | None:
    start = _fold(text).find(wanted)
    if start < 0:
        return None
    end = start + len(wanted)
    before = text[max(0, start - _CHARACTERS_BESIDE - 1) : start].rpartition("\n")[2].rpartition("\r")[2]
    behind = text[end : end + _CHARACTERS_BESIDE + 1].partition("\n")[0].partition("\r")[0]
    return ValueMatch(
        line=1 + text.count("\n", 0, start) + text.count("\r", 0, start) - text.count("\r\n", 0, start),
        before=f"…{before[1:]}" if len(before) > _CHARACTERS_BESIDE else before,
        text=text[start:end],
        after=f"{behind[:-1]}…" if len(behind) > _CHARACTERS_BESIDE else behind,
    )
