"""Feature gates that are enabled, although txconsul does not implement their features."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.records.operator.doctor import SERVERS, WARNING, Examination, Finding


def check_feature_gates(examination: Examination) -> Iterator[Finding]:
    """Yield a warning for each feature gate that is enabled, although txconsul does not implement its feature."""
    for name in best_report(examination).unimplemented_gates:
        disable = f"txconsul operator feature set {name} disabled"
        yield Finding(
            problem="unimplemented-feature",
            title=f"The feature gate {name} has no effect",
            cause=f"The feature gate {name} is enabled, but txconsul does not implement this feature.",
            action=f"Make sure that nothing relies on it, and disable it with {disable}",
            commands=(disable,),
            severity=WARNING,
            area=SERVERS,
        )
