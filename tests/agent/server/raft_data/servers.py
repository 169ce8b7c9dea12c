"""Raft servers with data directories on the real disk, and what a start makes of such a directory."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from random import Random
from uuid import UUID

from twisted.internet.defer import succeed
from twisted.internet.task import Clock

from simulation.network import Network, Transport
from tests.agent.server.plugin_backend import Plugin
from tests.raft.runner.host import TIMING, WordMachine
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.server.backends import Backend, OpenBackend
from txconsul.agent.server.peers_file import find_peers_file
from txconsul.agent.server.raft_data.recorder import ProgressRecorder
from txconsul.raft.runner import Consensus, SnapshotPolicy
from txconsul.raft.runner.startup import read_log_and_configuration
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration, EntryType, Server
from txconsul.storage.directory import DataDirectory, load_node_id, store_node_id
from txconsul.storage.disk_thread import Inline
from txconsul.storage.group_id import encode_group_id
from txconsul.storage.segment_backend import SegmentBackend
from txconsul.testing.clock import SimulatedClock

#: The log of a test fits into one segment of the first, and needs several of the second.
ONE_SEGMENT, MANY_SEGMENTS = (Backend(SegmentBackend("wal"), {"segment_bytes": size}) for size in ("40000", "6000"))
PLUGIN = Backend(Plugin("one"), {})


@contextmanager
def accepted(path: Path, backend: Backend, configured_id: str = "") -> Iterator[tuple[str, OpenBackend]]:
    """Open the stores as a start does, and yield them with the server's ID."""
    directory = DataDirectory(path)
    directory.open()
    try:
        stored_id = load_node_id(directory.node_id)
        stores = OpenBackend(directory, backend, Clock(), lambda name: Inline())
        try:
            stores.accept(configured_id or stored_id, stored_id)
            yield configured_id or stored_id, stores
        finally:
            stores.close()
    finally:
        directory.close()


def start(path: Path, backend: Backend) -> tuple[list[bytes], bool]:
    """Return the words in snapshot and log that a start would use, and whether the server is in its group."""
    with accepted(path, backend) as (id, stores):
        meta, words = next(iter(stores.snapshots.list()), SnapshotMeta()), []
        if meta.index:
            with stores.snapshots.open(meta.id)[1] as state:
                words = state.read().split()
        log, group = read_log_and_configuration(stores.log, meta)
        entries = [stores.log.entry(index) for index in range(meta.index + 1, log.last + 1)]
        words += [entry.data for entry in entries if entry.type == EntryType.COMMAND]
        return words, any(server.id == id for server in group.servers)


def contents(path: Path) -> dict[str, bytes | None]:
    """Return all files and folders of a data directory, but for its lock."""
    found = (one for one in path.rglob("*") if one.name != "lock")
    return {str(one.relative_to(path)): one.read_bytes() if one.is_file() else None for one in found}


def snapshots(path: Path) -> list[Path]:
    """Return the folders of the snapshots, the newest first."""
    return sorted(path.glob("raft/snapshots/*[0-9]"), key=lambda one: [*map(int, one.name.split("-"))], reverse=True)


def like_former_release(path: Path) -> None:
    """Delete the files that 0.3.0 does not write."""
    for one in [*path.glob("raft-progress"), *path.glob("raft/snapshots/*/last-entry"), *path.rglob("group-id")]:
        one.unlink()


class Group:
    """
    Servers that run only within L{running}.

    @ivar words: the acknowledged writes.
    """

    def __init__(self, root: Path, size: int, backend: Backend, *, ids_of: str = "", has_id: bool = False) -> None:
        """
        Make a group of servers with their data below a folder.

        @param root: its name is in each word, and decides the IDs unless C{ids_of} is the name of another one.
        @param has_id: whether the group has an ID, as it has unless a server runs Consul.
        """
        self.root, self.backend = root, backend
        self.group_id = f"id-of-{root.name}" if has_id else ""
        self.ids = [str(UUID(int=Random(f"{ids_of or root.name} {n}").getrandbits(128))) for n in range(size)]
        self.paths = [root / str(n) for n in range(size)]
        self.words: list[bytes] = []
        self.clock = SimulatedClock()
        self.servers: list[Consensus] = []
        self._founders = self.ids[:]
        for id, path in zip(self.ids, self.paths, strict=True):
            path.mkdir(parents=True)
            store_node_id(path / "node-id", id)

    @contextmanager
    def running(self, *, killed: bool = False) -> Iterator[Consensus]:
        """Start the servers, and yield the leader. If they are C{killed}, they write nothing at their end."""
        network = Network(self.clock, Random(1), lambda line: None)
        first = Configuration(servers=tuple(Server(id=id, address=f"{id}:8300") for id in self._founders))
        opened = [accepted(path, self.backend) for path in self.paths]
        self.servers, recorders = [], []
        for path, (id, stores) in zip(self.paths, [one.__enter__() for one in opened], strict=True):
            server = network.servers[id] = Consensus(
                id,
                log_store=stores.log,
                stable_store=stores.stable,
                snapshot_store=stores.snapshots,
                machine=WordMachine(),
                transport=Transport(network, id),
                clock=self.clock,
                rng=Random(id),
                timing=TIMING,
                policy=SnapshotPolicy(trailing=8),
            )
            if self.group_id:
                server.group_id = self.group_id
                (path / "raft/group-id").write_bytes(encode_group_id(self.group_id))
            self.servers.append(server)
            recorders.append(ProgressRecorder(path, server, stores.log, AgentWarnings(), self.clock, Inline()))
            recorders[-1].startService()
            server.start(first if id in self._founders else None, find_peers_file(path / "raft"))
        self.clock.advance(1.5)
        yield next(server for server in self.servers if server.is_leader)
        for path, server, recorder, one in zip(self.paths, self.servers, recorders, opened, strict=True):
            progress = (path / "raft-progress").read_bytes() if killed else b""
            server.stop()
            recorder.stopService()
            if killed:
                (path / "raft-progress").write_bytes(progress)
            one.__exit__(None, None, None)

    def run(self, writes: int, *, snapshot_after: int = 0, killed: bool = False) -> None:
        """Start the servers, write words, and stop them."""
        with self.running(killed=killed) as leader:
            for number in range(1, writes + 1):
                self.words.append(f"{self.root.name}-{len(self.words)}".encode().ljust(150, b"."))
                leader.propose(self.words[-1])
                self.clock.advance(0.1)
                if number == snapshot_after:
                    for server in self.servers:
                        server.snapshot()
                    self.clock.advance(0.1)

    def restore(self, word: bytes) -> None:
        """Start the servers, restore an archive with one word, and stop them."""
        with self.running() as leader:
            leader.restore(lambda: succeed((SnapshotMeta(index=100, size=len(word) + 1), BytesIO(word + b"\n"))))
            self.clock.advance(1)
        self.words = [word]

    def replace_oldest(self) -> None:
        """Add a new server. Then remove the oldest one, which does not run again."""
        id = str(UUID(int=UUID(self.ids[-1]).int + 1))
        self.ids.append(id)
        self.paths.append(self.root / id)
        self.paths[-1].mkdir()
        store_node_id(self.paths[-1] / "node-id", id)
        with self.running() as leader:
            leader.add_voter(id, f"{id}:8300")
            self.clock.advance(2)
            leader.remove(self.ids[0])
            self.clock.advance(2)
        del self.ids[0], self.paths[0]

    def copy(self, name: str, server: int = 0) -> Path:
        """Return a new copy of a server's data directory."""
        shutil.rmtree(self.root / name, ignore_errors=True)
        return shutil.copytree(self.paths[server], self.root / name)


def crash_during_restore(group: Group) -> list[bytes]:
    """Leave a single server with a restored snapshot and its earlier log. Return the data before the restore."""
    group.run(20, snapshot_after=15)
    words, before = group.words, group.copy("before")
    group.restore(b"restored")
    path = group.paths[0]
    newest = snapshots(path)[0]
    shutil.copytree(newest, before / "raft/snapshots" / newest.name)
    for vote in path.rglob("vote"):
        shutil.copy(vote, before / vote.relative_to(path))
    shutil.rmtree(path)
    before.rename(path)
    return words
