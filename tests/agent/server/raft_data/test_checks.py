"""Starts after a crash, with another ID, and with files that only a checksum shows to be foreign."""

import json
import shutil
from itertools import product
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.raft_data.servers import (
    MANY_SEGMENTS,
    ONE_SEGMENT,
    PLUGIN,
    Group,
    accepted,
    contents,
    crash_during_restore,
    like_former_release,
    snapshots,
    start,
)
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.server.backends import Backend
from txconsul.agent.server.raft_data.recorder import WRITE_SECONDS, ProgressRecorder
from txconsul.errors import TxconsulError
from txconsul.storage.disk_thread import Inline

NEW_ID = "5b1f6c0e-7d52-4a3b-9c41-0e8f2a6d7b90"


class GroupTestCase(SynchronousTestCase):
    def group(self, name: str = "own", size: int = 1, backend: Backend = ONE_SEGMENT, **options) -> Group:
        return Group(Path(self.mktemp()).absolute() / name, size, backend, **options)

    def add_snapshot(self, source: Path, path: Path) -> Path:
        newest = snapshots(source)[0]
        return shutil.copytree(newest, path / "raft/snapshots" / newest.name)

    def assert_refused(self, path: Path, *texts: str) -> None:
        before = contents(path)
        error = str(self.assertRaises(TxconsulError, start, path, ONE_SEGMENT))
        for text in texts:
            self.assertIn(text, error)
        self.assertEqual(contents(path), before)

    def write_peers(self, path: Path, id: str) -> None:
        (path / "raft/peers.json").write_text(json.dumps([{"id": id, "address": "a:8300"}]))


@slow
class CrashTests(GroupTestCase):
    """The snapshot is durable, and the log was not erased yet."""

    def crashed_during_restore(self, backend: Backend) -> tuple[Group, list[bytes]]:
        group = self.group(backend=backend)
        return group, crash_during_restore(group)

    def test_restore(self) -> None:
        """
        After a crash during a restore, the server starts with the restored snapshot and sets its old log aside. If the
        copy in C{raft.set-aside*} is renamed back to C{raft} and C{raft-progress} is deleted, the server starts with
        the earlier data.
        """
        for backend in (MANY_SEGMENTS, PLUGIN):
            group, words = self.crashed_during_restore(backend)
            path = group.paths[0]
            for _ in range(2):
                group.run(2, snapshot_after=1)
            self.assertEqual(start(path, backend), (group.words, True))
            (copy,) = path.glob("raft.set-aside*")
            shutil.rmtree(path / "raft")
            (path / "raft-progress").unlink()
            copy.rename(path / "raft")
            self.assertEqual(start(path, backend), (words, True))

    def test_warning(self) -> None:
        """The warning about a Raft log that was set aside lasts until the copy is deleted."""
        group, _ = self.crashed_during_restore(ONE_SEGMENT)
        path, warnings = group.paths[0], AgentWarnings()
        with group.running() as leader:
            recorder = ProgressRecorder(path, leader, leader._log_store, warnings, group.clock, Inline())
            recorder.startService()
            group.clock.advance(WRITE_SECONDS)
            self.assertEqual(warnings.codes, ("raft-log-set-aside",))
            shutil.rmtree(*path.glob("raft.set-aside*"))
            group.clock.advance(WRITE_SECONDS)
            self.assertEqual(warnings.codes, ())

    def test_snapshotTakenOutAgain(self) -> None:
        """
        A start is refused if the restored snapshot is deleted after the old log was set aside. The error names the
        folder with that log.
        """
        group, _ = self.crashed_during_restore(ONE_SEGMENT)
        group.run(1)
        shutil.rmtree(snapshots(group.paths[0])[0])
        self.assert_refused(group.paths[0], "raft.set-aside-")

    def test_leadersSnapshot(self) -> None:
        """
        A follower with an old log and a newer snapshot is refused while its vote file has too low a term. With the
        current vote file, it starts with all data and sets the old log aside.
        """
        group = self.group(size=3)
        group.run(5)
        behind = group.copy("behind")
        group.run(20, snapshot_after=20)
        self.add_snapshot(group.paths[1], behind)
        self.assert_refused(behind, "raft/vote has only reached term")
        shutil.copy(group.paths[0] / "raft/vote", behind / "raft/vote")
        self.assertEqual(start(behind, ONE_SEGMENT), (group.words, True))
        self.assertEqual(len([*behind.glob("raft.set-aside*")]), 1)

    def test_recovery(self) -> None:
        """
        A server with a new ID starts with all data after a recovery by C{peers.json}, also if the recovery crashed
        after writing its snapshot. No log is set aside.
        """
        group = self.group()
        group.run(5, snapshot_after=2)
        path = group.paths[0]
        (path / "node-id").write_text(NEW_ID)
        self.write_peers(path, NEW_ID)
        crashed = group.copy("crashed")
        group.run(0)
        self.add_snapshot(path, crashed)
        for directory in (crashed, path):
            self.assertEqual(start(directory, ONE_SEGMENT), (group.words, True))
            self.assertEqual([*directory.glob("raft.set-aside*")], [])


class ForeignFilesTests(GroupTestCase):
    def test_sameID(self) -> None:
        """
        A snapshot from another cluster is refused even if the server there has the same ID, whether the snapshot ends
        within the log (5 writes) or after it (20). Once the snapshot is deleted, the server starts with its own data.
        """
        for writes, reason in ((5, "ends with another entry"), (20, "the log lacks its entry")):
            own, other = self.group(), self.group("two", ids_of="own")
            own.run(10)
            other.run(writes, snapshot_after=writes)
            folder = self.add_snapshot(other.paths[0], own.paths[0])
            self.assert_refused(own.paths[0], str(folder), reason)
            shutil.rmtree(folder)
            self.assertEqual(start(own.paths[0], ONE_SEGMENT), (own.words, True))

    def test_olderSnapshotWithSameID(self) -> None:
        """A foreign snapshot from 0.3.0 is refused if it would erase applied entries of a later term."""
        own, other = self.group(), self.group("two", ids_of="own")
        own.run(1)
        own.run(10)
        other.run(8, snapshot_after=8)
        like_former_release(other.paths[0])
        self.add_snapshot(other.paths[0], own.paths[0])
        self.assert_refused(own.paths[0], "has the later committed entry")

    def test_logWithSameID(self) -> None:
        """A log file from another cluster is refused even if the server there has the same ID."""
        own, other = self.group(), self.group("two", ids_of="own")
        for group in (own, other):
            group.run(10)
        shutil.copy(other.paths[0] / "raft/000000000001.log", own.paths[0] / "raft")
        self.assert_refused(own.paths[0], "the log is from another cluster")

    def test_peersFile(self) -> None:
        """A C{peers.json} that names no known server is refused, since this server would not be in the new group."""
        group = self.group()
        group.run(1)
        self.write_peers(group.paths[0], NEW_ID)
        self.assert_refused(group.paths[0], "peers.json", group.ids[0])

    def test_olderVote(self) -> None:
        """An older copy of the vote is refused although its term is that of the log, if the server has voted since."""
        group = self.group()
        group.run(1)
        path = group.paths[0]
        older = group.copy("older")
        group.run(0)
        for name in ("raft/vote", "raft/000000000001.log"):
            shutil.copy(older / name, path / name)
        self.assert_refused(path, "the vote is older")

    def test_refusalRepairsNothing(self) -> None:
        """
        A start that is refused for a wrong node ID changes no file. With the right ID, the next start has all data, and
        repairs or removes the damaged files.
        """
        group = self.group()
        group.run(5, snapshot_after=2)
        path = group.paths[0]
        (path / "raft/000000000002.log.new").write_bytes(b"x")
        (path / "raft/newest").write_bytes(b"")
        (snapshots(path)[0] / "state.bin").write_bytes(b"")
        for name, offset in (("raft/vote", 24), ("raft/000000000001.log", 30_000)):
            with (path / name).open("r+b") as file:
                file.seek(offset)
                file.write(b"damage")
        (path / "node-id").write_text(NEW_ID)
        before = contents(path)
        self.assert_refused(path, "node-id", NEW_ID, group.ids[0])
        (path / "node-id").write_text(group.ids[0])
        self.assertEqual(start(path, ONE_SEGMENT), (group.words, True))
        after = contents(path)
        for name in ("vote", "newest", "000000000001.log", "000000000002.log.new"):
            self.assertNotEqual(after.get(f"raft/{name}"), before[f"raft/{name}"])
        self.assertEqual(snapshots(path), [])


class ReplacedServersTests(GroupTestCase):
    """No server of the first group is left, and the files are those that Raft has written."""

    @slow
    def test_restart(self) -> None:
        """After all first servers are replaced, each server restarts from its own data."""
        histories = {
            "no snapshot": lambda group: group.run(5),
            "log continues a snapshot": lambda group: group.run(5, snapshot_after=2),
            "snapshot is sent": lambda group: group.run(20, snapshot_after=20),
            "restore": lambda group: group.restore(b"restored"),
        }
        for size, (name, history) in product((1, 3), histories.items()):
            group = self.group(size=size, backend=MANY_SEGMENTS)
            history(group)
            for _ in range(size):
                group.replace_oldest()
            for snapshot_after in (0, 1):
                group.run(1, snapshot_after=snapshot_after)
                for path in group.paths:
                    self.assertEqual(start(path, MANY_SEGMENTS), (group.words, True), (size, name))
                    like_former_release(former := group.copy("former", group.paths.index(path)))
                    self.assertEqual(start(former, MANY_SEGMENTS), (group.words, True), (size, name))

    @slow
    def test_crashWhileReturning(self) -> None:
        """
        A removed server starts with the snapshot of the servers that replaced it, as after a crash while it was added
        again. The snapshot is refused while it has the file C{last-entry}, which only its writer has.
        """
        group = self.group(size=2)
        group.run(2)
        removed = group.copy("removed")
        for _ in range(2):
            group.replace_oldest()
        group.run(2, snapshot_after=2)
        shutil.copy(group.paths[0] / "raft/vote", removed / "raft/vote")
        folder = self.add_snapshot(group.paths[0], removed)
        self.assert_refused(removed, "its servers are")  # only the server that has written a snapshot has this file
        (folder / "last-entry").unlink()
        self.assertEqual(start(removed, ONE_SEGMENT), (group.words, False))


@slow
class IntendedChangesTests(GroupTestCase):
    def test_configuredID(self) -> None:
        """
        A server accepts a configured node ID that differs from its stored one. The next start without it has all data,
        and the server is a member of its Raft group.
        """
        group = self.group(size=3)
        group.run(1)
        with accepted(group.paths[0], ONE_SEGMENT, NEW_ID):
            pass
        self.assertEqual(start(group.paths[0], ONE_SEGMENT), (group.words, True))

    def test_formerReleaseInBetween(self) -> None:
        """
        A server starts after a former release has left C{raft-progress} as it was, while the log went on, was
        compacted, and was replaced.
        """
        group = self.group(size=3, backend=MANY_SEGMENTS)
        group.run(3)
        path = group.paths[0]
        progress = (path / "raft-progress").read_bytes()
        for work in (lambda: group.run(3), lambda: group.run(20, snapshot_after=20), lambda: group.restore(b"new")):
            work()
            like_former_release(path)
            (path / "raft-progress").write_bytes(progress)
            self.assertEqual(start(path, MANY_SEGMENTS), (group.words, True))

    def test_withoutRaftData(self) -> None:
        """A server that begins anew is not compared with its former data, and does not keep its group's ID."""
        group = self.group(has_id=True)
        group.run(3)
        path = group.paths[0]
        for file in [*path.glob("raft/*.log"), path / "raft/vote", path / "raft/newest"]:
            file.unlink()
        start(path, ONE_SEGMENT)
        self.assertEqual([*path.glob("raft-progress"), *path.glob("raft/group-id")], [])

    def test_groupIDFromSnapshot(self) -> None:
        """A damaged file is written again, so that the server takes no other ID than its snapshot has."""
        group = self.group(has_id=True)
        group.run(3, snapshot_after=2)
        file = group.paths[0] / "raft/group-id"
        content = file.read_bytes()
        file.write_bytes(content.replace(b"own", b"two"))
        self.assertEqual(start(group.paths[0], ONE_SEGMENT), (group.words, True))
        self.assertEqual(file.read_bytes(), content)
