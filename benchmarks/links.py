"""Measure agents at both ends of a thin or long link, with TLS and raft_multiplier 1. It needs root."""

import argparse
import os
import re
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from benchmarks.agents import program_command, program_environment
from benchmarks.federation import call
from benchmarks.load import PUT_SCRIPT
from benchmarks.report import print_header, print_row
from benchmarks.slow_link import SlowLink
from tests.real.encrypted import VERIFIED
from tests.real.namespaces.network import Agent, Namespace, Site, skip_reason

#: The longest wait for anything.
LIMIT_SECONDS = 150.0
NEAR, FAR = 1, 2


class TooSlow(Exception):
    """Something has not happened within the limit."""


def seconds_until(condition: Callable[[], object]) -> float:
    """Return how long it takes until a condition is true. A failed request counts as false."""
    start = time.monotonic()
    while time.monotonic() < start + LIMIT_SECONDS:
        try:
            if condition():
                return time.monotonic() - start
        except OSError:
            pass
        time.sleep(0.1)
    raise TooSlow


class TwoEnds:
    """The link and its agents. Each end may run another program."""

    def __init__(self, site: Site, programs: Sequence[str]) -> None:
        self.site = site
        self._programs = dict(zip((NEAR, FAR), programs, strict=True))
        self._namespaces = {NEAR: Namespace(site), FAR: Namespace(site)}
        self.link = SlowLink({self._namespaces[NEAR]: "10.2.0.0/16", self._namespaces[FAR]: "10.1.0.0/16"}, 0.0)
        site.callback(self.link.close)
        self._count = 0

    def start(self, end: int, *, joins: Agent | None = None, server: bool = True, **keys: Any) -> Agent:
        """Start an agent. Without one to join, wait until it leads a cluster of its own."""
        self._count += 1
        namespace, name, address = self._namespaces[end], f"agent{self._count}", f"10.{end}.0.{self._count}"
        namespace.run(f"ip address add {address}/32 dev lo")
        files = self.site.tls_files("server" if server else "client", keys.get("datacenter", "dc1"))
        keys |= {"retry_join": [joins.address]} if joins else {"bootstrap": True}
        keys |= {
            "performance": {"raft_multiplier": 1},
            "autopilot": {"server_stabilization_time": "1s" if keys.pop("promotes", False) else "1h"},
            "disable_update_check": True,
            "limits": {"http_max_conns_per_client": 500},
            "connect": {"enabled": True},
            "tls": {"defaults": files, "internal_rpc": VERIFIED},
            "addresses": {"http": f"unix://{self.site.directory / name}.sock {address}", "grpc_tls": address},
            "ports": {"dns": -1, "grpc": -1, "grpc_tls": 8503},
        }
        command, env = program_command(self._programs[end]), program_environment(self._programs[end])
        agent = Agent(namespace, name, address, server=server, program=command, env=env, **keys)
        if joins is None:
            seconds_until(lambda: call(agent, "PUT", "kv/first", 1))
        return agent

    def start_voters(self) -> Agent:
        """Start a leader, and two voters at the far end. Return the leader."""
        leader = self.start(NEAR, promotes=True)
        for _ in range(2):
            self.start(FAR, joins=leader)
        path = "operator/raft/configuration"
        seconds_until(lambda: sum(server["Voter"] for server in call(leader, "GET", path)["Servers"]) == 3)
        return leader


def _raft(agent: Agent, name: str) -> int:
    return int(call(agent, "GET", "agent/self")["Stats"]["raft"][name])


def catch_up(ends: TwoEnds, megabytes: int, size: int, mbit: int, round_trip: float, snapshot: bool = False) -> str:
    """Measure a new server from its start until it has the log."""
    leader = ends.start(NEAR, raft_trailing_logs=1)
    for number in range(megabytes * 10**6 // size):
        call(leader, "PUT", f"kv/{number}", os.urandom(size // 2).hex())
    if snapshot:
        leader.request("GET", "snapshot")
    last = _raft(leader, "last_log_index")
    ends.link.mbit, ends.link.round_trip = mbit, round_trip
    follower = ends.start(FAR, joins=leader)
    try:
        result = f"{seconds_until(lambda: _raft(follower, 'applied_index') >= last):.1f} s"
    except TooSlow:
        result = f"over {LIMIT_SECONDS:.0f} s"
    return f"{result}, {ends.link.carried[follower.address] / megabytes / 10**6:.2f} times the bytes"


def forgotten_call(ends: TwoEnds) -> str:
    """Measure how long the reads of a client agent fail."""
    client = ends.start(FAR, joins=ends.start(NEAR), server=False)
    seconds_until(lambda: call(client, "GET", "kv/first"))
    ends.link.forget_connections()
    return f"{seconds_until(lambda: call(client, 'GET', 'kv/first', timeout=1)):.1f} s"


def forgotten_peering(ends: TwoEnds) -> str:
    """Measure how long a new instance takes to the peer that has dialed."""
    one, other = ends.start(NEAR), ends.start(FAR, datacenter="dc2")
    peer = {"PeerName": "peer"}
    seconds_until(lambda: [call(other, "POST", "peering/establish", peer | call(one, "POST", "peering/token", peer))])
    services = [{"Name": "db", "Consumers": [{"Peer": "peer"}]}]
    call(one, "PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": services})

    def export(count: int) -> float:
        call(one, "PUT", "catalog/register", {"Node": f"n{count}", "Address": "a", "Service": {"Service": "db"}})
        return seconds_until(lambda: len(call(other, "GET", "catalog/service/db?peer=peer")) == count)

    export(1)
    ends.link.forget_connections()
    return f"{export(2):.1f} s"


def writes(ends: TwoEnds, round_trip: float, mbit: int) -> str:
    """Measure the writes of 256 connections at a leader whose followers are at the other end."""
    leader = ends.start_voters()
    term = _raft(leader, "term")
    ends.link.round_trip, ends.link.mbit = round_trip, mbit
    (ends.site.directory / "put.lua").write_text(PUT_SCRIPT)
    output = leader.namespace.run(f"wrk -t1 -c256 -d15 -s {ends.site.directory}/put.lua http://{leader.address}:8500")
    sent, failed = (sum(map(int, re.findall(text, output))) for text in (r"(\d+) requests in", r"responses: (\d+)"))
    return f"{(sent - failed) / 15:,.0f} a second, {failed} failed, {_raft(leader, 'term') - term} elections"


WORK: dict[str, Callable[[TwoEnds], str]] = {
    "catch up 3 MB at 2 Mbit/s, 300 ms": lambda ends: catch_up(ends, 3, 10_000, 2, 0.3),
    "catch up 10 MB at 5 Mbit/s, 40 ms": lambda ends: catch_up(ends, 10, 10_000, 5, 0.04),
    "catch up 30 MB at 20 Mbit/s, 40 ms": lambda ends: catch_up(ends, 30, 30_000, 20, 0.04),
    "10 MB in entries of 100 kB at 5 Mbit/s, 40 ms": lambda ends: catch_up(ends, 10, 100_000, 5, 0.04),
    "a snapshot of 5 MB at 2 Mbit/s, 300 ms": lambda ends: catch_up(ends, 5, 10_000, 2, 0.3, snapshot=True),
    "a firewall forgets a client agent's connection": forgotten_call,
    "a firewall forgets a peering's connection": forgotten_peering,
    "writes, servers 20 ms apart": partial(writes, round_trip=0.02, mbit=1000),
    "writes, servers 300 ms apart at 2 Mbit/s": partial(writes, round_trip=0.3, mbit=2),
}


def measure(work: Callable[[TwoEnds], str], program: str) -> str:
    """Do some work with new agents."""
    near, comma, far = program.partition(",")
    with Site() as site:
        try:
            return work(TwoEnds(site, [near, far if comma else near]))
        except TooSlow:
            return f"over {LIMIT_SECONDS:.0f} s"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.links", description=__doc__)
    about = "'' is the txconsul of this checkout; NEAR,FAR names one for each end of the link"
    parser.add_argument("programs", nargs="*", default=[""], metavar="PROGRAM", help=about)
    parser.add_argument("--only", default="", metavar="PATTERN", help="for the names of the rows")
    options = parser.parse_args()
    if reason := skip_reason("wrk"):
        sys.exit(reason)
    print_header("work", *(program or "txconsul" for program in options.programs))
    for name, work in WORK.items():
        if re.search(options.only, name):
            print_row(name, *(measure(work, program) for program in options.programs))


if __name__ == "__main__":
    main()
