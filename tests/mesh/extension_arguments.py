"""A table with a usual value, an empty one, and one with a percent sign for each argument of each extension."""

import hashlib
from collections.abc import Iterator
from copy import copy
from typing import Any, NamedTuple

from tests.mesh.wasm_module import MODULE
from txconsul.records.base import Record
from txconsul.records.config_entry.envoy.extensions import _KINDS
from txconsul.records.field_declarations import Kind, fields_of

PERCENT = "100%"
Path = tuple[str | int, ...]


class Row(NamedTuple):
    """An extension in which the argument at C{path} has a kind of value: C{usual}, C{empty} or C{percent}."""

    name: str
    path: Path
    kind: str
    arguments: dict[str, Any]

    def __str__(self) -> str:
        return f"{self.name} {'.'.join(map(str, self.path))} {self.kind}"


def _usual_arguments(port: int, module_file: str, protocol: str) -> dict[str, list[dict[str, Any]]]:
    """Return correct arguments for each extension. There are several where arguments exclude each other."""
    sidecar = {"proxy_type": "connect-proxy", "listener_type": "inbound"}
    address, upstream = {"uri": f"127.0.0.1:{port}", "timeout": "2s"}, {"service": {"name": "db"}}
    headers = [{"key": "x-team", "value": "shop"}]
    grpc = {"target": address, "authority": "checks", "initial_metadata": headers}
    patterns = ("contains", "exact", "prefix", "safe_regex", "suffix")
    matchers = [{pattern: "x-user", "ignore_case": True} for pattern in patterns]
    lists = ["upstream_headers", "upstream_headers_to_append", "client_headers", "client_headers_on_success"]
    http = {
        "target": address,
        "path_prefix": "/check",
        "authorization_request": {"allowed_headers": matchers, "headers_to_add": headers},
        "authorization_response": {f"allowed_{name}": matchers for name in lists}
        | {"dynamic_metadata_from_headers": matchers},
    }
    authz = {
        "grpc_service": grpc,
        "bootstrap_metadata_labels_key": "labels",
        "clear_route_cache": True,
        "include_peer_certificate": True,
        "metadata_context_namespaces": ["shop"],
        "stat_prefix": "checks",
        "status_on_error": 503,
        "with_request_body": {"max_request_bytes": 1024, "allow_partial_message": True, "pack_as_bytes": True},
    }
    last = "http.router" if protocol == "http" else "network.tcp_proxy"
    position = {"location": "BeforeLastMatch", "filter_name": f"envoy.filters.{last}"}
    log = {
        "log_name": "requests",
        "grpc_service": grpc,
        "buffer_flush_interval": "1s",
        "buffer_size_bytes": 1,
        "filter_state_objects_to_log": ["state"],
        "retry_policy": {"retry_back_off": {"base_interval": "1m", "max_interval": "2m"}, "num_retries": 1},
        "body": "request",
        "attributes": {"team": "shop"},
        "resource_attributes": {"team": "shop"},
    }
    chosen = {"resource_type": "cluster", "traffic_direction": "outbound", "services": [{"name": "db"}]}
    patch = {"resource_filter": chosen, "op": "add", "path": "/alt_stat_name", "value": "db"}
    script = "function envoy_on_request(request) end -- "
    return {
        "builtin/aws/lambda": [{"arn": "arn:aws", "payload_passthrough": True, "invocation_mode": "synchronous"}],
        "builtin/lua": [{"proxy_type": "connect-proxy", "listener": "inbound", "script": script}],
        "builtin/property-override": [{"patches": [patch], "debug": True, "proxy_type": "connect-proxy"}],
        "builtin/ext-authz": [
            {**sidecar, "insert_options": position, "config": authz},
            {"config": {"http_service": http}},
            *[{"config": {kind: {"target": upstream}}} for kind in ("grpc_service", "http_service")],
        ],
        "builtin/otel-access-logging": [{**sidecar, "config": log}, {"config": {"grpc_service": {"target": upstream}}}],
        "builtin/wasm": [
            {**sidecar, "protocol": protocol, "plugin_config": plugin} for plugin in _plugins(module_file)
        ],
    }


def _plugins(module_file: str) -> list[dict[str, Any]]:
    machine = {
        "vm_id": "one",
        "runtime": "v8",
        "code": {"local": {"filename": module_file}},
        "configuration": "text",
        "environment_variables": {"host_env_keys": ["LANG"], "key_values": {"TEAM": "shop"}},
    }
    capabilities = {"allowed_capabilities": {"proxy_log": {}}}
    source = {"service": {"name": "db"}, "uri": "https://db/filter.wasm", "timeout": "1s"}
    retries = {"retry_back_off": {"base_interval": "10ms", "max_interval": "500ms"}, "num_retries": 1}
    remote = {"http_uri": source, "sha256": hashlib.sha256(MODULE).hexdigest(), "retry_policy": retries}
    return [
        {"name": "filter", "root_id": "root", "configuration": "text", "vm_config": machine},
        {"vm_config": {"code": machine["code"]}, "capability_restriction_configuration": capabilities},
        {"vm_config": {"code": {"remote": remote}}},
    ]


def declared_arguments() -> set[tuple[str, ...]]:
    """Return the extension and the attributes that lead to each argument in the records."""
    return {path for name, kind in _KINDS.items() for path in _declared(kind.arguments, (name,))}


def _declared(record: type[Record], path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    for field in fields_of(record):
        yield (*path, field.attribute)
        shape = field.shape.of if field.shape.kind is Kind.LIST else field.shape
        if shape.kind is Kind.RECORD:
            yield from _declared(shape.of, (*path, field.attribute))


def rows(port: int, module_file: str, protocol: str = "http") -> list[Row]:
    """
    Return the table. Rows of the kind C{usual} have the same arguments for many paths.

    @param port: of the services that the extensions call.
    @param module_file: has a Wasm module, and so has the file whose name also ends with L{PERCENT}.
    """
    found: dict[tuple[str, Path, str], Row] = {}
    for name, variants in _usual_arguments(port, module_file, protocol).items():
        for arguments in variants:
            for path, usual in _values(arguments, ()):
                values = {"usual": usual, "empty": type(usual)()}
                values |= {"percent": usual + PERCENT} if isinstance(usual, str) else {}
                for kind, value in values.items():
                    found.setdefault((name, path, kind), Row(name, path, kind, _with_value(arguments, path, value)))
    return [*found.values()]


def _values(inside: object, path: Path) -> Iterator[tuple[Path, Any]]:
    items = inside.items() if isinstance(inside, dict) else enumerate(inside) if isinstance(inside, list) else ()
    for key, value in items:
        yield (*path, key), value
        yield from _values(value, (*path, key))


def _with_value(inside: Any, path: Path, value: object) -> Any:
    if not path:
        return value
    changed = copy(inside)
    changed[path[0]] = _with_value(inside[path[0]], path[1:], value)
    return changed
