"""
Which metrics are reported: the rules of C{telemetry.prefix_filter}.

Source: Consul's "Agent configuration file reference", telemetry.
"""

from __future__ import annotations

from collections.abc import Iterable


class PrefixRules:
    """The longest matching prefix decides; a prefix that is both allowed and blocked is blocked."""

    def __init__(self, allowed: Iterable[str], blocked: Iterable[str], otherwise: bool) -> None:
        """@param otherwise: whether names without a matching prefix are reported (C{telemetry.filter_default})."""
        self._rules = dict.fromkeys(allowed, True) | dict.fromkeys(blocked, False)
        self._lengths = sorted({len(prefix) for prefix in self._rules}, reverse=True)
        self._otherwise = otherwise

    def __call__(self, name: str) -> bool:
        """Whether a metric with this name is reported."""
        for length in self._lengths:
            is_allowed = self._rules.get(name[:length])
            if is_allowed is not None:
                return is_allowed
        return self._otherwise


#: Reports all metrics.
ALL = PrefixRules((), (), True)
