"""
A server's CPU time for the writes that its history records, beside the txconsul of 0.16.0.

    python -m benchmarks.history PROGRAM [--seconds 1.5] [--rounds 5]

Each program runs one server with ACLs. They take turns, and get the same writes. A round ends with a read of the
history, which waits for all rows. The exit status is 3 if the median of a ratio is above its limit.
"""

import argparse
import json
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from itertools import count
from statistics import median
from typing import NamedTuple

from benchmarks.agents import Server
from benchmarks.apply import ACL_FLAG, TOKEN
from benchmarks.report import ABOVE_LIMIT, format_spread, print_header, print_row

#: The path and the body of a PUT request.
type Write = tuple[str, object]


class Workload(NamedTuple):
    """@ivar write: returns the write with a number. @ivar limit: for the ratio to the other program."""

    name: str
    write: Callable[[int], Write]
    limit: float


def entry(name: str, sources: int, number: int) -> Write:
    """Return the write of an entry whose first intention depends on a number."""
    others = [{"Name": f"source{at}", "Action": "allow"} for at in range(1, sources)]
    first = {"Name": "source0", "Action": "allow", "Description": str(number)}
    return "/v1/config", {"Kind": "service-intentions", "Name": name, "Sources": [first, *others]}


def one_intention(number: int) -> Write:
    """Return the change of one intention in the entry C{large}."""
    body = {"Action": "allow", "Description": str(number)}
    return "/v1/connect/intentions/exact?source=source1000&destination=large", body


def token(number: int) -> Write:
    """Return the creation of a token."""
    return "/v1/acl/token", {"Description": f"job {number}", "Policies": [{"Name": "global-management"}]}


WORKLOADS = [
    Workload("change one of 2,000 intentions", one_intention, 0.5),
    Workload("write an entry with 100 intentions", lambda number: entry("small", 100, number), 0.85),
    Workload("create a token", token, 1.0),
]


def seconds_of_each(server: Server, writes: Sequence[Write]) -> float:
    """Send some writes, and return the server's CPU time for one."""
    requests = [("PUT", path, json.dumps(body)) for path, body in writes]
    before = server.cpu_seconds()
    with closing(HTTPConnection(server.url.removeprefix("http://"))) as connection:
        for method, path, body in (*requests, ("GET", "/v1/txconsul/history?limit=1&after=4000000000", None)):
            connection.request(method, path, body, {"X-Consul-Token": TOKEN})
            response = connection.getresponse()
            if (text := response.read()) and response.status != 200:
                sys.exit(f"{path}: {text!r}")
    return (server.cpu_seconds() - before) / len(writes)


def compare(servers: Sequence[Server], workload: Workload, seconds: float, rounds: int) -> float:
    """Print the row of a workload, and return the median of its ratios."""
    writes = map(workload.write, count(1))
    warming, started = [next(writes) for _ in range(20)], time.monotonic()
    for server in servers:
        seconds_of_each(server, warming)
    size = max(5, int(seconds * len(warming) * len(servers) / (time.monotonic() - started)))
    times: dict[Server, list[float]] = {server: [] for server in servers}
    for number in range(rounds):
        batch = [next(writes) for _ in range(size)]
        for server in servers[:: -1 if number % 2 else 1]:
            times[server].append(seconds_of_each(server, batch))
    ratios = [own / other for own, other in zip(*times.values(), strict=True)]
    medians = [f"{median(of_server) * 1e6:,.0f}" for of_server in times.values()]
    print_row(workload.name, *medians, *format_spread(ratios), workload.limit)
    return median(ratios)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="The CPU time of recorded writes, beside another release.")
    parser.add_argument("previous", metavar="PROGRAM", help="an installed txconsul to compare with")
    parser.add_argument("--seconds", type=float, default=1.5, help="about how long a server's round takes")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args(arguments)
    with ExitStack() as stack:
        servers = []
        for number, program in enumerate(("", options.previous), 1):
            servers.append(server := Server(ACL_FLAG, number=number, program=program))
            stack.callback(server.stop)
            seconds_of_each(server, [entry("large", 2000, 0)])
        print_header("write", "CPU µs", "the other program", "ratio", "range", "limit")
        above = [compare(servers, one, options.seconds, options.rounds) > one.limit for one in WORKLOADS]
    if any(above):
        sys.exit(ABOVE_LIMIT)


if __name__ == "__main__":
    main()
