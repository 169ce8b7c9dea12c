"""
Many blocking queries for the health of one service, at a server or at a client agent.

    python -m benchmarks.watchers [--watchers 10000] [--instances 10] [--client]

Prints the agent's memory while they wait, the cost of unrelated writes with and without them, and how long it takes
until all have their response after a change of the service.
"""

import argparse
import json
import re
import select
import socket
import sys
import time
from collections.abc import Callable

from benchmarks.agents import DEADLINE_SECONDS, HTTP_PORT, Agent, Server, address, raise_file_limit, registration
from benchmarks.report import print_header, print_row

#: Unrelated writes of each kind.
WRITES = 250


class Watchers:
    """Many connections to an agent that all send the same request."""

    def __init__(self, agent: Agent, count: int) -> None:
        self._sockets: dict[int, socket.socket] = {}
        self._poll = select.epoll()
        for _ in range(count):
            connection = socket.create_connection((agent.host, HTTP_PORT))
            self._sockets[connection.fileno()] = connection
            self._poll.register(connection, select.EPOLLIN)

    def send(self, path: str) -> None:
        """Send a GET request on each connection."""
        request = f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode()
        for connection in self._sockets.values():
            connection.sendall(request)

    def count_readable(self) -> int:
        """The number of connections with unread data."""
        return len(self._poll.poll(0, len(self._sockets)))

    def read_responses(self) -> set[bytes]:
        """Read a complete response from each connection. @return: the distinct bodies."""
        bodies, partial = set(), dict.fromkeys(self._sockets, b"")
        deadline = time.monotonic() + DEADLINE_SECONDS
        while partial:
            if time.monotonic() > deadline:
                raise SystemExit(f"{len(partial)} connections have no response after {DEADLINE_SECONDS:g} s")
            for descriptor, _ in self._poll.poll(1, len(self._sockets)):
                data = partial[descriptor] + self._sockets[descriptor].recv(1 << 20)
                head, _, body = data.partition(b"\r\n\r\n")
                length = re.search(rb"(?i)content-length: (\d+)", head)
                if length and len(body) == int(length[1]):
                    del partial[descriptor]
                    bodies.add(body)
                else:
                    partial[descriptor] = data
        return bodies

    def close(self) -> None:
        """Close all connections."""
        for connection in self._sockets.values():
            connection.close()
        self._poll.close()


def cpu_us_per_write(server: Server, write: Callable[[int], object], numbers: range) -> float:
    """Call C{write} with each number. @return: the server's CPU microseconds per call."""
    before = server.cpu_seconds()
    for number in numbers:
        write(number)
    return (server.cpu_seconds() - before) / len(numbers) * 1e6


def count_blocking_queries(server: Server) -> int:
    """The number of blocking queries that wait at a server."""
    gauges = json.loads(server.get("/v1/agent/metrics"))["Gauges"]
    return int(next(gauge["Value"] for gauge in gauges if gauge["Name"].endswith("rpc.queries_blocking")))


def wait_until_idle(agent: Agent) -> None:
    """Return when an agent has used less than 10 ms of CPU time in half a second."""
    for _ in range(round(2 * DEADLINE_SECONDS)):
        before = agent.cpu_seconds()
        time.sleep(0.5)
        if agent.cpu_seconds() - before < 0.01:
            return
    raise SystemExit("the agent does not become idle")


def measure(server: Server, agent: Agent, count: int, instances: int) -> None:
    """Measure, and print the table. @param agent: where the queries wait."""
    for number in range(instances):
        server.put("/v1/catalog/register", registration(number))
    unrelated = {
        "a key": lambda number: server.put(f"/v1/kv/k{number}", "x"),
        "another service": lambda number: server.put(
            "/v1/catalog/register", registration(5000, ("passing", "critical")[number % 2], "other")
        ),
    }
    without_queries = {name: cpu_us_per_write(server, write, range(WRITES)) for name, write in unrelated.items()}
    watchers = Watchers(agent, count)
    watchers.send("/v1/health/service/web")
    watchers.read_responses()
    print_header("what", "measured")
    print_row(f"resident memory with {count:,} idle connections", f"{agent.resident_mb():.0f} MB")
    results = json.loads(server.put("/v1/txn", [{"KV": {"Verb": "set", "Key": "a", "Value": ""}}]))["Results"]
    watchers.send(f"/v1/health/service/web?index={results[0]['KV']['ModifyIndex']}&wait=10m")
    wait_until_idle(agent)
    print_row("the same with a blocking query on each", f"{agent.resident_mb():.0f} MB")
    if agent is not server:
        print_row("blocking queries at the server", count_blocking_queries(server))
    for name, write in unrelated.items():
        cpu_us = cpu_us_per_write(server, write, range(WRITES, 2 * WRITES))
        print_row(f"a write to {name}", f"{cpu_us:.0f} CPU µs; {without_queries[name]:.0f} without the queries")
    print_row(f"queries woken by {2 * WRITES:,} such writes", watchers.count_readable())
    before, started = agent.cpu_seconds(), time.monotonic()
    server.put("/v1/catalog/register", registration(0, "critical"))
    watchers.read_responses()
    seconds, cpu_us = time.monotonic() - started, (agent.cpu_seconds() - before) / count * 1e6
    print_row("one change, until the last query has its response", f"{seconds:.2f} s; {cpu_us:.0f} CPU µs each")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--watchers", type=int, default=10_000)
    parser.add_argument("--instances", type=int, default=10)
    parser.add_argument("--client", action="store_true", help="send the queries to a client agent")
    options = parser.parse_args()
    raise_file_limit()
    agents: list[Agent] = [server := Server()]
    try:
        if options.client:
            agents.append(Agent(address(2), f"-retry-join={server.host}"))
            agents[1].wait_until_writable()
        measure(server, agents[-1], options.watchers, options.instances)
    finally:
        for agent in reversed(agents):
            agent.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
