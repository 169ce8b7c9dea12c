"""
The time of C{connect ca replace-key -distrust}, beside the time that the CA's rate limit needs for all certificates.

    python -m benchmarks.lockout [--leaves 2000] [--clients 4] [--rate 50]

One server and some client agents hold the leaf certificates. They are first requested without a rate limit.
"""

import argparse
import json
import subprocess
import time
from contextlib import ExitStack

from benchmarks.agents import Agent, Server, address, program_command, program_environment
from benchmarks.report import print_header, print_row

CONFIGURATION = "/v1/connect/ca/configuration"


def set_rate(server: Server, rate: int) -> None:
    """Set the number of certificates that the CA signs in a second; 0 for no limit."""
    present = json.loads(server.get(CONFIGURATION))
    server.put(CONFIGURATION, present | {"Config": present["Config"] | {"CSRMaxPerSecond": rate}})


def measure(leaves: int, clients: int, rate: int) -> float:
    """Return the seconds of the command."""
    with ExitStack() as running:
        server = Server("-hcl=connect { enabled = true }")
        running.callback(server.stop)
        agents = [Agent(address(2 + number), f"-retry-join={server.host}") for number in range(clients)]
        for agent in agents:
            running.callback(agent.stop)
        for agent in agents:
            agent.wait_until_writable()
        set_rate(server, 0)
        for number in range(leaves):
            agents[number % clients].get(f"/v1/agent/connect/ca/leaf/service{number}")
        set_rate(server, rate)
        started = time.perf_counter()
        subprocess.run(
            [*program_command(""), "connect", "ca", "replace-key", "-distrust"],
            env={**program_environment(""), "CONSUL_HTTP_ADDR": agents[0].url},
            stdout=subprocess.DEVNULL,
            check=True,
        )
        return time.perf_counter() - started


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--leaves", type=int, default=2000)
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--rate", type=int, default=50, help="CSRMaxPerSecond")
    options = parser.parse_args()
    seconds, least = measure(options.leaves, options.clients, options.rate), options.leaves / options.rate
    print_header("leaves", "the command", "the rate limit", "ratio")
    print_row(f"{options.leaves:,}", f"{seconds:.0f} s", f"{least:.1f} s", f"{seconds / least:.1f}")


if __name__ == "__main__":
    main()
