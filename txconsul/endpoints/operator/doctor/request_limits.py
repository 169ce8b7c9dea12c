"""Config entries whose rate limits refuse requests."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from txconsul.endpoints.operator.doctor.wording import join_names
from txconsul.records.operator.doctor import CRITICAL, SERVERS, WARNING, Examination, Finding, RefusingLimit


def check_request_limits(examination: Examination) -> Iterator[Finding]:
    """One finding for each entry."""
    servers: dict[RefusingLimit, list[str]] = {}
    for report in examination.reports:
        for limit in report.refusing_limits:
            servers.setdefault(limit, []).append(report.node)
    for limit, names in servers.items():
        entry = f"{limit.kind}/{limit.name}"
        delete = f"txconsul config delete -kind {limit.kind} -name {shlex.quote(limit.name)}"
        if limit.zero_rates:
            cause = f"The config entry {entry} has 0 for {join_names(limit.zero_rates)}, which refuses all of these."
        else:
            cause = f"The config entry {entry} has refused requests at {join_names(sorted(names))} in the last minute."
        yield Finding(
            problem="rate-limited",
            title="A rate limit refuses requests",
            cause=cause,
            action="The log of each server names the tokens and addresses. If the limit is too low, raise it, or "
            f"delete it with {delete}",
            commands=(delete,),
            severity=CRITICAL if limit.zero_rates else WARNING,
            area=SERVERS,
        )
