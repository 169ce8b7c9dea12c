"""Apply all rules."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.agents import check_agents, check_stored_data
from txconsul.features.doctor.rules.certificates import (
    agreed_time,
    check_certificates,
    summarize_certificates,
)
from txconsul.features.doctor.rules.clients import check_cut_off_agent, with_member_findings
from txconsul.features.doctor.rules.coverage import checked, not_checked, retrying
from txconsul.features.doctor.rules.cpu import check_cpu, without_cpu_waits
from txconsul.features.doctor.rules.datacenters import (
    check_isolation,
    check_replication,
    check_wan_pool,
    checked_secondaries,
    unchecked_secondaries,
)
from txconsul.features.doctor.rules.dial_out import check_dial_out, servers_without_setting, with_dial_out_advice
from txconsul.features.doctor.rules.early_certificates import check_validity
from txconsul.features.doctor.rules.entrances import check_entrances
from txconsul.features.doctor.rules.external_checks import check_external_checks
from txconsul.features.doctor.rules.feature_gates import check_feature_gates
from txconsul.features.doctor.rules.flapping import check_flapping
from txconsul.features.doctor.rules.grouping import group_by_cause
from txconsul.features.doctor.rules.jobs import check_jobs, summarize_jobs, without_ended_outages
from txconsul.features.doctor.rules.links import check_links, check_tls
from txconsul.features.doctor.rules.measured_links import (
    check_measurements,
    check_without_names,
    undecided_links,
    without_slow_probes,
)
from txconsul.features.doctor.rules.missing_agents import check_missing_agents, not_seen
from txconsul.features.doctor.rules.network import check_datacenters, check_network
from txconsul.features.doctor.rules.primaries import check_primaries
from txconsul.features.doctor.rules.probes import check_probes, commits_nothing, summarize_probes, verdict
from txconsul.features.doctor.rules.secured_advice import adapt_advice
from txconsul.features.doctor.rules.separate_clusters import check_datacenter_names
from txconsul.features.doctor.rules.server_summary import failure_tolerance, summarize_servers
from txconsul.features.doctor.rules.servers import START_MISSING_SERVERS, START_SERVERS, check_servers
from txconsul.features.doctor.rules.shared_settings import check_shared_settings, rolling_changes
from txconsul.features.doctor.rules.stored_objects import check_object_warnings, check_restored_objects
from txconsul.features.doctor.rules.transports import with_missing_transports
from txconsul.features.doctor.rules.unchecked_tokens import check_unchecked_tokens
from txconsul.features.doctor.rules.wan_directions import check_directions
from txconsul.features.doctor.rules.warnings import check_warnings, warning_finding
from txconsul.features.doctor.rules.zones import check_zones
from txconsul.language.go.time import pack_time
from txconsul.records.operator.client_problems import REMOVED_AGENT
from txconsul.records.operator.doctor import (
    AGENT,
    CRITICAL,
    INCOMPLETE,
    LEADER,
    SERVERS,
    UNCHECKED_TOKEN,
    AgentReport,
    Diagnosis,
    Examination,
    Finding,
    Summary,
)
from txconsul.remedies.token_replication import replicate_tokens


def diagnose(examination: Examination, datacenter: str) -> Diagnosis:
    """
    Apply all rules to the agents' reports, and return the diagnosis: the problems, with the most urgent first, and a
    summary of the datacenter's state.
    """
    examination = without_ended_outages(without_slow_probes(without_cpu_waits(examination)))
    local_report, servers = examination.reports[0], summarize_servers(examination)
    summary = Summary(
        leader=next((server.name for server in servers if server.role == LEADER), ""),
        failure_tolerance=0 if commits_nothing(examination) else failure_tolerance(servers),
        servers=tuple(servers),
        jobs=tuple(summarize_jobs(examination)),
        certificates=tuple(summarize_certificates(examination)),
        probes=tuple(summarize_probes(examination)),
    )
    findings = [
        *check_warnings(examination.reports),
        *check_shared_settings(examination),
        *check_cpu(examination),
        *check_tls(examination),
        *check_measurements(examination),
        *check_servers(examination, servers),
        *check_zones(examination, servers),
        *check_datacenter_names(examination, datacenter),
        *check_wan_pool(examination),
        *check_dial_out(examination, datacenter),
        *check_directions(examination, datacenter),
        *check_isolation(examination),
        *check_datacenters(examination),
        *check_primaries(examination),
        *check_replication(examination, datacenter),
        *check_agents(examination, datacenter),
        *check_certificates(summary.certificates, agreed_time(examination)),
        *check_validity(examination, summary.certificates),
        *check_jobs(examination, summary.jobs),
        *check_network(examination),
        *check_missing_agents(examination),
        *check_flapping(examination),
        *check_external_checks(examination),
        *check_feature_gates(examination),
        *check_restored_objects(examination),
        *check_object_warnings(examination),
        *check_probes(examination, summary),
        *check_entrances(examination),
    ]
    findings = with_member_findings(findings, examination, datacenter)
    findings += [*check_links(examination, findings, summary.failure_tolerance)]
    findings += [*check_unchecked_tokens(examination, findings)]
    unseen = (*not_seen(examination), *undecided_links(examination))
    causes = with_dial_out_advice(adapt_advice(group_by_cause(findings), examination.reports), examination)
    return Diagnosis(
        findings=with_missing_transports(causes, examination.reports),
        examination=examination,
        datacenter=datacenter,
        agent=local_report.node,
        time=pack_time(local_report.time),
        checked=(*checked(examination, summary), *checked_secondaries(examination, datacenter)),
        not_checked=(*unseen, *not_checked(examination, summary), *unchecked_secondaries(examination, datacenter)),
        summary=summary,
        retrying=tuple(retrying(summary)),
        notes=(*rolling_changes(examination), *servers_without_setting(examination)),
        verdict=INCOMPLETE if unseen and not findings else verdict(findings, summary.probes),
    )


def diagnose_without_token(
    leaders: Sequence[str], datacenter: str, now: int, own: AgentReport | None = None
) -> Diagnosis:
    """
    Return a limited diagnosis for use when no server can check the caller's ACL token. It has only facts that anybody
    may see, and no names or addresses.

    @param leaders: each responding server's answer to C{/v1/status/leader}; an empty string means no leader.
    @param now: the present time, in nanoseconds since 1970.
    @param own: what this agent may tell the caller about itself: whether it is secured, and whether it runs on data
        from its disk. A caller with the agent's own token also learns why the agent cannot reach the servers. If no
        server has responded, this has the measured links.
    """
    if not leaders:
        problem, title = "no-servers", "No server responds"
        cause = "This agent reaches no server, so the token cannot be checked."
        action = START_SERVERS
    elif not any(leaders):
        problem, title = "no-leader", "There is no leader"
        cause = "There is no leader, and no server can check the token: after its start, a server needs a leader once."
        action = START_MISSING_SERVERS
    else:
        problem, title = UNCHECKED_TOKEN, "The token cannot be checked"
        cause = (
            "There is a leader, but no server has checked the token in time. A secondary datacenter without token "
            "replication cannot do that while its primary does not respond."
        )
        action = f"Look for errors in the logs of this agent and of the servers. In a secondary: {replicate_tokens()}"
    own = own or AgentReport()
    needs = (conditions.reachable(own.node),)
    finding = Finding(
        problem=problem, title=title, cause=cause, action=action, severity=CRITICAL, area=SERVERS, needs=needs
    )
    finding = next(check_without_names(own.links), finding)
    findings = [*check_cut_off_agent(own), finding, *check_warnings([own]), *check_stored_data(own)]
    return _limited(with_missing_transports(adapt_advice(group_by_cause(findings), [own]), [own]), datacenter, now)


def diagnose_removed(datacenter: str, now: int) -> Diagnosis:
    """
    Return a diagnosis that says only that this agent was removed from the cluster. The caller needs no permission for
    this, because no server checks tokens for a removed agent.
    """
    finding = warning_finding(REMOVED_AGENT, "This agent", "This agent", ())
    return _limited((replace(finding, area=AGENT),), datacenter, now)


def diagnose_unreachable(datacenter: str, now: int) -> Diagnosis:
    """
    Return a limited diagnosis that says only that no server of another datacenter responds. This fact needs no
    permission.
    """
    finding = Finding(
        problem="no-servers",
        title=f"No server of {datacenter} responds",
        cause=f"This agent reaches no server of the datacenter {datacenter}.",
        action="Examine this agent's own datacenter, through whose servers the requests go. Then ask an agent of "
        f"{datacenter}, and check the WAN link.",
        severity=CRITICAL,
        area=SERVERS,
        datacenters=(datacenter,),
    )
    return _limited((finding,), datacenter, now)


def _limited(findings: tuple[Finding, ...], datacenter: str, now: int) -> Diagnosis:
    return Diagnosis(
        findings=findings,
        datacenter=datacenter,
        time=pack_time(now),
        not_checked=("everything else: no server has checked the token",),
        limited=True,
        verdict=CRITICAL,
    )
