"""
Alternative field names in registrations. Where Consul accepts the names of configuration files in request bodies, such
as C{destination_service_name} for C{DestinationServiceName}, so does this. If both are given, the API's own name has
priority.

Source: Consul's documentation of the agent and catalog HTTP APIs, and of service and check definitions.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from txconsul.errors import BadRequest
from txconsul.language.duration import SECOND
from txconsul.records.base import wire_name
from txconsul.records.catalog.enterprise_fields import AI, DESTINATION_PORT, LOCAL_SERVICE_PORTS, EnterpriseField
from txconsul.records.field_declarations import fields_of
from txconsul.records.health import HealthCheckDefinition


def _spellings(keys: str) -> dict[str, str]:
    """Return the API's names by the names in configuration files."""
    return {key: wire_name(key) for key in keys.split()}


_CHECK_SPELLINGS = _spellings(
    "script_args deregister_critical_service_after docker_container_id tls_server_name tls_skip_verify tcp_use_tls"
    " grpc_use_tls plugin_options"
) | {"args": "ScriptArgs", "h2ping_use_tls": "H2PingUseTLS"}
_STANDALONE_SPELLINGS = _CHECK_SPELLINGS | _spellings("service_id disable_redirects")
_SERVICE_SPELLINGS = _spellings("enable_tag_override tagged_addresses")
_PROXY_SPELLINGS = _spellings(
    "destination_service_name destination_service_id local_service_address local_service_port local_service_socket_path"
    " mesh_gateway transparent_proxy access_logs"
)
_UPSTREAM_SPELLINGS = _spellings(
    "destination_type destination_partition destination_namespace destination_peer destination_name local_bind_address"
    " local_bind_port local_bind_socket_path local_bind_socket_mode mesh_gateway"
)
_PATH_SPELLINGS = _spellings("listener_port local_path_port parsed_from_check")
_CONNECT_FIELDS = frozenset({"native", "sidecarservice", "peermeta"})
_DEFINITION = frozenset(field.wire.lower() for field in fields_of(HealthCheckDefinition))
_DURATIONS = frozenset({"interval", "timeout", "deregistercriticalserviceafter", "ttl"})
#: Fields of a check in a service definition that are ignored.
_IGNORED = frozenset({"serviceid", "service_id"})


def _replace_aliases(parsed: object, spellings: Mapping[str, str]) -> object:
    """Rename a JSON object's fields from their aliases to their API names. A field with the API name has priority."""
    if not isinstance(parsed, dict):
        return parsed
    lower_names = {name.lower() for name in parsed}
    renamed = {}
    for name, value in parsed.items():
        api_name = spellings.get(name.lower())
        if api_name is None:
            renamed[name] = value
        elif api_name.lower() not in lower_names:
            renamed[api_name] = value
    return renamed


def _without(field: EnterpriseField, parsed: object) -> object:
    """An object without a field of Consul Enterprise. @raise BadRequest: the field is not empty."""
    spellings = (field.key, field.name.lower())
    if not isinstance(parsed, dict) or not any(map(spellings.__contains__, map(str.lower, parsed))):
        return parsed
    for name, value in parsed.items():
        if name.lower() in spellings and (problem := field.problem(value)):
            raise BadRequest(f"{field.name}: {problem}")
    return {name: value for name, value in parsed.items() if name.lower() not in spellings}


def _replace_check_aliases(parsed: object, spellings: Mapping[str, str]) -> object:
    """Replace alternative names in a check definition. H2PING checks use TLS unless it is set to false."""
    fields = _replace_aliases(parsed, spellings)
    if isinstance(fields, dict):
        by_lower_name = {name.lower(): value for name, value in fields.items()}
        if by_lower_name.get("h2ping") and "h2pingusetls" not in by_lower_name:
            fields["H2PingUseTLS"] = True
        fields = {
            name: _convert_interval(value) if name.lower() == "interval" else value for name, value in fields.items()
        }
    return fields


def _convert_interval(parsed: object) -> object:
    """
    Convert a check interval below one second from a number to a string with its unit.

    Other durations refuse a small number, but the agent raises a short interval to
    one second. Some clients rely on that.
    """
    return (
        f"{max(int(parsed), 1)}ns" if (type(parsed) is int or type(parsed) is float) and 0 < parsed < SECOND else parsed
    )


def _convert_check(parsed: object) -> object:
    fields = _replace_check_aliases(parsed, _CHECK_SPELLINGS)
    if isinstance(fields, dict):
        fields = {name: value for name, value in fields.items() if name.lower() not in _IGNORED}
    return fields


def standalone_check(parsed: object) -> object:
    """Replace alternative names in the definition of a check that is registered on its own."""
    return _replace_check_aliases(parsed, _STANDALONE_SPELLINGS)


def service_definition(parsed: object) -> object:
    """Replace alternative names in a service definition."""
    return _convert_fields(
        _replace_aliases(_without(AI, parsed), _SERVICE_SPELLINGS),
        {
            "check": _convert_check,
            "checks": _for_each(_convert_check),
            "connect": _convert_connect,
            "proxy": _convert_proxy,
        },
    )


def registration(parsed: object) -> object:
    """Replace alternative names in a catalog registration. Only the service mesh's fields have them there."""
    return _convert_fields(
        parsed,
        {"service": _convert_catalog_service, "check": _clean_catalog_check, "checks": _for_each(_clean_catalog_check)},
    )


def deregistration(parsed: object) -> object:
    """A catalog deregistration without C{Address}, which old clients still send and which has no effect."""
    if not isinstance(parsed, dict):
        return parsed
    return {name: value for name, value in parsed.items() if name.lower() != "address"}


def _convert_catalog_service(parsed: object) -> object:
    return _convert_fields(_without(AI, parsed), {"connect": _convert_connect, "proxy": _convert_proxy})


def _clean_catalog_check(parsed: object) -> object:
    return _convert_fields(parsed, {"definition": _clean_definition})


def _clean_definition(parsed: object) -> object:
    """Return a check definition without unknown names and unusable durations, which Consul ignores here."""
    if not isinstance(parsed, dict):
        return parsed
    fields = {name: value for name, value in parsed.items() if name.lower() in _DEFINITION}
    for name, value in fields.items():
        if name.lower() in _DURATIONS:
            fields[name] = _convert_duration(value)
    return fields


def _convert_duration(parsed: object) -> object:
    """Convert a duration in JSON: a number becomes whole nanoseconds, a string stays, other types become None."""
    if isinstance(parsed, float):
        return int(parsed)
    return parsed if isinstance(parsed, str | int) and not isinstance(parsed, bool) else None


def _convert_fields(parsed: object, parts: Mapping[str, Callable[[object], object]]) -> object:
    """
    Apply functions to some fields of a JSON object. Other values are returned unchanged.

    @param parts: functions by lower-case field name.
    """
    if not isinstance(parsed, dict) or parts.keys().isdisjoint(map(str.lower, parsed)):
        return parsed
    return {name: parts[name.lower()](value) if name.lower() in parts else value for name, value in parsed.items()}


def _for_each(convert: Callable[[object], object]) -> Callable[[object], object]:
    return lambda parsed: [convert(item) for item in parsed] if isinstance(parsed, list) else parsed


def _convert_connect(parsed: object) -> object:
    fields = _replace_aliases(parsed, {"sidecar_service": "SidecarService"})
    if isinstance(fields, dict):
        # the only place where Consul ignores unknown names
        fields = {name: value for name, value in fields.items() if name.lower() in _CONNECT_FIELDS}
    return _convert_fields(fields, {"sidecarservice": service_definition})


def _convert_proxy(parsed: object) -> object:
    return _convert_fields(
        _replace_aliases(_without(LOCAL_SERVICE_PORTS, parsed), _PROXY_SPELLINGS),
        {"upstreams": _for_each(_convert_upstream), "expose": _convert_expose},
    )


def _convert_upstream(parsed: object) -> object:
    return _replace_aliases(_without(DESTINATION_PORT, parsed), _UPSTREAM_SPELLINGS)


def _convert_expose(parsed: object) -> object:
    return _convert_fields(parsed, {"paths": _for_each(lambda path: _replace_aliases(path, _PATH_SPELLINGS))})
