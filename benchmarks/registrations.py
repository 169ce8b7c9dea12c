"""
How long a client agent takes for 1,000 registrations from 32 connections, beside another program.

    python -m benchmarks.registrations [--old PROGRAM] [--times 5] [--count 1000]

The programs run in turn, each time with a new server and client agent. C{TMPDIR} selects the disk.
"""

import argparse
import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from statistics import median

from benchmarks.agents import DEADLINE_SECONDS, HTTP_PORT, Agent, Server, address
from benchmarks.report import print_header, print_row

CONNECTIONS = 32
#: The prefix of the services' names and their other fields, for each step.
STEPS: dict[str, tuple[str, dict[str, object]]] = {
    "new": ("web", {}),
    "repeated": ("web", {}),
    "new, with a check": ("db", {"Check": {"TTL": "1h"}}),
}


def register(host: str, bodies: Sequence[str]) -> None:
    """Register services over one connection."""
    with closing(HTTPConnection(host, HTTP_PORT, timeout=DEADLINE_SECONDS)) as connection:
        for body in bodies:
            connection.request("PUT", "/v1/agent/service/register", body)
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise SystemExit(f"a registration has failed: {response.status} {text!r}")


def measure(program: str, count: int) -> list[float]:
    """Return the seconds of each step."""
    seconds = []
    with ExitStack() as stack, ThreadPoolExecutor(CONNECTIONS) as pool:
        server = Server(program=program)
        stack.callback(server.stop)
        client = Agent(address(2), f"-retry-join={server.host}", program=program)
        stack.callback(client.stop)
        client.wait_until_writable()
        for prefix, fields in STEPS.values():
            bodies = [json.dumps({"Name": f"{prefix}{number}", "Port": 80, **fields}) for number in range(count)]
            started = time.perf_counter()
            for sent in [pool.submit(register, client.host, bodies[n::CONNECTIONS]) for n in range(CONNECTIONS)]:
                sent.result()
            seconds.append(time.perf_counter() - started)
    return seconds


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long a client agent takes for many registrations.")
    parser.add_argument("--old", help="another txconsul, or consul")
    parser.add_argument("--times", type=int, default=5)
    parser.add_argument("--count", type=int, default=1000)
    options = parser.parse_args(arguments)
    runs: dict[str, list[list[float]]] = {program: [] for program in ("", options.old or "")}
    for _ in range(options.times):
        for program, results in runs.items():
            results.append(measure(program, options.count))
    print_header("program", *STEPS)
    for program, results in runs.items():
        print_row(program or "this checkout", *[f"{median(step):.2f} s" for step in zip(*results, strict=True)])


if __name__ == "__main__":
    main()
