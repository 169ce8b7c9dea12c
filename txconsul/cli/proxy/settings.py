"""
The settings of a proxy: its service, its listeners and its upstreams.

Source: Consul's documentation of the built-in proxy's configuration, and of C{consul connect proxy}.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from txconsul.connect.proxies.proxy_config import proxy_settings, read_integer, upstream_settings
from txconsul.connect.proxies.unsupported_listeners import OWN_LISTENER
from txconsul.connect.proxy_listeners import bound_hosts, loopback_host, uses_ipv6
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.strconv import parse_int
from txconsul.language.host_port import PORT_MAX
from txconsul.language.ip_addresses import LOOPBACK_IPV4, LOOPBACK_IPV6
from txconsul.records.base import Record
from txconsul.records.catalog.proxy_config import settings

#: Timeouts in seconds: for connecting to an upstream, for connecting to the program, and for a client's TLS handshake.
UPSTREAM_SECONDS, LOCAL_SECONDS, HANDSHAKE_SECONDS = 10.0, 1.0, 10.0
_QUERY = "prepared_query"
#: The keys of C{Config} that the built-in proxy reads.
_KNOWN_KEYS = (
    *("bind_address", "bind_port", "handshake_timeout_ms", "local_connect_timeout_ms", "max_inbound_connections"),
    *("protocol", "telemetry", OWN_LISTENER),
)


class UpstreamPort(Record, frozen=True):
    """
    A local port for an upstream service.

    @ivar is_query: whether the name is that of a prepared query.
    @ivar datacenter: of the service; empty for the local one.
    @ivar seconds: the connect timeout.
    """

    name: str
    port: int
    address: str = "127.0.0.1"
    is_query: bool = False
    datacenter: str = ""
    seconds: float = UPSTREAM_SECONDS

    def __str__(self) -> str:
        where = f" in {self.datacenter}" if self.datacenter else ""
        return f"{'query' if self.is_query else 'service'} {self.name}{where}"


class Public(Record, frozen=True):
    """
    The listener for connections from the mesh.

    @ivar address: to listen on; empty for all.
    @ivar program: host and port of the program.
    @ivar local_seconds: the timeout for connecting to the program.
    @ivar handshake_seconds: the timeout for the TLS handshake.
    @ivar connections_max: the limit of forwarded connections; 0 for none.
    """

    address: str
    port: int
    program: tuple[str, int]
    local_seconds: float = LOCAL_SECONDS
    handshake_seconds: float = HANDSHAKE_SECONDS
    connections_max: int = 0

    def __str__(self) -> str:
        return "the mesh"


class BuiltinProxySettings(Record, frozen=True):
    """
    @ivar service: the name of the destination service.
    @ivar public: None if there is no listener for the mesh.
    @ivar telemetry: the block C{telemetry}, which says where to send metrics; None if there is none.
    """

    service: str
    public: Public | None = None
    upstreams: tuple[UpstreamPort, ...] = ()
    telemetry: object = None


def read_upstream(string: str, default_host: str = LOOPBACK_IPV4) -> UpstreamPort:
    """
    Parse an upstream from the command line: C{name:port}, C{name:address:port}, C{name.query:port}.

    @raise InvalidRequest: it is invalid.

    >>> read_upstream("db:127.0.0.2:8181").port
    8181
    """
    name, colon, place = string.partition(":")
    if not colon:
        raise InvalidRequest(f"upstream {string!r} is not of the form NAME:PORT or NAME:ADDRESS:PORT")
    address, _, port = place.rpartition(":")
    name, _, kind = name.partition(".")
    if kind not in ("", "service", "query"):
        raise InvalidRequest(f"upstream {string!r}: a name ends in nothing, .service or .query, not .{kind}")
    try:
        number = parse_int(port)
    except ValueError:
        number = 0
    if not name or not 0 < number <= PORT_MAX:
        raise InvalidRequest(f"upstream {string!r} has no {'port' if name else 'name'}")
    return UpstreamPort(name=name, port=number, address=address.strip("[]") or default_host, is_query=kind == "query")


def read_service(
    service: Mapping[str, Any], defaults: Mapping[str, object] | None = None
) -> tuple[BuiltinProxySettings, list[str]]:
    """
    Read the settings from a proxy's registration, as the agent returns it.

    @param defaults: for the settings that its C{Config} lacks.
    @return: the settings, and the invalid and unsupported parts of the registration.
    @raise InvalidRequest: it is not a proxy.
    """
    proxy = service.get("Proxy")
    if service.get("Kind") != "connect-proxy" or not isinstance(proxy, Mapping):
        raise InvalidRequest(f"service {service.get('ID', '')} is not a connect-proxy")
    problems: list[str] = []
    config = dict(settings(proxy.get("Config")))
    config |= {name: value for name, value in (defaults or {}).items() if not config.get(name)}
    public = None
    if proxy.get("LocalServiceSocketPath"):
        problems.append("local_service_socket_path is not supported: no incoming connections")
    elif config.get(OWN_LISTENER):
        problems.append(f"{OWN_LISTENER} is not supported: no incoming connections")
    elif service.get("Port"):
        public = _read_public_listener(service, config, problems)
    if ignored := _only_for_envoy(proxy, config):
        problems.append(f"the built-in proxy ignores {', '.join(ignored)}; use Envoy")
    upstreams = [*_read_upstreams(proxy.get("Upstreams") or (), problems, uses_ipv6(service))]
    return BuiltinProxySettings(
        proxy["DestinationServiceName"], public, tuple(upstreams), config.get("telemetry")
    ), problems


def _only_for_envoy(proxy: Mapping[str, Any], config: Mapping[str, object]) -> list[str]:
    """Return the names of the configured settings that have no effect in the built-in proxy."""
    expose = proxy.get("Expose") or {}
    is_set = {
        "Mode transparent": proxy.get("Mode") == "transparent",
        "Expose": expose.get("Checks") or expose.get("Paths"),
        "AccessLogs": (proxy.get("AccessLogs") or {}).get("Enabled"),
        "MeshGateway": (proxy.get("MeshGateway") or {}).get("Mode") in ("local", "remote"),
        **{f"Config.{name}": value for name, value in config.items() if name not in _KNOWN_KEYS},
    }
    return [name for name, value in is_set.items() if value]


def _read_public_listener(service: Mapping[str, Any], config: dict[str, object], problems: list[str]) -> Public | None:
    """Return the settings of the listener for connections from the mesh, or None if its port is invalid."""
    proxy = service["Proxy"]
    common = proxy_settings(config)
    problems += common.problems
    try:
        port = read_integer(config.get("bind_port") or 0) or service["Port"]
        if not 0 < port <= PORT_MAX:
            raise ValueError(f"there is no port {port}")
    except ValueError as error:
        problems.append(f"{error}: no incoming connections")
        return None
    return Public(
        address=str(config.get("bind_address") or service.get("Address") or ""),
        port=port,
        program=(
            proxy.get("LocalServiceAddress") or (LOOPBACK_IPV6 if uses_ipv6(service) else LOOPBACK_IPV4),
            proxy.get("LocalServicePort") or 0,
        ),
        local_seconds=common.local_connect_timeout / SECOND or LOCAL_SECONDS,
        handshake_seconds=common.handshake_timeout / SECOND or HANDSHAKE_SECONDS,
        connections_max=common.max_inbound_connections,
    )


def _read_upstreams(rows: Iterable[Mapping[str, Any]], problems: list[str], dual_stack: bool) -> Iterable[UpstreamPort]:
    for row in rows:
        name = row.get("DestinationName", "")
        config = upstream_settings(row.get("Config"))
        possible_problems = {
            "envoy_listener_json is not supported": config.listener_json is not None,
            "local_bind_socket_path is not supported": row.get("LocalBindSocketPath"),
            "services of cluster peers are not supported": row.get("DestinationPeer"),
            "local_bind_port is missing": not row.get("LocalBindPort"),
            "local_bind_port is out of range": not 0 <= (row.get("LocalBindPort") or 0) <= PORT_MAX,
        }
        problem = next((message for message, applies in possible_problems.items() if applies), "")
        if problem:
            problems.append(f"upstream {name}: {problem}")
            continue
        if config.limits or config.ejection_counts or config.ejection_times or config.cluster_json is not None:
            problems.append(f"upstream {name}: limits, passive_health_check and envoy_cluster_json have no effect")
        problems += [f"upstream {name}: {problem}" for problem in config.problems]
        for host in bound_hosts(row.get("LocalBindAddress") or loopback_host(dual_stack)):
            yield UpstreamPort(
                name=name,
                port=row["LocalBindPort"],
                address=host,
                is_query=row.get("DestinationType") == _QUERY,
                datacenter=row.get("Datacenter") or "",
                seconds=config.connect_timeout / SECOND or UPSTREAM_SECONDS,
            )
