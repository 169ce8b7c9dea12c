"""
What the mesh costs a Twisted client and server: with mesh: endpoints, two built-in proxies, and two Envoys.

    python -m benchmarks.native [--seconds 4]

One client sends AMP requests one after the other: over one connection, and then each over a new one. The cluster has
TLS and ACLs. Latency is the median. CPU time is that of client, server, proxies and client agent; memory is the
resident memory of the same without the agent. After the row for plain TCP, the figures are those beyond it.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import time
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import clientFromString, connectProtocol, serverFromString
from twisted.internet.error import ConnectError, ConnectionClosed
from twisted.internet.protocol import Factory
from twisted.internet.task import deferLater, react
from twisted.protocols import amp

WAYS = ("plain TCP", "endpoints", "built-in proxies", "Envoys")
COLUMNS = ("request ms", "request CPU ms", "connection ms", "connection CPU ms", "memory MiB")


class _Ping(amp.Command):
    pass


class _Server(amp.AMP):
    @_Ping.responder
    def ping(self) -> dict[str, object]:
        return {}


def _total(pids: list[str], *fields: int) -> int:
    rows = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in ("self", *pids)]
    return sum(int(row[field]) for row in rows for field in fields)


async def serve(reactor: Any, description: str) -> None:
    """Run the server."""
    await serverFromString(reactor, description).listen(Factory.forProtocol(_Server))
    await Deferred()


async def call(reactor: Any, description: str, seconds: str, agent: str, *others: str) -> None:
    """Run the client, and print its figures. The last arguments are the IDs of processes."""
    endpoint, figures = clientFromString(reactor, description), []

    async def with_new_connection() -> None:
        protocol = await connectProtocol(endpoint, amp.AMP())
        await protocol.callRemote(_Ping)
        protocol.transport.loseConnection()

    for _ in range(100):
        try:
            await with_new_connection()
            break
        except (ConnectError, ConnectionClosed):
            await deferLater(reactor, 0.2)
    kept = await connectProtocol(endpoint, amp.AMP())
    for step in (lambda: kept.callRemote(_Ping), with_new_connection):
        times, ticks, end = [], _total([agent, *others], 11, 12), time.perf_counter() + float(seconds)
        while (start := time.perf_counter()) < end:
            await step()
            times.append(time.perf_counter() - start)
        cpu = (_total([agent, *others], 11, 12) - ticks) / os.sysconf("SC_CLK_TCK")
        figures += [1000 * statistics.median(times), 1000 * cpu / len(times)]
    print(json.dumps([*figures, _total([*others], 21) * os.sysconf("SC_PAGE_SIZE") / 2**20]))


def measure(cluster: Any, way: str, seconds: float) -> list[float]:
    """Start the programs for one way, and return the client's figures."""
    from tests.mesh.harness import new_address

    def run(service: str, *words: object) -> Any:
        command = (sys.executable, "-u", "-m", *map(str, words))  # not forked, so that its memory is its own
        return cluster.start_program(str(words), *command, env=cluster.agent.environment(cluster.token(service)))

    db, web = (f"{name}{WAYS.index(way)}" for name in ("db", "web"))
    cluster.allow(web, db)
    prefix, inner, processes = f"mesh:{db}:" if way == "endpoints" else "", new_address(), []
    target = f"{prefix}source={web}" if prefix else f"tcp:{inner}"
    if way in WAYS[2:]:
        services = cluster.service(db, envoy=False), cluster.service(web, upstreams=[db], envoy=False)
        services[0].application.stop()
        inner, target = services[0].application.address, f"tcp:{services[1].upstreams[db]}"
        for one in services:
            builtin = ("txconsul", "connect", "proxy", f"-sidecar-for={one.id}")
            processes.append(one.start_envoy().process if way == "Envoys" else run(one.id, *builtin))
    processes.append(run(db, "benchmarks.native", "--serve", f"{prefix}tcp:{inner.port}:interface={inner.host}"))
    pids = [process.popen.pid for process in (cluster.agent.process, *processes)]
    client = run(web, "benchmarks.native", "--call", target, seconds, *pids)
    assert client.wait() == 0, client.output
    for process in processes:
        process.kill()
    return list(json.loads(client.wait_for(r"^\[\d")))


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=4.0, help="for each figure")
    for role in ("--serve", "--call"):
        parser.add_argument(role, nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve or options.call:
        react(serve if options.serve else call, options.serve or options.call)
    from tests.mesh.harness import Cluster  # only here, or it would count as memory of the programs

    cluster = Cluster()
    try:
        cluster.start()
        print("| way |", " | ".join(COLUMNS), "|\n" + "|---" * (len(COLUMNS) + 1) + "|")
        plain = measure(cluster, WAYS[0], options.seconds)
        print(f"| {WAYS[0]} |", " | ".join(f"{one:.3f}" for one in plain), "|")
        for way in WAYS[1:]:
            pairs = zip(measure(cluster, way, options.seconds), plain, strict=True)
            print(f"| {way} |", " | ".join(f"{one - base:+.3f}" for one, base in pairs), "|")
    finally:
        cluster.stop_programs()
        cluster.stop()


if __name__ == "__main__":
    main()
