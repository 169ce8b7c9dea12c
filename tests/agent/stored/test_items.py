"""The stored items of a client agent, on a simulated disk."""

import os
from pathlib import Path
from random import Random

import msgspec
from twisted.internet.task import Clock

from tests.agent.cluster.secured import LoggingTestCase
from txconsul.agent.stored import items, write_queue
from txconsul.agent.stored.files import MAGIC, CacheDirectory, FileContent, encode_file, file_name
from txconsul.agent.stored.item_records import ClusterMarks
from txconsul.agent.stored.items import StoredItems
from txconsul.storage.disk_thread import Inline
from txconsul.storage.file_system import Files
from txconsul.testing.cache_disk import CacheDisk

HOUR = 3600
CLUSTER = ClusterMarks(("root",), ("server",))


class ItemTests(LoggingTestCase):
    def setUp(self):
        super().setUp()
        self.disk, self.clock, self.offset = CacheDisk(), Clock(), 1e9
        self.start()
        self.stored.note_cluster(CLUSTER, 0.0)
        self.put("a", b"old")

    def start(self, datacenter="dc1", is_enabled=True, seed=1, node_id="id"):
        """Start after a power failure."""
        self.disk.interrupt(Random(seed), loses_power=True)
        self.offset, self.clock = self.offset + self.clock.seconds(), Clock()
        directory = self.disk.mount(self.clock)
        self.stored = StoredItems(directory, self.clock, self.now, datacenter, node_id, 72 * HOUR, is_enabled)
        self.stored.startService()
        self.settle()

    def now(self):
        return self.offset + self.clock.seconds()

    def settle(self):
        self.clock.pump([0.002] * 20)

    def put(self, key, data, owners=()):
        self.stored.put("test", key, data, owners)
        self.settle()

    def get(self, key="a"):
        item = self.stored.get("test", key)
        return item and item.data

    def test_mode(self):
        """The file of a stored item can be read and written only by its owner."""
        path = os.path.abspath(self.mktemp())
        stored = StoredItems(CacheDirectory(path, Files(), Inline()), self.clock, self.now, "dc1", "id", HOUR)
        stored.startService()
        stored.put("test", "a", b"key")
        self.assertEqual([file.stat().st_mode & 0o777 for file in Path(path).iterdir()], [0o600])

    def test_compressed(self):
        """Long data takes less room, and is the same after a restart."""
        data = b"instance" * 2000
        self.put("b", data)
        self.assertLess(len(self.disk.contents[file_name("test", "b")]), 1000)
        self.start()
        self.assertEqual(self.get("b"), data)

    def test_damaged(self):
        """
        A file that is truncated, extended, altered or a copy of another item's file is deleted with a warning, and
        other items stay. A file with an unknown format version is logged with that version.
        """
        self.put("b", b"other")
        name, contents = file_name("test", "a"), self.disk.contents
        data = contents[name]
        changed = [data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :] for at in range(0, len(data), 5)]
        for damaged in (b"", data[:20], data[:-1], data + b"x", contents[file_name("test", "b")], *changed):
            self.events.clear()
            self.disk.overwrite(name, damaged)
            self.start()
            self.assertEqual((self.get(), self.get("b"), len(self.lines("damaged"))), (None, b"other", 1))
            self.assertNotIn(name, self.disk.contents)
        self.disk.overwrite(name, MAGIC + b"\2" + data[len(MAGIC) + 1 :])
        self.start()
        self.assertTrue(self.lines("has version 2"))

    def test_neverOld(self):
        """
        Once the last of several C{put} calls has completed, a power failure brings back the old value of none of the
        items.
        """
        keys = [str(number) for number in range(6)]
        for seed in range(20):
            for key in keys:
                self.put(key, b"old")
            done = [self.stored.put("test", key, b"new") for key in keys]
            while not done[-1].called:
                self.clock.advance(0.002)
            self.assertLess(self.clock.seconds(), 0.5)
            self.start(seed=seed)
            self.assertNotIn(b"old", [self.get(key) for key in keys])

    def put_many(self):
        """Store ten new items, and return their keys when the first is written and the others form a batch."""
        self.patch(write_queue, "BATCH_FILES_MAX", 64)
        keys = [str(number) for number in range(10)]
        for key in keys:
            self.stored.put("test", key, b"first")
        self.clock.advance(self.disk.seconds)
        return keys

    def test_batch(self):
        """One task of the disk makes many new items durable."""
        keys = self.put_many()
        self.clock.advance(self.disk.seconds)
        self.start()
        self.assertEqual({self.get(key) for key in keys}, {b"first"})

    def test_urgentDuringBatch(self):
        """A change to an existing item is written after only one further file of a batch of new items."""
        self.put_many()
        self.disk.writes.clear()
        self.put("a", b"new")
        self.assertIn(file_name("test", "a"), self.disk.writes[1][1])

    def test_interruptedBatch(self):
        """The remaining files of a batch are written later, with their latest data."""
        keys = self.put_many()
        self.stored.delete("test", keys[-2])
        self.put(keys[-1], b"new")
        self.start()
        self.assertEqual([self.get(key) for key in keys], [b"first"] * 8 + [None, b"new"])

    def test_notUsed(self):
        """The files are deleted in another datacenter, when switched off, after 72 h, and if the clock went back."""
        for seconds, more in ((0, {"datacenter": "dc2"}), (0, {"is_enabled": False}), (73 * HOUR, {}), (-HOUR, {})):
            self.start()
            self.put("a", b"old")
            self.offset += seconds
            self.start(**more)
            self.assertEqual((self.get(), self.disk.contents), (None, {}))

    def test_otherNode(self):
        """The files of an agent with another node ID are deleted."""
        self.start(node_id="other")
        self.assertEqual((self.get(), self.disk.contents), (None, {}))

    def test_listedUntilExpiry(self):
        """An item is listed after 71 hours, but not after 73, when its maximum age of 72 hours has passed."""
        for hours, keys in ((71, ["a"]), (2, [])):
            self.offset += hours * HOUR
            self.assertEqual([item.key for item in self.stored.items("test")], keys)

    def test_knownServers(self):
        """
        A newly reported server is added to the known servers once, and a server that is no longer reported stays known.
        """
        for _ in range(2):
            self.stored.limits.note_cluster(ClusterMarks(CLUSTER.roots, ("other",)))
        self.assertEqual(self.stored.limits.cluster.servers, ("other", "server"))

    def test_age(self):
        """
        An item is dropped after 72 hours without contact to a server, although the agent has restarted in between.
        """
        for _ in range(2):
            self.clock.advance(35 * HOUR)
            self.start()
        dropped = []
        self.stored.on_dropped("test", dropped.append)
        self.assertEqual((self.get(), round(self.stored.age() / HOUR)), (b"old", 70))
        self.clock.pump([2 * HOUR, 1, 1])
        self.assertEqual((self.get(), len(dropped)), (None, 1))

    def test_correctedClock(self):
        """Files that were written while the clock was far ahead stay usable."""
        self.offset += 1000 * HOUR
        self.put("a", b"new")
        self.offset -= 1000 * HOUR
        self.stored.note_contact()
        self.settle()
        self.start()
        self.assertEqual(self.get(), b"new")

    def test_idle(self):
        """
        While nothing changes, only the time of the last server contact is written, once an hour. After 80 hours an
        unchanged item is still there, but one that was marked as outdated is gone.
        """
        self.put("b", b"outdated")
        self.stored.set_outdated("test", "b")
        self.disk.writes.clear()
        for _ in range(4 * 80):
            self.clock.advance(HOUR / 4)
            self.stored.note_contact()
            self.put("a", b"old")
        self.assertEqual([name for _, name in self.disk.writes], [file_name("contact", "")] * 80)
        self.start()
        self.assertEqual((self.get(), self.get("b")), (b"old", None))

    def pass_hours(self, hours):
        """Let time pass while servers respond."""
        for _ in range(hours):
            self.clock.advance(HOUR)
            self.stored.note_cluster(CLUSTER, 0.0)
            self.settle()

    def test_putBack(self):
        """
        An old file of a deleted or replaced item is not used if it is put back after 73 hours, although servers have
        responded all that time.
        """
        self.put("b", b"old")
        before = self.disk.contents
        self.stored.delete("test", "a")
        self.put("b", b"new")
        self.pass_hours(73)
        for key in "ab":
            self.disk.overwrite(file_name("test", key), before[file_name("test", key)])
        self.start()
        self.assertEqual((self.get(), self.get("b")), (None, None))

    def test_ownConfirmation(self):
        """
        After a restart, contact with servers extends the life only of items for which C{keep_confirmed} is called.
        Another item expires after 72 hours, even if its owners have changed.
        """
        self.put("b", b"kept")
        self.pass_hours(100)
        self.start()
        self.stored.on_checked.listen(lambda: self.stored.keep_confirmed("test", "b"))
        self.pass_hours(70)
        self.stored.set_owners("test", "a", ["web"])
        self.settle()
        self.start()
        self.assertEqual((self.get(), self.get("b")), (b"old", b"kept"))
        self.clock.advance(3 * HOUR)
        self.assertEqual((self.get(), self.get("b")), (None, b"kept"))

    def test_earlierRelease(self):
        """
        Items in the files of 0.3.0 are as recent as the last server contact, except those that the contact file lists
        as outdated, which expire.
        """
        long_ago, outdated = self.now() - 1000 * HOUR, {file_name("test", "b"): self.now() - 73 * HOUR}
        note = msgspec.msgpack.encode({"cluster": CLUSTER, "outdated": outdated})
        for kind, key, data in (("test", "a", b"old"), ("test", "b", b"old"), ("contact", "", note)):
            content = FileContent(kind, key, data, (), "dc1", long_ago if key else self.now())
            self.disk.overwrite(file_name(kind, key), encode_file(content))
        for _ in range(2):  # the second time with a note of this release
            self.start()
            self.assertEqual((self.get(), self.get("b")), (b"old", None))
            self.pass_hours(2)

    def test_cluster(self):
        """
        Stored items are kept if the cluster still has a known CA root or, without roots, a known server. Otherwise they
        are dropped.
        """
        for marks, expected in (
            (ClusterMarks(("next", "root"), ("restored",)), b"old"),
            (ClusterMarks((), ("server",)), b"old"),
            (ClusterMarks((), ("new",)), None),
        ):
            self.start()
            self.stored.note_cluster(marks, 0.0)
            self.settle()
            self.assertEqual(self.get(), expected)

    def test_owners(self):
        """
        After a restart, an item is deleted if none of the services that own it is still registered. Items without
        owners stay.
        """
        self.put("b", b"shared", ["web", "db"])
        self.put("c", b"own", ["web"])
        self.start()
        self.stored.follow_services({"db"}.__contains__)
        self.assertEqual([self.get(key) for key in "abc"], [b"old", b"shared", None])

    def test_hangingAtStart(self):
        """The agent starts without the files, and never uses them: it may have applied denials meanwhile."""
        self.disk.hangs = True
        self.start()
        loaded = self.stored.when_loaded()
        self.clock.pump([items.LOAD_SECONDS, 0])
        self.successResultOf(loaded)
        self.disk.hangs = False
        self.settle()
        self.assertEqual((self.get(), self.disk.contents), (None, {}))

    def test_limit(self):
        """If an item's new value exceeds C{BYTES_MAX}, that is logged, and the file with its old value is deleted."""
        self.patch(items, "BYTES_MAX", 1000)
        self.put("a", bytes(1001))
        self.assertTrue(self.lines("More than 1000 bytes"))
        self.assertNotIn(file_name("test", "a"), self.disk.contents)
