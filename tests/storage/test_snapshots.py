"""Snapshot directories: only complete ones are listed, and every byte has a checksum."""

import errno
import os
from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.storage.disk import Crashed, Direct, FakeDisk
from tests.storage.refusal import refusal
from txconsul.errors import Corrupt, DiskFailed, DiskFull
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Entry
from txconsul.storage.crc64 import CRC64
from txconsul.storage.disk_thread import Inline
from txconsul.storage.memory import MemoryDisk, MemoryLogStore
from txconsul.storage.snapshot_archive import decode_meta, encode_meta
from txconsul.storage.snapshots import SnapshotStore
from txconsul.testing.contracts.stores import SERVERS


def plain_crc64(data: bytes) -> bytes:
    """Compute CRC-64 by its definition, one bit at a time."""
    crc = (1 << 64) - 1
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0xC96C5795D7870F42 if crc & 1 else 0)
    return (crc ^ (1 << 64) - 1).to_bytes(8, "big")


class CRC64Tests(SynchronousTestCase):
    """The checksum matches its definition."""

    def test_check(self) -> None:
        """The tests' reference function C{plain_crc64} gives the standard check value of CRC-64 for C{123456789}."""
        self.assertEqual(plain_crc64(b"123456789").hex(), "995dc9bbdf1939fa")

    @given(st.lists(st.binary(max_size=300), max_size=4))
    def test_agree(self, pieces: list[bytes]) -> None:
        """Pieces of any length give the checksum of the whole."""
        checksum = CRC64()
        for piece in pieces:
            checksum.update(piece)
        self.assertEqual(checksum.digest(), plain_crc64(b"".join(pieces)))


class MetaTests(SynchronousTestCase):
    """meta.json."""

    def test_asConsulWritesIt(self) -> None:
        """A snapshot's metadata is encoded as one line of JSON with Consul's field names, and the CRC in base64."""
        line = encode_meta(SnapshotMeta(id="2-3-4", index=3, term=2, size=5, crc=bytes(range(8))))
        self.assertEqual(
            line,
            b'{"Version":1,"ID":"2-3-4","Index":3,"Term":2,"Peers":null,"Configuration":{"Servers":[]},'
            b'"ConfigurationIndex":0,"Size":5,"CRC":"AAECAwQFBgc="}\n',
        )

    @given(st.binary(max_size=200), st.integers(0, 150), st.integers(0, 40))
    def test_anyBytes(self, junk: bytes, at: int, gone: int) -> None:
        """Any bytes give either metadata or L{Corrupt}."""
        line = encode_meta(SnapshotMeta(id="2-3-4", index=3, term=2, configuration=SERVERS, size=5, crc=bytes(8)))
        for data in (junk, line[:at] + junk + line[at + gone :], line[:at]):
            try:
                self.assertIsInstance(decode_meta(data), SnapshotMeta)
            except Corrupt as error:
                self.assertIn("meta.json", str(error))


def new_store(disk: FakeDisk, **options: int) -> SnapshotStore:
    """Return a store on an in-memory disk."""
    return SnapshotStore("/snapshots", Direct(), files=disk, wall=lambda: 1.5, **options)


def save(store: SnapshotStore, index: int, state: bytes = b"state") -> SnapshotMeta:
    """Write one snapshot."""
    sink = store.create(index, 2, SERVERS, 1)
    sink.write(state)
    found: list[SnapshotMeta] = []
    sink.finish().addCallback(found.append)
    return found[0]


class SetAsideTests(SynchronousTestCase):
    """Snapshots at the indexes 5 and 8 of term 2, of which some are damaged."""

    def start(self, damaged: set[int], log_indexes: range, name: str = "meta.json", term: int = 2) -> list[int]:
        """Return the indexes of the snapshots that remain."""
        disk = FakeDisk("/snapshots")
        for index in (5, 8):
            meta = save(new_store(disk), index)
            if index in damaged:
                disk.names[f"/snapshots/{meta.id}/{name}"].shown[:] = b""
        log = MemoryLogStore(MemoryDisk())
        if log_indexes:
            log.append([Entry(index=index, term=term) for index in log_indexes])
        store = new_store(disk)
        store.set_aside_damaged(log)
        return [meta.index for meta in store.list()]

    def test_older(self) -> None:
        """A damaged older snapshot is set aside if the newest snapshot is intact. Intact snapshots all remain."""
        self.assertEqual(self.start(set(), range(0)), [8, 5])
        self.assertEqual(self.start({5}, range(0)), [8])
        self.assertEqual(self.start({5}, range(9, 12)), [8])

    def test_inLog(self) -> None:
        """
        Damaged snapshots, including the newest, are set aside if the log still has all the entries that they cover
        beyond the last intact snapshot.
        """
        for name in ("meta.json", "state.bin"):
            self.assertEqual(self.start({8}, range(6, 9), name), [5])
            self.assertEqual(self.start({5, 8}, range(1, 9), name), [])

    def test_needed(self) -> None:
        """A damaged snapshot is needed, and stops the start, if an entry of the log is missing or of another term."""
        for damaged, log_indexes in (({8}, range(7, 12)), ({8}, range(1, 8)), ({8}, range(0)), ({5, 8}, range(2, 12))):
            for name in ("meta.json", "state.bin"):
                self.assertRaises(Corrupt, self.start, damaged, log_indexes, name)
        self.assertRaises(Corrupt, self.start, {8}, range(1, 12), term=1)


class SnapshotFaultTests(SynchronousTestCase):
    """Crashes, flipped bits, full and failed disks."""

    def test_names(self) -> None:
        """The name of a snapshot is TERM-INDEX-MILLISECONDS."""
        self.assertEqual(save(new_store(FakeDisk("/snapshots")), 7).id, "2-7-1500")

    def test_flippedBit(self) -> None:
        """A flipped bit in any file of a snapshot stops the server; the message names a file of the snapshot."""
        disk = FakeDisk("/snapshots")
        meta = save(new_store(disk), 7)
        for path, content in disk.names.items():
            for at in range(len(content.shown)):
                content.shown[at] ^= 1 << at % 8
                store = new_store(disk)

                def read(store: SnapshotStore = store) -> None:
                    store.open(store.list()[0].id)

                error = self.assertRaises(Corrupt, read)
                self.assertIn(f"/snapshots/{meta.id}/", str(error))
                if path.endswith("state.bin"):
                    self.assertIn(path, str(error))
                content.shown[at] ^= 1 << at % 8

    def test_missingParts(self) -> None:
        """
        Opening a snapshot without its C{meta.json} or C{state.bin} raises L{Corrupt} with the name of the missing file.
        """
        for name in ("meta.json", "state.bin"):
            disk = FakeDisk("/snapshots")
            meta = save(new_store(disk), 7)
            del disk.names[f"/snapshots/{meta.id}/{name}"]
            error = self.assertRaises(Corrupt, new_store(disk).open, meta.id)
            self.assertIn(name, str(error))

    def test_consulsOwn(self) -> None:
        """A snapshot directory without C{SHA256SUMS}, as Consul writes it, can be opened."""
        disk = FakeDisk("/snapshots")
        meta = save(new_store(disk), 7)
        del disk.names[f"/snapshots/{meta.id}/SHA256SUMS"]
        self.assertEqual(new_store(disk).open(meta.id)[0], meta)

    @slow
    def test_crashAtEveryOperation(self) -> None:
        """After a crash at any time, the newest complete snapshot, or a newer one, is valid."""
        number, crashed = 0, True
        while crashed:
            disk = FakeDisk("/snapshots")
            store = new_store(disk)
            disk.crash_at(number)
            finished, crashed = 0, False
            try:
                for index in (1, 2, 3, 4):
                    save(store, index, b"state %d" % index)
                    finished = index
            except Crashed:
                crashed = True
            for again in range(6):
                found = new_store(disk.after_crash(Random(again)))
                metas = found.list()
                if finished:
                    self.assertGreaterEqual(metas[0].index, finished)
                for meta in metas:
                    self.assertEqual(found.open(meta.id)[1].read(), b"state %d" % meta.index)
                self.assertFalse([name for name in found.files.list("/snapshots") if name.endswith(".tmp")])
            number += 1
        self.assertGreater(number, 40)

    def test_diskFull(self) -> None:
        """Without space, the snapshot is refused and leaves no files; earlier ones remain."""
        disk = FakeDisk("/snapshots")
        store = new_store(disk)
        before = save(store, 1)
        disk.room = 100
        sink = store.create(2, 2, SERVERS, 1)
        self.assertRaises(DiskFull, sink.write, bytes(200))
        sink.abort()
        disk.room = 100
        sink = store.create(2, 2, SERVERS, 1)
        sink.write(bytes(50))
        refusal(self, sink.finish(), DiskFull)
        disk.heal()
        self.assertEqual(disk.list("/snapshots"), [before.id])
        self.assertEqual(disk.descriptors, {})
        self.assertEqual(save(store, 3).index, 3)

    def test_failedSync(self) -> None:
        """A failed sync makes the snapshot fail, but not the store."""
        disk = FakeDisk("/snapshots")
        store = new_store(disk)
        sink = store.create(2, 2, SERVERS, 1)
        disk.fail("sync", errno.EIO)
        refusal(self, sink.finish(), DiskFailed)
        disk.heal()
        self.assertEqual(save(store, 3).index, 3)

    def test_fullAfterRename(self) -> None:
        """A snapshot whose final name cannot be synced is deleted. The next start would load a refused restore."""
        disk = FakeDisk("/snapshots")
        store = new_store(disk)
        before = save(store, 1)
        disk.fail("sync_directory", errno.ENOSPC, path="/snapshots")
        refusal(self, store.create(2, 2, SERVERS, 1).finish(), DiskFull)
        self.assertEqual(disk.list("/snapshots"), [before.id])

    def test_finalNameStays(self) -> None:
        """
        If the sync after a snapshot's rename fails and the rename cannot be undone, finishing the snapshot fails with
        L{DiskFailed}.
        """

        def fail_after_rename(operation: str, path: str) -> None:
            if operation in ("rename", "sync_directory") and f"/snapshots/{sink.id}" in disk.directories:
                raise OSError(errno.ENOSPC, "No space left on device")

        disk = FakeDisk("/snapshots")
        sink = new_store(disk).create(2, 2, SERVERS, 1)
        disk.hook = fail_after_rename
        refusal(self, sink.finish(), DiskFailed)

    def test_writeAfterEnd(self) -> None:
        """A finished snapshot refuses more data, and a second end."""
        store = new_store(FakeDisk("/snapshots"))
        sink = store.create(2, 2, SERVERS, 1)
        self.successResultOf(sink.finish())
        self.assertRaises(ValueError, sink.write, b"x")
        self.failureResultOf(sink.finish(), ValueError)
        sink.abort()
        self.assertEqual(len(store.list()), 1)

    def test_kept(self) -> None:
        """The configured number of snapshots is kept."""
        store = new_store(FakeDisk("/snapshots"), kept=3)
        for index in range(1, 7):
            self.assertEqual(len(store.list()), min(index - 1, 3))
            save(store, index)
        self.assertEqual([meta.index for meta in store.list()], [6, 5, 4])

    def test_foreignNames(self) -> None:
        """
        Opening the store deletes the directory of an unfinished snapshot, but neither deletes nor lists a C{.tmp}
        directory whose name is not that of a snapshot.
        """
        directory = self.mktemp()
        os.makedirs(os.path.join(directory, "notes.tmp"))
        os.makedirs(os.path.join(directory, "1-2-3.tmp"))
        store = SnapshotStore(directory, Inline())
        self.assertEqual(list(store.list()), [])
        self.assertEqual(os.listdir(directory), ["notes.tmp"])
