"""
The agent's metrics in Prometheus' text format.

Source: Consul's documentation of C{/v1/agent/metrics}; Prometheus' documentation of its text format, version 0.0.4.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from txconsul.metrics.instruments import QUANTILES
from txconsul.metrics.metrics import Exposed

CONTENT_TYPE = b"Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n"

#: The comment lines before a counter.
_TOTAL = re.compile(rb"^(# (?:HELP|TYPE) )(\S+)_total ", re.MULTILINE)
_NOT_IN_NAMES = re.compile(r"[^a-zA-Z0-9_:]")


def is_requested(format: str, accept: str) -> bool:
    """
    Whether a request asks for Prometheus' format.

    @param format: the value of C{?format}.
    @param accept: the Accept header.
    """
    if format == "prometheus":
        return True
    for kind in accept.split(","):
        name, *parameters = [part.strip(" ") for part in kind.split(";")]
        if name.lower() == "application/openmetrics-text":
            return True
        if name.lower() == "text/plain" and parameters[:1] == ["version=0.4.0"]:  # as Consul writes it
            return True
    return False


def render(exposed: Iterable[Exposed]) -> bytes:
    """
    Render the result of C{Agent.ExposedMetrics} as text.

    The library appends C{_total} to the names of counters. Dashboards for Consul expect them without, also in the
    comment lines, which are corrected afterwards.
    """
    # Imported here, because it is slow to load and only needed for Prometheus.
    from prometheus_client.exposition import generate_latest
    from prometheus_client.metrics_core import Metric
    from prometheus_client.utils import floatToGoString

    families: dict[str, Metric] = {}
    for metric in exposed:
        name = _NOT_IN_NAMES.sub("_", metric.name)
        labels = {_NOT_IN_NAMES.sub("_", label): value for label, value in metric.labels}
        family = families.get(name)
        if family is None:
            family = families[name] = Metric(name, metric.help or name, metric.kind)
        if family.type != metric.kind:
            continue  # a gauge and a counter whose names differ only in punctuation
        if metric.kind != "summary":
            family.add_sample(name, labels, metric.value)
            continue
        for quantile, value in zip(QUANTILES, metric.quantiles, strict=True):
            family.add_sample(name, labels | {"quantile": floatToGoString(quantile)}, value)
        family.add_sample(f"{name}_sum", labels, metric.value)
        family.add_sample(f"{name}_count", labels, metric.count)
    collector: Any = SimpleNamespace(collect=lambda: [family for _, family in sorted(families.items())])
    text: bytes = generate_latest(collector)
    counters = {name.encode() for name, family in families.items() if family.type == "counter"}

    def without_total_suffix(line: re.Match[bytes]) -> bytes:
        return line[1] + line[2] + b" " if line[2] in counters else line[0]

    return _TOTAL.sub(without_total_suffix, text)
