"""Reads the changes of keys from their events, backwards."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import quote_from_bytes

from txconsul.api.methods.history.page import PageBuilder
from txconsul.api.methods.kv.history import SEARCHED_BYTES_MAX, SEARCHED_ENTRIES_MAX
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.records.codec import json
from txconsul.records.history import KEY, Content
from txconsul.records.kv.events import KVEvent
from txconsul.records.raft.log import Entry
from txconsul.state.history.rows import RecordedChange
from txconsul.state.kv_events.history import GAP, EntryNote, decode_events, decode_note, noted_time

if TYPE_CHECKING:
    from txconsul.state.kv_events.publisher import Feed
    from txconsul.system.scheduling.time_slices import TimeSlicer


class KeyChangeReader:
    """Fills a page. If the server's events begin too late for the request, the last row is a gap."""

    def __init__(self, page: PageBuilder, feed: Feed, now: int) -> None:
        """
        Prepare to read from the newest requested entry.

        @param now: the time of day, in ns.
        """
        self._page = page
        self._request = page.request
        self._history = feed.history
        end = feed.last() + 1
        #: The index and the time of the oldest entry that was looked at.
        self._index = self._start = min(page.request.before or end, end)
        self._time = now
        self._searched_bytes = 0
        # Without a name, a token that may not list all keys gets those that it may list. "undo" asks so.
        may_list = not page.authorizer.key_lists or page.request.name or page.authorizer.may("list", "key", b"")
        self._access = "read" if may_list else "list"

    async def read(self, slices: TimeSlicer) -> None:
        """Read in the history's thread, and look at the entries in slices of the reactor's time."""
        while self._index - 1 > self._request.after:
            entries = await self._history.entries_before(self._index)
            if not entries:
                self._add_start()
            if not entries or await slices.queue(self._look_at(entries)):
                return

    def _add_start(self) -> None:
        cause = "this server's events of keys begin here"
        self._page.add(RecordedChange(self._index - 1, self._time, KEY, "gap", name=cause))

    def _look_at(self, entries: list[Entry]) -> Steps[bool]:
        """Take the changes of some entries, the last one first. Return whether the page has ended."""
        request, page = self._request, self._page
        for entry in reversed(entries):
            if entry.index <= request.after:
                return True
            if (time := noted_time(entry)) is None:  # an earlier release has stored it
                self._add_start()
                return True
            if time < request.since:
                return True
            is_long = self._start - self._index >= SEARCHED_ENTRIES_MAX or self._searched_bytes >= SEARCHED_BYTES_MAX
            if page.is_full or is_long:
                page.next = self._index
                return True
            self._index, self._time = entry.index, time
            self._searched_bytes += len(entry.data or b"")
            if entry.data == GAP:
                cause = "a write had too many events"
                page.add(RecordedChange(entry.index, time, KEY, "gap", name=cause, author=decode_note(entry).author))
            elif entry.data and request.name in entry.data and page.wants_author((note := decode_note(entry)).author):
                yield from self._add_keys(entry.index, note, decode_events(entry.data))
        return False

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
                    action = "create" if before is None else "delete" if after is None else "update"
                    names = quote_from_bytes(key), key.decode("utf-8", "replace")
                    self._page.add(RecordedChange(index, note.time, KEY, action, *names, note.author), before, after)
            yield

    def _is_wanted(self, key: bytes) -> bool:
        request = self._request
        if not (key.startswith(request.name) if request.is_prefix else key == request.name):
            return False
        is_readable = self._page.authorizer.may(self._access, "key", key)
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
