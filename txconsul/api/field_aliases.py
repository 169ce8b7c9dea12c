"""
Alternative field names in registrations. Where Consul accepts the names of configuration files in request bodies, such
as C{destination_service_name} for C{DestinationServiceName}, so does this. If both are given, the API's own name has
priority.

Source: Consul's documentation of the agent and catalog HTTP APIs, and of service and check definitions.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from txconsul.language.duration import SECOND
from txconsul.records.field_declarations import fields_of
from txconsul.records.health import HealthCheckDefinition

_CHECK_SPELLINGS = {
    "args": "ScriptArgs",
    "script_args": "ScriptArgs",
    "deregister_critical_service_after": "DeregisterCriticalServiceAfter",
    "docker_container_id": "DockerContainerID",
    "tls_server_name": "TLSServerName",
    "tls_skip_verify": "TLSSkipVerify",
    "tcp_use_tls": "TCPUseTLS",
    "grpc_use_tls": "GRPCUseTLS",
    "h2ping_use_tls": "H2PingUseTLS",
    "plugin_options": "PluginOptions",
}
_STANDING_SPELLINGS = _CHECK_SPELLINGS | {"service_id": "ServiceID", "disable_redirects": "DisableRedirects"}
_SERVICE_SPELLINGS = {"enable_tag_override": "EnableTagOverride", "tagged_addresses": "TaggedAddresses"}
_PROXY_SPELLINGS = {
    "destination_service_name": "DestinationServiceName",
    "destination_service_id": "DestinationServiceID",
    "local_service_address": "LocalServiceAddress",
    "local_service_port": "LocalServicePort",
    "local_service_socket_path": "LocalServiceSocketPath",
    "mesh_gateway": "MeshGateway",
    "transparent_proxy": "TransparentProxy",
    "access_logs": "AccessLogs",
}
_UPSTREAM_SPELLINGS = {
    "destination_type": "DestinationType",
    "destination_partition": "DestinationPartition",
    "destination_namespace": "DestinationNamespace",
    "destination_peer": "DestinationPeer",
    "destination_name": "DestinationName",
    "local_bind_address": "LocalBindAddress",
    "local_bind_port": "LocalBindPort",
    "local_bind_socket_path": "LocalBindSocketPath",
    "local_bind_socket_mode": "LocalBindSocketMode",
    "mesh_gateway": "MeshGateway",
}
_PATH_SPELLINGS = {
    "listener_port": "ListenerPort",
    "local_path_port": "LocalPathPort",
    "parsed_from_check": "ParsedFromCheck",
}
_CONNECT_FIELDS = frozenset({"native", "sidecarservice", "peermeta"})
_DEFINITION = frozenset(field.wire.lower() for field in fields_of(HealthCheckDefinition))
_DURATIONS = frozenset({"interval", "timeout", "deregistercriticalserviceafter", "ttl"})
#: Fields of a check in a service definition that are ignored.
_IGNORED = frozenset({"serviceid", "service_id"})


def _replace_aliases(given: object, spellings: Mapping[str, str]) -> object:
    """Replace alternative names in an object."""
    if not isinstance(given, dict):
        return given
    usual = {name.lower() for name in given}
    renamed = {}
    for name, value in given.items():
        other = spellings.get(name.lower())
        if other is None:
            renamed[name] = value
        elif other.lower() not in usual:
            renamed[other] = value
    return renamed


def _replace_check_aliases(given: object, spellings: Mapping[str, str]) -> object:
    """Replace alternative names in a check definition. H2PING checks use TLS unless it is set to false."""
    fields = _replace_aliases(given, spellings)
    if isinstance(fields, dict):
        names = {name.lower(): value for name, value in fields.items()}
        if names.get("h2ping") and "h2pingusetls" not in names:
            fields["H2PingUseTLS"] = True
        fields = {name: _interval(value) if name.lower() == "interval" else value for name, value in fields.items()}
    return fields


def _interval(given: object) -> object:
    """
    A number as a string with its unit. Other durations refuse a small number, but the agent raises a short interval to
    one second. Some clients rely on that.
    """
    return f"{max(int(given), 1)}ns" if (type(given) is int or type(given) is float) and 0 < given < SECOND else given


def _check(given: object) -> object:
    fields = _replace_check_aliases(given, _CHECK_SPELLINGS)
    if isinstance(fields, dict):
        fields = {name: value for name, value in fields.items() if name.lower() not in _IGNORED}
    return fields


def standing_check(given: object) -> object:
    """Replace alternative names in the definition of a check that is registered on its own."""
    return _replace_check_aliases(given, _STANDING_SPELLINGS)


def service_definition(given: object) -> object:
    """Replace alternative names in a service definition."""
    return _within(
        _replace_aliases(given, _SERVICE_SPELLINGS),
        {"check": _check, "checks": _each(_check), "connect": _connect, "proxy": _proxy},
    )


def registration(given: object) -> object:
    """Replace alternative names in a catalog registration. Only the service mesh's fields have them there."""
    return _within(
        given, {"service": _registered_service, "check": _registered_check, "checks": _each(_registered_check)}
    )


def deregistration(given: object) -> object:
    """A catalog deregistration without C{Address}, which old clients still send and which has no effect."""
    if not isinstance(given, dict):
        return given
    return {name: value for name, value in given.items() if name.lower() != "address"}


def _registered_service(given: object) -> object:
    return _within(given, {"connect": _connect, "proxy": _proxy})


def _registered_check(given: object) -> object:
    return _within(given, {"definition": _registered_definition})


def _registered_definition(given: object) -> object:
    """A check definition without unknown names and unusable durations, which Consul ignores here."""
    if not isinstance(given, dict):
        return given
    known = {name: value for name, value in given.items() if name.lower() in _DEFINITION}
    for name, value in known.items():
        if name.lower() in _DURATIONS:
            known[name] = _duration(value)
    return known


def _duration(given: object) -> object:
    """Whole nanoseconds; a string unchanged; None for other types."""
    if isinstance(given, float):
        return int(given)
    return given if isinstance(given, str | int) and not isinstance(given, bool) else None


def _within(given: object, parts: Mapping[str, Callable[[object], object]]) -> object:
    """
    Replace alternative names in parts of an object.

    @param parts: functions by lower-case field name.
    """
    if not isinstance(given, dict):
        return given
    return {name: parts[name.lower()](value) if name.lower() in parts else value for name, value in given.items()}


def _each(respell: Callable[[object], object]) -> Callable[[object], object]:
    return lambda given: [respell(item) for item in given] if isinstance(given, list) else given


def _connect(given: object) -> object:
    fields = _replace_aliases(given, {"sidecar_service": "SidecarService"})
    if isinstance(fields, dict):
        # the only place where Consul ignores unknown names
        fields = {name: value for name, value in fields.items() if name.lower() in _CONNECT_FIELDS}
    return _within(fields, {"sidecarservice": service_definition})


def _proxy(given: object) -> object:
    return _within(_replace_aliases(given, _PROXY_SPELLINGS), {"upstreams": _each(_upstream), "expose": _expose})


def _upstream(given: object) -> object:
    return _replace_aliases(given, _UPSTREAM_SPELLINGS)


def _expose(given: object) -> object:
    return _within(given, {"paths": _each(lambda path: _replace_aliases(path, _PATH_SPELLINGS))})
