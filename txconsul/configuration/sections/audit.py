"""
C{audit}: where the events of HTTP requests are written.

Source: "Audit logging" of Consul Enterprise's documentation. The type C{syslog} is ours.
"""
# Without "from __future__ import annotations": the types of fields are read at import.

import re
from collections.abc import Mapping
from typing import Annotated, Any

import msgspec

from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.setting_declaration import Section, Type, setting
from txconsul.configuration.value_types import DURATION, INT, STRING, BlockKind, BlockMap
from txconsul.language.duration import SECOND, BadDuration, parse_duration
from txconsul.language.go.quote import quote

_KEY = "audit.sink"
_SINK = BlockKind(
    dict.fromkeys(("type", "format", "path", "delivery_guarantee", "mode"), STRING)
    | {"rotate_bytes": INT, "rotate_max_files": INT, "rotate_duration": DURATION}
)
#: What each of these keys may be; the first is the default.
_CHOICES = {"type": ("file", "syslog"), "format": ("json",), "delivery_guarantee": ("best-effort",)}
#: The permissions of the files. Their events say what every token is used for.
_MODE = "0600"


class AuditSink(msgspec.Struct, frozen=True, kw_only=True):
    """
    One destination.

    @ivar path: the file; empty for syslog.
    @ivar mode: its permissions.
    @ivar rotate_seconds: 0 for a day, like the log file.
    @ivar archives: the number of rotated files to keep; 0 for all.
    """

    name: str
    path: str
    mode: int
    rotate_bytes: int
    rotate_seconds: float
    archives: int


class Audit(Section, frozen=True, kw_only=True):
    """C{audit}; C{sinks} are validated only if it is enabled."""

    enabled: bool = setting(
        "Write an [event](audit-log.md) for each HTTP request to the sinks.", default=False, reload=True
    )
    sinks: Annotated[tuple[AuditSink, ...], Type(BlockMap(_SINK))] = setting(
        "Destinations of the events, by name: `type` (`file` or `syslog`), `path`, `mode`, `rotate_duration`,"
        " `rotate_bytes`, `rotate_max_files`.",
        key=_KEY,
        reload=True,
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        if not values.flag("audit.enabled"):
            return {"sinks": ()}
        sinks = values.mapping(_KEY)
        if not sinks:
            values.warnings.append("audit.enabled: no events are written, because there is no audit.sink")
        usable = [_parse_sink(values, name, raw) for name, raw in sinks.items()]
        return {"sinks": tuple([sink for sink in usable if sink is not None])}


def _parse_sink(values: MergedValues, name: str, raw: Mapping[str, Any]) -> AuditSink | None:
    """Parse a block of C{audit.sink}. An invalid one gives None and a warning: earlier releases ignored the block."""
    label = f"{_KEY}[{quote(name)}]"
    path, mode, duration = raw.get("path") or "", raw.get("mode") or _MODE, raw.get("rotate_duration") or "0s"
    if raw.get("type") == "syslog":
        path = ""
    problems = [
        f"{key}: {quote(raw[key])} is not supported; use {' or '.join(choices)}"
        for key, choices in _CHOICES.items()
        if raw.get(key) and raw[key] not in choices
    ]
    if raw.get("type") != "syslog" and (not path or path.endswith("/")):
        problems.append("path: must name a file")
    if not re.fullmatch("[0-7]{1,4}", mode):
        problems.append(f"mode: {quote(mode)} is not an octal number such as {_MODE}")
    try:
        seconds = parse_duration(duration) / SECOND
    except BadDuration:
        problems.append(f"rotate_duration: invalid duration: {quote(duration)}")
    if problems:
        values.warnings += [f"No events are written to {label}: {problem}" for problem in problems]
        return None
    return AuditSink(
        name=name,
        path=path,
        mode=int(mode, 8),
        rotate_bytes=raw.get("rotate_bytes") or 0,
        rotate_seconds=seconds,
        archives=raw.get("rotate_max_files") or 0,
    )
