"""Puts each finding below its cause."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from txconsul.language.go.time import unpack_time
from txconsul.records.operator.doctor import CRITICAL, Finding, SingleFinding

#: The stages of the outage of a datacenter, or of one server.
OUTAGES = ("no-leader", "lost-quorum", "no-servers", "server-down", "removed-server")


def group_by_cause(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """
    Group the doctor's findings by root cause. Return only the root causes, each with the findings that it causes in its
    field C{consequences}.

    Critical findings come first. Within one severity, findings that name a node, a network link or a datacenter come
    first, and among them those that are not only critical by their consequences.
    """
    all_findings = list(findings)
    indexes_by_need: dict[str, list[int]] = {}
    for index, finding in enumerate(all_findings):
        for condition in finding.needs:
            indexes_by_need.setdefault(condition, []).append(index)
    explained = [_explained_by(index, all_findings, indexes_by_need) for index in range(len(all_findings))]
    groups: dict[int, Finding] = {}
    placed: set[int] = set()
    # If two findings cause each other, as for both ends of a link, the first counts as the cause. A finding with
    # several causes is listed once: under a critical cause if it has one, and then the one with the most consequences.
    # A cause explains all that its consequences do, so it has more of them.
    caused = {index for indexes in explained for index in indexes if len(explained[index]) < len(indexes)}
    is_warning = [finding.severity != CRITICAL for finding in all_findings]
    for index in sorted(range(len(explained)), key=lambda at: (at in caused, is_warning[at], -len(explained[at]))):
        if index not in placed:
            groups[index] = _group([all_findings[other] for other in explained[index] if other not in placed])
            placed.update(explained[index])
    return tuple([groups[index] for index in sorted(groups, key=lambda at: (_urgency(groups[at]), is_warning[at], at))])


def _explained_by(cause: int, findings: Sequence[Finding], needing: dict[str, list[int]]) -> list[int]:
    """Return the index C{cause}, then the indexes of that finding's direct and indirect consequences."""
    indexes, seen, broken = [cause], {cause}, set[str]()
    for index in indexes:
        conditions = set(findings[index].breaks) - broken
        broken |= conditions
        consequences = sorted({other for condition in conditions for other in needing.get(condition, ())} - seen)
        indexes += consequences
        seen.update(consequences)
    return indexes


def _group(findings: Sequence[Finding]) -> Finding:
    """
    Return the first finding with the others as its consequences. It becomes as severe as its worst consequence. If it
    has no start time, it gets the earliest time of the others. An outage does not: nearly everything counts as its
    consequence, also a job that has failed for days.
    """
    cause, *consequences = findings
    times = [finding.since for finding in findings if finding.since and cause.problem not in OUTAGES]
    return replace(
        cause,
        severity=CRITICAL if any(finding.severity == CRITICAL for finding in findings) else cause.severity,
        since=cause.since or min(times, key=unpack_time, default=None),
        breaks=(),
        needs=(),
        consequences=tuple([_single(finding) for finding in consequences]),
    )


def _single(finding: Finding) -> SingleFinding:
    fields = {name: getattr(finding, name) for name in SingleFinding.__struct_fields__}
    return replace(SingleFinding(**fields), action="", commands=())


def _urgency(finding: Finding) -> tuple[bool, bool]:
    return finding.severity != CRITICAL, not (finding.nodes or finding.links or finding.datacenters)
