"""Reads the changes of keys from their events, backwards."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING
from urllib.parse import quote_from_bytes

from msgspec.structs import replace

from txconsul.api.methods.history.page import PageBuilder
from txconsul.api.methods.history.since import ClockWentBack, SinceSearch
from txconsul.api.methods.kv.event_walker import EventWalker
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.records.codec import json
from txconsul.records.history import KEY, Content, GapCause, action_of
from txconsul.records.kv.events import KVEvent
from txconsul.records.raft.log import Entry
from txconsul.state.history.rows import RecordedChange
from txconsul.state.kv_events.history import EntryNote, decode_events, decode_note, noted_time

if TYPE_CHECKING:
    from txconsul.state.kv_events.publisher import Feed
    from txconsul.system.scheduling.time_slices import TimeSlicer

#: A page may end within a large write. Its C{Next} then has so much more for each piece that was read, which is more
#: than any index. So the agents and programs that only pass it on as C{before} need not know of pieces.
_PIECE_STEP = 10**12
#: Each transaction of C{apply} also writes this key. It is no part of the change, and is listed only on request.
_RECEIPT = re.compile(rb"txconsul/sets/[^/]+/receipt")


class KeyChangeReader(EventWalker):
    """Fills a page. If the server's events do not tell all changes that are requested, a row is a gap."""

    def __init__(self, page: PageBuilder, feed: Feed, now: int) -> None:
        """
        Prepare to read from the newest requested entry.

        @param now: the time of day, in ns.
        """
        request, authorizer = page.request, page.authorizer
        self._pieces_read, before = divmod(request.before, _PIECE_STEP)
        if request.before <= feed.last() + 1:
            self._pieces_read, before = 0, request.before
        super().__init__(feed, authorizer, request.name, is_prefix=request.is_prefix, before=before)
        self._page = page
        self._now = now
        self._continued_index = before - 1
        # If this clock is behind the caller's, it may have gone back, and would make the entries seem older.
        self._since = SinceSearch(request.since, max(now, request.now))
        # Without a name, a token that may not list all keys gets those that it may list. "undo" asks so.
        may_list = not authorizer.key_lists or request.name or authorizer.may("list", "key", b"")
        self._access = "read" if may_list else "list"

    async def read(self, slices: TimeSlicer) -> None:
        """Fill the page."""
        if await self._walk(slices):
            self._add_start()
        elif self._has_more and not self._since.has_passed:
            self._page.next = self._page.next or self._index

    def _add_start(self) -> None:
        if self._index - 1 > self._page.request.after and not self._since.has_passed:
            time = (self._oldest and noted_time(self._oldest)) or self._now
            self._page.add(RecordedChange(self._index - 1, time, KEY, "gap", cause=GapCause.EVENTS_BEGIN))

    def _ends_at(self, entry: Entry) -> bool:
        if entry.index <= self._page.request.after:
            return True
        if (time := noted_time(entry)) is None:  # an earlier release has stored it
            self._add_start()
            return True
        try:
            return self._since.is_over(time, self._history.age(entry))
        except ClockWentBack:
            self._page.add(RecordedChange(entry.index, time, KEY, "gap", cause=GapCause.CLOCK))
            return True

    def _is_full(self) -> bool:
        return self._page.is_full and not self._since.has_passed

    def _wants(self, entry: Entry) -> bool:
        return not self._since.has_passed and self._page.wants_author(decode_note(entry).author, KEY)

    def _add_gap(self, entry: Entry) -> None:
        note = decode_note(entry)
        prefix = quote_from_bytes(note.prefix) if self._may_list(note.prefix) else ""
        gap = RecordedChange(entry.index, note.time, KEY, "gap", prefix, author=note.author, cause=GapCause.LARGE_WRITE)
        self._page.add(gap)

    def _may_list(self, prefix: bytes) -> bool:
        return self._authorizer.may("list" if self._authorizer.key_lists else "read", "key", prefix)

    def _add_write(self, entry: Entry, pieces: list[Entry]) -> Steps[None]:
        note = decode_note(entry)
        for number in range(self._pieces_read if entry.index == self._continued_index else 0, len(pieces)):
            if self._page.is_full:
                self._page.next, self._has_more = number * _PIECE_STEP + entry.index + 1, True
                return
            piece = pieces[number]
            if piece.data and self._name in piece.data:
                former = note.former if piece is entry else decode_note(piece).former
                yield from self._add_keys(entry.index, replace(note, former=former), decode_events(piece.data))
            yield

    def _add_keys(self, index: int, note: EntryNote, events: list[tuple[bytes, bytes]]) -> Steps[None]:
        """Add a row for each key. A transaction may write one twice; its row goes from the first state to the last."""
        befores, afters = dict[bytes, Content | None](), dict[bytes, Content | None]()
        for batch in long_reads.in_steps(events):
            for key, data in batch:
                if self._is_wanted(key):
                    event = json.decode_stored(KVEvent, data)
                    befores.setdefault(key, _before(event, note.former.get(key)))
                    afters[key] = _after(event)
            yield
        for keys in long_reads.in_steps(afters):
            for key in keys:
                before, after = befores[key], afters[key]
                if before or after:
                    action, names = action_of(before, after), (quote_from_bytes(key), key.decode("utf-8", "replace"))
                    self._page.add(RecordedChange(index, note.time, KEY, action, *names, note.author), before, after)
            yield

    def _is_wanted(self, key: bytes) -> bool:
        if not self._is_requested(key):
            return False
        if not self._name and _RECEIPT.fullmatch(key):
            return False
        is_readable = self._authorizer.may(self._access, "key", key)
        self._page.is_filtered |= not is_readable
        return is_readable


def _before(event: KVEvent, former: tuple[int, str, int] | None) -> Content | None:
    if former is None and not event.old_value:
        return None
    return _content(event.old_value, *(former or (event.flags, "", 0)))


def _after(event: KVEvent) -> Content | None:
    if event.type in ("delete", "expire"):
        return None
    return _content(event.value, event.flags, "" if event.type == "unlock" else event.session, event.expires_at)


def _content(value: bytes | None, flags: int, session: str, expires_at: int) -> Content:
    return {"Value": value, "Flags": flags, "Session": session} | ({"ExpiresAt": expires_at} if expires_at else {})
