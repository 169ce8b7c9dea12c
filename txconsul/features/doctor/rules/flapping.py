"""Checks whose status changes again and again."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.basics.wording import NAMES_MAX, join_names
from txconsul.records.health import SERF_HEALTH
from txconsul.records.operator.doctor import NODES, WARNING, Examination, Finding, FlappingCheck
from txconsul.state.catalog.check_history import FLAPPING_CHANGES, FLAPPING_SECONDS

FLAPPING = "flapping-check"


def check_flapping(examination: Examination) -> Iterator[Finding]:
    """Yield a single finding that lists the health checks whose status keeps changing, if there are any."""
    # Use the agent's report that has the most such checks: a server that has just restarted may know fewer.
    report = max(examination.reports, key=lambda report: report.flapping_count)
    checks, count = report.flapping, report.flapping_count
    if not checks:
        return
    names = list(dict.fromkeys(check.service or f"node {check.node}" for check in checks))
    yield Finding(
        problem=FLAPPING,
        title=f"{'A check' if count == 1 else f'{count} checks'} of {join_names(names)} "
        f"{'is' if count == 1 else 'are'} flapping",
        cause=f"The status has changed at least {FLAPPING_CHANGES} times in {FLAPPING_SECONDS // 60} minutes: "
        f"{join_names([_describe(check) for check in checks[:NAMES_MAX]], count)}.",
        action=" ".join(_advice(checks)),
        severity=WARNING,
        area=NODES,
    )


def _advice(checks: Sequence[FlappingCheck]) -> Iterator[str]:
    """Yield the sentences of the action. The check that gossip makes for each agent has no settings."""
    yield "The page of the service or node shows the last changes, with the output of each failure. Repair their cause."
    if any(check.check_id != SERF_HEALTH for check in checks):
        yield "If short failures are harmless, raise the check's timeout, or set failures_before_critical."
    if any(check.check_id == SERF_HEALTH for check in checks):
        yield f"{SERF_HEALTH} has no settings: it fails while the node's agent is down, overloaded or cut off."


def _describe(check: FlappingCheck) -> str:
    return f"{check.check_id} on {check.node} (now {check.status})"
