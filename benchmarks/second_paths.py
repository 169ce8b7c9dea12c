"""
The share of CPU time that each cache and each faster path saves, on the workload that it was made for.

    python -m benchmarks.second_paths [--only NAME] [--seconds 2.8]

The cluster is that of `benchmarks.routes`. Short rounds with and without the path alternate in the same processes, and
each pair gives one share. The row `nothing` shows the noise. "Uses" are the hits or avoided calls of one operation.
The exit status is 1 if a request failed, or a workload did not use its path.
"""

import argparse
import asyncio
import re
import shlex
import signal
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from copy import copy
from itertools import groupby
from math import inf
from statistics import median, quantiles
from typing import Any

from benchmarks.agents import DEADLINE_SECONDS, ROOT, raise_file_limit
from benchmarks.report import print_header, print_row
from benchmarks.routes_cluster import ProcessCluster
from benchmarks.second_paths_agent import PLAIN_REACTOR, Switches
from benchmarks.second_paths_workloads import Case, cases, fill
from benchmarks.secured import RequestFailed, SecuredAgent, empty_datacenter

ROUND_SECONDS = 0.03
PAIRS_MIN = 5
#: A running agent cannot switch these off, so a second cluster runs without them.
_REACTOR, _STREAMING = _AT_START = "system/epoll_reactor.py", "subscriptions"


class NotMeasured(Exception):
    """A switch does not fit the code, or changes nothing for its workload."""


class SwitchedCluster(ProcessCluster):
    """A cluster of L{benchmarks.second_paths_agent}. @param without: one of L{_AT_START}."""

    def __init__(self, stack: ExitStack, without: str = "") -> None:
        def add_agent(servers: int, **settings: Any) -> SecuredAgent:
            if settings.get("datacenter") == "dc2":
                sink = {"type": "file", "path": str(datacenter.directory / "audit.json")}
                settings["audit"] = {"enabled": True, "sink": {"file": sink}}
            elif settings["server"]:
                settings["kv_events"] = {"enabled": True}
            return add_plain_agent(servers, use_streaming_backend=without != _STREAMING, **settings)

        datacenter = stack.enter_context(empty_datacenter(first_address=11 if without else 1))
        program = datacenter.directory / "txconsul"
        command = shlex.join(["env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "benchmarks.second_paths_agent"])
        program.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        program.chmod(0o700)
        if without == _REACTOR:
            program.with_name(PLAIN_REACTOR).touch()
        add_plain_agent, datacenter.add_agent, datacenter.program = datacenter.add_agent, add_agent, str(program)
        super().__init__(datacenter, keys=1000, services=400, copies=20)
        self._sockets = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in datacenter.agents]
        for each, agent in zip(self._sockets, datacenter.agents, strict=True):
            each.settimeout(DEADLINE_SECONDS)
            each.connect(str(agent.log.with_suffix(".socket")))
        self._numbers = range(0)
        asyncio.run(fill(self))

    def command(self, *words: str) -> int:
        """Call a method of each agent's C{Switches}, and add up the results."""
        for each in self._sockets:
            each.sendall(f"{','.join(words)}\n".encode())
        replies = [each.recv(4096) for each in self._sockets]
        try:
            return sum(map(int, replies))
        except ValueError:
            raise NotMeasured(max(replies, key=len).decode().strip()) from None

    async def run(self, case: Case, count: int) -> list[float]:
        """Run operations, and return each agent's CPU seconds for one."""
        self._numbers = range(self._numbers.stop, self._numbers.stop + count)
        seen = copy(self)
        seen.client, seen.services = getattr(self, case.agent), 8  # few names, so that they are repeated
        async with asyncio.timeout(10), case.workload.prepare(seen, self._numbers) as run:
            await asyncio.sleep(0.002)  # until the connections are accepted
            before = self.cpu_seconds()
            await run()
            await asyncio.sleep(0.001)  # the clock of another process is exact only while that waits
            return [(now - earlier) / count for now, earlier in zip(self.cpu_seconds(), before, strict=True)]


class OwnProcess:
    """Takes the place of a L{SwitchedCluster} for background work."""

    def __init__(self) -> None:
        self._switches = Switches()

    def command(self, name: str, *words: str) -> int:
        return getattr(self._switches, name)(*words)

    async def run(self, case: Case, count: int) -> list[float]:
        before = time.process_time()
        case.workload.run(count)
        return [(time.process_time() - before) / count]


async def measure(case: Case, clusters: Sequence[SwitchedCluster | OwnProcess], seconds: float) -> None:
    """Print the row of a case. @param clusters: for the rounds with the path, and for those without it."""

    async def switch(is_off: int, warm_up: int) -> SwitchedCluster | OwnProcess:
        clusters[is_off].command("off", *case.without, *[case.path] * is_off)
        await clusters[is_off].run(case, warm_up)
        return clusters[is_off]

    end, counted, costs = time.monotonic() + seconds, [], []
    for is_off in (0, 1):
        cluster = await switch(is_off, 8)
        before = cluster.command("start_count", case.path)
        try:
            await cluster.run(case, 4)
        finally:
            counted.append((cluster.command("end_count", case.path) - before) / 4)
        costs.append(sum(await cluster.run(case, 8)))
    uses = counted[0] - counted[1]
    if uses < 0.5 and case.path != "nothing":
        raise NotMeasured(f"the workload does not use it: the count is {counted[0]} with it, and {counted[1]} without")
    rounds: tuple[list[list[float]], ...] = [], []
    while len(rounds[0]) < PAIRS_MIN or time.monotonic() < end:
        count = max(2, min(case.workload.most, int(ROUND_SECONDS / max(costs))))
        for is_off in (1, 0) if len(rounds[0]) % 2 else (0, 1):
            rounds[is_off].append(await (await switch(is_off, 1 + count // 8)).run(case, count))
        costs = [median(map(sum, side)) for side in rounds]
    pairs = [*zip(*rounds, strict=True)]
    low, middle, high = quantiles([1 - sum(on) / sum(off) for on, off in pairs])
    busy = [at for at in range(len(pairs[0][0])) if median(off[at] / sum(off) for _, off in pairs) > 0.1]
    at_each = [f"{1 - median(on[at] / (off[at] or inf) for on, off in pairs):.0%}" for at in busy if len(busy) > 1]
    work = ", without ".join([f"`{case.workload.name}` at the {case.agent}", *case.without])
    figures = f"**{middle:.1%}**", f"{low:.1%} to {high:.1%}", " / ".join(at_each), f"{costs[0] * 1e6:,.0f}"
    print_row(f"`{case.path}`", work, *figures, f"{uses:.1f}", len(pairs))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", metavar="NAME", default="", help="only the paths that this expression matches")
    parser.add_argument("--seconds", type=float, default=2.8, help="for each row")
    options = parser.parse_args()
    if not (chosen := [case for case in cases() if re.search(options.only, case.path)]):
        parser.error(f"no path's name matches {options.only}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    status = 0
    with ExitStack() as stack:
        cluster, own = SwitchedCluster(stack), OwnProcess()
        time.sleep(5)  # until the server has stored the coordinates
        print_header("path", "work", "saves", "quartiles", "of each agent", "CPU µs with it", "uses", "pairs")
        for path, group in groupby(chosen, lambda case: case.path):
            with ExitStack() as of_path:
                cluster.command("off")
                other = SwitchedCluster(of_path, path) if path in _AT_START else cluster
                for case in group:
                    sides = (own, own) if case.agent == "benchmark" else (cluster, other)
                    try:
                        asyncio.run(measure(case, sides, options.seconds))
                    except (NotMeasured, RequestFailed, TimeoutError) as error:
                        print(f"{path}: {error!r}", file=sys.stderr)
                        status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
