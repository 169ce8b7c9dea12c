"""
The CPU time of HTTP checks, without the rest of an agent.

    python -m benchmarks.http_checks [HOST:]PORT [CHECKS [INTERVAL]]

The checks run in this process, and request a page of an agent at HOST, by default 127.0.0.1. Each run makes a new
connection, as Consul's checks do.
"""

from __future__ import annotations

import sys
import time
from random import Random

from twisted.internet import reactor

from txconsul.agent.checks.check_runner import CheckRunner, Thresholds
from txconsul.agent.checks.http import HTTPCheck
from txconsul.net.direct import DirectNetwork
from txconsul.process import monotonic
from txconsul.records.health import PASSING

#: Intervals that are measured, after one to warm up.
INTERVALS = 2


def main(address: str, count: int = 1000, interval: float = 10.0) -> None:
    """Run the checks and print what they cost."""
    monotonic(reactor)
    network, rng, results = DirectNetwork(reactor), Random(1), {"all": 0, PASSING: 0}
    at_start: list[float] = []

    def notify(status: str, output: str) -> None:
        results["all"] += 1
        results[PASSING] += status == PASSING

    def start() -> None:
        at_start.extend((time.process_time(), time.monotonic(), results["all"]))

    def end() -> None:
        cpu, elapsed = time.process_time() - at_start[0], time.monotonic() - at_start[1]
        runs = results["all"] - at_start[2]
        print(f"{count} checks every {interval:g} s: {runs / elapsed:.0f} runs/s, {cpu / elapsed:.3f} of a core,")
        print(
            f"{cpu / runs * 1e6:.0f} CPU us a run, {results['all'] - results[PASSING]} of {results['all']} not passing"
        )
        reactor.stop()  # type: ignore[attr-defined]

    for _ in range(count):
        check = HTTPCheck(network, f"http://{address}/v1/status/leader")
        CheckRunner(check, interval, 11.0, Thresholds(0, 0, 0), reactor, rng, notify).start()  # type: ignore[arg-type]
    reactor.callLater(interval * 1.2, start)  # type: ignore[attr-defined]
    reactor.callLater(interval * (1.2 + INTERVALS), end)  # type: ignore[attr-defined]
    reactor.run()  # type: ignore[attr-defined]


if __name__ == "__main__":
    main(sys.argv[1] if ":" in sys.argv[1] else f"127.0.0.1:{sys.argv[1]}", *(int(word) for word in sys.argv[2:]))
