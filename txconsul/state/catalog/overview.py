"""
A summary of the health of the whole catalog.

The status of a node or of a service instance is the worst one of its own checks.

Source: Consul's internal UI endpoints; Consul's type CatalogSummary.
"""

from __future__ import annotations

from collections import Counter, defaultdict

from txconsul.records.health import CRITICAL, PASSING, WARNING
from txconsul.records.ui import CatalogSummary, HealthSummary
from txconsul.state.schema.tables import Pair, Tables

#: The severity of a status; 0 for all others.
_BADNESS = {WARNING: 1, CRITICAL: 2}
_STATUSES = (PASSING, WARNING, CRITICAL)


def overview(tables: Tables) -> CatalogSummary:
    """Count by status the nodes, each service's instances, and the checks with each name."""
    checks: _Counts = defaultdict(Counter)
    worst_severity: dict[Pair, int] = {}
    for (node, _), check in tables.checks.rows.items():
        checks[check.name][check.status] += 1
        severity = _BADNESS.get(check.status)
        if severity:
            instance = (node, check.service_id.lower())
            worst_severity[instance] = max(severity, worst_severity.get(instance, 0))
    services: _Counts = defaultdict(Counter)
    for key, service in tables.services.rows.items():
        services[service.service][_STATUSES[worst_severity.get(key, 0)]] += 1
    nodes: _Counts = defaultdict(Counter)
    for name in tables.nodes.rows:
        nodes[""][_STATUSES[worst_severity.get((name, ""), 0)]] += 1
    return CatalogSummary(nodes=_summaries(nodes), services=_summaries(services), checks=_summaries(checks))


#: Name -> status -> count.
_Counts = defaultdict[str, Counter[str]]


def _summaries(counts: _Counts) -> tuple[HealthSummary, ...] | None:
    summaries = [
        HealthSummary(
            name=name, total=sum(own.values()), passing=own[PASSING], warning=own[WARNING], critical=own[CRITICAL]
        )
        for name, own in sorted(counts.items())
    ]
    return tuple(summaries) or None


#: As in Consul, since this reads the whole catalog.
INTERVAL_SECONDS = 300.0


class Overview:
    """
    The last count.

    @param now: when the server started. As in Consul, nothing is counted before the first interval has passed.
    """

    def __init__(self, now: float) -> None:
        self._counted = now
        self._summary = CatalogSummary()

    def summary(self, tables: Tables, now: float) -> CatalogSummary:
        """The health of everything, at most L{INTERVAL_SECONDS} old."""
        if now - self._counted >= INTERVAL_SECONDS:
            self._counted = now
            self._summary = overview(tables)
        return self._summary
