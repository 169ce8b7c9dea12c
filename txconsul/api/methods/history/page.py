"""Collects one page of the history, as JSON."""

from __future__ import annotations

from typing import Any

import msgspec

from txconsul.door.authorizer import Authorizer
from txconsul.language.go.time import format_time, pack_time
from txconsul.records.history import GAP_TEXTS, GapCause, HistoryPage, HistoryRequest, ShownAuthor, ShownChange
from txconsul.state.history.authors import UNKNOWN, ChangeAuthor
from txconsul.state.history.rows import RecordedChange

#: A page ends after the log entry with which it has so many rows, or bytes.
ROWS_MAX = 10_000
BYTES_MAX = 2 << 20


class PageBuilder:
    """
    @ivar next: the next page is before this index; 0 if there is none.
    @ivar is_filtered: whether rows are left out that the token may not read.
    """

    def __init__(self, request: HistoryRequest, authorizer: Authorizer) -> None:
        self.request = request
        self.authorizer = authorizer
        self.next = 0
        self.is_filtered = False
        self._reads_tokens = authorizer.may("read", "acl")
        self._rows: list[bytes] = []
        self._bytes = 0
        #: The kinds that have a gap for unknown authors. It stands for all older changes, and does not fill the page.
        self._kinds_with_gap: set[str] = set()

    @property
    def is_full(self) -> bool:
        """Whether it ends with the present log entry."""
        count = len(self._rows) - len(self._kinds_with_gap)
        return count >= max(1, min(self.request.limit, ROWS_MAX)) or self._bytes >= BYTES_MAX

    def wants_author(self, author: ChangeAuthor, kind: str) -> bool:
        """Return whether the request asks for an author's changes of a kind. An unknown author may be anyone."""
        if author == UNKNOWN:
            return kind not in self._kinds_with_gap
        return not self.request.by or self._visible(author).accessor.lower().startswith(self.request.by)

    def _visible(self, author: ChangeAuthor) -> ChangeAuthor:
        is_visible = self._reads_tokens or author.accessor == self.authorizer.accessor
        return author if is_visible else ChangeAuthor(author.type)

    def add(self, row: RecordedChange, before: Any = None, after: Any = None, omitted: str = "") -> None:
        """
        Add a row. In a search by author, a change of an unknown author becomes a gap.

        @param before: and C{after}: its contents, which may be encoded already.
        @param omitted: why it has none.
        """
        if not (self.request.by and row.author == UNKNOWN and row.action != "gap"):
            self._append(row, before, after, omitted)
        elif row.kind not in self._kinds_with_gap:
            self._kinds_with_gap.add(row.kind)
            self._append(RecordedChange(row.index, row.time, row.kind, "gap", cause=GapCause.UNKNOWN_AUTHOR))

    def _append(self, row: RecordedChange, before: Any = None, after: Any = None, omitted: str = "") -> None:
        author = self._visible(row.author)
        fields = ShownChange(
            Index=row.index,
            Time=format_time(pack_time(row.time)),
            Author=ShownAuthor(
                Type=author.type, AccessorID=author.accessor, Name=author.name, AuthMethod=author.auth_method
            ),
            Action=row.action,
            Kind=row.kind,
            ID=row.id,
            Name=row.name,
        )
        if row.cause:
            fields["Name"], fields["Cause"] = GAP_TEXTS.get(row.cause, row.cause), row.cause
        elif row.action == "restore":
            fields["Name"], fields["SnapshotIndex"] = f"snapshot of index {row.snapshot_index}", row.snapshot_index
        if row.sources is not None:
            fields["Sources"] = [*row.sources]
        if row.more_sources:
            fields["MoreSources"] = row.more_sources
        if row.source_action:
            fields["SourceAction"] = row.source_action
        if self.request.content:
            fields["Before"], fields["After"] = before, after
            if omitted:
                fields["Omitted"] = omitted
            elif row.is_partial:
                fields["Partial"] = True
        self._rows.append(encoded := msgspec.json.encode(fields))
        self._bytes += len(encoded)

    def finish(self, now: int) -> HistoryPage:
        """Return the page. @param now: the time of day, in ns."""
        filtered = b"true" if self.is_filtered and self.authorizer.reports_filtered else b"false"
        time = b',"Now":"%b"' % format_time(pack_time(now)).encode() if self.request.now else b""
        return HistoryPage(
            body=b'{"Changes":[%b],"Next":%d,"Filtered":%b%b}' % (b",".join(self._rows), self.next, filtered, time)
        )
