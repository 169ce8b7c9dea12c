"""
A gossip pool on loopback, for L{benchmarks.transports}: the CPU use and memory of an idle member.

Each process runs several members, with the timing of a LAN. All join the first member at the same moment.
"""

import argparse
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.agents import Process, Worker, raise_file_limit
from benchmarks.load import cpu_seconds_since

KEY = bytes(range(32))


class Figures(NamedTuple):
    """
    The results for a pool. CPU use is a share of one core.

    @ivar member_mb: by how much the processes have grown since their ports were opened, for each member.
    @ivar others_cpu: of the other processes that were measured, for each member.
    """

    member_cpu: float
    member_mb: float
    others_cpu: float


def serve(first: int, count: int, total: int, options: argparse.Namespace) -> None:
    """The main function of a worker process. Its commands are C{join HOST PORT} and C{end}."""
    from twisted.internet import reactor as installed
    from twisted.internet.stdio import StandardIO
    from twisted.protocols.basic import LineReceiver

    from txconsul.agent.memory.garbage_collector import GarbageCollector, configure_collector
    from txconsul.gossip.pool import GossipPool
    from txconsul.net.direct import DirectNetwork
    from txconsul.serf.messages import MemberStatus
    from txconsul.serf.outputs import EventKind
    from txconsul.serf.settings import Settings
    from txconsul.swim.keyring import Keyring
    from txconsul.swim.timing import LAN
    from txconsul.system.process.plugin_loading import TRANSPORTS
    from txconsul.testing.contracts.transports import server_context

    reactor: Any = installed
    reactor.seconds = time.monotonic
    name, *words = options.transport.split()
    settings = dict(word.split("=", 1) for word in words)

    def make_network(number: int) -> Any:
        context = server_context(Path(options.certificates), f"member-{number}", "dc1", "lan", "gossip")
        return TRANSPORTS.get(name).network(settings, DirectNetwork(reactor), context)

    ring = [KEY] if options.encrypt else None
    pools = [
        GossipPool(
            make_network(first + number),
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
                        join(pool, rest[0], int(rest[1]))
                    else:
                        on_event(pool)
            elif word == "end":
                print("changes", changes, *sorted(set(map(count_alive, pools))), flush=True)

        def connectionLost(self, reason: Any = None) -> None:
            if reactor.running:
                reactor.stop()

    def join(pool: GossipPool, host: str, port: int) -> None:
        """Try again as C{retry_join} does: with TLS, the first member cannot do all handshakes in time."""
        pool.join(host, port).addErrback(lambda _: reactor.callLater(1.0, join, pool, host, port))

    def count_alive(pool: GossipPool) -> int:
        return sum(1 for member in pool.core.members if member.status is MemberStatus.ALIVE)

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
    configure_collector(GarbageCollector())  # as in an agent
    StandardIO(Commands())
    print("open", *pools[0].address, flush=True)
    reactor.run()


def measure(
    members: int, processes: int, seconds: float, options: list[str], settling_seconds: float, others: Sequence[Process]
) -> Figures:
    """Start the workers, and measure them. @param others: further processes that the pool uses, such as a proxy."""
    counts = [members // processes + (number < members % processes) for number in range(processes)]
    firsts = [sum(counts[:number]) for number in range(processes)]
    workers, addresses = [], []
    certificates = tempfile.TemporaryDirectory(prefix="txconsul-bench-")
    raise_file_limit()
    try:
        for first, count in zip(firsts, counts, strict=True):  # one after the other: the first creates the CA
            flags = [*options, "--certificates", certificates.name]
            workers.append(Worker("gossip_loopback", "--serve", str(first), str(count), str(members), *flags))
            addresses.append(workers[-1].receive())
        start_mb = sum(worker.resident_mb() for worker in workers)
        for worker in workers:
            worker.send("join", *addresses[0][1:])
        for worker in workers:
            if worker.receive() != ["complete"]:
                raise SystemExit("a worker sent an unexpected line")
        time.sleep(settling_seconds)
        measured = [*workers, *others]
        before, started = [process.cpu_seconds() for process in measured], time.monotonic()
        time.sleep(seconds)
        shares = [cpu / (time.monotonic() - started) for cpu in cpu_seconds_since(measured, before)]
        figures = Figures(
            sum(shares[:processes]) / members,
            (sum(worker.resident_mb() for worker in workers) - start_mb) / members,
            sum(shares[processes:]) / members,
        )
        for worker in workers:
            worker.send("end")
        reports = [" ".join(worker.receive()) for worker in workers]
        if set(reports) != {f"changes 0 {members}"}:
            raise SystemExit(f"a member was suspected meanwhile: {reports}")
        return figures
    finally:
        for worker in workers:
            worker.kill()
        certificates.cleanup()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="A worker process of benchmarks.transports.")
    parser.add_argument("--encrypt", action="store_true", help="encrypt the gossip")
    parser.add_argument("--transport", required=True, help="as in transports.lan")
    parser.add_argument("--certificates", required=True)
    parser.add_argument("--serve", type=int, nargs=3, required=True)
    arguments = parser.parse_args()
    serve(*arguments.serve, arguments)
