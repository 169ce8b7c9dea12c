"""The rule that all servers of a federation have the same primary datacenter."""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.records.operator.doctor import CRITICAL, SERVERS, WARNING, Examination, Finding, PrimaryChoice
from txconsul.remedies.datacenters import choose_one_primary, name_the_primary

#: The problem of datacenters that were joined without ACLs and without C{primary_datacenter}. That may be intended.
NO_COMMON_PRIMARY = "no-common-primary"


def check_primaries(examination: Examination) -> list[Finding]:
    """
    Return a list with one finding if the servers disagree about which datacenter is the primary, and otherwise an empty
    list.
    """
    # The leader's view is used, or else the view of the first server that sees a disagreement.
    reports = sorted(examination.reports, key=lambda report: report.leader != report.address)
    finding = compare_primaries(next((report.primaries for report in reports if report.primaries), ()))
    return [] if finding is None else [finding]


def compare_primaries(choices: Sequence[PrimaryChoice]) -> Finding | None:
    """
    Return a finding if the servers disagree about which datacenter is the primary, and otherwise None. Servers also
    write this finding to their logs.
    """
    if len({choice.primary for choice in choices}) < 2:
        return None
    primaries = sorted({choice.datacenter for choice in choices if choice.primary == choice.datacenter})
    if len(primaries) < 2:
        return _disagreement(choices, primaries)
    if any(choice.explicit or choice.has_acls for choice in choices):
        return _several_primaries(choices, primaries)
    return Finding(
        problem=NO_COMMON_PRIMARY,
        title="Each datacenter is its own primary",
        cause=f"Each of the datacenters {join_names(primaries)} is its own primary, which is the default without "
        "primary_datacenter. Requests between them work. They do not share configuration entries, intentions or a "
        "certificate authority, so a service mesh cannot span them.",
        action="If you do not need that, nothing has to change. Otherwise they need one primary. "
        + choose_one_primary("configuration entries and root certificate"),
        severity=WARNING,
        area=SERVERS,
    )


def _several_primaries(choices: Sequence[PrimaryChoice], primaries: Sequence[str]) -> Finding:
    data = "configuration entries, intentions and root certificate"
    if any(choice.has_acls for choice in choices):
        data = f"ACLs, {data}"
    return Finding(
        problem="two-primaries",
        title=f"{len(primaries)} datacenters are primary: {join_names(primaries)}",
        cause=f"This federation has {len(primaries)} primary datacenters, each with its own {data}: "
        f"{_describe(choices)}.",
        action=choose_one_primary(data),
        severity=CRITICAL,
        area=SERVERS,
        datacenters=tuple(primaries),
        breaks=(conditions.ONE_PRIMARY,),
    )


def _disagreement(choices: Sequence[PrimaryChoice], primaries: Sequence[str]) -> Finding:
    # A server that names its own datacenter may only lack the setting, while the real primary is down.
    silent = sorted({choice.primary for choice in choices} - {choice.datacenter for choice in choices})
    action = name_the_primary() if len(silent) > 1 else name_the_primary("".join(primaries), silent="".join(silent))
    return Finding(
        problem="different-primaries",
        title="Servers disagree about the primary datacenter",
        cause=f"Servers disagree about the primary datacenter: {_describe(choices)}. That is expected only while the "
        "primary is being replaced.",
        action=action,
        severity=WARNING,
        area=SERVERS,
        breaks=(conditions.ONE_PRIMARY,),
    )


def _describe(choices: Sequence[PrimaryChoice]) -> str:
    """Describe which primary each datacenter has. A datacenter's servers are named only if they disagree."""
    datacenters = [choice.datacenter for choice in choices]
    followers: dict[str, list[str]] = {}
    for choice in choices:
        servers = f" ({join_names(choice.servers)})" if datacenters.count(choice.datacenter) > 1 else ""
        followers.setdefault(choice.primary, []).append(choice.datacenter + servers)
    return "; ".join(f"{primary} is the primary for {join_names(names)}" for primary, names in followers.items())
