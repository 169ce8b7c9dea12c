"""Rules about outcomes: a probe has failed, or a disk has not finished its work. They need no known cause."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import asdict, replace

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.server_summary import voters_of
from txconsul.features.doctor.rules.wording import is_timeout, only_name
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import (
    CERTIFICATES,
    CRITICAL,
    HEALTHY,
    INCOMPLETE,
    SERVERS,
    WARNING,
    AgentReport,
    Examination,
    Finding,
    Summary,
)
from txconsul.records.operator.probes import (
    COMMIT,
    DATACENTER,
    LOGIN,
    PROBE_FAILED,
    PROBE_OK,
    PROBE_TITLES,
    PROBE_UNKNOWN,
    READ,
    SAME_LEADER,
    SAME_PRIMARY,
    SIGN,
    STORE,
    TOKENS,
    ProbeResult,
    ProbeSummary,
)
from txconsul.remedies.datacenters import name_the_primary

_LOGS = "Look for errors in the logs of {nodes} and of the leader"
#: For each probe that has failed: the title of the finding, and what to do.
_FAILURES = {
    COMMIT: (
        "Writes are not committed",
        f"{_LOGS}. A write needs a majority of the voting servers, whose disks work and which reach the leader.",
    ),
    STORE: (
        "New entries are not stored at {nodes}",
        f"{_LOGS}, at the disk and load of {{nodes}}, and whether the leader reaches its port for servers. A new "
        "server needs time to catch up.",
    ),
    READ: ("Reads fail", f"{_LOGS}, and check the connection between them."),
    SAME_LEADER: (
        "The servers do not have the same leader",
        "Look for lines about Raft in the servers' logs, and check the connections between them.",
    ),
    SIGN: (
        "The mesh's CA cannot sign certificates",
        "Check the provider in txconsul connect ca get-config, and the leader's log. Proxies fail when they start, or "
        "when their certificates end.",
    ),
    DATACENTER: (
        "Requests for datacenter {subject} fail",
        "Ask an agent of {subject} itself whether it has a leader. If so, check that {nodes} can reach the port for "
        "servers there, or the mesh gateways. txconsul members -wan -detailed shows that port as port=.",
    ),
    TOKENS: (
        "Datacenter {subject} cannot check tokens",
        "Check that the servers of {subject} reach the primary datacenter, and that it has a leader. Until then, "
        "acl.down_policy decides there. With acl.enable_token_replication, {subject} would not need the primary.",
    ),
    SAME_PRIMARY: ("Datacenter {subject} has another primary", name_the_primary()),
    LOGIN: (
        "Logins with the auth method {subject} fail",
        "Check that its OIDC provider runs, that {nodes} can reach it, and OIDCDiscoveryURL and OIDCDiscoveryCACert in "
        "txconsul acl auth-method read. Existing tokens keep working.",
    ),
}
#: The titles after a timeout, where the usual one would claim to know the response.
_TIMEOUTS = {
    SAME_LEADER: "The servers do not name their leader in time",
    SIGN: "The mesh's CA does not respond",
    TOKENS: "Datacenter {subject} does not respond to a request with a token",
}
_WORST_FIRST = (PROBE_FAILED, PROBE_OK, PROBE_UNKNOWN)


def summarize_probes(examination: Examination) -> list[ProbeSummary]:
    """
    Return one summary for each probe, from the results of all agents. A probe has failed if it has failed at any agent.
    A probe that no agent could run is listed too, with an unknown state.
    """
    results: dict[tuple[str, str], list[tuple[str, ProbeResult]]] = {}
    for report in examination.reports:
        for result in report.probes:
            if result.name in PROBE_TITLES and result.state in _WORST_FIRST:  # a newer release may have more
                results.setdefault((result.name, result.subject), []).append((report.node, result))
    summaries = {key: _worst(agent_results) for key, agent_results in results.items()}
    for summary in _missing_probes(examination):
        summaries.setdefault((summary.name, ""), summary)
    order = list(PROBE_TITLES)
    return sorted(summaries.values(), key=lambda probe: (probe.subject, order.index(probe.name)))


def _worst(same: Sequence[tuple[str, ProbeResult]]) -> ProbeSummary:
    state = min([result.state for _, result in same], key=_WORST_FIRST.index)
    worst = {node: result for node, result in same if result.state == state}
    first = min(worst.values(), key=lambda result: (unpack_time(result.since) if result.since else 0, -result.duration))
    title = PROBE_TITLES[first.name].format(first.subject)
    return ProbeSummary(title=title, nodes=tuple(sorted(worst)), **asdict(first))


def _missing_probes(examination: Examination) -> Iterator[ProbeSummary]:
    """Yield summaries with an unknown state for the probes that the leader or the servers have not reported."""
    best = best_report(examination)
    if best.probes and best.leader == best.address:
        return
    if best.leader and best.leader == best.address:
        error = f"the leader's report has failed: {best.error}" if best.error else "the leader is Consul or older"
    else:
        error = "no leader responds"
    for name in (COMMIT, SIGN):
        yield ProbeSummary(name=name, title=PROBE_TITLES[name], state=PROBE_UNKNOWN, error=error)
    if not any(report.probes for report in examination.reports if report.address):
        error = "no server makes probes; Consul cannot" if best.address else "no server responds"
        yield ProbeSummary(name=DATACENTER, title="Other datacenters respond", state=PROBE_UNKNOWN, error=error)


def check_probes(examination: Examination, summary: Summary) -> Iterator[Finding]:
    """
    Yield a finding for each server whose disk hangs, and for each probe that has failed, such as a write or a read.
    """
    for report in examination.reports:
        if report.unfinished:
            yield _hanging_disk(report, WARNING if summary.failure_tolerance else CRITICAL)
    for probe in summary.probes:
        if probe.name == SAME_LEADER and not best_report(examination).address:
            continue  # no server responds, which is a finding of its own
        if probe.state == PROBE_FAILED:
            # Each server that does not store entries has a cause of its own.
            parts = [replace(probe, nodes=(node,)) for node in probe.nodes] if probe.name == STORE else [probe]
            yield from [_with_conditions(_failed_probe(part), part, examination, summary) for part in parts]


def _hanging_disk(report: AgentReport, severity: str) -> Finding:
    oldest, title = max(report.unfinished, key=lambda work: work.age), f"The disk of {report.node} hangs"
    return Finding(
        problem="hanging-disk",
        title=title,
        cause=f"{title}: {oldest.work} has not finished for {oldest.age / SECOND:.1f} s.",
        action=f"Check the disk or volume of data_dir at {report.node}, and the kernel's log there. The server "
        "continues when the disk does. Otherwise replace the server.",
        severity=severity,
        area=SERVERS,
        subject=report.node,
        since=pack_time(report.time - oldest.age),
        nodes=(report.node,),
        breaks=(conditions.disk(report.node),),
    )


def _failed_probe(probe: ProbeSummary) -> Finding:
    nodes = join_names(probe.nodes)
    title, action = (text.format(nodes=nodes, subject=probe.subject) for text in _FAILURES[probe.name])
    if is_timeout(probe.error) and probe.name in _TIMEOUTS:
        title = _TIMEOUTS[probe.name].format(subject=probe.subject)
    where = "" if probe.name == STORE else f", as tried at {nodes}"
    return Finding(
        problem="failed-probe",
        title=title,
        cause=f"{title}{where}: {probe.error}.",
        action=action,
        severity=CRITICAL,
        area=CERTIFICATES if probe.name == SIGN else SERVERS,
        since=probe.since,
    )


def _with_conditions(finding: Finding, probe: ProbeSummary, examination: Examination, summary: Summary) -> Finding:
    """Return a failed probe's finding with the place of the fault, and the conditions that it breaks and needs."""
    servers = [server.name for server in summary.servers]
    voters = [server.name for server in voters_of(summary.servers)]
    if probe.name == STORE:
        [node] = probe.nodes
        links = [conditions.link(node, other) for other in servers if other != node]
        return replace(
            finding,
            severity=WARNING if summary.failure_tolerance or node not in voters else CRITICAL,
            subject=node,
            nodes=probe.nodes,
            breaks=(conditions.follows(node),),
            needs=(*conditions.working([node]), *links),
        )
    if probe.name == SIGN:
        return replace(finding, breaks=(conditions.SIGNING,), needs=(conditions.SIGNING, conditions.PRIMARY))
    if probe.name == LOGIN:
        return replace(finding, severity=WARNING, breaks=(conditions.LOGINS,))
    if probe.name == TOKENS:
        needs = (conditions.COMMITS, *map(conditions.responds, (probe.subject, examination.primary)))
        return replace(finding, severity=WARNING, datacenters=(probe.subject,), needs=needs)
    if probe.name == SAME_PRIMARY:
        return replace(finding, severity=WARNING, datacenters=(probe.subject,), needs=(conditions.ONE_PRIMARY,))
    needs = conditions.connected(dict.fromkeys([*servers, *probe.nodes]))
    if probe.name == DATACENTER:
        responds = conditions.responds(probe.subject)
        needs = (responds, *map(conditions.reachable, probe.nodes))
        return replace(finding, datacenters=(probe.subject,), breaks=(responds,), needs=needs)
    needs += (conditions.COMMITS, *map(conditions.follows, servers))
    if probe.name == SAME_LEADER:
        return replace(finding, severity=WARNING, needs=needs)
    needs += tuple(map(conditions.disk, servers))
    if any(_has_succeeded(report, probe.name) for report in examination.reports):  # it fails only at these agents
        title = f"{'Writes' if probe.name == COMMIT else 'Reads'} fail at {join_names(probe.nodes)}"
        cause = f"{title}: {probe.error}."
        return replace(
            finding, title=title, cause=cause, subject=only_name(probe.nodes), nodes=probe.nodes, needs=needs
        )
    return replace(finding, breaks=(conditions.COMMITS,) if probe.name == COMMIT else (), needs=needs)


def _has_succeeded(report: AgentReport, name: str) -> bool:
    return any(result.name == name and result.state == PROBE_OK for result in report.probes)


def commits_nothing(examination: Examination) -> bool:
    """Return whether the probe of a write has failed at some server, and has succeeded at no server."""
    states = {result.state for report in examination.reports for result in report.probes if result.name == COMMIT}
    return PROBE_FAILED in states and PROBE_OK not in states


def verdict(findings: Sequence[Finding], probes: Sequence[ProbeSummary]) -> str:
    """
    Return the overall result of a diagnosis: critical, warning, incomplete or healthy. A datacenter is healthy only if
    there are no findings, and all probes were run and have succeeded.
    """
    if findings:
        return CRITICAL if any(finding.severity == CRITICAL for finding in findings) else WARNING
    return HEALTHY if probes and all(probe.state == PROBE_OK for probe in probes) else INCOMPLETE
