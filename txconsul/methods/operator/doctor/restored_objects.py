"""Objects of a restored snapshot that do not work."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.language.go.quote import quote
from txconsul.records.operator.doctor import SERVERS, WARNING, Examination, Finding


def check_restored_objects(examination: Examination) -> Iterator[Finding]:
    """
    Yield a single finding if a restored snapshot contains objects that do not work. The finding counts them by kind,
    and gives examples.
    """
    # Only a server that has restored a snapshot reports such objects.
    broken = next((report.broken_objects for report in examination.reports if report.broken_objects), None)
    if broken is None:
        return
    counts = ", ".join(f"{kind}: {count}" for kind, count in broken.counts.items())
    examples = [f"The {one.kind} {quote(one.name)}: {one.cause.rstrip('.')}." for one in broken.examples]
    yield Finding(
        problem="broken-objects",
        title="Restored objects do not work",
        cause=" ".join([f"A restored snapshot has objects that do not work ({counts}).", *examples]),
        action="Correct or delete them. With a management token, txconsul migrate check lists all, with what to do.",
        severity=WARNING,
        area=SERVERS,
    )
