"""
A gossip pool on loopback: the time until every member knows all others, and the CPU use of an idle member.

    python -m benchmarks.gossip_loopback [--members 100] [--processes 4] [--seconds 60] [--encrypt] [--profile FILE]

Each process runs several members, with the timing of a LAN. All join the first member at the same moment.
"""

from __future__ import annotations

import argparse
import sys
import time
from cProfile import Profile
from typing import Any

from benchmarks.agents import Worker

#: The time after the join until a pool counts as idle.
SETTLING_SECONDS = 15.0
KEY = bytes(range(32))


def serve(first: int, count: int, total: int, encrypt: bool, profile: str | None) -> None:
    """The main function of a worker process. Its commands are C{join HOST PORT}, C{idle} and C{end}."""
    from twisted.internet import reactor as installed
    from twisted.internet.stdio import StandardIO
    from twisted.protocols.basic import LineReceiver

    from txconsul.gossip.pool import GossipPool
    from txconsul.net.direct import DirectNetwork
    from txconsul.serf.messages import Status
    from txconsul.serf.outputs import EventKind
    from txconsul.serf.settings import Settings
    from txconsul.swim.keyring import Keyring
    from txconsul.swim.timing import LAN

    reactor: Any = installed
    reactor.seconds = time.monotonic
    network = DirectNetwork(reactor)
    ring = [KEY] if encrypt else None
    profiler = Profile() if profile else None
    pools = [
        GossipPool(
            network,
            f"member-{first + number}",
            settings=Settings(timing=LAN),
            tags={"role": "node", "dc": "dc1"},
            keyring=Keyring(ring) if ring else None,
        )
        for number in range(count)
    ]
    waiting, changes = set(pools), 0

    class Commands(LineReceiver):  # type: ignore[misc]
        delimiter = b"\n"

        def lineReceived(self, line: bytes) -> None:
            word, *rest = line.decode().split()
            if word == "join":
                for pool in pools:
                    pool.on_event = lambda event, pool=pool: on_event(pool, event)
                    if pool.address != (rest[0], int(rest[1])):
                        pool.join(rest[0], int(rest[1]))
                    else:
                        on_event(pool)
            elif word == "idle" and profiler is not None:
                profiler.enable()
            elif word == "end":
                if profiler is not None:
                    profiler.disable()
                    profiler.dump_stats(profile)
                print("changes", changes, *sorted(set(map(count_alive, pools))), flush=True)

        def connectionLost(self, reason: Any = None) -> None:
            if reactor.running:
                reactor.stop()

    def count_alive(pool: GossipPool) -> int:
        return sum(1 for member in pool.core.members if member.status is Status.ALIVE)

    def on_event(pool: GossipPool, event: Any = None) -> None:
        nonlocal changes
        if not waiting:
            # The last members are known before their join events are delivered.
            changes += getattr(event, "kind", None) is not EventKind.JOIN
        elif pool in waiting and count_alive(pool) == total:
            waiting.discard(pool)
            if not waiting:
                print("complete", flush=True)

    for pool in pools:
        pool.open()
    StandardIO(Commands())
    print("open", *pools[0].address, flush=True)
    reactor.run()


def measure(members: int, processes: int, seconds: float, options: list[str], profile: str | None) -> None:
    """Start the workers, and print the results."""
    counts = [members // processes + (number < members % processes) for number in range(processes)]
    firsts = [sum(counts[:number]) for number in range(processes)]
    workers = []
    for first, count in zip(firsts, counts, strict=True):
        flags = [*options, *(["--profile", profile] if profile and not first else [])]
        workers.append(Worker("gossip_loopback", "--serve", str(first), str(count), str(members), *flags))
    try:
        addresses = [worker.receive() for worker in workers]
        before, started = [worker.cpu_seconds() for worker in workers], time.monotonic()
        for worker in workers:
            worker.send("join", *addresses[0][1:])
        for worker in workers:
            if worker.receive() != ["complete"]:
                raise SystemExit("a worker sent an unexpected line")
        elapsed = time.monotonic() - started
        cpu = sum(worker.cpu_seconds() for worker in workers) - sum(before)
        print(f"{members} members in {processes} processes: all see all after {elapsed:.2f} s, {cpu:.2f} s of CPU")
        time.sleep(SETTLING_SECONDS)
        for worker in workers:
            worker.send("idle")
        before, started = [worker.cpu_seconds() for worker in workers], time.monotonic()
        time.sleep(seconds)
        after, elapsed = [worker.cpu_seconds() for worker in workers], time.monotonic() - started
        per_member = [(end - start) / elapsed / count for start, end, count in zip(before, after, counts, strict=True)]
        mean = (sum(after) - sum(before)) / elapsed / members
        print(f"idle for {elapsed:.0f} s: {mean:.3%} of a core each, {max(per_member):.3%} in the busiest process")
        print(f"most memory of a process: {max(worker.peak_mb() for worker in workers):.0f} MB")
        for worker in workers:
            worker.send("end")
        reports = [" ".join(worker.receive()) for worker in workers]
        if set(reports) != {f"changes 0 {members}"}:
            raise SystemExit(f"a member was suspected meanwhile: {reports}")
    finally:
        for worker in workers:
            worker.kill()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--members", type=int, default=100)
    parser.add_argument("--processes", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--encrypt", action="store_true", help="encrypt the gossip")
    parser.add_argument("--profile", metavar="FILE", help="profile the first process while it is idle")
    parser.add_argument("--serve", type=int, nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(*options.serve, options.encrypt, options.profile)
        return 0
    flags = ["--encrypt"] if options.encrypt else []
    measure(options.members, options.processes, options.seconds, flags, options.profile)
    return 0


if __name__ == "__main__":
    sys.exit(main())
