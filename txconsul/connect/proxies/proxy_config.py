"""
The free-form settings of proxies, gateways and upstreams: C{Config} in their registrations, parsed into types.

As in Consul, they are decoded weakly: C{"8443"}, C{8443.0} and C{[8443]} all count as 8443. Every value can be
registered. An invalid one is reported and has no effect; if it is about an address, that listener stays closed. A key
that nothing reads is reported too.

Source: Consul's documentation of Envoy's proxy, upstream and gateway options.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple

from txconsul.connect.envoy_validation import UINT32_MAX, header_problem
from txconsul.connect.proxies.admin_address import AdminAddress
from txconsul.connect.proxies.envoy_protobuf import DURATION_MAX
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.language.duration import SECOND, parse_duration
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.config_entry.service_defaults import HEADERS_KB_MAX
from txconsul.records.weak_decode import folded, plain_name, read_value, spellings, unwrap_block

#: A host and a port.
HostPort = tuple[str, int]

_MILLISECOND = 10**6
#: Envoy's default for TCP connections.
_ENVOY_IDLE_TIMEOUT = 3600 * SECOND
#: The keys with JSON for the bootstrap configuration.
BOOTSTRAP_JSON = (
    *("envoy_bootstrap_json_tpl", "envoy_extra_static_clusters_json", "envoy_extra_static_listeners_json"),
    *("envoy_extra_stats_sinks_json", "envoy_stats_config_json", "envoy_tracing_json"),
)
#: Keys that others read: the bootstrap configuration, the built-in proxy, and the merging of config entries.
_USED_ELSEWHERE = (
    *BOOTSTRAP_JSON,
    *("envoy_dogstatsd_url", "envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_stats_flush_interval"),
    *("envoy_stats_tags", "envoy_statsd_url", "envoy_ready_bind_addr", "telemetry", "mesh_gateway"),
)
_GATEWAY_MODE = ("mesh_gateway", "meshgateway")


class Invalid(NamedTuple):
    """Stands for an invalid address or port. These restrict who can connect, so the default must not replace it."""

    why: str


class GatewaySettings(NamedTuple):
    """
    The settings that only gateways use.

    @ivar bind_addresses: further addresses by name; also the invalid settings about addresses.
    @ivar resolves_all_names: whether all instances with host names are used, not only one. The setting is
        C{envoy_dns_discovery_type}. It also covers the host names of other datacenters' gateways.
    @ivar keepalive: Envoy's C{TcpKeepalive} for connections that leave the datacenter or the mesh; None for none.
    @ivar server_header: the header C{server} of an API gateway's responses; empty for Envoy's, None for none.
    @ivar admin: the address of Envoy's admin interface, which C{make_proxy} sets; None if it is unknown.
    """

    binds_default: bool
    binds_tagged_addresses: bool
    bind_addresses: dict[str, HostPort | Invalid]
    resolves_all_names: bool
    connect_timeout: int
    keepalive: dict[str, int] | None
    server_header: str | None
    admin: AdminAddress | None


class ProxySettings(NamedTuple):
    """
    The settings of a proxy. Timeouts are in ns; None and 0 stand for the default where the type allows them.

    @ivar exact_balance: whether Envoy's threads get equal numbers of inbound connections.
    @ivar problems: the settings that are ignored, for the log; C{unused}: the keys that nothing reads.
    """

    protocol: str
    bind_address: str
    bind_port: int | Invalid
    local_connect_timeout: int
    local_request_timeout: int | None
    local_idle_timeout: int | None
    handshake_timeout: int
    max_inbound_connections: int
    exact_balance: bool
    fetch_timeout: int | None
    max_request_headers_kb: int | None
    public_listener_json: object
    local_cluster_json: object
    tracing_json: object
    observes_calls: bool
    gateway: GatewaySettings
    problems: list[str]
    unused: list[str]

    @property
    def long_idle_timeout(self) -> int | None:
        """Return the idle timeout if it exceeds Envoy's hour, after which any proxy on the way ends a connection."""
        timeout = self.local_idle_timeout
        return None if timeout is None or 0 < timeout <= _ENVOY_IDLE_TIMEOUT else timeout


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
    exact_balance: bool
    listener_json: object
    cluster_json: object
    problems: list[str]
    unused: list[str]

    @property
    def has_limits(self) -> bool:
        """Whether it has limits or a passive health check."""
        return bool(self.limits or self.ejection_counts or self.ejection_times)


def by_lower_name(arguments: Mapping[str, object] | None) -> dict[str, object]:
    """Return the arguments of an extension by their names in lower case."""
    arguments = arguments or {}
    return {name: arguments[key] for name, key in spellings(arguments, folded).items()}


def proxy_settings(config: Mapping[str, object] | None) -> ProxySettings:
    """Read the C{Config} of a proxy. C{proxy-defaults} apply to all kinds, so the keys of all kinds count as used."""
    reader = _Reader(settings(config), [])
    return ProxySettings(
        protocol=reader.read("protocol", _read_protocol) or "tcp",
        bind_address=reader.read("bind_address", str) or "",
        bind_port=reader.read_restriction("bind_port", read_integer) or 0,
        local_connect_timeout=reader.read("local_connect_timeout_ms", _read_milliseconds) or 0,
        local_request_timeout=reader.read("local_request_timeout_ms", _read_milliseconds),
        local_idle_timeout=reader.read("local_idle_timeout_ms", _read_milliseconds),
        handshake_timeout=reader.read("handshake_timeout_ms", _read_milliseconds) or 0,
        max_inbound_connections=reader.read("max_inbound_connections", _read_count) or 0,
        exact_balance=bool(reader.read("balance_inbound_connections", _read_balance)),
        fetch_timeout=reader.read("xds_fetch_timeout_ms", _read_fetch_timeout),
        max_request_headers_kb=reader.read("max_request_headers_kb", _read_headers_kb),
        public_listener_json=reader.read("envoy_public_listener_json", _as_given),
        local_cluster_json=reader.read("envoy_local_cluster_json", _as_given),
        tracing_json=reader.read("envoy_listener_tracing_json", _as_given),
        observes_calls=bool(reader.read("txconsul_observe_calls", read_boolean)),
        gateway=_gateway_settings(reader),
        problems=reader.problems,
        unused=reader.unused(_USED_ELSEWHERE),  # after all keys were read
    )


def unused_timeouts(config: ProxySettings, kind: str) -> list[str]:
    """The names of the timeouts that are set, but only apply to other kinds of proxies."""
    names: dict[str, int | None] = {}
    if kind != "connect-proxy":
        names = {
            "local_connect_timeout_ms": config.local_connect_timeout,
            "local_request_timeout_ms": config.local_request_timeout,
            # An hour is how a gateway's registration undoes a longer timeout of proxy-defaults.
            "local_idle_timeout_ms": 0 < (config.local_idle_timeout or 0) < _ENVOY_IDLE_TIMEOUT,
            "handshake_timeout_ms": config.handshake_timeout,
        }
    if kind not in ("mesh-gateway", "terminating-gateway"):
        names["connect_timeout_ms"] = config.gateway.connect_timeout
    return [name for name, value in names.items() if value]


def _gateway_settings(reader: _Reader) -> GatewaySettings:
    addresses: dict[str, HostPort | Invalid] = {}

    def read_binding[T](name: str, convert: Callable[[object], T], if_invalid: T | None) -> T | None:
        value = reader.read_restriction(f"envoy_gateway_{name}", convert)
        if isinstance(value, Invalid):
            addresses[f"envoy_gateway_{name}"] = value
            return if_invalid
        return value

    for name, value in (read_binding("bind_addresses", read_map, None) or {}).items():
        try:
            addresses[name] = _read_host_port(value)
        except BadSetting as error:
            addresses[name] = Invalid(f"invalid value: {error}")
    keepalive = {
        f"keepalive_{name}": reader.read(f"envoy_gateway_remote_tcp_keepalive_{name}", _read_uint32) or None
        for name in ("time", "interval", "probes")
    }
    has_keepalive = reader.read("envoy_gateway_remote_tcp_enable_keepalive", read_boolean)
    server_header = reader.read("envoy_server_header_name", _read_header) or ""
    return GatewaySettings(
        binds_default=not read_binding("no_default_bind", read_boolean, True),
        binds_tagged_addresses=bool(read_binding("bind_tagged_addresses", read_boolean, False)),
        bind_addresses=addresses,
        resolves_all_names=reader.read("envoy_dns_discovery_type", _one_of("logical_dns", "strict_dns"))
        == "strict_dns",
        connect_timeout=reader.read("connect_timeout_ms", _read_milliseconds) or 0,
        keepalive=_without_none(keepalive) if has_keepalive else None,
        server_header=None if reader.read("envoy_suppress_envoy_headers", read_boolean) else server_header,
        admin=None,
    )


def upstream_settings(config: Mapping[str, object] | None) -> UpstreamSettings:
    """Read the C{Config} of an upstream."""
    return _read_upstream(config) if config else _DEFAULT_UPSTREAM


def _read_upstream(config: Mapping[str, object] | None) -> UpstreamSettings:
    reader = _Reader(settings(config), [])
    limits, health = reader.block("limits"), reader.block("passive_health_check")
    if health.is_empty:
        health = limits.block("passive_health_check")
    failures = health.read("max_failures", _read_count)
    thresholds = {
        "max_connections": limits.read("max_connections", _read_count),
        "max_pending_requests": limits.read("max_pending_requests", _read_count),
        "max_requests": limits.read("max_concurrent_requests", _read_count),
    }
    counts = {
        "consecutive_5xx": health.read("consecutive_5xx", _read_count) or failures or None,
        "consecutive_gateway_failure": health.read("consecutive_gateway_failure", _read_count) or None,
        "enforcing_consecutive_gateway_failure": health.read("enforcing_consecutive_gateway_failure", _read_percent),
        "enforcing_consecutive_5xx": health.read("enforcing_consecutive_5xx", _read_percent),
        "max_ejection_percent": health.read("max_ejection_percent", _read_percent),
    }
    times = {name: health.read(name, _read_duration) or None for name in ("interval", "base_ejection_time")}
    return UpstreamSettings(
        protocol=reader.read("protocol", _read_protocol) or "",
        connect_timeout=reader.read("connect_timeout_ms", _read_milliseconds) or 0,
        limits=_without_none(thresholds),
        ejection_counts=_without_none(counts),
        ejection_times=_without_none(times),
        exact_balance=bool(reader.read("balance_outbound_connections", _read_balance)),
        listener_json=reader.read("envoy_listener_json", _as_given),
        cluster_json=reader.read("envoy_cluster_json", _as_given),
        problems=reader.problems,
        unused=[*reader.unused(_GATEWAY_MODE), *limits.unused(), *health.unused()],  # after all keys were read
    )


def _without_none(values: Mapping[str, int | None]) -> dict[str, int]:
    return {name: value for name, value in values.items() if value is not None}


class _Reader:
    """Reads the settings of one map, and collects the problems. Nested maps have their keys without underscores."""

    def __init__(self, values: Mapping[str, object], problems: list[str], prefix: str = "") -> None:
        self.problems = problems
        self._values = values
        self._prefix = prefix
        self._read: set[str] = set()

    @property
    def is_empty(self) -> bool:
        """Whether the map has no keys."""
        return not self._values

    def read_restriction[T](self, name: str, convert: Callable[[object], T]) -> T | Invalid | None:
        """
        Return a setting; None if it is not set.

        @param convert: raises L{BadSetting}.
        """
        key = plain_name(name) if self._prefix else name
        self._read.add(key)
        value = self._values.get(key)
        try:
            return None if value is None or value == "" else convert(value)
        except BadSetting as error:
            return Invalid(str(error))

    def read[T](self, name: str, convert: Callable[[object], T]) -> T | None:
        """Likewise, but an invalid setting is reported, and counts as not set."""
        value = self.read_restriction(name, convert)
        if isinstance(value, Invalid):
            self.problems.append(f"{self._prefix}{name} is ignored: {value.why}")
            return None
        return value

    def block(self, name: str) -> _Reader:
        """Return the reader of a nested map."""
        return _Reader(self.read(name, read_block) or {}, self.problems, f"{name}.")

    def unused(self, known: Iterable[str] = ()) -> list[str]:
        """Return the keys with a value that were not read."""
        names = sorted(self._values.keys() - self._read - {*known})
        return [self._prefix + name for name in names if self._values[name] not in (None, "")]


# ---- values: each function raises BadSetting for an invalid one ----


def read_block(value: object) -> dict[str, object]:
    """Return a nested map with keys in lower case and without underscores."""
    block = read_map(value)
    return {name: unwrap_block(block[key]) for name, key in spellings(block, plain_name).items()}


def read_map(value: object) -> dict[str, object]:
    """Return a nested map. HCL makes a list of maps from blocks."""
    parts = value if isinstance(value, list | tuple) else [value]
    maps = [part for part in parts if isinstance(part, Mapping)]
    if len(maps) < len(parts):
        raise BadSetting(f"{value!r:.60} is not a map")
    return {str(key): item for part in maps for key, item in part.items()}


def read_boolean(value: object) -> bool:
    """Return a boolean, which may be given as a string or as a number."""
    try:
        return read_value(bool, value.lower() if isinstance(value, str) else value)
    except ValueError:
        raise BadSetting(f"{value!r:.60} is neither true nor false") from None


def read_integer(value: object) -> int:
    """Return a whole number, which may be given as a string."""
    try:
        return read_value(int, value)
    except ValueError:
        raise BadSetting(f"{value!r:.60} is not a number") from None


def _as_given(value: object) -> object:
    """For JSON, which L{txconsul.features.envoy.resources.envoy_json} converts."""
    return value


def _read_count(value: object) -> int:
    """Return a limit. One above Envoy's largest is lowered, because the default would be far stricter."""
    return UINT32_MAX if read_integer(value) > UINT32_MAX else _read_uint32(value)


def _read_uint32(value: object) -> int:
    number = read_integer(value)
    if not 0 <= number <= UINT32_MAX:
        raise BadSetting(f"{value!r:.60} is out of range")
    return number


def _read_percent(value: object) -> int:
    return min(_read_count(value), 100)


def _read_milliseconds(value: object) -> int:
    return _read_duration(read_integer(value) * _MILLISECOND)


def _read_duration(value: object) -> int:
    """Return ns, from a number of them or a string such as C{10s}. Negative values become 0."""
    time = parsed(parse_duration, value) if isinstance(value, str) else read_integer(value)
    return min(max(time, 0), DURATION_MAX)


def _read_fetch_timeout(value: object) -> int | None:
    return None if read_integer(value) < 0 else _read_milliseconds(value)


def _read_headers_kb(value: object) -> int:
    if not 0 < read_integer(value) <= HEADERS_KB_MAX:
        raise BadSetting(f"{value!r:.60} is not between 1 and {HEADERS_KB_MAX}")
    return read_integer(value)


def _read_header(value: object) -> str:
    text = parsed(partial(read_value, str), value)
    if problem := header_problem(text):
        raise BadSetting(f"{value!r:.60} {problem}")
    return text


def _read_host_port(value: object) -> HostPort:
    fields = read_block(value)
    return parsed(partial(read_value, str), fields.get("address")), read_integer(fields.get("port"))


def _one_of(*choices: str) -> Callable[[object], str]:
    def read(value: object) -> str:
        if not isinstance(value, str) or value.lower() not in choices:
            raise BadSetting(f"{value!r:.60} is not one of {', '.join(choices)}")
        return value.lower()

    return read


_read_protocol = _one_of("tcp", "http", "http2", "grpc")
_read_balance = _one_of("exact_balance")
#: Most upstreams have no settings.
_DEFAULT_UPSTREAM = _read_upstream(None)
