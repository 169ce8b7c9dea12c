"""
The pause of a full garbage collection on request, at a server and its client agent, by the size of the state.

    python -m benchmarks.full_collections

Such a collection visits all objects twice, to name the types. That which a client agent makes by itself visits them
once.
"""

import tempfile
from contextlib import ExitStack
from pathlib import Path

from benchmarks import large_state
from benchmarks.agents import address
from benchmarks.long_requests import Agent
from benchmarks.report import print_header, print_row
from benchmarks.startup import build

#: Keys and instances.
SIZES = ((1, 10), (1, 20_000), (1_000_000, 20_000))


def measure(agent: Agent) -> str:
    """Return the CPU time of the turn in which an agent collects."""
    agent.read_longest_turn()
    agent.request("GET", "/debug/pprof/garbage?debug=1")
    return f"{agent.read_longest_turn()[0] * 1000:.0f} ms"


def main() -> None:
    print_header("keys", "instances", "server", "client agent")
    for keys, instances in SIZES:
        with ExitStack() as stack:
            path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="txconsul-bench-")))
            build(path / "server", keys, commands=large_state.catalog(instances))
            server = Agent(path, "server", address(1), False, server=True, bootstrap_expect=1)
            stack.callback(server.kill)
            client = Agent(path, "client", address(2), False, retry_join=[server.host])
            stack.callback(client.kill)
            client.wait_until_registered("client")
            print_row(f"{keys:,}", f"{instances:,}", measure(server), measure(client))


if __name__ == "__main__":
    main()
