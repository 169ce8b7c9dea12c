"""
Metrics of the duration of DNS queries, by type.

Source: Consul's "Agent telemetry reference": C{dns.domain_query}, C{dns.ptr_query}, C{dns.query} and
C{dns.stale_queries}.
"""

from __future__ import annotations

from collections.abc import Callable

from txconsul.metrics.entrances import cause_of
from txconsul.metrics.instruments import OTHER, Sample
from txconsul.metrics.metrics import Metrics
from txconsul.records.operator.entrances import DNS, RECURSORS

_TYPES = {
    1: "A",
    2: "NS",
    5: "CNAME",
    6: "SOA",
    12: "PTR",
    15: "MX",
    16: "TXT",
    28: "AAAA",
    33: "SRV",
    35: "NAPTR",
    65: "HTTPS",
    255: "ANY",
}
_PTR = b"\x00\x0c"


class QueryMetrics:
    """
    Measures queries by their type, without decoding the message.

    @ivar stale: counts responses from a state that is behind the leader's.
    @ivar recursors: counts the queries that are forwarded.
    """

    def __init__(self, metrics: Metrics, node: str, seconds: Callable[[], float]) -> None:
        """
        @param node: the node's name, a label of all metrics.
        @param seconds: a monotonic clock.
        """
        self.seconds = seconds
        self._entrance = metrics.entrances[DNS]
        self.recursors = metrics.entrances[RECURSORS]
        self.stale = metrics.counter("dns.stale_queries")
        self._by_type = {
            code.to_bytes(2, "big"): metrics.sample("dns.query", node=node, type=name) for code, name in _TYPES.items()
        }
        self._other = metrics.sample("dns.query", node=node, type=OTHER)
        reverse = self._by_type[_PTR]
        forward = [sample for sample in (*self._by_type.values(), self._other) if sample is not reverse]
        metrics.together("dns.domain_query", forward, node=node)
        metrics.together("dns.ptr_query", [reverse], node=node)

    def count_failure(self, error: object, has_own_token: bool) -> None:
        """Count a query that gets SERVFAIL, for the doctor. @param has_own_token: it had the agent's token."""
        self._entrance.failed(cause_of(error, has_own_token), error, requests=self._count_all)

    def count_refusal(self, cause: str, text: str) -> None:
        """Count a query that gets no records because of the agent's token or settings, for the doctor."""
        self._entrance.failed(cause, text, requests=self._count_all)

    def _count_all(self) -> int:
        return sum([sample.count_all() for sample in (*self._by_type.values(), self._other)])

    def measure(self, question: bytes, started: float) -> None:
        """
        Measure an answered query.

        @param question: encoded.
        @param started: when it was received, by C{seconds}.
        """
        sample: Sample = self._by_type.get(question[-4:-2], self._other)
        sample.add((self.seconds() - started) * 1000)
