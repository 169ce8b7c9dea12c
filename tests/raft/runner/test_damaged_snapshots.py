"""A server whose newest snapshot is damaged while it runs writes a new one."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from twisted.logger import formatEvent
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests import slow
from tests.raft.runner.host import Host
from txconsul.raft.runner.snapshot_transfer import SnapshotTransfer
from txconsul.storage.disk_thread import Inline
from txconsul.storage.snapshots import SnapshotStore
from txconsul.testing.clock import SimulatedClock

WORDS = [b"word%d" % number for number in range(30)]


def _rewrite(name: str, change: Callable[[bytes], bytes]) -> Callable[[Path], object]:
    return lambda snapshot: (snapshot / name).write_bytes(change((snapshot / name).read_bytes()))


def _unreadable(snapshot: Path) -> None:
    (snapshot / "state.bin").unlink()
    (snapshot / "state.bin").mkdir()


DAMAGES: dict[str, Callable[[Path], object]] = {
    "changed": _rewrite("state.bin", lambda data: data.replace(b"word7", b"worm7")),
    "cut short": _rewrite("state.bin", lambda data: data[:-6]),
    "emptied": _rewrite("state.bin", lambda data: b""),
    "extended": _rewrite("state.bin", lambda data: data + b"more\n"),
    "changed metadata": _rewrite("meta.json", lambda data: data[1:]),
    "missing state": lambda snapshot: (snapshot / "state.bin").unlink(),
    "missing metadata": lambda snapshot: (snapshot / "meta.json").unlink(),
    "missing": shutil.rmtree,
    "all missing": lambda snapshot: shutil.rmtree(snapshot.parent),
    "unreadable": _unreadable,
}


@slow
class DamagedSnapshotTests(SynchronousTestCase):
    """A leader with snapshots in files, and a log that no longer has its first entries."""

    def setUp(self) -> None:
        self.events = []
        self.patch(SnapshotTransfer, "log", type(SnapshotTransfer.log)(observer=self.events.append))

    def leaders(self) -> Iterator[Host]:
        """Yield a leader for each kind of damage. Afterwards it must have logged that once, and survive a restart."""
        for name, damage in DAMAGES.items():
            self.clock = SimulatedClock()
            leader = Host(self.clock, Network(self.clock, Random(1), lambda line: None), "a")
            directory = Path(self.mktemp())
            directory.mkdir()
            leader.snapshot_store = lambda directory=directory: SnapshotStore(str(directory), Inline())
            leader.start("a")
            self.clock.advance(0.1)
            for word in WORDS:
                leader.consensus.propose(word)
            self.clock.advance(3.0)
            (snapshot,) = directory.iterdir()
            damage(snapshot)
            self.events.clear()

            yield leader

            logged = [text for text in map(formatEvent, self.events) if text.startswith("Writing a new snapshot")]
            self.assertEqual(len(logged), 1, name)
            self.assertIn(f"{snapshot.name} is damaged", logged[0])
            self.assertEqual((leader.watcher.failures, snapshot.exists()), ([], False), name)
            leader.crash()
            leader.start()
            self.clock.advance(0.1)
            self.assertEqual(leader.machine.words, WORDS, name)

    def test_newServer(self) -> None:
        """A server that joins gets the complete state, whichever way the leader's newest snapshot is damaged."""
        for leader in self.leaders():
            new = Host(self.clock, leader.network, "b")
            new.start()
            leader.consensus.add_nonvoter("b", "b:8300")
            self.clock.advance(1.0)
            self.assertEqual(new.machine.words, WORDS)
            self.assertEqual(len(new.disk.snapshots), 1)

    def test_archive(self) -> None:
        """The first request for an archive gets the state, although nothing was written since the damaged snapshot."""
        for leader in self.leaders():
            opening = leader.consensus.open_snapshot()
            self.clock.advance(0.5)
            with self.successResultOf(opening)[1] as stream:
                self.assertEqual(stream.read().split(), WORDS)
