"""
Python calls of all agents together, for one operation of each workload of `benchmarks.routes`.

    python -m benchmarks.calls [--only REGEXP] [--functions] [--record]

The agents run in memory, with ACLs and without TLS, so each run gives the same numbers. Calls of libraries count, and
so does each step of a generator. Functions in C, and the simulated network, disk and clock, do not count. A number is
the lower one of two rounds, since periodic work may be due in one.

The exit status is 3 if a workload needs 10 % more calls than `calls.json` has recorded. Those numbers hold for
CPython 3.15 and a run of all workloads, since earlier ones fill caches.
"""

import argparse
import asyncio
import cProfile
import gc
import json
import os
import re
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from statistics import median
from types import CodeType

from benchmarks.calls_cluster import SimulatedCluster
from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from benchmarks.routes_cluster import CONNECTIONS
from benchmarks.routes_workloads import REPLICATION_SECONDS, Workload, workloads

#: For each workload, the calls of today.
RECORDED = Path(__file__).with_name("calls.json")
GROWTH_PERCENT_MAX = 10
ROUNDS = 2
#: Work that follows the last response is counted for this long, unless it is replication.
TRAILING_SECONDS = 0.002
#: The operations of one round.
OPERATIONS = 2 * CONNECTIONS
#: There are enough services and copies of the samples' data that no name occurs twice in a workload.
NAMES = CONNECTIONS + ROUNDS * OPERATIONS
#: Its calls depend on the processors and disks of this machine, so it has no limit.
_OF_REAL_HOST = "GET agent/host"
#: The benchmark and the simulation, whose disk handles many paths.
_NOT_COUNTED = re.compile(
    r"/(benchmarks/\w+|asyncio/\w+|profiling/tracing/\w+|txconsul/(testing/\w+|\w+/memory(/\w+)?))\.py$"
    r"|^<frozen posixpath>"
)

#: The calls of each function, for one operation.
Calls = Counter[str]


@cache
def _short_name(path: str) -> str:
    """Return the name of a file with its folder; empty if its functions do not count."""
    return "" if _NOT_COUNTED.search(path) else "/".join(path.split("/")[-2:])


async def count_round(cluster: SimulatedCluster, workload: Workload, numbers: range) -> Calls:
    """Run one operation for each number."""
    profiler = cProfile.Profile()
    async with workload.prepare(cluster, numbers) as run:
        await asyncio.sleep(0.03)  # until the work of the preparation has ended
        with cluster.profiled(profiler):
            await run()
            await asyncio.sleep(REPLICATION_SECONDS if workload.is_replicated else TRAILING_SECONDS)
    calls: Calls = Counter()
    for entry in profiler.getstats():
        if isinstance(entry.code, CodeType) and (file := _short_name(entry.code.co_filename)):
            calls[f"{file} {entry.code.co_qualname}"] += entry.callcount / len(numbers)
    return calls


async def count(cluster: SimulatedCluster, workload: Workload, first: int) -> Calls:
    """Run a short round that is not counted, then the others, and return the one with the fewest calls."""
    numbers = range(first, first + CONNECTIONS)
    async with workload.prepare(cluster, numbers) as run:
        await run()
        await asyncio.sleep(REPLICATION_SECONDS if workload.is_replicated else 0)
    rounds = []
    for _ in range(ROUNDS):
        numbers = range(numbers.stop, numbers.stop + OPERATIONS)
        rounds.append(await count_round(cluster, workload, numbers))
    return min(rounds, key=Counter.total)


def count_all(chosen: Sequence[Workload]) -> Iterator[tuple[str, Calls]]:
    """Fill a cluster, and yield the name and the calls of each workload."""
    cluster = SimulatedCluster(keys=1000, services=NAMES, copies=NAMES)
    gc.disable()  # it would run finalizers at any time
    with asyncio.Runner(loop_factory=cluster.new_loop) as runner:
        runner.run(cluster.fill())
        runner.run(asyncio.sleep(10))
        for position, workload in enumerate(chosen):
            yield workload.name, runner.run(count(cluster, workload, position * 10_007))


def find_excesses(totals: Mapping[str, int], recorded: Mapping[str, int]) -> list[str]:
    """Describe each workload that needs too many calls, or has no recorded number."""
    return [
        f"{name} needs {total} calls; recorded: {recorded.get(name, 'none')}"
        for name, total in totals.items()
        if name != _OF_REAL_HOST and 100 * total >= (100 + GROWTH_PERCENT_MAX) * recorded.get(name, 0)
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", metavar="REGEXP", default="", help="only the workloads whose names match")
    choice.add_argument("--record", action="store_true", help=f"write the numbers to {RECORDED.name}")
    parser.add_argument("--functions", action="store_true", help="also print the calls of each function")
    options = parser.parse_args()
    if not (chosen := [workload for workload in workloads() if re.search(options.only, workload.name)]):
        parser.error(f"no workload's name matches {options.only}")
    if os.environ.get("PYTHONHASHSEED") != "1":  # the order of sets must be the same in each run
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": "1"})
    recorded = json.loads(RECORDED.read_text())
    totals = {}
    print_header("work", "calls", "recorded")
    for name, calls in count_all(chosen):
        totals[name] = round(calls.total())
        print_row(f"`{name}`", totals[name], recorded.get(name, "-"))
        for function, number in calls.most_common() if options.functions else ():
            print_row(f"- {function}", f"{number:.2f}", "")
    if options.only:
        return 0
    print_row(f"**median of {len(totals)}**", *(median(column.values()) for column in (totals, recorded)))
    if options.record:
        RECORDED.write_text(json.dumps(totals, indent=2) + "\n")
    elif excesses := find_excesses(totals, recorded):
        print(*excesses, sep="\n", file=sys.stderr)
        return ABOVE_LIMIT
    return 0


if __name__ == "__main__":
    sys.exit(main())
