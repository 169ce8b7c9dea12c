"""
How long a datacenter accepts no writes after its leader is killed.

    python -m benchmarks.failover [--kills 50] [--multiplier 1]

Three servers run on loopback addresses. The leader is killed with SIGKILL, a write is sent to another server until it
is accepted, and the killed server is started again. Prints the seconds from the kill to the election and to the write.
"""

import argparse
import re
import statistics
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path
from random import Random

from benchmarks.report import print_header, print_row
from tests.real.cluster import Cluster, ClusterAgent

#: The pause before a refused write is sent again.
RETRY_SECONDS = 0.01
_WON = re.compile(r"^(\S+) .*Won the election")


def election_time(agent: ClusterAgent, after: float) -> float | None:
    """The time of the newest election that a server has won, from its log; None if it was before C{after}."""
    assert agent.process is not None
    for line in reversed(agent.process.lines):
        if match := _WON.match(line):
            moment = datetime.fromisoformat(match[1]).timestamp()
            return moment if moment >= after - 0.001 else None
    return None


def fail_over(cluster: Cluster, rng: Random, number: int) -> tuple[float, float]:
    """Kill the leader once. @return: seconds until the election was won, and until a write was accepted."""
    cluster.start()
    cluster.wait()
    leader = cluster.leader()
    assert leader is not None
    others = [agent for agent in cluster.servers if agent is not leader]
    target = rng.choice(others)
    target.ask("PUT", "/v1/kv/before", str(number))
    time.sleep(rng.random())  # so that it is killed at any moment between two heartbeats
    killed = time.time()
    leader.kill()
    while target.ask("PUT", "/v1/kv/after", str(number)).body.strip() != b"true":
        time.sleep(RETRY_SECONDS)
    accepted = time.time()
    while not (elections := [moment for agent in others if (moment := election_time(agent, killed)) is not None]):
        time.sleep(RETRY_SECONDS)  # the line of the log may arrive after the response
    won = elections[-1]
    print(f"{leader.name} killed: a write was accepted after {accepted - killed:.2f} s", file=sys.stderr, flush=True)
    return won - killed, accepted - killed


def print_summary(name: str, seconds: list[float]) -> None:
    """Print a row with the shortest, the median and the longest time."""
    print_row(name, *[f"{summarize(seconds):.2f} s" for summarize in (min, statistics.median, max)])


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.failover", description=__doc__)
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--multiplier", type=int, default=1, help="raft_multiplier (default 1)")
    options = parser.parse_args()
    rng = Random(1)
    with tempfile.TemporaryDirectory(prefix="txconsul-bench-") as directory:
        cluster = Cluster(
            Path(directory),
            performance={"raft_multiplier": options.multiplier},
            autopilot={"min_quorum": 3},  # a killed server stays a voter, so the next one can be killed at once
        )
        try:
            times = [fail_over(cluster, rng, number) for number in range(options.kills)]
        finally:
            cluster.stop()
    print_header(f"{options.kills} leaders killed", "shortest", "median", "longest")
    print_summary("until another server has won the election", [won for won, _ in times])
    print_summary("until a write is accepted", [accepted for _, accepted in times])


if __name__ == "__main__":
    main()
