"""Servers whose data directories are deleted or moved while they run, and their later starts."""

import os
import shutil
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.raft_data.servers import MANY_SEGMENTS, Group, accepted, start
from txconsul.errors import Corrupt


@slow
class LostDirectoryTests(SynchronousTestCase):
    def group(self, size):
        group = Group(Path(self.mktemp()).absolute(), size, MANY_SEGMENTS)
        group.run(20, snapshot_after=5)
        return group

    def write(self, group, count):
        """Write words, each of which must be acknowledged. Forty fill more than one segment."""
        for _ in range(count):
            group.words.append(f"word-{len(group.words)}".encode().ljust(150, b"."))
            written = next(server for server in group.servers if server.is_leader).propose(group.words[-1])
            group.clock.advance(0.1)
            self.successResultOf(written)

    def save(self, group):
        saving = [server.snapshot() for server in group.servers]
        group.clock.advance(0.1)
        for saved in saving:
            self.successResultOf(saved)

    def elect(self, group):
        leader = next(server for server in group.servers if server.is_leader)
        term, transfer = leader.term, leader.transfer_leadership()
        group.clock.advance(1)
        self.successResultOf(transfer)
        self.assertGreater(min(server.stored_vote[0] for server in group.servers), term)

    def go_on(self, group, steps):
        """Carry out the named steps, and one more write."""
        actions = {"segments": lambda group: self.write(group, 40), "snapshot": self.save, "election": self.elect}
        for name in steps.split():
            actions[name](group)
        self.write(group, 1)

    def test_deleted(self):
        """
        Servers whose data directories are deleted keep acknowledging writes. Whatever they have stored since, a later
        start is refused as corrupt, even with a configured ID.
        """
        for size, steps in (
            (1, "segments"),
            (1, "snapshot"),
            (1, "segments snapshot segments"),
            (3, "election snapshot"),
            (3, "segments snapshot election segments"),
        ):
            group = self.group(size)
            with group.running():
                for path in group.paths:
                    shutil.rmtree(path)
                self.go_on(group, steps)
            for id, path in zip(group.ids, group.paths, strict=True):
                (path / "raft-progress").unlink()
                with self.assertRaises(Corrupt, msg=steps), accepted(path, MANY_SEGMENTS, id):
                    pass

    def test_replacedByCopy(self):
        """A start refuses a copy that has taken the place of C{raft/}, and has all writes with the original."""
        group = self.group(1)
        path = group.paths[0]
        with group.running(killed=True):
            shutil.copytree((path / "raft").rename(path / "raft.old"), path / "raft")
            self.write(group, 1)
        self.assertIn("raft/vote", str(self.assertRaises(Corrupt, start, path, MANY_SEGMENTS)))
        (path / "raft").rename(path / "raft.copy")
        (path / "raft.old").rename(path / "raft")
        self.assertEqual(start(path, MANY_SEGMENTS), (group.words, True))

    def test_moved(self):
        """A moved directory gets all later changes, and nothing is made at its former path."""
        for size, steps in ((1, "segments snapshot segments snapshot segments"), (3, "segments snapshot election")):
            group = self.group(size)
            with group.running():
                for path in group.paths:
                    path.rename(f"{path}.moved")
                self.go_on(group, steps)
            for path in group.paths:
                self.assertFalse(path.exists())
                os.rename(f"{path}.moved", path)
                self.assertEqual(start(path, MANY_SEGMENTS), (group.words, True))
