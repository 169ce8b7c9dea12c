"""
The log on disk: preallocated segment files, to which batches of entries are appended. Old files are deleted as a whole.

Rule 1: only one batch is written at a time, in the log's own thread: one write, one fdatasync. Entries appended
meanwhile form the next batch (group commit).

Rule 2: written data is never changed. Truncations and resets are recorded in the header of the next batch. So a
crash at any moment leaves either the log before or the log after the change.

Rule 3: the state in memory (C{first}, C{last}, the tail, the terms) is the log as the caller sees it; L{LogIndex} is
the log as it is on the disk. They differ by the batch that is being written and the next one.

Rule 4: the preallocated space at the end of each segment is a I{reserve}, so that the writes of an election succeed
even on a full disk. Only L{SegmentLog.append_reserved} and cuts use it. A I{cut} is a truncation (of the newest
entries) or a reset (of all).

Errors: L{DiskFull} fails one write, and L{DiskFailed} breaks the log for good. A L{DiskErrors} block turns an
C{OSError} into one of these. With C{is_lost}, it is always L{DiskFailed}, because the disk's content is then unknown.

Sources: Raft (Ongaro and Ousterhout, 2014) 5.3 for the requirements; the format is specific to txconsul,
docs/internals/storage.md.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from weakref import finalize

import msgspec
from twisted.internet.defer import Deferred, fail, succeed
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import DiskFailed, DiskFull, GapInLog
from txconsul.interfaces import IHistoryStore, IReservingLogStore
from txconsul.records.raft.log import Entry
from txconsul.storage.defaults import SEGMENT_BYTES
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import DiskErrors, Files
from txconsul.storage.limited_worker import LimitedWorker
from txconsul.storage.log_index import LogIndex, Segment, Tail
from txconsul.storage.log_metrics import LogCounts
from txconsul.storage.log_segment_format import (
    BATCHES_FROM,
    Cut,
    SegmentHeader,
    batch_bytes,
    encode_batch,
    encode_frames,
    encode_segment_header,
)
from txconsul.storage.recovery import recover, segment_name
from txconsul.storage.repairs import Repair, repair_now
from txconsul.storage.segment_files import READ_BYTES_MAX, SegmentWriter, StoredEntries, locate, open_and_read

#: The memory limit for the newest entries: enough for a follower that is one second behind under full load.
TAIL_BYTES_MAX = 8 * 1024 * 1024
#: The most entries taken at once, so that a call that needs a few does not copy a long tail.
_SLICE_ENTRIES_MAX = 1024
#: A segment is this many times as large as its reserve.
_RESERVE_RATIO = 16
_SALT_BYTES = 8


class _Flight(msgspec.Struct):
    """
    A batch that is being written, and the Deferreds that wait for it.

    @ivar new: whether the segment is created with this batch.
    @ivar cut: the truncation or reset that precedes its entries, or None.
    @ivar first: the index of its first entry; 0 if it has none.
    @ivar size: bytes of its entries.
    @ivar end: the offset in the segment at which it ends.
    @ivar offsets: the offset in the segment of each entry.
    """

    segment: Segment
    new: bool
    cut: Cut | None
    first: int
    count: int
    waiters: list[Deferred[int]]
    size: int
    end: int
    offsets: Sequence[int] = ()


class _OpenSegment(msgspec.Struct):
    segment: Segment
    descriptor: int


@implementer(IHistoryStore, IReservingLogStore)
class SegmentLog:
    """
    The Raft log, stored in the segment files of one directory.

    An entry is I{pending} from its append until its batch starts to be written, and I{durable} when that batch is
    synced.

    @ivar first: the index of the oldest entry; 0 if the log is empty.
    @ivar last: the index of the newest entry; 0 if the log is empty.
    @ivar note: a message about data that recovery removed, or None.
    @ivar _index: where the durable entries lie in the segment files.
    @ivar _tail: the newest entries, cached in memory from the index C{_tail.first} on.
    @ivar _terms: the term of every entry, in memory.
    @ivar _durable: the index of the newest durable entry.
    @ivar _parts: the encoded pending entries, in three pieces each. C{_lengths} has the encoded size of each entry, and
        C{_pending_first} is the index of the first.
    @ivar _reserved_count: how many pending entries, from the first on, may use the reserve.
    @ivar _cut: the truncation or reset that the next batch records before its entries, or None.
    @ivar _waiters: the Deferreds of L{sync} that wait for the next batch.
    @ivar _flight: the batch that is being written, or None.
    @ivar _number: the sequence number of the last written batch.
    @ivar _segment_out_of_space: the segment whose last write has failed for lack of space, or None.
    @ivar _broken: the text of the error after which nothing may be written any more, or None.
    @ivar _closing: the Deferreds that wait for L{close}; None until it is called.
    @ivar _reading: the segment that is open for reading, or None.
    @ivar _close_spare_descriptor: closes a descriptor that the log holds only to give it up before it opens a segment
        for reading. So that open succeeds even at the process's limit of open files; a failed read stops the server.
    @ivar _counts: the counters for the metrics.
    """

    log = Logger()

    def __init__(
        self,
        directory: str,
        worker: Worker,
        *,
        background: Worker | None = None,
        segment_bytes: int = SEGMENT_BYTES,
        tail_bytes_max: int = TAIL_BYTES_MAX,
        files: Files | None = None,
        salt: Callable[[int], bytes] = os.urandom,
        seconds: Callable[[], float] = time.monotonic,
        counts: LogCounts | None = None,
        repair: Repair = repair_now,
    ) -> None:
        """
        Open the log in a directory, and read the existing segments.

        @param directory: it must exist; the log uses only its own file names in it.
        @param worker: a thread for this log alone (L{DiskThread}); closed with the log.
        @param background: deletes old segments and serves L{read_entries}, so that no batch waits for that. The caller
            closes it after the log. By default, C{worker} does this work too.
        @param segment_bytes: the usual size of a new segment file.
        @param tail_bytes_max: the memory limit for the cache of the newest entries.
        @param files: the operations on the file system; by default the real ones.
        @param salt: returns a given number of random bytes, for the checksums of a new segment.
        @param seconds: the clock, used only for the metric of a segment's age.
        @param counts: the counters for the metrics, which the log updates.
        @param repair: gets a function that cleans up after a crash, for example by removing an incomplete last batch.
            By default, that function runs at once. A server postpones it until it has checked the stored data, so that
            a refused start changes no files. The cleanup must be done before the first write to the log.
        @raise Corrupt: the log has damage that no crash can cause; the message has the file and the offset.
        """
        self._directory = directory
        self._worker = worker
        self._background = background or worker
        self._reads = LimitedWorker(self._background)  # refuses more reads while too many are queued
        self._segment_bytes = segment_bytes
        self._reserve_bytes = segment_bytes // _RESERVE_RATIO
        self._files = files or Files()
        self._writer = SegmentWriter(self._files, directory, self._reserve_bytes)
        self._salt = salt
        self._seconds = seconds
        self._segment_since = seconds()  # when the newest segment was created, or else the log was opened
        self._counts = counts or LogCounts()
        recovered = recover(self._files, directory, repair)
        self._index: LogIndex = recovered.log
        for segment in self._index.segments:
            # so that the file can still be read if another program deletes it
            self._files.keep_open(segment.path)
        self._terms = recovered.terms
        self._number = recovered.number
        self.note = recovered.note
        self._tail = Tail(tail_bytes_max)
        self.last = self._index.last
        self.first = next((segment.first for segment in self._index.segments if segment.offsets), 0)
        self._durable = self.last
        self._tail.first = self.last + 1
        # the next batch
        self._parts: list[bytes] = []
        self._lengths: list[int] = []
        self._pending_first = 0
        self._reserved_count = 0
        self._segment_out_of_space: Segment | None = None
        self._cut: Cut | None = None
        self._waiters: list[Deferred[int]] = []
        self._flight: _Flight | None = None
        self._broken: str | None = None
        self._closing: list[Deferred[None]] | None = None
        self._released = False  # whether the files and the thread are closing or closed
        self._thread_has_ended = False
        self._reading: _OpenSegment | None = None
        self._close_spare_descriptor: Callable[[], object] = lambda: None
        self._open_spare_descriptor()  # replaces that function, if it can open a descriptor

    # ---- the log as the caller sees it ----

    def append(self, entries: Sequence[Entry]) -> None:
        """
        Add entries to the log in memory. The next L{sync} writes them to the disk.

        @raise GapInLog: the indexes are not consecutive, or do not continue the log.
        @raise ValueError: an entry cannot be stored; none was appended.
        """
        self._check_writable()
        if not entries:
            return
        first, newest = entries[0].index, entries[-1]
        if first < 1 or (self.last and first != self.last + 1) or newest.index != first + len(entries) - 1:
            raise GapInLog(f"entries {first} to {newest.index} after {self.last}")
        pending_before = len(self._lengths)
        encode_frames(entries, self._parts, self._lengths)  # appends to both lists
        if not pending_before:
            self._pending_first = first
        self._tail.append(entries, self._lengths[pending_before:])
        if not self.last:  # the log was empty, so it starts anew at this index
            self.first = first
            self._terms.truncate(0)  # forgets all terms
        self.last = newest.index
        # Only changes of the term need recording. If all entries have one term, the first is enough.
        for entry in entries if entries[0].term != newest.term else entries[:1]:
            self._terms.add(entry.index, entry.term)

    def append_reserved(self, entries: Sequence[Entry]) -> None:
        """
        Append entries that may use the reserve at the end of a segment. A batch is written as a whole, so it uses the
        reserve only if all of its entries were appended this way.
        """
        pending_before = len(self._lengths)
        self.append(entries)
        if self._reserved_count == pending_before:  # no ordinary entry is pending before these
            self._reserved_count = len(self._lengths)

    def entry(self, index: int) -> Entry:
        """Return one entry, from memory if it is recent and otherwise from the disk."""
        self._check_in_log(index)
        if index >= self._tail.first:
            return self._tail.get(index)
        return self._read_stored(index, index + 1, bytes_max=0)[0]  # reads one entry despite the limit

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """
        Return the entries with the indexes from C{low} to C{high - 1}. The list ends early where its data would exceed
        C{bytes_max} bytes, but the first entry is always included.
        """
        self._check_in_log(low)
        high = min(high, self.last + 1)
        entries: list[Entry] = []
        room = bytes_max
        while low < high:
            if low >= self._tail.first:
                next_entries = self._tail.slice(low, min(high, low + _SLICE_ENTRIES_MAX))
            else:
                next_entries = self._read_stored(low, min(high, self._tail.first), room)
            for entry in next_entries:
                room -= len(entry.data or b"")
                if room < 0 and entries:
                    return entries
                entries.append(entry)
            low += len(next_entries)
        return entries

    def read_entries(self, low: int, high: int) -> Deferred[list[Entry]]:
        """
        Return a Deferred of the entries from C{low} to before C{high}. Entries that are not in memory are read in
        the background thread. Segments are deleted in the same thread, so a deletion cannot overtake the read.
        """
        self._check_writable()  # a closed or broken log refuses this read too
        self._check_in_log(low)
        places = []  # the pieces of segment files that have the entries older than the tail
        while low < min(high, self._tail.first):
            places.append(self._locate(low, min(high, self._tail.first)))
            low += len(places[-1].offsets)
        cached_entries = self._tail.slice(low, high) if low < high else []
        if not places:
            return succeed(cached_entries)
        return self._reads.run(open_and_read, self._files, places).addCallback(lambda stored: stored + cached_entries)

    def term(self, index: int) -> int:
        """Return the term of the entry at C{index}. This never reads from the disk."""
        self._check_in_log(index)
        return self._terms.term(index)

    def truncate_after(self, index: int) -> None:
        """
        Remove the entries after C{index}. If some are written already, the next batch's header records the truncation.
        """
        self._check_writable()
        if not self.last or index >= self.last:
            return
        self._counts.tail_truncations += self.last - max(index, self.first - 1)  # the number of removed entries
        if self._lengths and index >= self._pending_first - 1:
            # All removed entries are still pending, so the disk need not learn of them.
            self._drop_pending(keep=index - self._pending_first + 1)
        else:
            self._drop_pending(keep=0)
            # If no entry remains, the cut is a reset. A batch records only one cut, so merge it with an earlier one.
            self._cut = _merge_cuts(self._cut, Cut(after=max(index, 0), reset=index < self.first))
        self._forget_after(index)

    def reset(self, index: int) -> None:
        """
        Remove all entries, because a snapshot up to C{index} replaces them. The next batch's header records the reset.
        """
        self._check_writable()
        if self.last:
            self._counts.head_truncations += self.last - self.first + 1
        self._drop_pending(keep=0)
        self._cut = Cut(after=index, reset=True)
        self._forget_after(0)  # indexes start at 1, so this forgets all entries

    def compact(self, index: int) -> None:
        """
        Free disk space: delete the oldest segments whose entries are all durable, and have an index of at most
        C{index}. The newest segment always stays.
        """
        if self._broken is None and self._closing is None:
            self._delete_segments(self._index.take_old(min(index, self._durable)))

    def needed_files(self) -> Sequence[str]:
        """Return the paths of the segment files that the log still uses."""
        return [segment.path for segment in self._index.segments]

    def _check_writable(self) -> None:
        """Raise L{DiskFailed} if the log is closed, or an earlier write has broken it."""
        if self._broken is not None:
            raise DiskFailed(self._broken)
        if self._closing is not None:
            raise DiskFailed(f"the log in {self._directory} was closed")

    def _check_in_log(self, index: int) -> None:
        """Raise C{KeyError} if the log has no entry at C{index}."""
        if not self.last or not self.first <= index <= self.last:
            raise KeyError(index)

    def _drop_pending(self, keep: int) -> None:
        """Drop the entries of the next batch, except the first C{keep}. Each entry has three items in C{_parts}."""
        del self._parts[3 * keep :], self._lengths[keep:]
        self._reserved_count = min(self._reserved_count, keep)

    def _forget_after(self, index: int) -> None:
        """Remove the entries after C{index} from the state in memory. The files do not change."""
        if index < self.first:
            # No entry remains. Empty the tail completely, since it may still cache compacted entries below self.first.
            index = 0
            self.first = self.last = 0
        self._tail.truncate(index)
        self._terms.truncate(index)
        self.last = min(self.last, index)
        self._durable = self._durable_index()

    def _durable_index(self) -> int:
        """
        Return the index of the newest durable entry that is still in the log; 0 if there is none. C{_index} still has
        the entries that a cut removes until that cut is on the disk, so the cuts of both unfinished batches apply here.
        """
        durable = self._index.last
        for cut in (None if self._flight is None else self._flight.cut, self._cut):
            if cut is not None:
                durable = 0 if cut.reset else min(durable, cut.after)
        return durable if self.last and durable >= self.first else 0

    def _delete_segments(self, old: list[Segment]) -> None:
        """
        Forget the entries of old segments, and delete their files in the background. The caller has already removed
        these segments from C{_index}.
        """
        if not old:
            return
        if self._reading is not None and self._reading.segment in old:
            self._close_read_descriptors()  # closes the segment, and also the spare descriptor
            self._open_spare_descriptor()
        self._counts.head_truncations += sum([len(segment.offsets) for segment in old])
        newest_deleted = max(segment.last for segment in old)
        # The log in memory changes only if it still has some of the deleted entries. After a cut, it may have none.
        if newest_deleted >= self.first > 0:
            if newest_deleted >= self.last:
                self._forget_after(0)  # all entries
            else:
                self.first = newest_deleted + 1
                self._terms.drop_before(self.first)
        self._background.run(self._writer.delete, [segment.path for segment in old]).addErrback(
            lambda failure: self.log.warn("Cannot delete old log segments: {reason}", reason=failure.value)
        )

    # ---- writing ----

    def sync(self) -> Deferred[int]:
        """
        Write and sync the pending entries, and return a Deferred of the newest durable index. While another batch is
        being written, they wait for it. If there is nothing to write, the Deferred fires at once.

        The Deferred fails with L{DiskFull}, after which the entries that were not durable are gone, or L{DiskFailed}.
        """
        try:
            self._check_writable()
        except DiskFailed:
            return fail()
        pending = bool(self._lengths) or self._cut is not None
        if not pending and self._flight is None:
            return succeed(self._durable)
        done: Deferred[int] = Deferred()
        if self._flight is None:
            self._waiters.append(done)
            self._start()  # makes a batch of the pending entries and cut, and has the thread write it
        elif pending:  # the next batch starts when the running one is durable
            self._waiters.append(done)
        else:  # the batch that is being written has all the changes
            self._flight.waiters.append(done)
        return done

    def _start(self) -> None:
        """
        Encode the pending entries as a batch, and let the log's thread write it. If the last segment has no room for
        the batch, the thread creates a new segment.
        """
        segments = self._index.segments
        size = batch_bytes(self._lengths)
        active = segments[-1] if segments else None
        header = b""  # of a new segment; it stays empty if the batch fits into the last one
        # A batch may use the reserve if all its entries may, or if it has only a cut.
        is_reserved = self._reserved_count == len(self._lengths)
        if active is None or not self._fits(active, size, is_reserved=is_reserved):
            sequence = 1 if active is None else active.sequence + 1
            path = os.path.join(self._directory, segment_name(sequence))
            # A large batch gets a larger segment. BATCHES_FROM is the space for the segment's header.
            capacity = max(self._segment_bytes, BATCHES_FROM + size + self._reserve_bytes)
            segment = Segment(path, sequence, self._salt(_SALT_BYTES), capacity)
            # The header records where the previous segment ends, so that recovery notices if that is cut short.
            previous_end = 0 if active is None else active.end
            header = encode_segment_header(SegmentHeader(sequence, segment.salt, self._number + 1, previous_end))
        else:
            segment = active
        first = self._pending_first if self._lengths else 0
        waiters, self._waiters = self._waiters, []
        end, is_new = segment.end + size, bool(header)
        flight = _Flight(segment, is_new, self._cut, first, len(self._lengths), waiters, sum(self._lengths), end)
        # The terms of the batch's first and last entry. If they are equal, its header records that term for all.
        terms = (self._terms.term(first), self._terms.term(first + flight.count - 1)) if first else (0, 0)
        data, flight.offsets = encode_batch(
            self._parts, self._lengths, terms, first, self._cut, self._number + 1, segment.salt, segment.end
        )
        self._parts, self._lengths, self._cut, self._reserved_count = [], [], None, 0
        self._flight = flight
        writer = self._writer
        work = writer.append if not header else writer.create_any_size if is_reserved else writer.create
        self._worker.run(work, segment, header + data).addCallbacks(self._on_written, self._on_write_failed)

    def _fits(self, segment: Segment, size: int, *, is_reserved: bool) -> bool:
        """
        Return whether a batch of C{size} bytes fits into the rest of a segment.

        @param is_reserved: whether the batch may use the reserve. If the last write to this segment has failed
            for lack of space, such a batch counts as not fitting, so that it is tried in a new file.
        """
        if is_reserved:
            return segment.end + size <= segment.capacity and segment is not self._segment_out_of_space
        return segment.end + size <= segment.capacity - self._reserve_bytes

    def _on_written(self, _: None) -> None:
        """
        Handle a batch that is now durable: add it to C{_index}, start the next batch if a sync waits for one, and fire
        the Deferreds of this batch's syncs. Then complete a L{close} that has waited for the write.
        """
        flight, self._flight = self._flight, None
        assert flight is not None
        self._number += 1
        self._segment_out_of_space = None
        self._counts.count_batch(flight.count, flight.size)
        if flight.new:
            self._count_rotation()
            self._index.segments.append(flight.segment)
        if flight.cut is not None:
            self._index.cut(flight.cut)
        self._index.add(flight.first, flight.offsets, flight.end)
        if flight.cut is not None:
            # Delete the oldest segments if the cut has left them empty, that is without entries after the index 0.
            self._delete_segments(self._index.take_old(0))
        self._durable = self._durable_index()
        self._tail.trim(self._durable)  # shrinks the cache to its limit; only durable entries may leave it
        durable = self._durable
        if self._waiters:
            self._start()
        for done in flight.waiters:
            done.callback(durable)
        self._finish_closing()

    def _count_rotation(self) -> None:
        """
        Update the metrics for a segment that is about to be added to C{_index}. It counts as a I{rotation} if it
        follows another segment, whose age is then recorded.
        """
        now = self._seconds()
        if self._index.segments:
            self._counts.segment_rotations += 1
            self._counts.last_segment_age_seconds = now - self._segment_since
        self._segment_since = now

    def _on_write_failed(self, failure: Failure) -> None:
        """
        Fail all waiting syncs. If the disk is full, drop what is not durable; any other error breaks the log for good.
        """
        flight, self._flight = self._flight, None
        assert flight is not None
        waiters = flight.waiters + self._waiters
        self._waiters = []
        if isinstance(failure.value, DiskFull):
            if not flight.new:
                self._segment_out_of_space = flight.segment  # the next batch that may use the reserve tries a new file
            self._drop_pending(keep=0)
            # The failed batch's cut is not on the disk, so the next batch must record it.
            self._cut = _merge_cuts(flight.cut, self._cut)
            durable = self._durable_index()
            self._forget_after(durable)
        else:
            self._broken = str(failure.value)
            if not isinstance(failure.value, DiskFailed):  # a programming error: the state of the log is unknown
                self._broken = f"{DiskFailed.text}: {self._directory}: {failure.value!r}"
                self.log.failure("Error in the thread of the log", failure)
        for done in waiters:
            done.errback(DiskFailed(self._broken) if self._broken is not None else failure.value)
        self._finish_closing()

    def close(self) -> Deferred[None]:
        """
        Close the log, and return a Deferred that fires when its thread has ended. The syncs that were already requested
        are completed first. Pending entries that none of them writes are lost.
        """
        if self._closing is None:
            self._closing = []
        closed: Deferred[None] = Deferred()
        self._closing.append(closed)
        self._finish_closing()
        return closed

    def _finish_closing(self) -> None:
        """Close the files and the thread, if L{close} was called and no write is running."""
        if self._closing is None or self._flight is not None:
            return
        if not self._released:  # the files and the thread are closed only once
            self._released = True
            self._close_read_descriptors()
            self._worker.run(self._writer.close)
            self._worker.close().addBoth(self._on_worker_closed)
        elif self._thread_has_ended:  # close() was called again on a closed log
            self._on_worker_closed(None)

    def _on_worker_closed(self, _: object) -> None:
        """Fire the Deferreds of L{close}, now that the thread has ended."""
        self._thread_has_ended = True
        assert self._closing is not None
        closing, self._closing = self._closing, []  # not None, which would mean that the log is open
        for closed in closing:
            closed.callback(None)

    # ---- reading ----

    def _read_stored(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        """
        Read entries from the disk, starting at the index C{low}, and return at least one. The read ends before the
        index C{high}, at the end of the segment, or after about C{bytes_max} bytes, whichever comes first.
        """
        segment = self._index.find(low)
        if self._reading is None or self._reading.segment is not segment:
            # Close the previously read segment or the spare descriptor, so that a descriptor is free for this open.
            self._close_read_descriptors()
            with DiskErrors(segment.path, is_lost=True):
                self._reading = _OpenSegment(segment, self._files.open(segment.path, os.O_RDONLY))
        return self._locate(low, high, bytes_max).read(self._files, self._reading.descriptor)

    def _locate(self, low: int, high: int, bytes_max: int = READ_BYTES_MAX) -> StoredEntries:
        """
        Return where the entries from the index C{low} on lie in their file, and count them as read in the metrics. They
        end before the index C{high}, at the end of the segment, or after about C{bytes_max} bytes.
        """
        place = locate(self._index.find(low), low, high, bytes_max)
        self._counts.log_entries_read += len(place.offsets)
        self._counts.log_entry_bytes_read += place.size
        return place

    def _open_spare_descriptor(self) -> None:
        """
        Open C{/dev/null} to hold a spare file descriptor. Closing it later lets the log open a segment for reading,
        even if the process has reached its limit of open files.
        """
        with suppress(OSError):
            # Calling the finalizer closes the descriptor, at most once. Collecting the log as garbage does so too.
            self._close_spare_descriptor = finalize(self, os.close, os.open(os.devnull, os.O_RDONLY))

    def _close_read_descriptors(self) -> None:
        """Close the spare file descriptor, and the segment file that is open for reading."""
        self._close_spare_descriptor()
        if self._reading is not None:
            self._files.close(self._reading.descriptor)
            self._reading = None


def _merge_cuts(older: Cut | None, newer: Cut | None) -> Cut | None:
    """
    Return one cut that has the effect of two consecutive ones. Either may be None.

    A reset wins over a truncation, since it removes all entries on the disk. Of two resets the newer wins. Of two
    truncations, the one with the lower index wins, since it removes more.
    """
    if older is None or newer is None:
        return older or newer
    if older.reset or newer.reset:
        return newer if newer.reset else older
    return min(older, newer)
