"""The stores in a directory that is deleted, moved or unmounted while they are open."""

import errno
import os
import shutil
from contextlib import chdir
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import DiskFailed, DiskFull
from txconsul.records.raft.log import Configuration, Entry
from txconsul.storage import directory
from txconsul.storage.directory import OpenDirectory, OwnDirectory
from txconsul.storage.disk_thread import Inline
from txconsul.storage.file_system import Files, make_missing
from txconsul.storage.file_writer import Content, FileWriter, WriteFailed
from txconsul.storage.named_files import FilesInDirectory
from txconsul.storage.segments import SegmentLog
from txconsul.storage.snapshots import SnapshotStore
from txconsul.storage.stable import StableStore


class DirectoryTests(SynchronousTestCase):
    def setUp(self):
        self.data = Path(self.mktemp()).absolute()
        self.raft = self.data / "raft"
        (self.raft / "snapshots").mkdir(parents=True)
        self.files = OpenDirectory(str(self.raft))
        self.addCleanup(self.files.release)
        self.log = SegmentLog(str(self.raft), Inline(), segment_bytes=6000, tail_bytes_max=0, files=self.files)
        self.addCleanup(self.log.close)

    def add_segment(self):
        self.log.append([Entry(index=self.log.last + 1, term=1, data=bytes(1500))])
        return self.log.sync()

    def unmount(self):
        """Remove the data directory, and show another device for everything that is left."""
        shutil.rmtree(self.data)
        stat = os.stat

        def on_other_device(*arguments, **options):
            mode, inode, device, *rest = stat(*arguments, **options)
            return os.stat_result((mode, inode, device + 1, *rest))

        self.patch(os, "stat", on_other_device)

    def test_oldEntries(self):
        """The entries of deleted segments can still be read, as a follower needs them."""
        for _ in range(3):
            self.add_segment()
        shutil.rmtree(self.data)
        self.assertEqual([entry.index for entry in self.log.entries(1, 4, 1 << 20)], [1, 2, 3])

    def test_compaction(self):
        """A segment that the log has deleted is not kept open, since it would keep its space."""
        for _ in range(3):
            self.add_segment()
        first = self.log.needed_files()[0]
        shutil.rmtree(self.data)
        self.log.compact(2)
        self.assertRaises(FileNotFoundError, self.files.open, first, os.O_RDONLY)

    def test_limit(self):
        """
        If only one file may be kept open, only the first of two segments can be read after the data directory is
        deleted.
        """
        self.patch(directory, "KEPT_OPEN_MAX", 1)
        self.add_segment()
        self.add_segment()
        shutil.rmtree(self.data)
        first, second = self.log.needed_files()
        os.close(self.files.open(first, os.O_RDONLY))
        self.assertRaises(FileNotFoundError, self.files.open, second, os.O_RDONLY)

    def test_vote(self):
        """
        After the data directory is deleted, the term and vote can still be stored and loaded, but their file is not
        created again at its path.
        """
        stable = StableStore(str(self.raft / "vote"), files=self.files)
        stable.store(1, "a")
        shutil.rmtree(self.data)
        self.successResultOf(self.add_segment())
        stable.store(2, "b")
        self.assertEqual((stable.load(), (self.raft / "vote").exists()), ((2, "b"), False))

    def vote_and_move(self):
        """Store a vote and an entry, and move the directory. Return the store of the vote, and the new path."""
        stable = StableStore(str(self.raft / "vote"), files=self.files)
        stable.store(2, "a")
        self.add_entry()
        return stable, self.raft.rename(self.data / "raft.old")

    def add_entry(self):
        """Append an entry that is too small to need a segment of its own."""
        self.log.append([Entry(index=self.log.last + 1, term=1, data=b"")])
        return self.log.sync()

    def votes(self):
        return sorted(path.name for path in self.raft.glob("vote*"))

    def test_deletionOutside(self):
        """
        After the Raft directory is moved, deleting a file outside it deletes the file at the given path, not the one of
        that name beside the moved directory.
        """
        (self.data / "deeper").mkdir()
        paths = self.data / "file", self.data / "deeper/file"
        for path in paths:
            path.touch()
        self.raft.rename(self.data / "deeper/raft")
        self.files.unlink(str(paths[0]))
        self.assertEqual([path.exists() for path in paths], [False, True])

    def test_released(self):
        """
        After the Raft directory is moved, its old path still works through L{OpenDirectory} until C{release} is called.
        """
        self.raft.rename(self.data / "raft.old")
        self.assertTrue(self.files.is_directory(str(self.raft)))
        self.files.release()
        self.assertRaises(FileNotFoundError, self.files.list, str(self.raft))

    def test_copyOfUnopenedVote(self):
        """
        If the Raft directory is replaced by a copy, the next write renames the copy's vote file to C{vote.stale}, even
        if the original vote file was never opened.
        """
        (self.raft / "vote").touch()
        shutil.copytree(self.raft.rename(self.data / "raft.old"), self.raft)
        self.successResultOf(self.add_entry())
        self.assertEqual(self.votes(), ["vote.stale"])

    def test_newVote(self):
        """
        If the Raft directory is deleted and created again with a vote file, that file is not renamed, provided that no
        earlier vote file is open.
        """
        shutil.rmtree(self.raft)
        self.raft.mkdir()
        (self.raft / "vote").touch()
        self.files.sync_directory(str(self.raft))
        self.assertEqual(self.votes(), ["vote"])

    def test_voteAfterCopy(self):
        """
        If the Raft directory is moved and a copy takes its place, a new vote is stored in the moved original, and the
        copy's vote file is renamed to C{vote.stale}.
        """
        stable, moved = self.vote_and_move()
        shutil.copytree(moved, self.raft)
        stable.store(7, "b")
        self.assertEqual((self.votes(), StableStore(str(moved / "vote")).load()), (["vote.stale"], (7, "b")))

    def test_entryAfterCopy(self):
        """
        If a copy takes the place of the moved Raft directory, even after further writes, the next append renames the
        copy's vote file to C{vote.stale}, without starting a new segment.
        """
        _, moved = self.vote_and_move()
        self.add_entry()
        shutil.copytree(moved, self.raft)
        self.successResultOf(self.add_entry())
        self.assertEqual((self.votes(), len(self.log.needed_files())), (["vote.stale"], 1))

    def test_copyOfDeleted(self):
        """
        If a copy takes the place of the Raft directory and the original is deleted, the next append renames the copy's
        vote file to C{vote.stale}.
        """
        _, moved = self.vote_and_move()
        shutil.copytree(moved, self.raft)
        shutil.rmtree(moved)
        self.successResultOf(self.add_entry())
        self.assertEqual(self.votes(), ["vote.stale"])

    def test_secondCopy(self):
        """
        If the Raft directory is replaced by a copy twice, both vote files are kept, as C{vote.stale} and
        C{vote.stale.stale}.
        """
        _, moved = self.vote_and_move()
        for _ in range(2):
            shutil.copytree(moved, self.raft, dirs_exist_ok=True)
            self.add_entry()
        self.assertEqual(self.votes(), ["vote.stale", "vote.stale.stale"])

    def test_readOnlyCopy(self):
        """
        If a copy has taken the Raft directory's place and its vote file cannot be renamed, storing a vote raises
        L{DiskFailed}.
        """
        stable, moved = self.vote_and_move()
        shutil.copytree(moved, self.raft)

        def refuse(files, old, new):
            raise OSError(errno.EROFS, "Read-only file system")

        self.patch(Files, "rename", refuse)
        self.assertRaises(DiskFailed, stable.store, 7, "b")

    def test_sameFilesInNewDirectory(self):
        """The vote stays if the files themselves were moved into a new directory at the path."""
        stable, moved = self.vote_and_move()
        self.raft.mkdir()
        for path in list(moved.iterdir()):
            path.rename(self.raft / path.name)
        stable.store(7, "b")
        self.assertEqual(StableStore(str(self.raft / "vote")).load(), (7, "b"))

    def test_voteReplacedInPlace(self):
        """If only the vote file is replaced by a copy, the copy gets the next vote, and is not renamed."""
        vote = self.raft / "vote"
        stable = StableStore(str(vote), files=self.files)
        stable.store(2, "a")
        shutil.copy(vote.rename(self.data / "vote.old"), vote)
        stable.store(7, "b")
        self.assertEqual((self.votes(), StableStore(str(vote)).load()), (["vote"], (7, "b")))

    def test_noDescriptor(self):
        """A directory does not count as missing because the process has no file descriptor left."""

        def refuse(files, path, flags):
            raise OSError(errno.EMFILE, "Too many open files")

        self.patch(Files, "open", refuse)
        self.assertTrue(self.files.is_directory(str(self.raft / "snapshots")))

    def test_mountedSnapshots(self):
        """A snapshot is stored if the directory of the snapshots is on a file system of its own."""
        mount_point, stat = str(self.raft / "snapshots"), os.stat

        def with_mount_point(path, **options):
            mode, inode, device, *rest = status = stat(path, **options)
            is_mounted = str(path).startswith((mount_point, os.path.realpath(mount_point)))
            return os.stat_result((mode, inode, device + 1, *rest)) if is_mounted else status

        self.patch(os, "stat", with_mount_point)
        snapshots = SnapshotStore(mount_point, Inline(), files=self.files)
        self.successResultOf(snapshots.create(1, 1, Configuration(), 1).finish())
        self.assertEqual([meta.index for meta in snapshots.list()], [1])

    def test_otherFileSystem(self):
        """
        After the data directory's file system is unmounted, writes of the log, of snapshots and of other files fail,
        and none of them creates the directory again.
        """
        files = OwnDirectory(str(self.data))
        snapshots = SnapshotStore(str(self.raft / "snapshots"), Inline(), files=self.files)
        self.unmount()
        self.assertIn("another file system", str(self.failureResultOf(self.add_segment(), DiskFull).value))
        self.failureResultOf(snapshots.create(1, 1, Configuration(), 1).finish(), DiskFull)
        self.failureResultOf(FileWriter(files=files).write({self.data / "services/web": Content(b"")}), WriteFailed)
        self.assertRaises(DiskFull, FilesInDirectory(str(self.data), files).write, "protection", b"")
        self.assertFalse(self.data.exists())

    def test_denied(self):
        """If the agent may not make the directory, writes are refused until an operator has made it."""
        self.add_segment()
        shutil.rmtree(self.data)
        make_directory = Files.make_directory

        def deny_data_directory(files, path):
            if path == str(self.data):
                raise PermissionError(errno.EACCES, "Permission denied")
            make_directory(files, path)

        self.patch(Files, "make_directory", deny_data_directory)
        self.assertIn(
            f"{self.data}: a directory is missing", str(self.failureResultOf(self.add_segment(), DiskFull).value)
        )
        self.data.mkdir()
        self.assertEqual(self.successResultOf(self.add_segment()), 2)

    def test_noRoomForDirectory(self):
        """If the disk has no room for a deleted directory, the error does not tell the operator to create it."""
        shutil.rmtree(self.data)

        def refuse(files, path):
            raise OSError(errno.ENOSPC, "No space left on device")

        self.patch(Files, "make_directory", refuse)
        message = str(self.failureResultOf(self.add_segment(), DiskFull).value)
        self.assertIn(DiskFull.text, message)
        self.assertNotIn("Create it", message)

    def test_madeByOtherThread(self):
        """A write succeeds if another thread makes the deleted directory just before this write tries to."""
        shutil.rmtree(self.data)
        make_directory = Files.make_directory

        def come_second(files, path):
            os.mkdir(path)
            make_directory(files, path)

        self.patch(Files, "make_directory", come_second)
        self.assertEqual(self.successResultOf(self.add_segment()), 1)

    def test_relativePath(self):
        """A file with a relative path is written even if all directories in that path are missing."""
        with chdir(self.data):
            self.successResultOf(FileWriter().write({Path("new/services/web"): Content(b"text")}))
        self.assertEqual((self.data / "new/services/web").read_bytes(), b"text")

    def test_deletedDuringWrite(self):
        """A deletion while a segment is created refuses only that write."""
        deletion = self.patch(self.files, "sync", lambda descriptor: shutil.rmtree(self.data))
        self.failureResultOf(self.add_segment(), DiskFull)
        deletion.restore()
        self.assertEqual(self.successResultOf(self.add_segment()), 1)

    def test_symbolicLink(self):
        """If the data directory is a symbolic link, its target is made again."""
        link = self.data.with_name("link")
        link.symlink_to(self.data)
        files = OwnDirectory(str(link))
        shutil.rmtree(self.data)
        make_missing(files, str(link / "raft"))
        self.assertTrue(self.raft.is_dir())
