"""
How long the servers of a group leave everybody waiting, and whether that costs somebody the lead.

    python -m benchmarks.cluster_turns [--keys 1000000] [--multiplier 1]

Three servers on this machine begin with that many small keys, made one group by C{raft/peers.json}. Then what takes
long with so many is asked of the leader, while every server is asked for the leader's address, which costs nothing,
again and again: the longest answer tells of the longest turn of its reactor. Printed for each request: how long it
took, the longest turn of the leader and of another server, and how many elections there were.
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

#: Between two questions of one server, in seconds.
PAUSE = 0.005


class Member:
    """One server, and who asks it all the time. @ivar longest: the longest answer since that was last set to 0."""

    def __init__(self, number: int, path: Path, multiplier: int) -> None:
        self.host = f"127.77.0.{number}"
        self.id = str(UUID(int=number, version=4))
        self.data = path / f"data{number}"
        self.log = path / f"log{number}"
        self.longest = 0.0
        self._multiplier = multiplier
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, peers: list[Member]) -> None:
        """Run it, as one of these."""
        (self.data / "node-id").write_text(self.id)
        group = [{"id": one.id, "address": f"{one.host}:8300"} for one in peers]
        (self.data / "raft" / "peers.json").write_text(json.dumps(group))
        (self.data / "agent.json").write_text(json.dumps({"performance": {"raft_multiplier": self._multiplier}}))
        flags = f"-server -bootstrap-expect=3 -node=n{self.host[-1]} -data-dir={self.data} -bind={self.host}"
        flags += f" -client={self.host} -dns-port=-1 -config-file={self.data}/agent.json"
        joins = [f"-retry-join={one.host}" for one in peers]
        with self.log.open("wb") as log:
            command = [sys.executable, "-m", "txconsul", "agent", *flags.split(), *joins]
            self._process = subprocess.Popen(command, stdout=log, stderr=log)
        threading.Thread(target=self._watch, daemon=True).start()

    def stop(self) -> None:
        """End it at once."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def said(self, what: str) -> int:
        """How many lines of its log have this."""
        return self.log.read_text().count(what)

    def ask(self, method: str, path: str, body: bytes | None = None) -> bytes:
        """One request. @raise OSError: it does not answer."""
        connection = http.client.HTTPConnection(self.host, 8500, timeout=120)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            answer = response.read()
            if response.status != 200:
                raise OSError(f"{response.status} {answer[:200]!r}")
            return answer
        finally:
            connection.close()

    def _watch(self) -> None:
        connection = http.client.HTTPConnection(self.host, 8500, timeout=120)
        while True:
            began = time.perf_counter()
            try:
                connection.request("GET", "/v1/status/leader")
                connection.getresponse().read()
            except (OSError, http.client.HTTPException):
                connection.close()
            else:
                self.longest = max(self.longest, time.perf_counter() - began)
            time.sleep(PAUSE)


def _leader(members: list[Member]) -> Member:
    for _ in range(1200):
        for one in members:
            try:
                if json.loads(one.ask("GET", "/v1/status/leader")) == f"{one.host}:8300":
                    return one
            except OSError:
                pass
        time.sleep(0.1)
    raise SystemExit("nobody leads")


def main() -> None:
    """Run it."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--multiplier", type=int, default=1)
    arguments = parser.parse_args()
    path = Path(tempfile.mkdtemp(prefix="txc-turns-"))
    members = [Member(number, path, arguments.multiplier) for number in (1, 2, 3)]
    try:
        build(members[0].data, arguments.keys)
        for one in members[1:]:
            shutil.copytree(members[0].data, one.data)
        for one in members:
            one.start(members)
        _leader(members).ask("GET", "/v1/kv/?keys&separator=/")
        time.sleep(10)
        saved = b""
        txn = json.dumps([{"KV": {"Verb": "set", "Key": f"t/{n}", "Value": "eHh4" * 1000}} for n in range(64)]).encode()
        print(f"{'':24}{'took':>8}{'leader':>8}{'others':>8}  elections")
        for name, method, target in (
            ("nothing", "GET", "/v1/kv/none?keys"),
            ("64 writes of 3 KB", "PUT", "/v1/txn"),
            ("list all names", "GET", "/v1/kv/?keys"),
            ("list all entries", "GET", "/v1/kv/?recurse"),
            ("save a snapshot", "GET", "/v1/snapshot"),
            ("delete all", "DELETE", "/v1/kv/?recurse"),
            ("restore the snapshot", "PUT", "/v1/snapshot"),
            ("delete all again", "DELETE", "/v1/kv/service/?recurse"),
        ):
            leader = _leader(members)
            elections = sum(one.said("Won the election") for one in members)
            for one in members:
                one.longest = 0.0
            began = time.perf_counter()
            try:
                answer = leader.ask(method, target, {"/v1/txn": txn, "/v1/snapshot": saved}.get(target))
            except OSError as error:
                answer = b""
                name += f" ({error})"
            took = time.perf_counter() - began
            if name == "save a snapshot":
                saved = answer
            time.sleep(5)
            elections = sum(one.said("Won the election") for one in members) - elections
            others = max(one.longest for one in members if one is not leader)
            print(f"{name:24}{took:8.2f}{leader.longest:8.2f}{others:8.2f}  {elections}")
    finally:
        for one in members:
            one.stop()
        shutil.rmtree(path)


if __name__ == "__main__":
    main()
