"""The rule for a secondary datacenter that refuses tokens only because it cannot ask its primary about them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.errors import UNKNOWN_ACCESSOR, TokenUnchecked
from txconsul.features.doctor.rules import conditions
from txconsul.records.operator.client_problems import MISSING_PERMISSION, REFUSED_TOKEN
from txconsul.records.operator.doctor import CRITICAL, SERVERS, Examination, Finding
from txconsul.records.operator.entrances import FAILING_REQUESTS
from txconsul.records.operator.probes import DATACENTER, PROBE_FAILED
from txconsul.remedies.token_replication import replicate_tokens


def check_unchecked_tokens(examination: Examination, findings: Sequence[Finding]) -> Iterator[Finding]:
    """
    Yield a finding if requests fail since their tokens cannot be checked. The findings about single tokens become its
    consequences, so that their advice to create tokens is not shown. It needs no condition, so that its own advice is.
    """
    errors = [error for report in examination.reports for error in report.refused.values()]
    errors += [failure.error for report in examination.reports for failure in report.entrances]
    is_proven = any(UNKNOWN_ACCESSOR in error or TokenUnchecked.text in error for error in errors)
    # Client agents report no error texts.
    has_refusals = any(one.problem in (MISSING_PERMISSION, REFUSED_TOKEN, FAILING_REQUESTS) for one in findings)
    if is_proven or (has_refusals and _lacks_tokens(examination)):
        yield Finding(
            problem="tokens-need-primary",
            title="Tokens cannot be checked without the primary datacenter",
            cause=f"The primary datacenter {examination.primary} has not responded, and its tokens are not replicated "
            "here. So requests fail if no server has cached their token.",
            action=replicate_tokens(),
            severity=CRITICAL,
            area=SERVERS,
            breaks=(conditions.PRIMARY,),
        )


def _lacks_tokens(examination: Examination) -> bool:
    """Return whether the leader replicates policies but no tokens, and does not reach the primary."""
    leader = best_report(examination)
    replicated = {job.subject for job in leader.jobs or () if job.name == "replication"}
    failed = {probe.subject for probe in leader.probes if (probe.name, probe.state) == (DATACENTER, PROBE_FAILED)}
    return "ACL policies" in replicated and "ACL tokens" not in replicated and examination.primary in failed
