"""
Metrics of requests, under Consul's names.

Calls are counted by method. Methods that are declared with a timer are measured; reads of services are also counted by
the service's name.

Source: Consul's "Agent telemetry reference".
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from txconsul.door.method_registry import Rule
from txconsul.metrics.instruments import CounterFamily, Sample
from txconsul.metrics.metrics import Metrics

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from txconsul.door.authorizer import Authorizer
    from txconsul.door.long_reads import Rows
    from txconsul.door.method_registry import AnyMethod, Read
    from txconsul.records.catalog.requests import ServiceSpecificRequest
    from txconsul.state.store import Store


def with_timer(read: Read, timer: Sample, seconds: Callable[[], float]) -> Read:
    """Wrap a long read so that a timer measures its duration. Reads without a timer pay nothing."""

    def timed_read(store: Store, request: object, authorizer: Authorizer) -> Rows[object]:
        started = seconds()
        result: tuple[int, object] = yield from read.function(store, request, authorizer)
        timer.add((seconds() - started) * 1000)
        return result

    return replace(read, function=timed_read)


class ServiceQueries:
    """Counters of C{catalog} or C{health} reads, by service."""

    def __init__(self, metrics: Metrics, kind: str) -> None:
        self._service = self._counter_families(metrics, f"{kind}.service")
        self._connect = self._counter_families(metrics, f"{kind}.connect")
        self._ingress = self._counter_families(metrics, f"{kind}.ingress")

    def _counter_families(self, metrics: Metrics, name: str) -> tuple[CounterFamily, CounterFamily, CounterFamily]:
        return (
            metrics.counters(f"{name}.query", "service"),
            metrics.counters(f"{name}.query-tags", "service", "tag"),
            metrics.counters(f"{name}.not-found", "service"),
        )

    def count(self, request: ServiceSpecificRequest, rows: object) -> None:
        """Count a read of a service by its name and tags, and whether it found no instances."""
        families = self._connect if request.connect else self._ingress if request.ingress else self._service
        query, query_tags, not_found = families
        name = request.service_name
        query.add(name)
        if request.service_tags:
            query_tags.add(name, ",".join(request.service_tags))
        if not rows:
            not_found.add(name)


class RequestMetrics:
    """
    The metrics of one door.

    @ivar asked: the number of calls of each method.
    @ivar timers: by method, in milliseconds.
    @ivar queries: reads of services, by what L{Read<txconsul.door.method_registry.Read>} names in C{counted_as}.
    """

    def __init__(self, metrics: Metrics, methods: Mapping[str, AnyMethod]) -> None:
        self.asked: dict[str, int] = dict.fromkeys(methods, 0)
        self.timers: dict[str, Sample] = {
            name: metrics.sample(method.timer) for name, method in methods.items() if method.timer
        }
        metrics.together("acl.apply", [timer for timer in self.timers.values() if timer.identity.name[:4] == "acl."])
        metrics.sample("acl.ResolveToken")  # token resolvers use these three; the series exist without ACLs too
        metrics.counter("acl.token.cache_hit")
        metrics.counter("acl.token.cache_miss")
        self.consistent_reads = metrics.sample("rpc.consistentRead")
        self.queries = {kind: ServiceQueries(metrics, kind) for kind in ("catalog", "health")}
        reads = [name for name, method in methods.items() if method.rule is Rule.READ]
        remote = [name for name, method in methods.items() if method.rule is not Rule.AGENT]
        metrics.counted("rpc.query", lambda: self._total_calls(reads))
        metrics.counted("client.rpc", lambda: self._total_calls(remote))

    def _total_calls(self, methods: list[str]) -> int:
        asked = self.asked
        return sum([asked[method] for method in methods])
