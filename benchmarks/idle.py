"""
The CPU time and the wake-ups of a server and a client agent without requests, with TLS and ACLs.

    python -m benchmarks.idle [--beside PROGRAM]... [--rounds 5] [--seconds 20]

The clusters of all programs run at once, so that a change of the machine's speed concerns them all. A wake-up is a
voluntary context switch of any thread. The ratio is the CPU time of the row's program divided by this checkout's.
"""

import argparse
import re
import signal
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from benchmarks.report import format_spread, print_header, print_row
from benchmarks.secured import SecuredAgent, empty_datacenter

#: The gossip about the joins and the first sync of anti-entropy are over after this time.
SETTLE_SECONDS = 15


def count_wake_ups(agent: SecuredAgent) -> int:
    """Count those of the agent's present threads."""
    text = "".join(path.read_text() for path in Path(f"/proc/{agent.process.pid}/task").glob("*/status"))
    return sum(map(int, re.findall(r"^voluntary_ctxt_switches:\s+(\d+)", text, re.M)))


def measure(agents: list[SecuredAgent], seconds: float) -> dict[SecuredAgent, tuple[float, float]]:
    """Wait, and return each agent's CPU milliseconds and wake-ups per second."""
    before = {agent: (agent.cpu_seconds(), count_wake_ups(agent)) for agent in agents}
    time.sleep(seconds)
    return {
        agent: (1000 * (agent.cpu_seconds() - cpu) / seconds, (count_wake_ups(agent) - wake_ups) / seconds)
        for agent, (cpu, wake_ups) in before.items()
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--beside", action="append", default=[], metavar="PROGRAM", help="may be repeated")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20, help="of each round")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        datacenters = []
        for number, program in enumerate(["", *options.beside]):
            datacenters.append(stack.enter_context(empty_datacenter(program, first_address=1 + 10 * number)))
            datacenters[-1].start(servers=1, clients=1)
        time.sleep(SETTLE_SECONDS)
        agents = [agent for datacenter in datacenters for agent in datacenter.agents]
        rounds = [measure(agents, options.seconds) for _ in range(options.rounds)]
    print_header("program", "agent", "CPU ms a second", "wake-ups a second", "ratio", "range")
    for datacenter in datacenters:
        for agent, own in zip(datacenter.agents, datacenters[0].agents, strict=True):
            cpu, wake_ups = map(median, zip(*[results[agent] for results in rounds], strict=True))
            ratios = format_spread([results[agent][0] / results[own][0] for results in rounds])
            print_row(datacenter.program or "txconsul", agent.name, f"{cpu:.2f}", f"{wake_ups:.1f}", *ratios)


if __name__ == "__main__":
    main()
