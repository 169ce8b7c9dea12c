"""
The agent's metrics in Prometheus' text format.

Source: Consul's documentation of C{/v1/agent/metrics}; Prometheus' documentation of its text format, version 0.0.4.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from functools import lru_cache
from itertools import groupby
from operator import attrgetter

from msgspec.structs import replace

from txconsul.metrics.instruments import NO_QUANTILES, QUANTILES, Labels, format_labels
from txconsul.metrics.metrics import Exposed
from txconsul.metrics.names import NAMES_MAX

CONTENT_TYPE = b"Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n"

_NOT_IN_NAMES = re.compile(r"^[0-9]|[^a-zA-Z0-9_:]")
_NOT_FINITE = {"inf": "+Inf", "-inf": "-Inf", "nan": "NaN"}
#: Smaller numbers are written without an exponent.
_EXPONENT_MIN = 1_000_000
_NO_VALUES = ("NaN",) * len(QUANTILES)
_QUANTILE_LABELS = tuple(f'quantile="{quantile}"' for quantile in QUANTILES)


def is_requested(format: str, accept: str) -> bool:
    """
    Whether a request asks for Prometheus' format.

    @param format: the value of C{?format}.
    @param accept: the Accept header.
    """
    if format == "prometheus":
        return True
    for media_range in accept.split(","):
        media_type, *parameters = [part.strip(" ") for part in media_range.split(";")]
        if media_type.lower() == "application/openmetrics-text":
            return True
        if media_type.lower() == "text/plain" and parameters[:1] == ["version=0.4.0"]:  # as Consul writes it
            return True
    return False


def render(exposed: Iterable[Exposed]) -> bytes:
    """Render the result of C{Agent.ExposedMetrics} as text. As in Consul, counters have no suffix C{_total}."""
    families: defaultdict[str, list[Exposed]] = defaultdict(list)
    for name, metrics in groupby(exposed, attrgetter("name")):
        family = families[_valid_name(name)]
        family += metrics
        if family[0].name != name and family[0].kind == "counter":
            family[:] = _sum_counters(family)
    lines: list[str] = []
    for name in sorted(families):
        _add_family(lines, name, families[name])
    return "".join(lines).encode("utf-8", "replace")


def _sum_counters(family: list[Exposed]) -> list[Exposed]:
    """Add up the counters with the same labels. Names of user events may differ only in punctuation."""
    sums: dict[Labels, Exposed] = {}
    for metric in family:
        if metric.kind == "counter":
            earlier = sums.get(metric.labels)
            sums[metric.labels] = metric if earlier is None else replace(earlier, value=earlier.value + metric.value)
    return [*sums.values()]


@lru_cache(NAMES_MAX)
def _valid_name(name: str) -> str:
    return _NOT_IN_NAMES.sub("_", name)


def _add_family(lines: list[str], name: str, metrics: list[Exposed]) -> None:
    """Add the lines of all metrics with one name."""
    kind, help = metrics[0].kind, (metrics[0].help or name).replace("\\", r"\\").replace("\n", r"\n")
    lines.append(f"# HELP {name} {help}\n# TYPE {name} {kind}\n")
    for metric in metrics:
        if metric.kind != kind:
            continue  # a gauge and a counter whose names differ only in punctuation
        labels = (metric.label_text or format_labels(metric.labels)) if metric.labels else ""
        if kind != "summary":
            total = metric.value
            text = f"{total}.0" if type(total) is int and total < _EXPONENT_MIN else _format_number(total)  # faster
            lines.append(f"{name}{labels} {text}\n")
            continue
        start = f"{name}{labels[:-1]}," if labels else f"{name}{{"
        values = _NO_VALUES if metric.quantiles is NO_QUANTILES else map(_format_number, metric.quantiles)
        for label, value in zip(_QUANTILE_LABELS, values, strict=True):
            lines.append(f"{start}{label}}} {value}\n")
        lines.append(f"{name}_sum{labels} {_format_number(metric.value)}\n")
        lines.append(f"{name}_count{labels} {_format_number(metric.count)}\n")


def _format_number(value: float) -> str:
    """
    Format a number. As in Go, large ones have an exponent.

    >>> [_format_number(value) for value in (3, 0.25, 12345600, -1e999, float("nan"))]
    ['3.0', '0.25', '1.23456e+07', '-Inf', 'NaN']
    """
    text = repr(float(value))
    if _EXPONENT_MIN <= value < 1e16:
        digits = f"{text[0]}.{text[1:].replace('.', '')}".rstrip("0.")
        return f"{digits}e+{text.index('.') - 1:02d}"
    return _NOT_FINITE.get(text, text)
