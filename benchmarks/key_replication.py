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
import os
import signal
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from benchmarks.agents import ROOT, address

#: Operations in one transaction.
BATCH = 128


class Server:
    """The only server of a datacenter."""

    def __init__(self, path: Path, number: int, **settings: Any) -> None:
        self.host = address(number)
        self._longest = path / f"longest{number}"
        file = path / f"{number}.json"
        settings |= {"datacenter": f"dc{number}", "bind_addr": self.host, "client_addr": self.host, "log_level": "warn"}
        file.write_text(json.dumps({**settings, "server": True, "bootstrap_expect": 1}))
        flags = [f"-data-dir={path}/data{number}", f"-config-file={file}"]
        command = [sys.executable, "-m", "benchmarks.timed_agent", str(self._longest), *flags]
        self.process = subprocess.Popen(command, cwd=ROOT)

    def ask(self, method: str, path: str, body: Any = None) -> bytes:
        """The body of the response."""
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(f"http://{self.host}:8500{path}", data, method=method), timeout=60) as answer:
            return bytes(answer.read())

    def longest(self) -> float:
        """The longest turn since the last call, in milliseconds."""
        self._longest.unlink(missing_ok=True)
        os.kill(self.process.pid, signal.SIGUSR1)
        while not self._longest.exists():
            time.sleep(0.05)
        return float(self._longest.read_text()) * 1000

    def change(self, verb: str, numbers: Iterable[int], value: str = "") -> None:
        """Write or delete keys."""
        rest = [f"shared/service/{number:07}" for number in numbers]
        text = b64encode(f"{value} {'x' * 100}".encode()).decode()
        while rest:
            some, rest = rest[:BATCH], rest[BATCH:]
            self.ask("PUT", "/v1/txn", [{"KV": {"Verb": verb, "Key": key, "Value": text}} for key in some])


def _wait_until_equal(source: Server, copy: Server, last: bytes) -> float:
    """Seconds until the key that was written last has arrived, and the status says that all are equal."""
    began = time.monotonic()
    while True:
        try:
            (status,) = json.loads(copy.ask("GET", "/v1/txconsul/kv/replication"))
            if status["Lag"] == "0s" and copy.ask("GET", "/v1/kv/shared/last?raw") == last:
                break
        except (OSError, ValueError):  # there is no leader, or no such key yet
            pass
        time.sleep(0.05)
    took = time.monotonic() - began
    kept = [json.loads(server.ask("GET", "/v1/kv/shared/?recurse")) for server in (source, copy)]
    rows = [[(row["Key"], row["Value"], row["Flags"]) for row in some] for some in kept]
    if rows[0] != rows[1]:
        raise SystemExit("the keys are not equal")
    return took


def _wait_for_leader(server: Server) -> None:
    while True:
        try:
            server.ask("PUT", "/v1/kv/ready", 1)
            return
        except OSError:
            time.sleep(0.2)


def main() -> None:
    """Run it."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--changes", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=600.0)
    arguments = parser.parse_args()
    servers: list[Server] = []
    with tempfile.TemporaryDirectory(prefix="txc-copies-") as path:
        try:
            servers.append(source := Server(Path(path), 1))
            _wait_for_leader(source)
            source.change("set", range(arguments.keys), "first")
            source.ask("PUT", "/v1/kv/shared/last", 1)
            rows = [{"prefix": "shared/", "source_datacenter": "dc1"}]
            servers.append(copy := Server(Path(path), 2, retry_join_wan=[source.host], kv_replication=rows))
            _wait_for_leader(copy)
            print("| | equal after | longest turn: source | copy |\n|---|---|---|---|")

            def row(name: str, last: bytes) -> None:
                for server in servers:
                    server.longest()
                took = _wait_until_equal(source, copy, last)
                turns = " | ".join(f"{server.longest():.0f} ms" for server in servers)
                print(f"| {name} | {took:.1f} s | {turns} |", flush=True)

            row(f"first copy of {arguments.keys:,} keys", b"1")
            copy.process.send_signal(signal.SIGSTOP)
            source.change("set", range(0, arguments.keys, arguments.keys // arguments.changes), "second")
            source.change("delete", range(1, arguments.keys, arguments.keys // arguments.changes))
            source.ask("PUT", "/v1/kv/shared/last", 2)
            time.sleep(arguments.seconds)
            copy.process.send_signal(signal.SIGCONT)
            row(f"after {arguments.seconds:g} s", b"2")
        finally:
            for server in servers:
                server.process.kill()
                server.process.wait()


if __name__ == "__main__":
    main()
