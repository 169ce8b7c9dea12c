"""The doctor's rule that reports requests which keep failing at an agent's entrance. It needs no known cause."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.clients import merge_groups
from txconsul.features.doctor.rules.local_ports import LEFT_OUT, RELAYED_CALLS
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.client_problems import ProblemGroup
from txconsul.records.operator.doctor import (
    CRITICAL,
    MESH,
    NODES,
    SERVERS,
    WARNING,
    Examination,
    Finding,
    RefusingLimit,
)
from txconsul.records.operator.entrances import (
    CHECKS,
    CONNECTIONS,
    DNS,
    EXTENSION,
    FAILING_REQUESTS,
    FAILURE_KINDS,
    FAULT,
    HTTP,
    LIMIT,
    LOCAL_PORTS,
    LOGINS,
    NO_FILES,
    NO_ROUTE,
    OVERLOAD,
    OWN_TOKEN,
    PROXIES,
    RECURSORS,
    RPC,
    SETTING,
    SIGNING,
    EntranceFailure,
)
from txconsul.remedies import objects, tokens
from txconsul.remedies.wording import RemedySteps

#: The problem of a finding whose cause is a limit.
RATE_LIMITED = "rate-limited"
#: For each entrance: what fails there, and what to do if the cause is not known.
_ENTRANCES = {
    CONNECTIONS: ("New connections", "Read the log there."),
    HTTP: ("HTTP requests", "Read the log there, and that of the leader."),
    RPC: ("RPC calls", "Read the log there."),
    DNS: ("DNS lookups", "Read the log there, and that of the leader."),
    RECURSORS: (
        "DNS queries to the recursors",
        "Check that the servers in recursors run, and that the agent reaches them. Or correct that setting, and reload "
        "the agent.",
    ),
    SIGNING: ("Requests for certificates", "Check the provider in txconsul connect ca get-config, and the log there."),
    LOGINS: (
        "Logins",
        "Check that the provider of the auth method runs, that the leader reaches it, and the method's Config.",
    ),
    CHECKS: ("Starts of script checks", "Check that the program exists there, and that the agent's user may run it."),
    PROXIES: ("Configurations of proxies", "Correct the registration or the config entry that the log there names."),
    LOCAL_PORTS: RELAYED_CALLS,
}
#: For each known cause: its words, and what to do.
_CAUSES = {
    OVERLOAD: (
        "more arrive than are served in time",
        "Slow down the client that the metric requests.overload names there, or give it a rate limit.",
    ),
    LIMIT: (
        "a limit refuses them",
        "Raise the limit: in the section limits of that agent or of the servers, in a config entry, or for "
        "certificates with CSRMaxPerSecond. The log of the agent that refuses names the clients.",
    ),
    SETTING: (
        "a setting refuses them",
        "If these requests are wanted, correct that setting, and restart the agent. Otherwise stop their client.",
    ),
    OWN_TOKEN: ("the agent's {token} token is refused", ""),
    NO_FILES: (
        "the agent has no file descriptors left for them",
        "Stop the client that holds the connections, or raise the agent's limit of open files and restart it.",
    ),
    EXTENSION: (
        "the proxies run without an optional extension, or without a variable in an extension's header",
        "Correct or remove the extension that the error names, or upgrade an Envoy that lacks a variable. "
        "The log there has the reason.",
    ),
    NO_ROUTE: (
        "an upstream needs a mesh gateway, proxy or datacenter that does not exist",
        "Start the part that the error names. Or change the upstream's MeshGateway mode, or its service-resolver.",
    ),
}
#: No limit refuses ordinary requests.
_WITHIN_LIMITS = "within limits"

#: An agent's name, and its failure.
_Reported = tuple[str, EntranceFailure]


def check_entrances(examination: Examination) -> Iterator[Finding]:
    """
    Yield findings about requests that keep failing at the agents' interfaces, such as HTTP, RPC or DNS.

    There is one finding for each pair of interface and cause, however many agents are affected. A config entry whose
    rate limit refuses requests gets a finding of its own.
    """
    failures_by_kind: dict[str, list[_Reported]] = {}
    for report in examination.reports:
        for failure in report.entrances:
            failures_by_kind.setdefault(failure.kind, []).append((report.node, failure))
    groups = {group.name: group for group in merge_groups(examination) if group.code == FAILING_REQUESTS}
    kinds = sorted({*failures_by_kind, *groups} & FAILURE_KINDS)  # a newer release may have more
    yield from _refusing_entries(examination, any(kind.endswith(LIMIT) for kind in kinds))
    for kind in kinds:
        yield _failing_requests(kind, failures_by_kind.get(kind, ()), groups.get(kind, ProblemGroup()), examination)


def _failing_requests(
    kind: str, reported: Sequence[_Reported], clients: ProblemGroup, examination: Examination
) -> Finding:
    """
    Return the finding for one kind of failing requests.

    @param clients: the client agents that have reported such failures to the servers, without an error text.
    """
    entrance, _, cause = kind.partition(".")
    nodes = sorted({*clients.nodes, *[node for node, _ in reported]})
    count = len(nodes) + clients.count - len(clients.nodes)
    only = nodes[0] if count == len(nodes) == 1 else ""
    counted = "1 agent" if count == 1 else f"{count} agents"
    names = join_names(nodes, count) if nodes else f"{counted} (names need node:read)"
    what, advice = _ENTRANCES[entrance]
    why, advice = LEFT_OUT.get(kind) or _CAUSES.get(cause, ("", advice))
    token = "dns" if entrance == DNS else "default"
    is_secured = examination.reports[0].is_secured
    steps = tokens.give_default_token(token, is_secured=is_secured) if cause == OWN_TOKEN else RemedySteps(advice)
    why = why and f": {why.format(token=token)}"
    if reported:
        evidence = _evidence(*max(reported, key=lambda one: one[1].percentage))
    elif cause == OVERLOAD:
        evidence = "The doctor of such an agent names the client."
    else:
        share = "All" if clients.figure == 100 else f"At least {clients.figure} %"
        evidence = f"{share} of a kind fail there. The doctor of such an agent has the last error."
    now = examination.reports[0].time // SECOND
    starts = [now - failure.age for _, failure in reported if failure.age] + ([clients.since] if clients.since else [])
    most_fail = max([clients.figure, *[failure.percentage for _, failure in reported]]) > 50
    has_server = any(server.node in nodes for server in examination.servers)
    breaks, needs = _conditions(entrance, cause, nodes, examination)
    return Finding(
        problem=RATE_LIMITED if cause in (LIMIT, OVERLOAD) else FAILING_REQUESTS,
        title=f"{what} fail at {only or counted}",
        cause=f"{what} fail at {names}{why}. {evidence}",
        action=steps.text,
        commands=steps.commands,
        severity=CRITICAL if most_fail and cause not in (SETTING, OVERLOAD, EXTENSION) else WARNING,
        area=MESH if entrance in (PROXIES, LOCAL_PORTS) else SERVERS if has_server else NODES,
        subject=only,
        nodes=tuple(nodes),
        since=pack_time(min(starts) * SECOND) if starts else None,
        breaks=breaks,
        needs=needs,
    )


def _evidence(node: str, failure: EntranceFailure) -> str:
    error = failure.error.rstrip(".")
    if failure.cause == OVERLOAD:
        return f"At {node}, {error}."
    if not failure.requests:
        return f"A probe at {node} has found: {error}."
    subjects = f" ({join_names(failure.subjects)})" if failure.subjects else ""
    share = f"{failure.failures} of {failure.requests}{subjects} have failed, {failure.percentage} %"
    return f"At {node}, {share}. The last error: {error}."


def _conditions(
    entrance: str, cause: str, nodes: Sequence[str], examination: Examination
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the conditions that such failures break, and that they need. A request may pass several entrances."""
    if entrance == LOCAL_PORTS:
        links = (link for report in examination.reports for link in report.datacenters if cause == FAULT)
        return (), tuple(dict.fromkeys(conditions.responds(link.name) for link in links))
    if cause == LIMIT:
        return (_WITHIN_LIMITS,) if entrance in (RPC, SIGNING) else (), (_WITHIN_LIMITS, conditions.SIGNING)
    if cause == NO_FILES:
        return tuple(map(conditions.reachable, nodes)), ()
    if cause == OWN_TOKEN:
        return (), (conditions.PRIMARY,)
    if entrance == SIGNING:
        return (conditions.SIGNING,), (conditions.SIGNING, conditions.COMMITS, conditions.PRIMARY)
    if entrance == LOGINS:
        return (conditions.LOGINS,), (conditions.LOGINS,)
    if cause != FAULT or entrance not in (HTTP, RPC, DNS):
        return (), ()
    servers = [server.node for server in examination.servers]
    needs = [conditions.COMMITS, conditions.SIGNING, conditions.LOGINS, conditions.PRIMARY]
    needs += conditions.working(servers)
    needs += [conditions.responds(link.name) for report in examination.reports for link in report.datacenters]
    if len(nodes) == 1:  # the fault of one agent does not explain the failures at the others
        needs += [*conditions.connected(dict.fromkeys([*servers, *nodes])), conditions.disk(nodes[0])]
    return (), tuple(needs)


def _refusing_entries(examination: Examination, has_outage: bool) -> Iterator[Finding]:
    """Yield a finding for each config entry that refuses all requests of a kind, or explains why most fail."""
    servers_by_limit: dict[RefusingLimit, list[str]] = {}
    for report in examination.reports:
        for limit in report.refusing_limits:
            if limit.zero_rates or has_outage:
                servers_by_limit.setdefault(limit, []).append(report.node)
    for limit, names in servers_by_limit.items():
        entry = f"{limit.kind}/{limit.name}"
        steps = objects.lift_rate_limit(limit.kind, limit.name)
        if limit.zero_rates:
            cause = f"The config entry {entry} has 0 for {join_names(limit.zero_rates)}, which refuses all of these."
        else:
            cause = f"The config entry {entry} has refused requests at {join_names(sorted(names))} in the last minute."
        yield Finding(
            problem=RATE_LIMITED,
            title="A rate limit refuses requests",
            cause=cause,
            action=f"The log of each server names the tokens and addresses. {steps.text}",
            commands=steps.commands,
            severity=CRITICAL if limit.zero_rates else WARNING,
            area=SERVERS,
            breaks=(_WITHIN_LIMITS,),
        )
