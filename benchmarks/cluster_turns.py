"""
How long three servers keep other requests waiting during large requests, and whether that causes elections.

    python -m benchmarks.cluster_turns [--keys 1000000] [--multiplier 1]

The servers start with many small keys, and C{raft/peers.json} makes them a cluster. The leader gets one large request
after the other. Meanwhile, each server is polled with a trivial request; its slowest response shows the longest turn of
its reactor. Prints the duration of each large request, the longest turns, and the number of elections.
"""

from __future__ import annotations

import argparse
import http.client
import json
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from uuid import UUID

from benchmarks.startup import build

#: Seconds between two polls of one server.
PAUSE = 0.005


class Member:
    """A server, and a thread that polls it. @ivar longest: the seconds of its slowest response; set it to 0."""

    def __init__(self, number: int, path: Path, multiplier: int) -> None:
        self.host = f"127.77.0.{number}"
        self.id = str(UUID(int=number, version=4))
        self.data = path / f"data{number}"
        self.log = path / f"log{number}"
        self.longest = 0.0
        self._multiplier = multiplier
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, peers: list[Member]) -> None:
        """Start the server as a member of a cluster of C{peers}, and start to poll it."""
        (self.data / "node-id").write_text(self.id)
        group = [{"id": member.id, "address": f"{member.host}:8300"} for member in peers]
        (self.data / "raft" / "peers.json").write_text(json.dumps(group))
        (self.data / "agent.json").write_text(json.dumps({"performance": {"raft_multiplier": self._multiplier}}))
        flags = f"-server -bootstrap-expect=3 -node=n{self.host[-1]} -data-dir={self.data} -bind={self.host}"
        flags += f" -client={self.host} -dns-port=-1 -config-file={self.data}/agent.json"
        joins = [f"-retry-join={member.host}" for member in peers]
        with self.log.open("wb") as log:
            command = [sys.executable, "-m", "txconsul", "agent", *flags.split(), *joins]
            self._process = subprocess.Popen(command, stdout=log, stderr=log)
        threading.Thread(target=self._poll, daemon=True).start()

    def stop(self) -> None:
        """Kill the server."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def count_in_log(self, string: str) -> int:
        """How often a string occurs in the server's log."""
        return self.log.read_text().count(string)

    def request(self, method: str, path: str, body: bytes | None = None) -> bytes:
        """Send a request, and return the body. @raise OSError: there is no response with status 200."""
        connection = http.client.HTTPConnection(self.host, 8500, timeout=120)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            content = response.read()
            if response.status != 200:
                raise OSError(f"{response.status} {content[:200]!r}")
            return content
        finally:
            connection.close()

    def _poll(self) -> None:
        connection = http.client.HTTPConnection(self.host, 8500, timeout=120)
        while True:
            started = time.perf_counter()
            try:
                connection.request("GET", "/v1/status/leader")
                connection.getresponse().read()
            except (OSError, http.client.HTTPException):
                connection.close()
            else:
                self.longest = max(self.longest, time.perf_counter() - started)
            time.sleep(PAUSE)


def _find_leader(members: list[Member]) -> Member:
    for _ in range(1200):
        for member in members:
            try:
                if json.loads(member.request("GET", "/v1/status/leader")) == f"{member.host}:8300":
                    return member
            except OSError:
                pass
        time.sleep(0.1)
    raise SystemExit("there is no leader")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--multiplier", type=int, default=1)
    options = parser.parse_args()
    path = Path(tempfile.mkdtemp(prefix="txc-turns-"))
    members = [Member(number, path, options.multiplier) for number in (1, 2, 3)]
    try:
        build(members[0].data, options.keys)
        for member in members[1:]:
            shutil.copytree(members[0].data, member.data)
        for member in members:
            member.start(members)
        _find_leader(members).request("GET", "/v1/kv/?keys&separator=/")
        time.sleep(10)
        snapshot = b""
        txn = json.dumps([{"KV": {"Verb": "set", "Key": f"t/{n}", "Value": "eHh4" * 1000}} for n in range(64)]).encode()
        print(f"{'':24}{'elapsed':>8}{'leader':>8}{'others':>8}  elections")
        for name, method, target in (
            ("nothing", "GET", "/v1/kv/none?keys"),
            ("64 writes of 3 KB", "PUT", "/v1/txn"),
            ("list all names", "GET", "/v1/kv/?keys"),
            ("list all entries", "GET", "/v1/kv/?recurse"),
            ("compare the states", "PUT", "/v1/txconsul/verify-state"),
            ("save a snapshot", "GET", "/v1/snapshot"),
            ("delete all", "DELETE", "/v1/kv/?recurse"),
            ("restore the snapshot", "PUT", "/v1/snapshot"),
            ("delete all again", "DELETE", "/v1/kv/service/?recurse"),
        ):
            leader = _find_leader(members)
            elections = sum(member.count_in_log("Won the election") for member in members)
            for member in members:
                member.longest = 0.0
            started = time.perf_counter()
            try:
                content = leader.request(method, target, {"/v1/txn": txn, "/v1/snapshot": snapshot}.get(target))
            except OSError as error:
                content = b""
                name += f" ({error})"
            elapsed = time.perf_counter() - started
            if name == "save a snapshot":
                snapshot = content
            time.sleep(5)
            elections = sum(member.count_in_log("Won the election") for member in members) - elections
            others = max(member.longest for member in members if member is not leader)
            print(f"{name:24}{elapsed:8.2f}{leader.longest:8.2f}{others:8.2f}  {elections}")
    finally:
        for member in members:
            member.stop()
        shutil.rmtree(path)


if __name__ == "__main__":
    main()
