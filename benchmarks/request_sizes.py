"""
Whether the work for a request is small and linear in the size of each of its parts.

    python -m benchmarks.request_sizes [--only TEXT]... [--token NAME] [--client] [--every N] [--all]

Each part of each route's sample, and of DNS, gRPC and RPC requests, grows tenfold up to its limit and beyond, in
several shapes (see C{tests/request_sizes}). A server and a client agent with default deny run in this process, on a
simulated network. The figures are CPU time of the thread, without the garbage collector.

A case is listed if its cost grows more than 15-fold, or if a turn takes more than 25 ms, in each of three attempts.
The exit status is 3 if that happens without a token.
"""

import argparse
import gc
import sys
import time
from collections import defaultdict
from typing import NamedTuple

from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from tests.request_sizes.cases import all_cases
from tests.request_sizes.measuring import DNS, GROWTH_MAX, HTTP, TOO_LARGE, Agents, Case, Measurement, growth

TURN_SECONDS_MAX = 0.025
#: A case gets no larger after such a turn, and is not tried again.
HOPELESS_SECONDS = 0.1
#: The timers of idle agents cost up to this during a request.
NEGLIGIBLE_SECONDS = 0.001
#: The agents are replaced after they have accepted a write with this cost, since it would slow down later cases.
LARGE_WRITE_SECONDS = 0.1
#: One of so many cases runs by default. With a token, large requests are carried out, which takes long.
EVERY = {"none": 1, "service": 5, "limited": 11}
#: Larger sizes have the same outcome.
REFUSALS = ("413", "414", "431", "closed")


class Result(NamedTuple):
    """The measurements of a case."""

    case: Case
    measurements: list[Measurement]

    @property
    def growth(self) -> float:
        """For ten times the size."""
        return growth(self.measurements, NEGLIGIBLE_SECONDS)

    @property
    def worst(self) -> Measurement:
        """The one with the longest turn."""
        return max(self.measurements, key=lambda measurement: measurement.turn)

    @property
    def is_above(self) -> bool:
        """Whether it exceeds a limit."""
        return self.growth > GROWTH_MAX or self.worst.turn > TURN_SECONDS_MAX


class Runner:
    """Runs cases with one token."""

    def __init__(self, token: str, at_client: bool) -> None:
        self._token = token
        self._at_client = at_client
        self._agents = Agents(time.thread_time)
        self._written = 0.0

    def run(self, case: Case) -> Result:
        """Measure a case. If it seems to exceed a limit, the lowest figures of several attempts count."""
        result = Result(case, self._climb(case))
        for share in (0.99, 0.98):  # the same request might be cached
            if result.is_above and result.worst.turn < HOPELESS_SECONDS:
                pairs = zip(result.measurements, self._climb(case, share), strict=False)
                lowest = [a._replace(cost=min(a.cost, b.cost), turn=min(a.turn, b.turn)) for a, b in pairs]
                result = Result(case, lowest)
        gc.collect(0)
        return result

    def _climb(self, case: Case, share: float = 1.0) -> list[Measurement]:
        if self._written > LARGE_WRITE_SECONDS:
            self._agents.close()
            self._agents, self._written = Agents(time.thread_time), 0.0
            gc.collect()
        measurements = []
        for size in case.sizes:
            last = self._agents.measure(
                case, round(size * share), self._token, self._at_client and case.port in (HTTP, DNS)
            )
            measurements.append(last)
            if case.writes and last.outcome in ("200", "ok") and self._token != "none":
                self._written += last.cost
            if last.turn > HOPELESS_SECONDS or last.outcome in REFUSALS:
                break
            if last.outcome == TOO_LARGE and case.shape != "spaces":  # one shape shows the cost of receiving it
                break
        return measurements


def group_of(case: Case) -> str:
    """The row of a case in the summary."""
    if case.port != HTTP:
        return case.request.split()[0]
    if case.request == "any route":
        return "HTTP: method, headers, chunks, pipelining"
    return "HTTP: path, query, filter" if case.part in ("path", "filter") or case.part[0] == "?" else "HTTP: body"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", help="only cases with this text in their request, part or shape")
    parser.add_argument("--token", choices=EVERY, help="only with this token")
    parser.add_argument("--client", action="store_true", help="send HTTP and DNS to the client agent")
    parser.add_argument("--every", type=int, help=f"only one of so many cases; by default {EVERY}")
    parser.add_argument("--all", action="store_true", help="list all cases")
    options = parser.parse_args()
    cases = [case for case in all_cases() if any(text in " ".join(case[:3]) for text in options.only or [""])]
    groups: dict[tuple[str, str], list[Result]] = defaultdict(list)
    gc.disable()
    gc.freeze()
    print_header("token", "request", "part", "shape", "size", "outcome", "longest turn", "growth")
    for token in [options.token] if options.token else EVERY:
        runner = Runner(token, options.client)
        for case in cases[:: options.every or (1 if options.only else EVERY[token])]:
            result = runner.run(case)
            groups[token, group_of(case)].append(result)
            if result.is_above or options.all:
                size, outcome, _, turn = result.worst
                figures = f"{size:,}", outcome, f"{turn * 1000:.0f} ms", f"{result.growth:.0f}"
                print_row(token, f"`{case.request[:60]}`", case.part, case.shape, *figures)
    print_header("token", "requests", "cases", "above a limit", "longest turn", "highest growth")
    for (token, group), results in groups.items():
        longest, highest = max(one.worst.turn for one in results), max(one.growth for one in results)
        above = sum(one.is_above for one in results)
        print_row(token, group, len(results), above, f"{longest * 1000:.0f} ms", f"{highest:.0f}")
    if any(one.is_above for (token, _), results in groups.items() if token == "none" for one in results):
        sys.exit(ABOVE_LIMIT)


if __name__ == "__main__":
    main()
