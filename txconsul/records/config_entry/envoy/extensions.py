"""
Validates the Envoy extensions in config entries, and their arguments.

The arguments of each extension are declared as records. As in Consul, unknown arguments are ignored.

Source: Consul's documentation of Envoy extensions.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from txconsul.errors import several
from txconsul.language.duration import BadDuration, parse_duration
from txconsul.language.go.quote import quote
from txconsul.records.base import Record
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.property_override import PropertyOverride, override_problems
from txconsul.records.weak_decode import BadValue, from_mapping

#: A version constraint, such as C{>= 1.2.3}.
_VERSIONS = re.compile(r"\s*(?:[=><]|!=|>=|<=|~>|)\s*v?[0-9]+(?:\.[0-9]+)*(?:[-+~.0-9A-Za-z]*)\s*")
_DIRECTIONS = ("inbound", "outbound")


def check_extensions(extensions: Sequence[EnvoyExtension] | None) -> list[str]:
    """Return the problems of these Envoy extensions, one string for each."""
    problems = []
    for at, extension in enumerate(extensions or ()):
        name = extension.name
        if not name:
            problems.append(f"invalid EnvoyExtensions[{at}]: Name is required")
            continue
        for field, versions in (("EnvoyVersion", extension.envoy_version), ("ConsulVersion", extension.consul_version)):
            wrong = [version for version in versions.split(",") if versions and not _VERSIONS.fullmatch(version)]
            if wrong:
                problems.append(f"invalid EnvoyExtensions[{at}].{field}: Malformed constraint: {wrong[0]}")
                break
        else:
            problem = _extension_problem(name, extension.arguments or {})
            if problem:
                problems.append(f"invalid EnvoyExtensions[{at}][{name}]: {problem}")
    return problems


def _extension_problem(name: str, raw_arguments: dict[str, object]) -> str:
    kind = _KINDS.get(name)
    if kind is None:
        return f"name {quote(name)} is not a built-in extension"
    try:
        arguments, unknown = from_mapping(kind.arguments, raw_arguments, weak=kind.arguments is PropertyOverride)
    except BadValue as error:
        return f"error decoding extension arguments: {error}"
    problems = list(kind.problems(arguments))
    if problems and unknown:
        problems.append(f"unknown arguments: {', '.join(unknown)}")
    return several(problems) if problems else ""


def _choice_problems(what: str, value: str, choices: Iterable[str]) -> Iterable[str]:
    if value not in choices:
        yield f"unsupported {what} {quote(value)}, expected {' or '.join(map(quote, choices))}"


# ---- external services ----


class _Service(Record, frozen=True):
    name: str = ""


class _Target(Record, frozen=True):
    """A service, or an address of the local machine."""

    service: _Service = _Service()
    uri: str = ""
    timeout: str = ""

    def problems(self) -> Iterable[str]:
        if bool(self.uri) == bool(self.service.name):
            yield "exactly one of Target.Service or Target.URI must be set"
        if self.uri:
            host, colon, port = self.uri.rpartition("://")[2].rpartition(":")
            if not colon or not port.isdigit():
                yield f"invalid format for Target.URI {quote(self.uri)}: expected host:port"
            elif host not in ("", "localhost", "127.0.0.1", "::1"):
                yield f'invalid host for Target.URI {quote(self.uri)}: expected "localhost", "127.0.0.1", or "::1"'
        yield from _duration_problems("Target.Timeout", self.timeout)


def _duration_problems(what: str, text: str) -> Iterable[str]:
    try:
        parse_duration(text or "0")
    except BadDuration as error:
        yield f"failed to parse {what} {quote(text)} as a duration: {error}"


class _Matcher(Record, frozen=True):
    contains: str = ""
    exact: str = ""
    prefix: str = ""
    safe_regex: str = ""
    suffix: str = ""


_Matchers = tuple[_Matcher, ...]


class _Request(Record, frozen=True):
    allowed_headers: _Matchers = ()


class _Response(Record, frozen=True):
    allowed_upstream_headers: _Matchers = ()
    allowed_upstream_headers_to_append: _Matchers = ()
    allowed_client_headers: _Matchers = ()
    allowed_client_headers_on_success: _Matchers = ()
    dynamic_metadata_from_headers: _Matchers = ()


class _Called(Record, frozen=True):
    """A service that Envoy calls by gRPC or HTTP."""

    target: _Target | None = None
    authorization_request: _Request = _Request()
    authorization_response: _Response = _Response()

    def problems(self, kind: str) -> Iterable[str]:
        problems = [f"{kind}.Target must be set"] if self.target is None else list(self.target.problems())
        for part in (self.authorization_request, self.authorization_response):
            for field in part.__struct_fields__:
                for at, matcher in enumerate(getattr(part, field)):
                    if (
                        sum(
                            map(
                                bool,
                                (matcher.contains, matcher.exact, matcher.prefix, matcher.safe_regex, matcher.suffix),
                            )
                        )
                        != 1
                    ):
                        requirement = "exactly one of Contains, Exact, Prefix, SafeRegex or Suffix must be set"
                        problems.append(f"validation failed for {field} at index {at}: {requirement}")
        if problems:
            yield f"failed to validate Config.{kind}: {several(problems)}"


# ---- the extensions ----


class _Lua(Record, frozen=True):
    proxy_type: str = ""
    listener: str = ""
    script: str = ""


def _lua_problems(arguments: _Lua) -> Iterable[str]:
    if not arguments.script:
        yield "missing Script value"
    if arguments.proxy_type not in ("", "connect-proxy", "api-gateway"):
        yield f"unexpected ProxyType {quote(arguments.proxy_type)}"
    if arguments.listener not in _DIRECTIONS:
        yield f"unexpected Listener {quote(arguments.listener)}"


class _Lambda(Record, frozen=True):
    arn: str = ""
    payload_passthrough: bool = False
    invocation_mode: str = ""


def _lambda_problems(arguments: _Lambda) -> Iterable[str]:
    if not arguments.arn:
        yield "ARN is required"


class _Nothing(Record, frozen=True):
    """An object without restrictions."""


class _ServiceConfig(Record, frozen=True):
    grpc_service: _Called | None = None
    http_service: _Called | None = None
    status_on_error: int | None = None


class _Calling(Record, frozen=True):
    """An extension that calls another service."""

    proxy_type: str = "connect-proxy"
    listener_type: str = "inbound"
    insert_options: _Nothing = _Nothing()
    config: _ServiceConfig = _ServiceConfig()


def _proxy_and_listener_problems(arguments: _Calling) -> Iterable[str]:
    yield from _choice_problems("ProxyType", arguments.proxy_type or "connect-proxy", ("connect-proxy",))
    yield from _choice_problems("ListenerType", arguments.listener_type or "inbound", _DIRECTIONS)


def _ext_authz_problems(arguments: _Calling) -> Iterable[str]:
    yield from _proxy_and_listener_problems(arguments)
    grpc, http, status = arguments.config.grpc_service, arguments.config.http_service, arguments.config.status_on_error
    if (grpc is None) == (http is None):
        yield "exactly one of GrpcService or HttpService must be set"
    if http is not None:
        yield from http.problems("HttpService")
    elif grpc is not None:
        yield from grpc.problems("GrpcService")
    if status is not None and status not in _STATUSES:
        yield f"failed to validate Config.StatusOnError: status code {status} is not supported by Envoy"


#: The HTTP statuses in Envoy's API.
_STATUSES = frozenset([0, 100, *range(200, 209), 226, *range(300, 309), *range(400, 418), 421, 422, 423, 424, 426, 428])
_STATUSES |= {429, 431, *range(500, 509), 510, 511} - {306}


def _access_logging_problems(arguments: _Calling) -> Iterable[str]:
    yield from _proxy_and_listener_problems(arguments)
    if arguments.config.grpc_service is None:
        yield "missing GrpcService"
    else:
        yield from arguments.config.grpc_service.problems("GrpcService")


class _Local(Record, frozen=True):
    filename: str = ""


class _HttpURI(_Target, frozen=True):
    """Where the code of an extension is fetched."""


class _BackOff(Record, frozen=True):
    base_interval: str = ""
    max_interval: str = ""


class _Retries(Record, frozen=True):
    retry_back_off: _BackOff = _BackOff()
    num_retries: int = 0


class _Remote(Record, frozen=True):
    http_uri: _HttpURI = _HttpURI()
    sha256: str = ""
    retry_policy: _Retries = _Retries()

    def problems(self) -> Iterable[str]:
        back_off = self.retry_policy.retry_back_off
        if not self.http_uri.service.name or not self.http_uri.uri:
            yield "both Service and URI are required for Remote data sources"
        if not self.sha256:
            yield "SHA256 checksum is required for Remote data sources"
        if self.retry_policy.num_retries < 0:
            yield "RetryPolicy.NumRetries must be greater than or equal to 0"
        durations = [
            *_duration_problems("HttpURI.Timeout", self.http_uri.timeout),
            *_duration_problems("RetryBackOff.BaseInterval", back_off.base_interval),
            *_duration_problems("RetryBackOff.MaxInterval", back_off.max_interval),
        ]
        yield from durations
        if not durations:
            base, most = parse_duration(back_off.base_interval or "0"), parse_duration(back_off.max_interval or "0")
            if back_off.base_interval and base <= 0:
                yield f"RetryBackOff.BaseInterval {quote(back_off.base_interval)} must be greater than zero"
            if back_off.max_interval and most < base:
                text = quote(back_off.max_interval)
                yield f"RetryBackOff.MaxInterval {text} must be greater than or equal to RetryBackOff.BaseInterval"


class _Code(Record, frozen=True):
    local: _Local = _Local()
    remote: _Remote = _Remote()


class _VmConfig(Record, frozen=True):
    runtime: str = ""
    code: _Code = _Code()


class _Plugin(Record, frozen=True):
    configuration: str = ""
    vm_config: _VmConfig = _VmConfig()


class _Wasm(Record, frozen=True):
    protocol: str = ""
    proxy_type: str = ""
    listener_type: str = ""
    plugin_config: _Plugin = _Plugin()


def _wasm_problems(arguments: _Wasm) -> Iterable[str]:
    machine = arguments.plugin_config.vm_config
    remote = machine.code.remote
    yield from _choice_problems("Protocol", arguments.protocol, ("tcp", "http"))
    yield from _choice_problems("ProxyType", arguments.proxy_type or "connect-proxy", ("connect-proxy",))
    yield from _choice_problems("ListenerType", arguments.listener_type, _DIRECTIONS)
    if machine.runtime not in ("", "v8", "wamr", "wavm", "wasmtime"):
        yield f"unsupported runtime {quote(machine.runtime)}"
    is_remote = bool(remote.http_uri.service.name or remote.http_uri.uri)
    if bool(machine.code.local.filename) == is_remote:
        yield "VmConfig.Code must provide exactly one of Local or Remote data source"
    if not machine.code.local.filename:
        yield from remote.problems()


class _Kind(NamedTuple):
    arguments: type[Record]
    problems: Callable[[Any], Iterable[str]]


_KINDS = {
    "builtin/aws/lambda": _Kind(_Lambda, _lambda_problems),
    "builtin/ext-authz": _Kind(_Calling, _ext_authz_problems),
    "builtin/lua": _Kind(_Lua, _lua_problems),
    "builtin/otel-access-logging": _Kind(_Calling, _access_logging_problems),
    "builtin/property-override": _Kind(PropertyOverride, override_problems),
    "builtin/wasm": _Kind(_Wasm, _wasm_problems),
}
