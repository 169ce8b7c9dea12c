"""Tests that cause an event in running agents, and see that metrics change."""

from collections.abc import Callable
from functools import wraps
from math import isnan
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.metrics.names import row_of
from txconsul.testing import MemoryCluster

#: The metrics that some test changes, by their rows in the table of all metrics.
CHANGED: set[str] = set()


def changes(*rows: str) -> Callable[[Callable[[Any], None]], Callable[[Any], None]]:
    """
    Declare that a test method of L{MetricsTestCase} changes these metrics at some agent: of counters and samples, the
    number of events grows. Each argument has one name or several, separated by spaces.
    """
    names = " ".join(rows).split()
    CHANGED.update(names)

    def decorate(test: Callable[[Any], None]) -> Callable[[Any], None]:
        @wraps(test)
        def checked(self: MetricsTestCase) -> None:
            self.seen = []
            before = self.readings()
            test(self)
            self.readings()
            changed = {
                row_of(series[1])
                for found in self.seen
                for series, value in found.items()
                if value != before.get(series, 0) and not isnan(value)
            }
            self.assertEqual(sorted(set(names) - changed), [], "these did not change")

        return checked

    return decorate


class MetricsTestCase(SynchronousTestCase):
    """
    Reads metrics as Prometheus does.

    @ivar seen: all L{readings} of this test.
    """

    cluster: MemoryCluster

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.seen: list[dict[tuple[str, str, Any], float]] = []

    def begin(self, *arguments: Any, datacenters: tuple[str, ...] = ("dc1",), **configuration: Any) -> None:
        """Start a cluster."""
        telemetry = {"prometheus_retention_time": "1m", "disable_hostname": True}
        self.cluster = MemoryCluster(
            *arguments, datacenters=datacenters, configuration={"telemetry": telemetry, **configuration}
        ).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(2)

    def readings(self) -> dict[tuple[str, str, Any], float]:
        """The values of all series by agent, name and labels; of a summary, its count."""
        found = {
            (name, metric.name.removeprefix("consul."), metric.labels): (
                metric.count if metric.kind == "summary" else metric.value
            )
            for name, agent in (self.cluster.agents if hasattr(self, "cluster") else {}).items()
            if agent.agent is not None
            for metric in agent.agent.context.introspection.exposed_metrics()
        }
        self.seen.append(found)
        return found

    def value(self, name: str, /, agent: str = "server1", **labels: str) -> float:
        """The value of a series; of a summary, its count."""
        found = self.readings().get((agent, name, tuple(labels.items())))
        assert found is not None, f"no series {name} {labels}"
        return found

    def ask(self, method: str, path: str, body: Any = b"", agent: str = "server1", **more: Any) -> Any:
        """A request that succeeds."""
        answer = self.cluster[agent].ask(method, f"/v1/{path}", body, **more)
        self.assertEqual(answer.status, 200, answer.body)
        return answer
