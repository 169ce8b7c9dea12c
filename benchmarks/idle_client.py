"""
The CPU time of a client agent's start, and its memory without requests, with TLS and ACLs.

    python -m benchmarks.idle_client [--beside PROGRAM] [--rounds 5] [--seconds 3]

A start lasts until the first write through the agent. With --beside, the two programs take turns. Anonymous memory is
the part that the system cannot reclaim.
"""

import argparse
import signal
import sys
import time
from contextlib import closing
from statistics import median

from benchmarks.agents import memory_mb
from benchmarks.report import print_header, print_row
from benchmarks.secured import HTTPS_PORT, Datacenter, empty_datacenter, wait_for


def measure(datacenter: Datacenter, program: str, idle_seconds: float) -> tuple[float, float]:
    """Run a new client agent, and return the CPU seconds of its start and its MiB of anonymous memory."""
    datacenter.program = program
    ports = {"http": -1, "https": HTTPS_PORT}
    agent = datacenter.add_agent(1, server=False, agent_token=datacenter.management, ports=ports)
    with closing(datacenter.connect(agent)) as api:
        wait_for(lambda: api.put("kv/ready", b"x"), "the first write")
    cpu_seconds = agent.cpu_seconds()
    time.sleep(idle_seconds)
    memory = memory_mb(agent.process.pid, "RssAnon")
    agent.kill()
    return cpu_seconds, memory


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--beside", help="also measure this program, such as an earlier release")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="without requests, before the memory is read")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    programs = ["", options.beside] if options.beside else [""]
    with empty_datacenter() as datacenter:
        datacenter.start(servers=1, clients=0)
        rounds = [
            [measure(datacenter, program, options.seconds) for program in programs] for _ in range(options.rounds)
        ]
    print_header("program", "CPU time of the start", "range", "anonymous memory")
    for program, results in zip(programs, zip(*rounds, strict=True), strict=True):
        seconds, memory = zip(*results, strict=True)
        spread = f"{min(seconds):.3f} to {max(seconds):.3f} s"
        print_row(program or "txconsul", f"{median(seconds):.3f} s", spread, f"{median(memory):.1f} MiB")


if __name__ == "__main__":
    main()
