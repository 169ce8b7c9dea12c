"""
The arguments of Envoy extensions. Those of C{property-override} have a module of their own.

Source: Consul's documentation of Envoy extensions.
"""

from __future__ import annotations

from typing import Any

from txconsul.records.base import Record

# ---- services that Envoy calls ----


class TargetService(Record, frozen=True):
    """An upstream of the proxy."""

    name: str = ""


class Target(Record, frozen=True):
    """A service, or an address."""

    service: TargetService = TargetService()
    uri: str = ""
    timeout: str = ""


class Header(Record, frozen=True):
    """A header that is added."""

    key: str = ""
    value: str = ""


class Matcher(Record, frozen=True):
    """Selects headers by their names."""

    contains: str = ""
    exact: str = ""
    prefix: str = ""
    safe_regex: str = ""
    suffix: str = ""
    ignore_case: bool = False


class AuthorizationRequest(Record, frozen=True):
    """The headers that an authorization service gets."""

    allowed_headers: tuple[Matcher, ...] = ()
    headers_to_add: tuple[Header, ...] = ()


class AuthorizationResponse(Record, frozen=True):
    """Where the headers of its response go."""

    allowed_upstream_headers: tuple[Matcher, ...] = ()
    allowed_upstream_headers_to_append: tuple[Matcher, ...] = ()
    allowed_client_headers: tuple[Matcher, ...] = ()
    allowed_client_headers_on_success: tuple[Matcher, ...] = ()
    dynamic_metadata_from_headers: tuple[Matcher, ...] = ()


class CalledService(Record, frozen=True):
    """A C{GrpcService} or an C{HttpService}."""

    target: Target | None = None
    authority: str = ""
    initial_metadata: tuple[Header, ...] = ()
    path_prefix: str = ""
    authorization_request: AuthorizationRequest = AuthorizationRequest()
    authorization_response: AuthorizationResponse = AuthorizationResponse()


# ---- lua and aws/lambda ----


class Lua(Record, frozen=True):
    """The arguments of C{builtin/lua}."""

    proxy_type: str = ""
    listener: str = ""
    script: str = ""


class Lambda(Record, frozen=True):
    """The arguments of C{builtin/aws/lambda}."""

    arn: str = ""
    payload_passthrough: bool = False
    invocation_mode: str = ""


# ---- ext-authz ----


class InsertOptions(Record, frozen=True):
    """Where a filter goes among the others."""

    location: str = ""
    filter_name: str = ""


class RequestBody(Record, frozen=True):
    """How much of a request's body the authorization service gets."""

    max_request_bytes: int = 0
    allow_partial_message: bool = False
    pack_as_bytes: bool = False


class ExtAuthzConfig(Record, frozen=True):
    """The settings of the filter."""

    grpc_service: CalledService | None = None
    http_service: CalledService | None = None
    bootstrap_metadata_labels_key: str = ""
    clear_route_cache: bool = False
    include_peer_certificate: bool = False
    metadata_context_namespaces: tuple[str, ...] = ()
    stat_prefix: str = ""
    status_on_error: int | None = None
    with_request_body: RequestBody | None = None


class ExtAuthz(Record, frozen=True):
    """The arguments of C{builtin/ext-authz}."""

    proxy_type: str = ""
    listener_type: str = ""
    insert_options: InsertOptions = InsertOptions()
    config: ExtAuthzConfig = ExtAuthzConfig()


# ---- otel-access-logging ----


class LogBackOff(Record, frozen=True):
    """Durations, as strings or in ns."""

    base_interval: Any = None
    max_interval: Any = None


class LogRetries(Record, frozen=True):
    """How often the stream to the collector is opened again."""

    retry_back_off: LogBackOff | None = None
    num_retries: int = 0


class AccessLoggingConfig(Record, frozen=True):
    """The settings of the log. C{buffer_flush_interval} is a string, or in ns."""

    log_name: str = ""
    grpc_service: CalledService | None = None
    buffer_flush_interval: Any = None
    buffer_size_bytes: int = 0
    filter_state_objects_to_log: tuple[str, ...] = ()
    retry_policy: LogRetries | None = None
    body: Any = None
    attributes: dict[str, Any] | None = None
    resource_attributes: dict[str, Any] | None = None


class AccessLogging(Record, frozen=True):
    """The arguments of C{builtin/otel-access-logging}."""

    proxy_type: str = ""
    listener_type: str = ""
    config: AccessLoggingConfig = AccessLoggingConfig()


# ---- wasm ----


class Local(Record, frozen=True):
    """A file on Envoy's machine."""

    filename: str = ""


class BackOff(Record, frozen=True):
    """The pauses between attempts."""

    base_interval: str = ""
    max_interval: str = ""


class Retries(Record, frozen=True):
    """How often a download is repeated."""

    retry_back_off: BackOff = BackOff()
    num_retries: int = 0


class Remote(Record, frozen=True):
    """A file that an upstream serves."""

    http_uri: Target = Target()
    sha256: str = ""
    retry_policy: Retries = Retries()


class Code(Record, frozen=True):
    """Where the module is."""

    local: Local = Local()
    remote: Remote = Remote()


class EnvironmentVariables(Record, frozen=True):
    """The environment of a module: variables of Envoy, and further ones."""

    host_env_keys: tuple[str, ...] = ()
    key_values: dict[str, str] | None = None


class VmConfig(Record, frozen=True):
    """The virtual machine of a module."""

    vm_id: str = ""
    runtime: str = ""
    code: Code = Code()
    configuration: str = ""
    environment_variables: EnvironmentVariables = EnvironmentVariables()


class Capabilities(Record, frozen=True):
    """The functions that a module may use, as keys; all if there are none."""

    allowed_capabilities: dict[str, Any] | None = None


class Plugin(Record, frozen=True):
    """A module with its settings."""

    name: str = ""
    root_id: str = ""
    configuration: str = ""
    vm_config: VmConfig = VmConfig()
    capability_restriction_configuration: Capabilities = Capabilities()


class Wasm(Record, frozen=True):
    """The arguments of C{builtin/wasm}."""

    protocol: str = ""
    proxy_type: str = ""
    listener_type: str = ""
    plugin_config: Plugin = Plugin()
