"""
The free-form settings of proxies and upstreams: C{Config} in their registrations.

As in Consul, the names are case-insensitive, and C{"8443"} and C{"true"} count as 8443 and true. Every value can be
registered. An invalid one is reported and has no effect; those for addresses are in L{txconsul.xds.bind_addresses}.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeVar

from txconsul.connect.envoy_validation import UINT32_MAX
from txconsul.language.duration import parse_duration

T = TypeVar("T")

_PROTOCOLS = ("tcp", "http", "http2", "grpc")
_MILLISECOND = 10**6
#: The longest duration, in ns: about 146 years. Envoy rejects those that come near the limit of 64 bits.
DURATION_MAX = 2**62


class ProxySettings(NamedTuple):
    """
    The settings of a sidecar proxy. Timeouts are in ns; None and 0 stand for the default where the type allows them.

    @ivar handshake_timeout: only for the built-in proxy.
    @ivar problems: the settings that are ignored, for the log.
    """

    protocol: str
    local_connect_timeout: int
    local_request_timeout: int | None
    local_idle_timeout: int | None
    handshake_timeout: int
    max_inbound_connections: int
    problems: list[str]


class UpstreamSettings(NamedTuple):
    """
    The settings of an upstream, likewise.

    @ivar limits: the thresholds of circuit breakers, by Envoy's names.
    @ivar ejection_counts: the numbers for outlier detection, by Envoy's names; C{ejection_times}: its durations.
    """

    protocol: str
    connect_timeout: int
    limits: dict[str, int]
    ejection_counts: dict[str, int]
    ejection_times: dict[str, int]
    problems: list[str]


def settings(config: Mapping[str, object] | None) -> dict[str, object]:
    """The settings by their names in lower case. A name that is already in lower case has priority."""
    by_lower_name = {name.lower(): value for name, value in (config or {}).items()}
    return {**by_lower_name, **{name: value for name, value in (config or {}).items() if name in by_lower_name}}


def proxy_settings(config: Mapping[str, object] | None) -> ProxySettings:
    """Read the C{Config} of a sidecar proxy."""
    reader = _Reader(settings(config), [])
    return ProxySettings(
        reader.read("protocol", _read_protocol) or "tcp",
        reader.read("local_connect_timeout_ms", _read_milliseconds) or 0,
        reader.read("local_request_timeout_ms", _read_milliseconds),
        reader.read("local_idle_timeout_ms", _read_milliseconds),
        reader.read("handshake_timeout_ms", _read_milliseconds) or 0,
        reader.read("max_inbound_connections", _read_count) or 0,
        reader.problems,
    )


def upstream_settings(config: Mapping[str, object] | None) -> UpstreamSettings:
    """Read the C{Config} of an upstream."""
    reader = _Reader(settings(config), [])
    limits, health = reader.block("limits"), reader.block("passive_health_check")
    thresholds = {
        "max_connections": limits.read("max_connections", _read_count),
        "max_pending_requests": limits.read("max_pending_requests", _read_count),
        "max_requests": limits.read("max_concurrent_requests", _read_count),
    }
    counts = {
        "consecutive_5xx": health.read("max_failures", _read_count) or None,
        "enforcing_consecutive_5xx": health.read("enforcing_consecutive_5xx", _read_percent),
        "max_ejection_percent": health.read("max_ejection_percent", _read_percent),
    }
    times = {name: health.read(name, _read_duration) or None for name in ("interval", "base_ejection_time")}
    return UpstreamSettings(
        reader.read("protocol", _read_protocol) or "",
        reader.read("connect_timeout_ms", _read_milliseconds) or 0,
        _without_none(thresholds),
        _without_none(counts),
        _without_none(times),
        reader.problems,
    )


def _without_none(values: Mapping[str, int | None]) -> dict[str, int]:
    return {name: value for name, value in values.items() if value is not None}


class _Reader:
    """Reads the settings of one map, and collects the problems."""

    def __init__(self, values: Mapping[str, object], problems: list[str], prefix: str = "") -> None:
        self.problems = problems
        self._values = values
        self._prefix = prefix

    def read(self, name: str, convert: Callable[[object], T]) -> T | None:
        """
        Return a setting; None if it is not set, or invalid.

        @param convert: raises L{ValueError}.
        """
        value = self._values.get(name.replace("_", "") if self._prefix else name)
        if value is None or value == "":
            return None
        try:
            return convert(value)
        except ValueError as error:
            self.problems.append(f"{self._prefix}{name} is ignored: {error}")
            return None

    def block(self, name: str) -> _Reader:
        """Return the reader of a nested map. Its keys may be written with or without underscores."""
        values = {key.replace("_", ""): value for key, value in (self.read(name, read_block) or {}).items()}
        return _Reader(values, self.problems, f"{name}.")


# ---- values: each function raises ValueError for an invalid one ----


def read_block(value: object) -> dict[str, object]:
    """Return a nested map with keys in lower case."""
    return settings(read_map(value))


def read_map(value: object) -> dict[str, object]:
    """Return a nested map. HCL makes a list of maps from blocks."""
    parts = value if isinstance(value, list | tuple) else [value]
    maps = [part for part in parts if isinstance(part, Mapping)]
    if len(maps) < len(parts):
        raise ValueError(f"{value!r:.60} is not a map")
    return {str(key): item for part in maps for key, item in part.items()}


def read_boolean(value: object) -> bool:
    """Return a boolean, which may be given as a string or as a number."""
    if value is None or isinstance(value, int | float):
        return bool(value)
    if isinstance(value, str) and value.lower() in ("1", "t", "true", "", "0", "f", "false"):
        return value.lower() in ("1", "t", "true")
    raise ValueError(f"{value!r:.60} is neither true nor false")


def read_integer(value: Any) -> int:
    """Return a whole number, which may be given as a string."""
    try:
        return int(value)
    except (OverflowError, TypeError, ValueError):
        raise ValueError(f"{value!r:.60} is not a number") from None


def _read_count(value: object) -> int:
    number = read_integer(value)
    if not 0 <= number <= UINT32_MAX:
        raise ValueError(f"{value!r:.60} is out of range")
    return number


def _read_percent(value: object) -> int:
    return min(_read_count(value), 100)


def _read_milliseconds(value: object) -> int:
    return _read_duration(read_integer(value) * _MILLISECOND)


def _read_duration(value: object) -> int:
    """Return ns, from a number of them or a string such as C{10s}. Negative values become 0."""
    time = parse_duration(value) if isinstance(value, str) else read_integer(value)
    return min(max(time, 0), DURATION_MAX)


def _read_protocol(value: object) -> str:
    if not isinstance(value, str) or value.lower() not in _PROTOCOLS:
        raise ValueError(f"{value!r:.60} is not one of {', '.join(_PROTOCOLS)}")
    return value.lower()
