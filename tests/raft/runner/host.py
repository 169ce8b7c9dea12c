"""A Raft server for tests: with an in-memory disk, a state machine, and an observer."""

from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import BinaryIO

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure
from zope.interface import implementer

from simulation.network import Network, Transport
from txconsul.errors import Conflict, Corrupt, DiskFailed
from txconsul.interfaces import ISnapshotStore, IStateMachine
from txconsul.raft.messages import Role
from txconsul.raft.runner import Consensus, Observer
from txconsul.raft.runner.snapshots import SnapshotPolicy
from txconsul.raft.runner.startup import Recovery
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import Configuration, Entry, Server
from txconsul.storage.disk_thread import Worker
from txconsul.storage.memory import MemoryDisk, MemoryLogStore, MemorySnapshotStore, MemoryStableStore
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.testing.clock import SimulatedClock

TIMING = Timing(heartbeat=0.3, election=0.3, lease=0.15, commit=0.03, retry=0.1, snapshot=0.4)


@implementer(IStateMachine)
class WordMachine:
    """Stores the words that it applies. C{no} is refused, C{boom} raises an exception."""

    def __init__(self) -> None:
        self.words: list[bytes] = []
        self.records: list[object] = []
        self.batches: list[int] = []

    def apply(self, index: int, data: bytes, record: object) -> object:
        """See L{IStateMachine.apply}."""
        if data == b"boom":
            raise ValueError("boom")
        if data == b"no":
            return Conflict("no")
        self.words.append(data)
        self.records.append(record)
        return len(self.words)

    def apply_piece(self, index: int, term: int, data: bytes, extensions: bytes) -> object:
        """See L{IStateMachine.apply_piece}: commands are never split here."""
        return None

    def applied(self, index: int) -> None:
        """See L{IStateMachine.applied}."""
        self.batches.append(index)

    def freeze(self) -> Iterator[bytes]:
        """See L{IStateMachine.freeze}."""
        return iter([word + b"\n" for word in self.words])

    def restore(self, stream: BinaryIO) -> Iterator[float]:
        """See L{IStateMachine.restore}."""
        words = []
        for line in stream:
            if line == b"bad\n":
                raise Corrupt("bad archive")
            words.append(line[:-1])
            yield 0.5
        yield 1.0
        self.words = words


class CountingLog(MemoryLogStore):
    """Counts writes and syncs."""

    def __init__(self, disk: MemoryDisk) -> None:
        super().__init__(disk)
        self.appends: list[int] = []
        self.syncs = 0

    def append(self, entries: Sequence[Entry]) -> None:
        """See L{ILogStore.append}."""
        super().append(entries)
        self.appends.append(len(entries))

    def sync(self) -> Deferred[int]:
        """See L{ILogStore.sync}."""
        self.syncs += 1
        return super().sync()


class Watcher(Observer):
    """Records its calls."""

    def __init__(self) -> None:
        self.roles: list[Role] = []
        self.leaders: list[str] = []
        self.failures: list[Failure] = []

    def role_changed(self, role: Role, term: int) -> None:
        """See L{Observer}."""
        self.roles.append(role)

    def leader_changed(self, leader: str, address: str) -> None:
        """See L{Observer}."""
        self.leaders.append(leader)

    def consensus_failed(self, reason: Failure) -> None:
        """See L{Observer}."""
        self.failures.append(reason)


class Wish:
    """A recovery configuration with some servers."""

    def __init__(self, *ids: str) -> None:
        self.wanted = Configuration(servers=tuple(Server(id=id, address=f"{id}:8300") for id in ids))
        self.latest: list[str] = []
        self.uses = 0
        self.failing = False

    def configuration(self, latest: Configuration) -> Configuration:
        """Return the new configuration."""
        self.latest = [server.id for server in latest.servers]
        return self.wanted

    def used(self) -> None:
        """Count the calls."""
        if self.failing:
            raise DiskFailed
        self.uses += 1


class Host:
    """A server and its environment."""

    def __init__(self, clock: SimulatedClock, network: Network, id: str, trailing: int = 2) -> None:
        self.id = id
        self.clock = clock
        self.network = network
        self.trailing = trailing
        self.disk = MemoryDisk(clock, lambda: 0.001)
        self.release: type[WordMachine] = WordMachine
        self.machine = WordMachine()
        self.log: CountingLog
        self.watcher = Watcher()
        self.vote_worker: Worker | None = None
        self.snapshot_store: Callable[[], ISnapshotStore] = lambda: MemorySnapshotStore(self.disk)
        self.consensus: Consensus

    def start(self, *servers: str, recovery: Recovery | None = None) -> Deferred[None]:
        """Start or restart with the content of the disk."""
        self.machine = self.release()
        self.log = CountingLog(self.disk)
        self.watcher = Watcher()
        self.consensus = Consensus(
            self.id,
            log_store=self.log,
            stable_store=MemoryStableStore(self.disk),
            snapshot_store=self.snapshot_store(),
            machine=self.machine,
            transport=Transport(self.network, self.id),
            clock=self.clock,
            rng=Random(f"{self.id} 1"),
            timing=TIMING,
            policy=SnapshotPolicy(threshold=20, interval=1.0, trailing=self.trailing),
            slices=TimeSlicer(self.clock, 0.0, 0.001),
            vote_worker=self.vote_worker,
        )
        self.consensus.observe(self.watcher)
        self.network.servers[self.id] = self.consensus
        first = Configuration(servers=tuple(Server(id=id, address=f"{id}:8300") for id in servers))
        return self.consensus.start(first if servers else None, recovery)

    def crash(self) -> None:
        """Lose all data that was not synced."""
        del self.network.servers[self.id]
        self.disk.crash()
        self.consensus.stop()
