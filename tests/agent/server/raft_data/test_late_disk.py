"""Another directory takes the place of the data directory while a server runs."""

import shutil
from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.server.raft_data.servers import ONE_SEGMENT, Group, contents
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.monitoring.lost_files import DataFiles
from txconsul.agent.server import stores
from txconsul.agent.server.raft_data.progress import ProgressFile, RaftProgress
from txconsul.errors import DiskFailed
from txconsul.storage.directory import DirectoryRefused
from txconsul.storage.disk_thread import Inline
from txconsul.storage.file_writer import Content, FileWriter, RedoLog
from txconsul.storage.group_id import encode_group_id, read_group_id

OTHER_ID = "5b1f6c0e-7d52-4a3b-9c41-0e8f2a6d7b90"


class LateDiskTests(SynchronousTestCase):
    def setUp(self):
        self.root = Path(self.mktemp()).absolute()
        self.group = Group(self.root / "real", 1, ONE_SEGMENT)
        self.group.group_id = "real"
        self.group.run(3, snapshot_after=2)
        self.disk, self.path, self.below = self.group.paths[0], self.root / "data", self.root / "below"
        self.disk_id = (self.disk / "node-id").read_text()
        self.patch(stores, "DiskThread", lambda reactor, name: Inline())

    def open(self, node_id, group_id=""):
        self.stores = stores.on_disk(str(self.path), Clock(), node_id, ONE_SEGMENT)
        self.addCleanup(self.stores.close)
        self.stores.stable.store(1, "a")
        if group_id:
            self.stores.raft_files.write("group-id", encode_group_id(group_id))

    def mount(self):
        self.path.rename(self.below)
        self.disk.rename(self.path)

    def assert_untouched(self, group_id="new"):
        """Mount the disk, write each kind of file, and assert that only the server's own directory gets them."""
        (self.disk / "services").mkdir()
        for name in ("kept", "same"):
            (self.disk / "services" / name).write_bytes(b"old")
        self.mount()
        before, own, path = contents(self.path), self.stores.own_directory, self.path
        self.stores.raft_files.write("group-id", encode_group_id(group_id))
        self.stores.stable.store(2, "b")
        self.stores.named_files.write("secure/ca.pem", b"new", is_public=True)
        ProgressFile(path).write(RaftProgress(), own)
        writer = FileWriter(Inline(), own)
        writer.redo_log = RedoLog(f"{path}/registrations.redo", "services", "checks", own)
        changes = {"services/kept": None, "services/same": Content(b"new", in_place=True), "checks/a": Content(b"a")}
        self.successResultOf(writer.write({path / name: content for name, content in changes.items()}))
        self.assertEqual([name for name, _ in contents(path).items() ^ before.items()], [])
        self.assertEqual((self.below / "services/same").read_bytes(), b"new")

    def test_otherNodeID(self):
        """A directory with another node ID is not changed, even if it has no group ID."""
        (self.disk / "raft/group-id").unlink()
        self.open(OTHER_ID)
        self.assert_untouched()

    def test_otherGroupID(self):
        """A directory with the same node ID and another group ID is not changed."""
        self.open(self.disk_id, "new")
        self.assert_untouched()

    def test_noGroupIDYet(self):
        """A directory with a group ID before the server has one is not changed, even when it learns the same ID."""
        self.open(self.disk_id)
        self.assert_untouched(read_group_id(self.disk / "raft"))

    def test_duringStart(self):
        """A start is refused before it changes a disk that was mounted while it opened the directory."""
        before, open_raft = contents(self.disk), stores._open_raft

        def open_and_mount(*arguments):
            raft = open_raft(*arguments)
            self.mount()
            return raft

        self.patch(stores, "_open_raft", open_and_mount)
        self.assertRaises(DirectoryRefused, self.open, OTHER_ID)
        self.assertTrue(contents(self.path) == before)

    def test_deletedOriginal(self):
        """A new file is refused if the server's own directory is deleted, and a foreign one is at its path."""
        self.open(OTHER_ID)
        self.mount()
        shutil.rmtree(self.below)
        self.assertRaises(DiskFailed, self.stores.named_files.write, "secure/ca.pem", b"new")

    def test_copy(self):
        """
        If a copy replaces the data directory of a running server, the server's next vote renames the copy's vote file
        to C{vote.stale}.
        """
        self.open(OTHER_ID, "new")
        shutil.copytree(self.path.rename(self.below), self.path)
        self.stores.stable.store(2, "b")
        self.assertEqual([path.name for path in self.path.glob("raft/vote*")], ["vote.stale"])

    def test_warning(self):
        """The agent warns of the foreign directory, and of no lost files, until its own one is back."""
        self.open(OTHER_ID)
        warnings = AgentWarnings()
        files = DataFiles(self.path, (), {}, Inline(), warnings, self.stores.foreign_reason)
        files.compare()
        self.mount()
        files.compare()
        self.assertEqual(warnings.codes, ("without-disk",))
        self.path.rename(self.disk)
        self.below.rename(self.path)
        files.compare()
        self.assertEqual(warnings.codes, ())
