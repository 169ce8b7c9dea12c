"""Makes agents in memory busy, and sends them steady traffic."""

import struct

from txconsul.basics.steps import SLICE_SECONDS


def make_busy(agent, is_busy=True):
    """Let each turn of an agent's reactor take more than a slice, or end that."""
    clock = agent._clock
    vars(clock).pop("callLater", None)
    if is_busy:
        schedule = clock.callLater
        clock.callLater = lambda delay, *rest, **more: schedule(max(delay, 1.25 * SLICE_SECONDS), *rest, **more)


def overload_of(agent):
    """Return the number of requests that an agent has counted as overload."""
    rows = agent.agent.context.metrics.prometheus_metrics()
    return sum(row.value for row in rows if row.name.endswith("requests.overload"))


def query(name):
    labels = b"".join(bytes([len(label)]) + label for label in name.encode().split(b"."))
    return struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + b"\x06consul\0\0\1\0\1"


class SteadyTraffic:
    """Starts requests at a fixed rate, whatever became of the earlier ones."""

    def __init__(self, cluster, rate, start):
        """@param start: sends a request, and returns a Deferred of whether it succeeded."""
        self._cluster, self._rate, self._start = cluster, rate, start

    def during(self, seconds):
        """Send requests, and return the list to which their outcomes are added."""
        outcomes = []
        for _ in range(round(seconds * self._rate)):
            self._start().addErrback(lambda _: False).addCallback(outcomes.append)
            self._cluster.advance(1 / self._rate)
        return outcomes
