"""Limits the datacenters that a server calls for an examination that no user has asked for."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from txconsul.features.doctor.rules.measured_links import LARGE_PACKETS, PACKET_LOSS, SLOW_LINK
from txconsul.features.doctor.rules.wan_directions import ONE_WAY
from txconsul.records.operator.doctor import Finding

#: So many datacenters have their turn in one examination.
DATACENTERS_PER_TURN = 2
#: The problems of other datacenters that only calls show. Gossip shows the others.
_FOUND_BY_CALLS = {
    *("failed-probe", "isolated-from-wan", "not-replicating"),
    *(LARGE_PACKETS, ONE_WAY, PACKET_LOSS, SLOW_LINK),
}


class DatacenterTurns:
    """Chooses the datacenters of each examination, and remembers the findings about the skipped ones."""

    def __init__(self) -> None:
        """Begin without findings."""
        #: The datacenters; the first has waited longest.
        self._waiting: list[str] = []
        self._findings: list[Finding] = []

    def next_skipped(self, datacenters: Sequence[str], failing: Collection[str]) -> frozenset[str]:
        """
        Return the datacenters that the next examination skips. It calls one that has a problem, so that a fix shows
        soon, and otherwise those that have waited longest.

        @param failing: the datacenters in which calls have failed recently.
        """
        waiting = [name for name in dict.fromkeys([*self._waiting, *datacenters]) if name in datacenters]
        troubled = {*failing, *_datacenters_of(self._findings)}
        first_troubled = [name for name in waiting if name in troubled][:1]
        order = list(dict.fromkeys(first_troubled + waiting))
        chosen, skipped = order[:DATACENTERS_PER_TURN], order[DATACENTERS_PER_TURN:]
        self._waiting = skipped + chosen
        return frozenset(skipped)

    def complete(self, findings: Sequence[Finding], skipped: frozenset[str]) -> tuple[Finding, ...]:
        """Return the new findings, plus the earlier findings about skipped datacenters that may still apply."""
        unrepaired = skipped | _datacenters_of(findings)
        current_problems = {(finding.problem, finding.datacenters) for finding in findings}
        earlier_findings = [
            finding
            for finding in self._findings
            if skipped.intersection(finding.datacenters)
            and unrepaired.issuperset(finding.datacenters)
            and (finding.problem, finding.datacenters) not in current_problems
        ]
        self._findings = earlier_findings + [finding for finding in findings if finding.problem in _FOUND_BY_CALLS]
        return (*findings, *earlier_findings)


def _datacenters_of(findings: Sequence[Finding]) -> set[str]:
    return {name for finding in findings for name in finding.datacenters}
