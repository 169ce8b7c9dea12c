"""The rule about an agent that was restarted without its former transport."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules.grouping import OUTAGES
from txconsul.features.doctor.rules.wording import only_name
from txconsul.records.operator.doctor import CRITICAL, SERVERS, UNCHECKED_TOKEN, WARNING, AgentReport, Finding

MISSING_TRANSPORT = "missing-transport"
#: The jobs that call other datacenters.
_WAN_JOBS = ("datacenter_exchange", "kv_replication", "replication")
#: The findings about agents of one datacenter that do not reach each other.
_UNREACHABLE = (*OUTAGES, "failed-node", "no-cluster")


def with_missing_transports(findings: Sequence[Finding], reports: Sequence[AgentReport]) -> tuple[Finding, ...]:
    """
    Return the findings, after one for each transport that agents no longer have and whose link has a problem. It is
    the likeliest cause, whatever the symptoms are. If the link works, the change was probably meant.
    """
    nodes: dict[tuple[str, str], list[str]] = {}
    for report in reports:
        for link, name in report.former_transports.items():
            nodes.setdefault((link, name), []).append(report.node)
    return (*_missing_transports(nodes, findings), *findings)


def _missing_transports(nodes: dict[tuple[str, str], list[str]], findings: Sequence[Finding]) -> Iterator[Finding]:
    for (link, name), same in sorted(nodes.items()):
        if symptoms := [finding for finding in findings if _may_concern(link, finding)]:
            names = tuple(sorted(filter(None, same)))
            who = join_names(names) or "This agent"
            yield Finding(
                problem=MISSING_TRANSPORT,
                title=f"{who} was started without the transport {name}",
                cause=f"{who} had the transport {name} for the link {link} at an earlier start, and has none now. "
                "That may cause the findings that follow.",
                action=f"Restart it with its former --transport {link}={name}, and that transport's options. If the "
                f"change is meant, start it once with --transport {link}=direct.",
                severity=CRITICAL if any(finding.severity == CRITICAL for finding in symptoms) else WARNING,
                area=SERVERS,
                subject=only_name(names),
                nodes=names,
            )


def _may_concern(link: str, finding: Finding) -> bool:
    """Return whether a finding, or one of its consequences, may come from a link that does not work."""
    parts = (finding, *finding.consequences)
    if any(one.job == "retry_join" for one in parts):
        return True
    if link == "wan":
        return any(one.datacenters or one.job in _WAN_JOBS or one.problem == UNCHECKED_TOKEN for one in parts)
    return any(one.links or one.problem in _UNREACHABLE for one in parts)
