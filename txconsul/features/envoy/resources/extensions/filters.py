"""
The extensions that add a filter: C{lua}, C{ext-authz} and C{wasm}.

Unlike Consul's, these filters never let traffic pass when they fail, whether or not the extension is C{Required}.
The exception is an error that a script raises; see L{txconsul.features.envoy.resources.extensions.required_script}.

Source: Consul's documentation of these extensions; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.connect.proxies.envoy_protobuf import Message, declare, integer_field, prebuilt, typed
from txconsul.features.envoy.resources.builders.filters import envoy_filter
from txconsul.features.envoy.resources.builders.intention_filters import start_of_filter
from txconsul.features.envoy.resources.called_clusters import AUTHORIZER
from txconsul.features.envoy.resources.extensions.called_services import (
    CalledServices,
    optional_duration,
    retry_intervals,
)
from txconsul.features.envoy.resources.extensions.required_script import refusing_on_errors
from txconsul.features.envoy.resources.resource_changes import (
    HTTP_MANAGER,
    INBOUND,
    CannotApply,
    Extension,
    config_of,
    with_config,
    with_http_filters,
)
from txconsul.records.config_entry.envoy.arguments import (
    CalledService,
    ExtAuthz,
    InsertOptions,
    Lua,
    Matcher,
    Remote,
    Wasm,
)

declare("""
Lua = envoy.extensions.filters.http.lua.v3.Lua: 1 inline_code, 3 default_source_code DataSource

HttpExtAuthz = envoy.extensions.filters.http.ext_authz.v3.ExtAuthz: 1 grpc_service GrpcService,
    2 failure_mode_allow bool, 3 http_service AuthzHttpService, 5 with_request_body AuthzBuffer,
    6 clear_route_cache bool, 7 status_on_error AuthzStatus, 8 metadata_context_namespaces *,
    10 include_peer_certificate bool, 12 transport_api_version ApiVersion, 13 stat_prefix,
    15 bootstrap_metadata_labels_key
NetworkExtAuthz = envoy.extensions.filters.network.ext_authz.v3.ExtAuthz: 1 stat_prefix, 2 grpc_service GrpcService,
    3 failure_mode_allow bool, 4 include_peer_certificate bool, 5 transport_api_version ApiVersion
AuthzHttpService: 1 server_uri HttpUri, 2 path_prefix, 7 authorization_request AuthzRequest,
    8 authorization_response AuthzResponse
AuthzRequest: 1 allowed_headers ListStringMatcher, 2 headers_to_add HeaderValue*
AuthzResponse: 1 allowed_upstream_headers ListStringMatcher, 2 allowed_client_headers ListStringMatcher,
    3 allowed_upstream_headers_to_append ListStringMatcher, 4 allowed_client_headers_on_success ListStringMatcher,
    5 dynamic_metadata_from_headers ListStringMatcher
ListStringMatcher: 1 patterns StringMatcher*
AuthzBuffer: 1 max_request_bytes uint32, 2 allow_partial_message bool, 3 pack_as_bytes bool
AuthzStatus

HttpWasm = envoy.extensions.filters.http.wasm.v3.Wasm: 1 config WasmPlugin
NetworkWasm = envoy.extensions.filters.network.wasm.v3.Wasm: 1 config WasmPlugin
WasmPlugin: 1 name, 2 root_id, 3 vm_config WasmMachine, 4 configuration Any,
    6 capability_restriction_config WasmCapabilities
WasmMachine: 1 vm_id, 2 runtime, 3 code AsyncDataSource, 4 configuration Any, 7 environment_variables WasmEnvironment
WasmCapabilities: 1 allowed_capabilities map WasmSanitization
WasmSanitization
WasmEnvironment: 1 host_env_keys *, 2 key_values map
AsyncDataSource: 1 local DataSource, 2 remote RemoteDataSource
RemoteDataSource: 1 http_uri HttpUri, 2 sha256, 3 retry_policy CoreRetryPolicy
TypedString = google.protobuf.StringValue: 1 value
""")

_DEFAULT_TIMEOUT = "1s"
#: For each location: which of the filters with the name counts, and the distance from it.
_MATCHES = {
    "BeforeFirstMatch": (0, 0),
    "AfterFirstMatch": (0, 1),
    "BeforeLastMatch": (-1, 0),
    "AfterLastMatch": (-1, 1),
}


class AddedFilter(Extension, frozen=True):
    """
    Adds a filter to the chains of one direction.

    @ivar http: for chains with HTTP; C{network}: for the others. None if it does not apply to them.
    @ivar why_not_tcp: if it is set, chains without HTTP are closed.
    """

    direction: str
    http: Message | None = None
    network: Message | None = None
    why_not_tcp: str = ""
    position: InsertOptions = InsertOptions()

    def restricts(self, direction: str) -> bool:
        return direction == self.direction

    def change_chain(self, direction: str, chain: Message) -> Message | None:
        if direction != self.direction or not chain.get("filters"):
            return chain
        manager, http = config_of(chain, HTTP_MANAGER), self.http
        if manager is not None:
            return http and with_config(chain, with_http_filters(manager, lambda others: self._insert(http, others)))
        if "http_connection_manager" in chain["filters"][-1].get("name", ""):
            raise CannotApply("the HTTP connection manager is not of the usual type")
        if self.why_not_tcp:
            raise CannotApply(self.why_not_tcp)
        return self.network and {**chain, "filters": self._insert(self.network, chain["filters"])}

    def _insert(self, new: Message, filters: list[Message]) -> list[Message]:
        """Return the filters with a new one at the configured position, but never after the last, which forwards."""
        location, name = self.position.location, self.position.filter_name
        at = 0 if location == "First" else len(filters)
        if location not in ("", "First", "Last"):
            matches = [at for at, one in enumerate(filters) if one.get("name") == name]
            if not matches or location not in _MATCHES:
                raise CannotApply(f"InsertOptions: there is no location {location} for the filter {name}")
            match_index, distance = _MATCHES[location]
            at = matches[match_index] + distance
        at = start_of_filter(filters, min(at, len(filters) - 1))
        return [*filters[:at], new, *filters[at:]]


def _http_filter(name: str, message: str, /, **fields: object) -> Message:
    return prebuilt("HttpFilter", envoy_filter(f"http.{name}", message, **fields))


def _network_filter(name: str, message: str, /, **fields: object) -> Message:
    return prebuilt("Filter", envoy_filter(f"network.{name}", message, **fields))


def lua(name: str, arguments: Lua, *, is_required: bool) -> Extension:
    """Return the extension that runs a script for requests and responses."""
    code = refusing_on_errors(arguments.script) if is_required else arguments.script
    script = _http_filter("lua", "Lua", default_source_code={"inline_string": code})
    return AddedFilter(name=name, direction=arguments.listener, http=script)


def ext_authz(name: str, arguments: ExtAuthz, services: CalledServices) -> Extension:
    """Another service decides about each request or connection."""
    config, body = arguments.config, arguments.config.with_request_body
    common: Message = {
        "stat_prefix": config.stat_prefix or "response",
        "transport_api_version": "V3",
        "include_peer_certificate": config.include_peer_certificate or None,
        "grpc_service": config.grpc_service and services.grpc_service(config.grpc_service, AUTHORIZER),
    }
    buffer = body and {field: getattr(body, field) or None for field in body.__struct_fields__}
    http = _http_filter(
        "ext_authz",
        "HttpExtAuthz",
        **common,
        http_service=config.http_service and _http_service(config.http_service, services),
        with_request_body=buffer if buffer and any(buffer.values()) else None,
        bootstrap_metadata_labels_key=config.bootstrap_metadata_labels_key or None,
        clear_route_cache=config.clear_route_cache or None,
        status_on_error=_status(config.status_on_error) if config.status_on_error else None,
        metadata_context_namespaces=[*config.metadata_context_namespaces, "consul"],
    )
    return AddedFilter(
        name=name,
        direction=arguments.listener_type or INBOUND,
        http=http,
        network=_network_filter("ext_authz", "NetworkExtAuthz", **common) if config.grpc_service else None,
        why_not_tcp="" if config.grpc_service else "connections without HTTP need a GrpcService",
        position=arguments.insert_options,
    )


def _status(code: int) -> Message:
    """Envoy's C{HttpStatus}. The numbers of its enum are the codes, so the table need not name them all."""
    return {"#code": integer_field(1, code)}


def _http_service(service: CalledService, services: CalledServices) -> Message:
    assert service.target is not None
    cluster = services.cluster(service.target, AUTHORIZER, "http")
    request, response = service.authorization_request, service.authorization_response
    to_request = {
        "allowed_headers": _matchers(request.allowed_headers),
        "headers_to_add": services.header_values(request.headers_to_add),
    }
    from_response = {field: _matchers(getattr(response, field)) for field in response.__struct_fields__}
    timeout = optional_duration(service.target.timeout) or _DEFAULT_TIMEOUT
    return {
        "server_uri": {"uri": cluster, "cluster": cluster, "timeout": timeout},
        "path_prefix": service.path_prefix or None,
        "authorization_request": to_request if any(to_request.values()) else None,
        "authorization_response": from_response if any(from_response.values()) else None,
    }


def _matchers(matchers: Sequence[Matcher]) -> Message | None:
    patterns = [
        {"safe_regex": {"regex": matcher.safe_regex}}
        if matcher.safe_regex
        else {field: getattr(matcher, field) or None for field in matcher.__struct_fields__}
        for matcher in matchers
    ]
    return {"patterns": patterns} if patterns else None


def wasm(name: str, arguments: Wasm, services: CalledServices) -> Extension:
    """A WebAssembly module for requests or connections."""
    plugin, machine = arguments.plugin_config, arguments.plugin_config.vm_config
    filename, variables = machine.code.local.filename, machine.environment_variables
    capabilities: Message = {key: {} for key in plugin.capability_restriction_configuration.allowed_capabilities or ()}
    environment = {"host_env_keys": variables.host_env_keys, "key_values": variables.key_values}
    config = {
        "name": plugin.name or None,
        "root_id": plugin.root_id or None,
        "vm_config": {
            "vm_id": machine.vm_id or None,
            "runtime": f"envoy.wasm.runtime.{machine.runtime or 'v8'}",
            "code": {"local": {"filename": filename}} if filename else _remote_code(machine.code.remote, services),
            "configuration": typed("TypedString", value=machine.configuration) if machine.configuration else None,
            "environment_variables": environment if any(environment.values()) else None,
        },
        "configuration": typed("TypedString", value=plugin.configuration) if plugin.configuration else None,
        "capability_restriction_config": {"allowed_capabilities": capabilities} if capabilities else None,
    }
    direction = arguments.listener_type
    if arguments.protocol == "tcp":
        return AddedFilter(
            name=name, direction=direction, network=_network_filter("wasm", "NetworkWasm", config=config)
        )
    return AddedFilter(name=name, direction=direction, http=_http_filter("wasm", "HttpWasm", config=config))


def _remote_code(remote: Remote, services: CalledServices) -> Message:
    source, back_off = remote.http_uri, remote.retry_policy.retry_back_off
    base, most = optional_duration(back_off.base_interval), optional_duration(back_off.max_interval)
    retries = {
        "retry_back_off": retry_intervals(base or _DEFAULT_TIMEOUT, most) if base or most else None,
        "num_retries": remote.retry_policy.num_retries or None,
    }
    uri = {
        "uri": source.uri,
        "cluster": services.upstream_cluster(source.service.name),
        "timeout": optional_duration(source.timeout) or _DEFAULT_TIMEOUT,
    }
    policy = retries if any(retries.values()) else None
    return {"remote": {"http_uri": uri, "sha256": remote.sha256, "retry_policy": policy}}
