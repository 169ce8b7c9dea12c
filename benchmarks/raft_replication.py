"""
What replication costs: three consensus instances over loopback in one process, their logs on disk.

C{python -m benchmarks.raft_replication [IN_FLIGHT ...]} prints CPU microseconds a committed entry, over all three
servers and their log threads, entries a second, and how many entries an append carried. With C{--profile} also where
the time of the reactor's thread went.
"""

from __future__ import annotations

import cProfile
import pstats
import sys
import tempfile
import time
from pathlib import Path
from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater, react

from benchmarks.raft_propose import NullStateMachine
from txconsul.consensus import Consensus
from txconsul.consensus.snapshots import SnapshotPolicy
from txconsul.net.direct import DirectNetwork
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import Configuration, Server
from txconsul.rpc.dialer import Dialer, Peer, no_tls
from txconsul.rpc.raft.transport import RaftTransport
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.storage.disk_thread import DiskThread
from txconsul.storage.memory import MemoryDisk, MemorySnapshotStore, MemoryStableStore
from txconsul.storage.segments import SegmentLog

ENTRIES = 20_000
#: A write of a small key.
DATA = b"\x02" + bytes(180)


async def start_servers(reactor: Any, directory: Path) -> list[Consensus]:
    """Start three servers with their logs in a directory."""
    network = DirectNetwork(reactor)
    dialer = Dialer(network, no_tls)
    ports, servers = [], []
    for id in "abc":
        port = ServerPort(reactor)
        listening = await network.listen("tcp:0:interface=127.0.0.1", port)
        address = f"127.0.0.1:{listening.getHost().port}"
        ports.append(port)
        servers.append(Server(id=id, address=address))
    instances = []
    for port, server in zip(ports, servers, strict=True):
        transport = RaftTransport(
            server.id,
            server.address,
            dial=lambda address, protocol, _: dialer.dial(Peer(address, address), FirstByte.RAFT, protocol),
            clock=reactor,
            accepts=lambda sender: True,
        )
        port.protocols[FirstByte.RAFT] = transport.factory.buildProtocol
        log_directory = directory / server.id
        log_directory.mkdir()
        disk = MemoryDisk(reactor)
        consensus = Consensus(
            server.id,
            log_store=SegmentLog(str(log_directory), DiskThread(reactor, server.id)),
            stable_store=MemoryStableStore(disk),
            snapshot_store=MemorySnapshotStore(disk),
            machine=NullStateMachine(),
            transport=transport,
            clock=reactor,
            rng=Random(server.id),
            timing=Timing.for_multiplier(1),
            policy=SnapshotPolicy(threshold=1 << 40),
        )
        transport.consensus = consensus
        await consensus.start(Configuration(servers=tuple(servers)))
        instances.append(consensus)
    return instances


def load(leader: Consensus, in_flight: int, count: int) -> Deferred[None]:
    """Keep C{in_flight} proposals in progress, until C{count} are committed."""
    done: Deferred[None] = Deferred()
    left = [count, count]

    def propose() -> None:
        left[0] -= 1
        leader.propose(DATA).addCallbacks(on_commit, done.errback)

    def on_commit(_: object) -> None:
        left[1] -= 1
        if left[0] > 0:
            propose()
        elif not left[1]:
            done.callback(None)

    for _ in range(in_flight):
        propose()
    return done


async def main(reactor: Any, *words: str) -> None:
    reactor.seconds = time.monotonic
    sizes = [int(word) for word in words if word.isdigit()] or [1, 64, 256]
    with tempfile.TemporaryDirectory(dir=".") as directory:
        servers = await start_servers(reactor, Path(directory))
        while not any(server.is_leader for server in servers):
            await deferLater(reactor, 0.05)
        (leader,) = [server for server in servers if server.is_leader]
        await load(leader, 64, 5000)
        for in_flight in sizes:
            count = ENTRIES if in_flight > 1 else ENTRIES // 20
            profile = cProfile.Profile() if "--profile" in words else None
            appends = leader.core._rounds.next  # type: ignore[attr-defined]
            cpu_before, wall = time.process_time(), time.monotonic()
            if profile is not None:
                profile.enable()
            await load(leader, in_flight, count)
            if profile is not None:
                profile.disable()
            cpu, elapsed = time.process_time() - cpu_before, time.monotonic() - wall
            appends = leader.core._rounds.next - appends  # type: ignore[attr-defined]
            print(
                f"{in_flight} in flight: {cpu / count * 1e6:.1f} us CPU an entry,"
                f" {count / elapsed:.0f} entries a second, {2 * count / appends:.1f} entries an append"
            )
            if profile is not None:
                pstats.Stats(profile).sort_stats("tottime").print_stats(35)


if __name__ == "__main__":
    react(main, sys.argv[1:])
