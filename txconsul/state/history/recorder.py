"""
Keeps the history. Each server derives it from the log, and has it in memory.

Snapshots carry it, so it needs no file, and reaches new servers and backups. It is one more field in the record of the
chunking state, which Consul and earlier releases skip. Their verification of a backup would refuse further records.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import batched

import msgpack
import msgspec

from txconsul.basics.steps import Steps, yielding
from txconsul.language.duration import HOUR
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.records.history import CLUSTER, CONTENT_DAYS, INVITATION, GapCause
from txconsul.state.db.table import Change
from txconsul.state.history.authors import ChangeAuthor
from txconsul.state.history.changed_objects import ChangedObject, changed_objects
from txconsul.state.history.contents import row_of, row_without_content
from txconsul.state.history.plain_values import size_of
from txconsul.state.history.rows import ChangeRows, RecordedChange, RowKey, gap_row
from txconsul.state.history.stored_rows import decode_row, encode_row
from txconsul.state.schema.tables import Tables
from txconsul.state.secure import invitation_indexes
from txconsul.state.snapshot import HISTORY_FIELD
from txconsul.state.store import Store

#: The most objects that wait for their rows. A large one counts once more for each so many bytes.
WAITING_MAX = 10_000
_WEIGHT_BYTES = 8 << 10
#: Beyond that limit, the oldest objects get their rows at once. One that needs more steps than this gets no content.
_FORCED_STEPS = 8
#: Rows that are loaded in one step, and about the bytes that are saved in one.
_STEP_ROWS = 200
_PIECE_BYTES = 64 << 10


class ChangeHistory:
    """@ivar rows: call L{catch_up} before they are read."""

    def __init__(
        self, time_of: Callable[[int], tuple[int, bool]], on_error: Callable[[], object] = lambda: None
    ) -> None:
        """
        @param time_of: see L{txconsul.raft.runner.entry_times.EntryTimes.time_of}.
        @param on_error: called while an exception is handled, if a change cannot be recorded.
        """
        self.rows = ChangeRows()
        self._time_of = time_of
        self._on_error = on_error
        #: The objects, each with its weight.
        self._waiting = deque[tuple[ChangedObject, int]]()
        self._waiting_weight = 0
        #: The work on the first waiting object.
        self._begun: Steps[RecordedChange | None] | None = None

    # ---- recording ----

    def record(
        self, tables: Tables, journal: Sequence[Change], command: int, index: int, author: ChangeAuthor
    ) -> Steps[None] | None:
        """
        Note what a command has changed. The rows are made in later steps, since there may be many, or large ones.

        @param journal: its part of the journal.
        @return: those steps, unless there are none, or they were returned for an earlier command.
        """
        had_work, time = bool(self._waiting), self._time_of(index)[0]
        try:
            objects = [(one, _weight(one)) for one in changed_objects(tables, journal, command, index, time, author)]
        except Exception:
            objects = [(ChangedObject(index, time, author, CLUSTER, None, None), 1)]
            self._on_error()
        for changed, weight in objects:
            self._waiting.append((changed, weight))
            self._waiting_weight += weight
        while self._waiting_weight > WAITING_MAX:
            if not any(self._step() for _ in range(_FORCED_STEPS)):
                self._end_first(row_without_content(self._waiting[0][0]))
        return self.catch_up() if self._waiting and not had_work else None

    def catch_up(self) -> Steps[None]:
        """Make the rows of the waiting objects. Several callers may do that in turns."""
        while self._waiting:
            self._step()
            yield

    def _step(self) -> bool:
        """Do one step for the first waiting object, and return whether that has finished it."""
        self._begun = self._begun or self._row_of(self._waiting[0][0])
        try:
            next(self._begun)
        except StopIteration as end:
            self._end_first(end.value)
        return self._begun is None

    def _end_first(self, row: RecordedChange | None) -> None:
        self._begun = None
        self._waiting_weight -= self._waiting.popleft()[1]
        if row is not None:
            self.rows.add(row)

    def _row_of(self, changed: ChangedObject) -> Steps[RecordedChange | None]:
        """Return an object's row, or a gap. The write is committed, so an error would stop all servers for good."""
        if changed.kind != CLUSTER:
            try:
                return (yield from row_of(changed))
            except Exception:
                self._on_error()
        return gap_row(changed.index, changed.time, changed.kind, GapCause.ERROR, changed.author)

    def expire(self, index: int) -> None:
        """Drop the contents that are too old at the time of a log entry."""
        time, is_unknown = self._time_of(index)
        if not is_unknown:
            self.rows.drop_contents(time - CONTENT_DAYS * 24 * HOUR)

    # ---- snapshots ----

    def snapshot_record(self, chunking_state: dict[str, object], *later: RecordedChange) -> Iterator[bytes]:
        """
        Return the pieces of the record of the chunking state, with the present rows and some later ones.

        Later changes do not affect the pieces.
        """
        items = [*self.rows.gaps.values(), *self.rows, *(changed for changed, _ in self._waiting), *later]
        packer = msgpack.Packer()
        fields = b"".join([pack(name) + pack(value) for name, value in chunking_state.items()])
        head = packer.pack_map_header(len(chunking_state) + 1) + fields + pack(HISTORY_FIELD)
        return self._pieces(bytes([Command.CHUNKING_STATE]) + head + packer.pack_array_header(len(items)), items)

    def _pieces(self, head: bytes, items: Iterable[RecordedChange | ChangedObject]) -> Iterator[bytes]:
        piece = bytearray(head)
        for item in items:
            row = (yield from yielding(b"", self._row_of(item))) if isinstance(item, ChangedObject) else item
            piece += pack(b"" if row is None else encode_row(row))
            if len(piece) >= _PIECE_BYTES:
                yield bytes(piece)
                piece.clear()
        yield bytes(piece)

    def record_of_restore(self, saved_index: int, author: ChangeAuthor, index: int, time: int) -> Iterator[bytes]:
        """Return a record to add to a user's snapshot, so that every server keeps the changes that it takes back."""
        restore = RecordedChange(index, time, CLUSTER, "restore", author=author, snapshot_index=saved_index)
        return self.snapshot_record({"ChunkMap": {}}, restore)

    def merged_with(self, fields: Sequence[object], store: Store) -> Steps[ChangeRows]:
        """
        Return the rows of a snapshot together with the present ones. No command may be applied meanwhile.

        @param fields: the values of L{HISTORY_FIELD} in its records.
        @param store: its state.
        """
        yield from self.catch_up()
        merged, by_key = ChangeRows(), dict[RowKey, RecordedChange]()
        try:
            for field in fields:
                for batch in batched(msgspec.convert(field, list[bytes]), _STEP_ROWS, strict=False):
                    for row in map(decode_row, filter(None, batch)):
                        if row.stands_for_dropped:
                            merged.add(row)
                        else:
                            by_key[row.key] = row
                    yield
        except msgspec.DecodeError:
            fields = ()
        index, newest_saved, own = store.index, max(by_key, default=(0,))[0], [*self.rows]
        if not fields or (own and own[-1].index > newest_saved):  # a server without a history has saved or restored it
            index = max(index, newest_saved, own[-1].index if own else 0)
            gap = gap_row(index, self._time_of(index)[0], CLUSTER, GapCause.NOT_KEPT)
            by_key[gap.key] = gap
        for rows in batched(own, _STEP_ROWS, strict=False):
            # What the snapshot's server has dropped does not come back, so that the servers have the same rows.
            by_key |= {row.key: row for row in rows if row.index > _index_of(merged.gaps.get(row.kind))}
            yield
        for gap in self.rows.gaps.values():
            merged.add(gap)
        if _lacks_invitation([*by_key.values(), *merged.gaps.values()], store):
            gap = gap_row(index, self._time_of(index)[0], INVITATION, GapCause.NOT_KEPT)
            by_key[gap.key] = gap
        for keys in batched(sorted(by_key), _STEP_ROWS, strict=False):
            for key in keys:
                merged.add(by_key[key])
            yield
        return merged


def _lacks_invitation(rows: list[RecordedChange], store: Store) -> bool:
    """Return whether an invitation has neither a row nor a later gap. Release 0.16.0 has recorded none."""
    if not (indexes := invitation_indexes(store)):
        return False
    rows = [row for row in rows if row.kind in (INVITATION, CLUSTER)]
    ids, gap_index = {row.id for row in rows}, max([row.index for row in rows if row.action == "gap"], default=0)
    return any(index > gap_index and id not in ids for id, index in indexes.items())


def _weight(changed: ChangedObject) -> int:
    return 1 + size_of((changed.before, changed.after)) // _WEIGHT_BYTES


def _index_of(row: RecordedChange | None) -> int:
    return 0 if row is None else row.index
