"""Checks of external nodes that nothing runs."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.basics.wording import NAMES_MAX, join_names
from txconsul.records.catalog.external_checks import PROBE_ID
from txconsul.records.operator.doctor import NODES, WARNING, Examination, Finding

_PING_ADVICE = (
    f" For {PROBE_ID}, the agents also need a socket for pings: on Linux, net.ipv4.ping_group_range must include their"
    " group. contrib/install sets that."
)


def check_external_checks(examination: Examination) -> Iterator[Finding]:
    """
    Yield a single finding that lists the health checks of external nodes that no agent is running, if there are any.
    """
    # Only the leader reports such checks.
    found = next((report.not_run for report in examination.reports if report.not_run), None)
    if found is None:
        return
    checks_by_reason: dict[str, list[str]] = {}
    for check in found.checks:
        checks_by_reason.setdefault(check.reason, []).append(f"{check.check_id} on {check.node}")
    causes = [f"{join_names(some[:NAMES_MAX], len(some))}: {reason}." for reason, some in checks_by_reason.items()]
    what = "a check of an external node" if found.total == 1 else f"{found.total} checks of external nodes"
    has_probe = any(check.check_id == PROBE_ID for check in found.checks)
    yield Finding(
        problem="checks-not-run",
        title=f"Nothing runs {what}",
        cause=" ".join(["A failure would not be noticed.", *causes]),
        action="Set external_checks.enabled at two agents that reach these nodes, with a token that may write the "
        "checks. The output of a refused check says why: correct its definition, or external_checks.allowed_cidrs."
        + (_PING_ADVICE if has_probe else ""),
        severity=WARNING,
        area=NODES,
    )
