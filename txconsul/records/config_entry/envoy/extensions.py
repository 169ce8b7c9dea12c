"""
Validates the Envoy extensions in config entries, and their arguments.

As in Consul, unknown arguments are ignored. The write warns about them.

Source: Consul's documentation of Envoy extensions.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from txconsul.basics.credentials import without_password
from txconsul.errors import several
from txconsul.language.duration import BadDuration, parse_duration
from txconsul.language.go.quote import quote
from txconsul.language.host_port import PORT_MAX
from txconsul.records.base import Record
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.arguments import (
    AccessLogging,
    CalledService,
    ExtAuthz,
    Lambda,
    Lua,
    Matcher,
    Remote,
    Target,
    Wasm,
)
from txconsul.records.config_entry.envoy.property_override import PropertyOverride, override_problems
from txconsul.records.weak_decode import BadValue, from_mapping

#: A version constraint, such as C{>= 1.2.3}. A text can match in only one way, so the time is linear.
_VERSIONS = re.compile(r"\s*+(?:[=><]|!=|>=|<=|~>|)\s*v?[0-9][-+~.0-9A-Za-z]*\s*")
_DIRECTIONS = ("inbound", "outbound")
LAMBDA = "builtin/aws/lambda"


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
            try:
                read_arguments(extension)
            except ValueError as error:
                problems.append(f"invalid EnvoyExtensions[{at}][{name}]: {error}")
    return problems


def read_arguments(extension: EnvoyExtension) -> Record:
    """Return an extension's arguments as a record. @raise ValueError: the arguments or the name are invalid."""
    name, raw_arguments = extension.name, extension.arguments or {}
    kind = _KINDS.get(name)
    if kind is None:
        raise ValueError(f"name {quote(name)} is not a built-in extension")
    try:
        arguments, unknown = from_mapping(kind.arguments, raw_arguments, weak=kind.arguments is PropertyOverride)
    except BadValue as error:
        raise ValueError(f"error decoding extension arguments: {error}") from None
    problems = list(kind.problems(arguments))
    if problems and unknown:
        problems.append(f"unknown arguments: {', '.join(unknown)}")
    if problems:
        raise ValueError(several(problems))
    return arguments


def arguments_record(name: str) -> type[Record] | None:
    """Return the class of an extension's arguments; None if there is no such extension."""
    return _KINDS[name].arguments if name in _KINDS else None


def _choice_problems(what: str, value: str, choices: Iterable[str]) -> Iterable[str]:
    if value not in choices:
        yield f"unsupported {what} {quote(value)}, expected {' or '.join(map(quote, choices))}"


# ---- external services ----


def _target_problems(target: Target) -> Iterable[str]:
    if bool(target.uri) == bool(target.service.name):
        yield "exactly one of Target.Service or Target.URI must be set"
    if target.uri:
        host, colon, port = target.uri.rpartition("://")[2].rpartition(":")
        shown = quote(without_password(target.uri))
        if not colon or not port.isdecimal() or int(port) > PORT_MAX:
            yield f"invalid format for Target.URI {shown}: expected host:port"
        elif host not in ("", "localhost", "127.0.0.1", "::1"):
            yield f'invalid host for Target.URI {shown}: expected "localhost", "127.0.0.1", or "::1"'
    yield from _duration_problems("Target.Timeout", target.timeout)


def _duration_problems(what: str, text: str) -> Iterable[str]:
    try:
        parse_duration(text or "0")
    except BadDuration as error:
        yield f"failed to parse {what} {quote(text)} as a duration: {error}"


def _count_patterns(matcher: Matcher) -> int:
    return sum(map(bool, (matcher.contains, matcher.exact, matcher.prefix, matcher.safe_regex, matcher.suffix)))


def _service_problems(service: CalledService, kind: str) -> Iterable[str]:
    problems = [f"{kind}.Target must be set"] if service.target is None else list(_target_problems(service.target))
    for part in (service.authorization_request, service.authorization_response):
        for field in part.__struct_fields__:
            for at, matcher in enumerate(getattr(part, field)):
                if isinstance(matcher, Matcher) and _count_patterns(matcher) != 1:
                    requirement = "exactly one of Contains, Exact, Prefix, SafeRegex or Suffix must be set"
                    problems.append(f"validation failed for {field} at index {at}: {requirement}")
    if problems:
        yield f"failed to validate Config.{kind}: {several(problems)}"


# ---- the extensions ----


def _lua_problems(arguments: Lua) -> Iterable[str]:
    if not arguments.script:
        yield "missing Script value"
    if arguments.proxy_type not in ("", "connect-proxy", "api-gateway"):
        yield f"unexpected ProxyType {quote(arguments.proxy_type)}"
    if arguments.listener not in _DIRECTIONS:
        yield f"unexpected Listener {quote(arguments.listener)}"


def _lambda_problems(arguments: Lambda) -> Iterable[str]:
    if not arguments.arn:
        yield "ARN is required"


def _proxy_and_listener_problems(arguments: ExtAuthz | AccessLogging) -> Iterable[str]:
    yield from _choice_problems("ProxyType", arguments.proxy_type or "connect-proxy", ("connect-proxy",))
    yield from _choice_problems("ListenerType", arguments.listener_type or "inbound", _DIRECTIONS)


def _ext_authz_problems(arguments: ExtAuthz) -> Iterable[str]:
    yield from _proxy_and_listener_problems(arguments)
    grpc, http, status = arguments.config.grpc_service, arguments.config.http_service, arguments.config.status_on_error
    if (grpc is None) == (http is None):
        yield "exactly one of GrpcService or HttpService must be set"
    if http is not None:
        yield from _service_problems(http, "HttpService")
    elif grpc is not None:
        yield from _service_problems(grpc, "GrpcService")
    if status is not None and status not in _STATUSES:
        yield f"failed to validate Config.StatusOnError: status code {status} is not supported by Envoy"


#: The HTTP statuses in Envoy's API.
_STATUSES = frozenset([0, 100, *range(200, 209), 226, *range(300, 309), *range(400, 418), 421, 422, 423, 424, 426, 428])
_STATUSES = (_STATUSES | {429, 431, *range(500, 509), 510, 511}) - {306}


def _access_logging_problems(arguments: AccessLogging) -> Iterable[str]:
    yield from _proxy_and_listener_problems(arguments)
    if arguments.config.grpc_service is None:
        yield "missing GrpcService"
    else:
        yield from _service_problems(arguments.config.grpc_service, "GrpcService")


def _remote_problems(remote: Remote) -> Iterable[str]:
    back_off = remote.retry_policy.retry_back_off
    if not remote.http_uri.service.name or not remote.http_uri.uri:
        yield "both Service and URI are required for Remote data sources"
    if not remote.sha256:
        yield "SHA256 checksum is required for Remote data sources"
    if remote.retry_policy.num_retries < 0:
        yield "RetryPolicy.NumRetries must be greater than or equal to 0"
    duration_problems = [
        *_duration_problems("HttpURI.Timeout", remote.http_uri.timeout),
        *_duration_problems("RetryBackOff.BaseInterval", back_off.base_interval),
        *_duration_problems("RetryBackOff.MaxInterval", back_off.max_interval),
    ]
    yield from duration_problems
    if not duration_problems:
        base, maximum = parse_duration(back_off.base_interval or "0"), parse_duration(back_off.max_interval or "0")
        if back_off.base_interval and base <= 0:
            yield f"RetryBackOff.BaseInterval {quote(back_off.base_interval)} must be greater than zero"
        if back_off.max_interval and maximum < base:
            text = quote(back_off.max_interval)
            yield f"RetryBackOff.MaxInterval {text} must be greater than or equal to RetryBackOff.BaseInterval"


def _wasm_problems(arguments: Wasm) -> Iterable[str]:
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
        yield from _remote_problems(remote)


class _Kind(NamedTuple):
    arguments: type[Record]
    problems: Callable[[Any], Iterable[str]]


_KINDS = {
    LAMBDA: _Kind(Lambda, _lambda_problems),
    "builtin/ext-authz": _Kind(ExtAuthz, _ext_authz_problems),
    "builtin/lua": _Kind(Lua, _lua_problems),
    "builtin/otel-access-logging": _Kind(AccessLogging, _access_logging_problems),
    "builtin/property-override": _Kind(PropertyOverride, override_problems),
    "builtin/wasm": _Kind(Wasm, _wasm_problems),
}
