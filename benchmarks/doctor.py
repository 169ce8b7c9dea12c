"""
The turns of a diagnosis of many client agents, some of which report a problem.

    python -m benchmarks.doctor [--clients 5000] [--faulty 500]

Three servers and a client agent with default deny run in this process, on a simulated network. The other clients are
only entries in their lists of members, with their reports. The figures are CPU time of the thread, without the garbage
collector: the median of five diagnoses. The exit status is 3 if a turn takes more than 25 ms.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from statistics import median

from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.many_clients import ManyClients
from tests.cli.invoking import invoke

TURN_SECONDS_MAX = 0.025
ROUNDS = 5


def main() -> int:
    """Print a row for a server and one for a client agent."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=5000)
    parser.add_argument("--faulty", type=int, default=500)
    arguments = parser.parse_args()
    gc.disable()
    clients = ManyClients(time.thread_time, arguments.clients, arguments.faulty)
    print_header("asked agent", "longest turn", "all turns of all agents", "JSON", "lines of the command")
    status = 0
    for name in ("server1", "client1"):
        agent = clients.cluster[name]
        bodies, turns, costs = zip(*[clients.diagnose(agent) for _ in range(ROUNDS)], strict=True)
        lines = invoke("operator", "doctor", "-token", clients.viewer, agent=Connected(agent)).out.count(b"\n")
        times = [f"{median(seconds) * 1000:.0f} ms" for seconds in (turns, costs)]
        print_row(name, *times, f"{len(bodies[-1]) / 1000:.0f} kB", lines)
        status = ABOVE_LIMIT if median(turns) > TURN_SECONDS_MAX else status
    clients.close()
    return status


if __name__ == "__main__":
    sys.exit(main())
