"""
CPU time of every route that Consul also has, of each form of DNS name, and of everyday sequences of requests.

    python -m benchmarks.routes [--beside consul]... [--only REGEXP] [--reverse] [--rounds 3] [--services 2000]

Requests go over eight connections to a client agent, with TLS between the agents and ACLs. They ask for gzip, as Go's
client does. The figure is the CPU time of that agent, of its server and of a second datacenter's server. Each --beside
adds a cluster of another program, and three columns. The clusters run at once and take turns, so that a change of the
machine's speed concerns them all. The last column has the size of the HTTP bodies that each program sends for one
operation. The exit status is 1 if a request failed.

No workload may pay for the data or the background queries that another one has left. So each gets new processes with a
copy of the same data. Only consecutive workloads that do nothing but read share their processes, to save time. With
--reverse, the figures should be the same.
"""

import argparse
import asyncio
import re
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from statistics import geometric_mean, median

from benchmarks.agents import raise_file_limit
from benchmarks.load import Load
from benchmarks.report import format_spread, print_header, print_row
from benchmarks.routes_cluster import CONNECTIONS, ProcessCluster
from benchmarks.routes_workloads import REPLICATION_SECONDS, Workload, workloads
from benchmarks.secured import RequestFailed, empty_datacenter

#: A round has fewer operations than its workload allows if they would take longer than this.
ROUND_SECONDS = 0.5
#: Work that follows the last response is counted for this long, unless it is replication.
TRAILING_SECONDS = 0.03


async def run_round(cluster: ProcessCluster, workload: Workload, numbers: range) -> Load:
    """Run one operation for each number."""
    async with workload.prepare(cluster, numbers) as run:
        await asyncio.sleep(TRAILING_SECONDS)
        before, started, received = cluster.cpu_seconds(), time.monotonic(), cluster.received_bytes
        await run()
        rate = len(numbers) / (time.monotonic() - started)
        response_bytes = (cluster.received_bytes - received) / len(numbers)
        await asyncio.sleep(REPLICATION_SECONDS if workload.is_replicated else TRAILING_SECONDS)
        used = [now - earlier for now, earlier in zip(cluster.cpu_seconds(), before, strict=True)]
    return Load(len(numbers), 0, used, rate, response_bytes=response_bytes)


async def measure(clusters: Sequence[ProcessCluster], workload: Workload, first: int, rounds: int) -> list[list[Load]]:
    """
    Run a short round that is not counted, and then the others. All clusters get the same operations.

    @param first: the number of the first operation.
    @return: the rounds of each cluster.
    """
    numbers = range(first, first + min(CONNECTIONS, workload.most))
    rate = min([(await run_round(cluster, workload, numbers)).rate for cluster in clusters])
    different = min(clusters[0].copies, clusters[0].services)  # no name occurs twice in a round
    count = min(workload.most, different, max(CONNECTIONS, int(rate * ROUND_SECONDS)))
    results: list[list[Load]] = [[] for _ in clusters]
    for number in range(rounds):
        numbers = range(numbers.stop, numbers.stop + count)
        for cluster, loads in list(zip(clusters, results, strict=True))[:: -1 if number % 2 else 1]:
            loads.append(await run_round(cluster, workload, numbers))
    return results


async def restart(clusters: Sequence[ProcessCluster]) -> None:
    """Start all clusters from their saved data, and wait until they are idle."""
    await asyncio.gather(*(asyncio.to_thread(cluster.start_from_saved) for cluster in clusters))
    await asyncio.gather(*(cluster.settle(0.5) for cluster in clusters))


async def measure_all(clusters: Sequence[ProcessCluster], chosen: Sequence[Workload], rounds: int) -> int:
    """Fill the clusters, and print the table. @return: the number of workloads that failed."""
    await asyncio.gather(*(cluster.fill() for cluster in clusters))
    await asyncio.gather(*(cluster.settle(6) for cluster in clusters))
    for cluster in clusters:
        cluster.stop_and_save()
    compared = ("the other program", "ratio", "range") * len(clusters[1:])
    print_header("work", "CPU µs", *compared, "server + far server + client agent", "bytes of responses")
    ratios_by_program: list[list[list[float]]] = [[] for _ in clusters[1:]]
    failed = 0
    for position, workload in enumerate(chosen):
        if position and workload.only_reads and chosen[position - 1].only_reads:
            await asyncio.gather(*(cluster.settle(0.1) for cluster in clusters))
        else:
            await restart(clusters)
        try:
            ours, *others = await measure(clusters, workload, position * 10_007, rounds)
        except RequestFailed as error:
            print(f"{workload.name}: {error}", file=sys.stderr)
            failed += 1
            continue
        middle = sorted(ours, key=lambda load: load.cpu_us)[rounds // 2]
        cells = []
        for theirs, ratios in zip(others, ratios_by_program, strict=True):
            ratios.append([other.cpu_us / own.cpu_us for own, other in zip(ours, theirs, strict=True)])
            cells += [f"{median(load.cpu_us for load in theirs):,.0f}", *format_spread(ratios[-1])]
        sizes = " / ".join(f"{median(load.response_bytes for load in loads):,.0f}" for loads in (ours, *others))
        print_row(f"`{workload.name}`", f"{middle.cpu_us:,.0f}", *cells, middle.format_shares(), sizes)
    for name, average in {"geometric mean": geometric_mean, "median": median}.items() if any(ratios_by_program) else ():
        cells = []
        for ratios in ratios_by_program:
            cells += ["", *format_spread([average(of_round) for of_round in zip(*ratios, strict=True)])]
        print_row(f"**{name} of {len(chosen) - failed}**", "", *cells, "", "")
    return failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--beside", metavar="PROGRAM", action="append", default=[], help="compare with this program")
    parser.add_argument("--only", metavar="REGEXP", default="", help="only the workloads whose names match")
    parser.add_argument("--reverse", action="store_true", help="run the workloads in the opposite order")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=30_000)
    parser.add_argument("--services", type=int, default=2000, help="each has five instances with a check")
    parser.add_argument("--copies", type=int, default=1000, help="of the samples' data, each with other names")
    options = parser.parse_args()
    if not (chosen := [workload for workload in workloads() if re.search(options.only, workload.name)]):
        parser.error(f"no workload's name matches {options.only}")
    if options.reverse:
        chosen.reverse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    with ExitStack() as stack:
        clusters = []
        for program in ("", *options.beside):
            datacenter = stack.enter_context(empty_datacenter(program, first_address=1 + 10 * len(clusters)))
            clusters.append(ProcessCluster(datacenter, options.keys, options.services, options.copies))
        return int(asyncio.run(measure_all(clusters, chosen, options.rounds)) > 0)


if __name__ == "__main__":
    sys.exit(main())
