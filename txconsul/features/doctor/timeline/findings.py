"""When findings began and ended."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from txconsul.door.authorizer import Authorizer
from txconsul.features.doctor.rules.flapping import FLAPPING
from txconsul.features.doctor.timeline.events import NODES_MAX
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import Finding
from txconsul.records.operator.jobs import PEERS
from txconsul.records.operator.timeline import FINDING, FindingPeriod, TimelineEvent

#: The most findings that are remembered after their end.
ENDED_MAX = 200


@dataclass
class _Period:
    """
    @ivar finding: without its long texts.
    @ivar servers: those of its names that were servers' then.
    """

    finding: Finding
    servers: set[str]
    began: int
    ended: int = 0


def _key(finding: Finding) -> str:
    return "/".join((finding.problem, finding.job, finding.subject, *finding.datacenters))


def _names(finding: Finding) -> set[str]:
    ends = [name for link in finding.links for name in (link.source, link.target)]
    return {*finding.nodes, *ends, "" if finding.area == PEERS else finding.subject} - {""}


class FindingHistory:
    """
    The findings of this server's examinations. Times are in ns since 1970.

    @ivar lasting: those that have not ended.
    @ivar ended: the others, by their end.
    """

    def __init__(self) -> None:
        """Begin without findings."""
        self.lasting: dict[str, _Period] = {}
        self.ended: deque[_Period] = deque(maxlen=ENDED_MAX)
        self._examined_at = 0

    def update(self, findings: Sequence[Finding], servers: Collection[str], now: int) -> bool:
        """
        Note the result of an examination. A finding lasts while it is the consequence of another one, or while one of
        its kind names one of its nodes.

        @return: whether a finding has begun or ended.
        """
        by_key = {_key(finding): finding for finding in findings if finding.problem != FLAPPING}  # it has its own event
        present = [one for finding in findings for one in (finding, *finding.consequences)]
        keys_before = set(self.lasting)
        for key, period in list(self.lasting.items()):
            old = period.finding
            same_kind = [one for one in present if (one.problem, one.job) == (old.problem, old.job)]
            if key not in by_key and not any(
                (one.subject and one.subject == old.subject) or {*one.nodes} & {*old.nodes} for one in same_kind
            ):
                period.ended = now
                self.ended.append(self.lasting.pop(key))
        for key, finding in by_key.items():
            if key not in self.lasting:
                since = unpack_time(finding.since) if finding.since else now
                began = min(now, max(since, self._examined_at))  # not before its last end
                self.lasting[key] = _Period(_short(finding), _names(finding) & {*servers}, began)
        self._examined_at = now
        return keys_before != set(self.lasting)

    def readable(self, authorizer: Authorizer, own_name: str) -> Iterator[FindingPeriod]:
        """Yield the period of each finding whose title has only names that a token may read."""
        for period in [*self.ended, *self.lasting.values()]:
            finding = period.finding
            if _may_read(authorizer, period, own_name):
                start = TimelineEvent(
                    time=pack_time(period.began),
                    kind=FINDING,
                    title=finding.title,
                    severity=finding.severity,
                    seen_by=own_name,
                    nodes=finding.nodes[:NODES_MAX],
                    problem=finding.problem,
                )
                yield FindingPeriod(key=_key(finding), start=start, ended=period.ended)


def _short(finding: Finding) -> Finding:
    kept = ("problem", "title", "severity", "area", "subject", "job", "nodes", "links", "datacenters")
    return Finding(**{name: getattr(finding, name) for name in kept})


def _may_read(authorizer: Authorizer, period: _Period, own_name: str) -> bool:
    finding = period.finding
    if finding.area == PEERS and not authorizer.may("read", "peering"):
        return False
    if finding.job == "watch" and not authorizer.may("read", "agent", own_name):
        return False
    if authorizer.reads_catalog:
        return True
    if finding.job or finding.problem == "missing-permission":  # these may name services
        return False
    return all(authorizer.may("read", "node", name) for name in _names(finding) - period.servers)
