"""
What the events of keys cost the server.

    python -m benchmarks.kv_events [--writes 2000] [--streams 1 2000]

Prints the CPU time of a server for a write, without the history of events and with it, and what each stream adds
for an event. Needs wrk.
"""

from __future__ import annotations

import argparse
import select
import socket
import sys
import time

from benchmarks.agents import DEADLINE_SECONDS, HTTP_PORT, Agent, Server, raise_file_limit
from benchmarks.load import PUT_SCRIPT, run_wrk

_STREAM = b"GET /v1/txconsul/kv/events?prefix=bench/ HTTP/1.1\r\nHost: a\r\nAccept: text/event-stream\r\n\r\n"
#: The duration of each round of load.
SECONDS = 4
#: The fewest events that are written, however many streams there are.
EVENTS_MIN = 50
#: Occurs once in each event.
_MARK = b'"Events"'


class Streams:
    """Connections that follow all keys of the benchmark."""

    def __init__(self, agent: Agent, count: int) -> None:
        self._sockets: dict[int, socket.socket] = {}
        self._poll = select.epoll()
        for _ in range(count):
            connection = socket.create_connection((agent.host, HTTP_PORT))
            connection.sendall(_STREAM)
            self._sockets[connection.fileno()] = connection
            self._poll.register(connection, select.EPOLLIN)
        self.wait(b"data: ", 1)

    def wait(self, mark: bytes, count: int) -> None:
        """Read until each connection has received C{mark} that many times."""
        missing = dict.fromkeys(self._sockets, count)
        deadline = time.monotonic() + DEADLINE_SECONDS
        while missing:
            if time.monotonic() > deadline:
                raise SystemExit(f"{len(missing)} streams lack events after {DEADLINE_SECONDS:g} s")
            for number, _ in self._poll.poll(1, len(self._sockets)):
                occurrences = self._sockets[number].recv(1 << 16).count(mark)
                if number in missing:
                    missing[number] -= occurrences
                    if missing[number] <= 0:
                        del missing[number]

    def close(self) -> None:
        """Disconnect."""
        for connection in self._sockets.values():
            connection.close()


def cpu_us_per_write(agent: Agent, writes: int, streams: Streams | None = None) -> float:
    """CPU microseconds of the server for one write after the other, each until all streams have its event."""
    before = agent.cpu_seconds()
    for number in range(writes):
        agent.put("/v1/kv/bench/key", f"{time.monotonic_ns()} {number}")
        if streams is not None:
            streams.wait(_MARK, 1)
    return (agent.cpu_seconds() - before) / writes * 1e6


def compare(agents: dict[str, Agent]) -> None:
    """Print the CPU time per write under load at each agent: the lowest of three rounds."""
    rounds = [
        [run_wrk([agent], agent.url, 64, SECONDS, PUT_SCRIPT).cpu_us for agent in agents.values()] for _ in range(3)
    ]
    for name, *times in zip(agents, *rounds, strict=True):
        print(f"64 clients write {name}: {min(times):.0f} CPU us a write")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--writes", type=int, default=2000)
    parser.add_argument("--streams", type=int, nargs="*", default=[1, 2000])
    options = parser.parse_args()
    raise_file_limit()
    plain, with_history = Server(), Server("-hcl=kv_events { enabled = true }", number=2)
    try:
        compare({"without the history": plain, "with the history": with_history})
        without_streams = cpu_us_per_write(with_history, options.writes)
        for count in options.streams:
            streams = Streams(with_history, count)
            cpu_us = cpu_us_per_write(with_history, max(options.writes // count, EVENTS_MIN), streams) - without_streams
            streams.close()
            print(f"{count} streams: {cpu_us / count:.0f} CPU us for an event at each")
    finally:
        with_history.stop()
        plain.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
