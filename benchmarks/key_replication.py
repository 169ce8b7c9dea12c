"""
How soon copied keys are equal after an interruption, and how long copying keeps other requests waiting.

    python -m benchmarks.key_replication [--keys 100000] [--changes 1000] [--seconds 600]

Two servers, one in each datacenter. The second one copies all keys of the first. Then its process is paused for that
many seconds, while some keys are written and as many are deleted. The table has the seconds until the keys are equal,
and the longest turn of each server's reactor meanwhile, in CPU time (see L{benchmarks.timed_agent}).
"""

from __future__ import annotations

import argparse
import json
import signal
import tempfile
import time
from base64 import b64encode
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from benchmarks.agents import HTTP_PORT, address
from benchmarks.report import print_header, print_row
from benchmarks.timed_agent import TimedAgent

#: Operations in one transaction.
BATCH = 128


class Server(TimedAgent):
    """The only server of a datacenter."""

    def __init__(self, path: Path, number: int, **settings: Any) -> None:
        settings |= {"node_name": f"server{number}", "datacenter": f"dc{number}", "bind_addr": address(number)}
        super().__init__(path, {**settings, "server": True, "bootstrap_expect": 1})

    def request(self, method: str, path: str, body: Any = None) -> bytes:
        """The body of the response."""
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(f"http://{self.host}:{HTTP_PORT}{path}", data, method=method), timeout=60) as response:
            return bytes(response.read())

    def change(self, verb: str, numbers: Iterable[int], value: str = "") -> None:
        """Write or delete keys."""
        rest = [f"shared/service/{number:07}" for number in numbers]
        encoded = b64encode(f"{value} {'x' * 100}".encode()).decode()
        while rest:
            batch, rest = rest[:BATCH], rest[BATCH:]
            self.request("PUT", "/v1/txn", [{"KV": {"Verb": verb, "Key": key, "Value": encoded}} for key in batch])


def _wait_until_equal(source: Server, copy: Server, last: bytes) -> float:
    """Seconds until the key that was written last has arrived, and the status says that all are equal."""
    started = time.monotonic()
    while True:
        try:
            (status,) = json.loads(copy.request("GET", "/v1/txconsul/kv/replication"))
            if status["Lag"] == "0s" and copy.request("GET", "/v1/kv/shared/last?raw") == last:
                break
        except (OSError, ValueError):  # there is no leader, or no such key yet
            pass
        time.sleep(0.05)
    elapsed = time.monotonic() - started
    listings = [json.loads(server.request("GET", "/v1/kv/shared/?recurse")) for server in (source, copy)]
    rows = [[(row["Key"], row["Value"], row["Flags"]) for row in entries] for entries in listings]
    if rows[0] != rows[1]:
        raise SystemExit("the keys are not equal")
    return elapsed


def _wait_for_leader(server: Server) -> None:
    while True:
        try:
            server.request("PUT", "/v1/kv/ready", 1)
            return
        except OSError:
            time.sleep(0.2)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--changes", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=600.0)
    options = parser.parse_args()
    servers: list[Server] = []
    with tempfile.TemporaryDirectory(prefix="txc-copies-") as path:
        try:
            servers.append(source := Server(Path(path), 1))
            _wait_for_leader(source)
            source.change("set", range(options.keys), "first")
            source.request("PUT", "/v1/kv/shared/last", 1)
            rows = [{"prefix": "shared/", "source_datacenter": "dc1"}]
            servers.append(copy := Server(Path(path), 2, retry_join_wan=[source.host], kv_replication=rows))
            _wait_for_leader(copy)
            print_header("what", "equal after", "longest turn: source", "copy")

            def measure(name: str, last: bytes) -> None:
                for server in servers:
                    server.read_longest_turn()
                elapsed = _wait_until_equal(source, copy, last)
                turns = [f"{server.read_longest_turn()[0] * 1000:.0f} ms" for server in servers]
                print_row(name, f"{elapsed:.1f} s", *turns)

            measure(f"first copy of {options.keys:,} keys", b"1")
            copy.process.send_signal(signal.SIGSTOP)
            source.change("set", range(0, options.keys, options.keys // options.changes), "second")
            source.change("delete", range(1, options.keys, options.keys // options.changes))
            source.request("PUT", "/v1/kv/shared/last", 2)
            time.sleep(options.seconds)
            copy.process.send_signal(signal.SIGCONT)
            measure(f"after {options.seconds:g} s", b"2")
        finally:
            for server in servers:
                server.kill()


if __name__ == "__main__":
    main()
