"""
Finds the values in config entries that Envoy would reject.

Such entries are refused before they reach Raft. They may be stored all the same, by Consul or an earlier release, so
L{txconsul.features.envoy.resources} uses the same functions to leave these values out. Each function returns the first
problem, starting with the name of the field, or an empty string.

Source: the validation rules in Envoy's API reference, and its documentation of custom headers.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from itertools import chain
from urllib.parse import urlsplit

from txconsul.basics.steps import Steps
from txconsul.connect.api_gateway_rules import header_modifiers, router_destination, router_match
from txconsul.connect.ca.key_pair_validation import public_key_problem
from txconsul.connect.envoy_regex import regex_problem
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.host_port import PORT_MAX
from txconsul.records.base import Record
from txconsul.records.catalog.services import AccessLogsConfig
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry, HTTPRouteRule, HTTPService
from txconsul.records.config_entry.balancing import HashPolicy
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.certificates import FileSystemCertificateConfigEntry, InlineCertificateConfigEntry
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry, IngressService
from txconsul.records.config_entry.intentions import (
    IntentionHTTPHeaderPermission,
    IntentionHTTPPermission,
    IntentionPermission,
    ServiceIntentionsConfigEntry,
    SourceIntention,
)
from txconsul.records.config_entry.jwt_provider import JWTProviderConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.rate_limits import InstanceLevelRouteRateLimits, RateLimits
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.router import (
    ServiceRoute,
    ServiceRouteDestination,
    ServiceRouteHTTPMatch,
    ServiceRouteHTTPMatchHeader,
    ServiceRouteHTTPMatchQueryParam,
    ServiceRouterConfigEntry,
)
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.splitter import ServiceSplit, ServiceSplitterConfigEntry
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry
from txconsul.records.field_declarations import fields_of

UINT32_MAX = 2**32 - 1
#: The unsigned fields of config entries that have 64 bits. All others have 32.
_WIDE_FIELDS = frozenset({"CreateIndex", "ModifyIndex", "Hash", "MinimumRingSize", "MaximumRingSize"})
_HEADER_BYTES_MAX = 16_384
_PARAMETER_BYTES_MAX = 1024
_SERVER_NAME_BYTES_MAX = 255
ADDED_HEADERS_MAX = 1000

#: Bytes that are not UTF-8, which protobuf cannot encode.
_NOT_UTF8 = re.compile("[\ud800-\udfff]")
_NOT_IN_HEADERS = re.compile(r"[\0\r\n]")
#: In the value of a header: an escaped percent sign, or a variable such as C{%REQ(x-id):10%}. Each release of Envoy has
#: more variables, so only the start of the name is checked.
_VARIABLE = re.compile(
    r"%%|%(?!(?:REQ|RESP|TRAILER|ENVIRONMENT)[%:])"
    r"(?:ACCESS_LOG|BYTES|CEL|CLUSTER|COALESCE|COMMON|CONNECTION|CUSTOM|DOWNSTREAM|DURATION|DYNAMIC|EMIT|ENVIRONMENT"
    r"|FILTER|GRPC|HOSTNAME|LISTENER|LOCAL|METADATA|PACKETS|PATH|PER_REQUEST|PROTOCOL|QUERY|REQ|RESP|ROUNDTRIP|ROUTE"
    r"|SPAN|START_TIME|STREAM|TLS|TRACE|TRAILER|TYPED|UNIQUE|UPSTREAM|VIRTUAL)[A-Z0-9_]*(?:\([^)]*\))?(?::[0-9]+)?%"
)
#: The same in an access log, with any name: a listener whose log Envoy rejects is sent again without it.
_LOG_VARIABLE = re.compile(r"%%|%[A-Z0-9_]+(?:\(.*?\))?(?::[0-9]+)?%")
_LOG_FORMAT_BYTES_MAX = 16_384
_LOG_FORMAT_DEPTH_MAX = 16


def validate_entry(entry: ConfigEntry) -> Steps[None]:
    """
    Validate, in steps, that Envoy would accept the values of a config entry.

    @raise InvalidRequest: Envoy would reject a value.
    """
    return _raise_first_in_steps(chain(_entry_problems(entry), _type_problems(entry, "")))


def validate_permissions(permissions: Iterable[IntentionPermission | None] | None) -> Steps[None]:
    """Validate, in steps, that Envoy would accept the L7 permissions of one intention."""
    listed = tuple(permissions or ())
    return _raise_first_in_steps(chain(_permission_problems(listed), _type_problems(listed, "Permissions")))


def _type_problems(value: object, path: str, is_narrow: bool = False) -> Iterator[str]:
    """Yield the numbers that exceed their 32 bits, and the nulls in lists. Both crash a server that runs Consul."""
    if isinstance(value, Record):
        yield ""
        for field in fields_of(type(value)):
            if inner := getattr(value, field.attribute):
                name = f"{path}.{field.wire}" if path else field.wire
                yield from _type_problems(inner, name, field.unsigned and field.wire not in _WIDE_FIELDS)
        if isinstance(value, ProxyConfigEntry):
            yield from _null_problems(value.config)
    elif isinstance(value, tuple):
        for at, element in enumerate(value):
            if element is None:
                yield f"{path}[{at}] is null"
            elif not (type(element) is str or (type(element) is SourceIntention and not element.permissions)):
                yield from _type_problems(element, f"{path}[{at}]", is_narrow)
    elif is_narrow and isinstance(value, int):
        yield "" if 0 <= value <= UINT32_MAX else f"{path} is out of range"


def _null_problems(config: object) -> Iterator[str]:
    """Yield a problem for each list with a null in the C{Config} of proxy defaults, at any depth."""
    values = [config]
    while values:
        value = values.pop()
        if isinstance(value, dict):
            values += value.values()
            yield ""
        elif isinstance(value, list | tuple):
            values += value
            yield "Config has a list with a null" if None in value else ""


def _raise_first_in_steps(problems: Iterable[str]) -> Steps[None]:
    for problem in problems:
        if problem:
            raise InvalidRequest(problem)
        yield


def _entry_problems(entry: ConfigEntry) -> Iterator[str]:
    """Yield for each part of an entry why Envoy would reject it; an empty string for a valid part."""
    if isinstance(entry, ServiceIntentionsConfigEntry):
        for at, source in enumerate(entry.sources or ()):
            if source is not None and source.permissions:
                yield from (_prefix(f"Sources[{at}].", problem) for problem in _permission_problems(source.permissions))
    elif isinstance(entry, ServiceRouterConfigEntry):
        for at, route in enumerate(entry.routes or ()):
            yield from (_prefix(f"Route[{at}] ", problem) for problem in _route_problems(route))
            yield _prefix(f"Route[{at}] ", modifiers_problem(route.destination))
    elif isinstance(entry, ServiceSplitterConfigEntry):
        for at, split in enumerate(entry.splits or ()):
            yield _prefix(f"Splits[{at}].", modifiers_problem(split))
    elif isinstance(entry, ServiceResolverConfigEntry):
        yield from _resolver_problems(entry)
    elif isinstance(entry, IngressGatewayConfigEntry):
        for at, listener in enumerate(entry.listeners or ()):
            yield _prefix(f"Listeners[{at}].Port ", _port_problem(listener.port))
            for place, service in enumerate(listener.services or ()):
                problem = _prefix("Name ", header_problem(service.name)) or modifiers_problem(service)
                yield _prefix(f"Listeners[{at}].Services[{place}].", problem)
    elif isinstance(entry, TerminatingGatewayConfigEntry):
        for at, linked in enumerate(entry.services or ()):
            yield _prefix(f"Services[{at}].SNI ", _name_problem(linked.sni, _SERVER_NAME_BYTES_MAX))
    elif isinstance(entry, ServiceConfigEntry | ProxyConfigEntry):
        yield from _defaults_problems(entry)
    elif isinstance(entry, HTTPRouteConfigEntry):
        yield from _http_route_problems(entry)
    elif isinstance(entry, InlineCertificateConfigEntry):
        yield certificate_problem(entry)
    elif isinstance(entry, JWTProviderConfigEntry) and entry.json_web_key_set and entry.json_web_key_set.remote:
        yield _prefix("JSONWebKeySet.Remote.URI ", _uri_problem(entry.json_web_key_set.remote.uri))


def _defaults_problems(entry: ServiceConfigEntry | ProxyConfigEntry) -> Iterator[str]:
    if isinstance(entry, ServiceConfigEntry):
        yield _prefix("ExternalSNI ", _name_problem(entry.external_sni, _SERVER_NAME_BYTES_MAX))
        for at, route in enumerate((entry.rate_limits or RateLimits()).instance_level.routes or ()):
            yield _prefix(f"RateLimits.InstanceLevel.Routes[{at}].", limited_path_problem(route))
    else:
        yield _prefix("AccessLogs.", access_logs_problem(entry.access_logs))
    yield _prefix(
        "TransparentProxy.OutboundListenerPort ", _port_problem(entry.transparent_proxy.outbound_listener_port)
    )
    for at, path in enumerate(entry.expose.paths or ()):
        yield _prefix(f"Expose.Paths[{at}].ListenerPort ", _port_problem(path.listener_port))
        yield _prefix(f"Expose.Paths[{at}].LocalPathPort ", _port_problem(path.local_path_port))


def _port_problem(port: int) -> str:
    return "" if 0 <= port <= PORT_MAX else "is out of range"


def _uri_problem(uri: str) -> str:
    try:
        return _port_problem(urlsplit(uri).port or 0)
    except ValueError:
        return "has an invalid host, or a port that is out of range"


def _resolver_problems(entry: ServiceResolverConfigEntry) -> Iterator[str]:
    balancer = entry.load_balancer
    if balancer is not None:
        ring = balancer.ring_hash_config
        if ring is not None and 0 < ring.maximum_ring_size < ring.minimum_ring_size:
            yield "LoadBalancer.RingHashConfig.MinimumRingSize must not be greater than MaximumRingSize"
        for at, policy in enumerate(balancer.hash_policies or ()):
            yield _prefix(f"LoadBalancer.HashPolicies[{at}].", hash_policy_problem(policy))


# ---- API gateways ----


def _http_route_problems(entry: HTTPRouteConfigEntry) -> Iterator[str]:
    for at, host in enumerate(entry.hostnames or ()):
        yield _prefix(f"Hostnames[{at}] ", header_problem(host))
    for at, rule in enumerate(entry.rules or ()):
        yield from (_prefix(f"Rule[{at}], ", problem) for problem in _http_rule_problems(rule))
        yield _prefix(f"Rule[{at}], ", header_filters_problem(rule))


def http_rule_problem(rule: HTTPRouteRule) -> str:
    """The problem with a rule of an C{http-route}, apart from the headers that it changes."""
    return _first_problem(_http_rule_problems(rule))


def _http_rule_problems(rule: HTTPRouteRule) -> Iterator[str]:
    for at, match in enumerate(rule.matches or ()):
        route = ServiceRoute(match=router_match(match))
        yield from (_prefix(f"Match[{at}], ", problem) for problem in _route_problems(route))
    for at, service in enumerate(rule.services or ()):
        route = ServiceRoute(destination=router_destination(rule.filters, service.filters))
        yield _prefix(f"Filters for Services[{at}]: ", route_problem(route))


def header_filters_problem(rule: HTTPRouteRule) -> str:
    """The problem with the header filters of a rule and its services."""
    owners: list[HTTPRouteRule | HTTPService] = [rule, *(rule.services or ())]
    for owner in owners:
        for name, filters in (("Filters", owner.filters.headers), ("ResponseFilters", owner.response_filters.headers)):
            for modifiers in header_modifiers(filters):
                if problem := _first_problem(_modifier_problems(modifiers)):
                    return f"{name}: {problem}"
    return ""


def certificate_problem(entry: InlineCertificateConfigEntry | FileSystemCertificateConfigEntry) -> str:
    """The problem with a certificate of an API gateway. Only Envoy can read the files."""
    for name, value in (("Certificate", entry.certificate), ("PrivateKey", entry.private_key)):
        if problem := _string_problem(value) if value else "is empty":
            return f"{name} {problem}"
    return public_key_problem(entry.certificate) if isinstance(entry, InlineCertificateConfigEntry) else ""


# ---- access logs ----


def access_logs_problem(logs: AccessLogsConfig) -> str:
    """The problem with the format of access logs."""
    name, text = ("JSONFormat", logs.json_format) if logs.json_format else ("TextFormat", logs.text_format)
    problem = _string_problem(text) or _length_problem(text, _LOG_FORMAT_BYTES_MAX)
    return _prefix(f"{name} ", problem or (_json_format_problem if logs.json_format else _text_format_problem)(text))


def _json_format_problem(text: str) -> str:
    try:
        values = [json.loads(text)]
    except RecursionError, ValueError:
        return "is not valid JSON"
    if not isinstance(values[0], dict):
        return "is no JSON object"
    for _ in range(_LOG_FORMAT_DEPTH_MAX):
        if problem := _first_problem(_text_format_problem(value) for value in values if isinstance(value, str)):
            return problem
        containers = [
            value.values() if isinstance(value, dict) else value for value in values if type(value) in (dict, list)
        ]
        values = [value for items in containers for value in items]
    return f"has more than {_LOG_FORMAT_DEPTH_MAX} levels" if values else ""


def _text_format_problem(text: str) -> str:
    return _variable_problem(text, _LOG_VARIABLE) or _string_problem(text)


def _variable_problem(text: str, pattern: re.Pattern[str]) -> str:
    at = 0
    while (at := text.find("%", at)) >= 0:
        variable = pattern.match(text, at)
        if variable is None:
            return "has a % that is not part of a variable of Envoy; write %% for the sign"
        at = variable.end()
    return ""


# ---- matching requests ----


def permissions_problem(permissions: Iterable[IntentionPermission | None] | None) -> str:
    """The problem with the permissions of an intention."""
    return _first_problem(_permission_problems(permissions or ()))


def _permission_problems(permissions: Iterable[IntentionPermission | None]) -> Iterator[str]:
    for at, permission in enumerate(permissions):
        if permission is not None and permission.http is not None:
            yield from (_prefix(f"Permissions[{at}].HTTP.", problem) for problem in _match_problems(permission.http))


def route_problem(route: ServiceRoute) -> str:
    """The problem with a route of a router, apart from the headers that it changes."""
    return _first_problem(_route_problems(route))


def _route_problems(route: ServiceRoute) -> Iterator[str]:
    http, destination = route.match and route.match.http, route.destination
    if http:
        yield from _match_problems(http)
        for at, parameter in enumerate(http.query_param or ()):
            yield _prefix(f"QueryParam[{at}].Name ", _name_problem(parameter.name, _PARAMETER_BYTES_MAX))
            yield _prefix(f"QueryParam[{at}].", _condition_problem(parameter))
    if destination:
        yield _prefix("PrefixRewrite ", header_problem(destination.prefix_rewrite))
        if not 0 <= destination.num_retries <= UINT32_MAX:
            yield "NumRetries is out of range"
        if not all(0 <= code <= UINT32_MAX for code in destination.retry_on_status_codes or ()):
            yield "RetryOnStatusCodes has a number that is out of range"


def limited_path_problem(route: InstanceLevelRouteRateLimits) -> str:
    """The problem with the path of a rate limit."""
    return _first_problem(_path_problems(route))


def _path_problems(
    http: IntentionHTTPPermission | ServiceRouteHTTPMatch | InstanceLevelRouteRateLimits,
) -> Iterator[str]:
    yield _prefix("PathExact ", _string_problem(http.path_exact))
    yield _prefix("PathPrefix ", _string_problem(http.path_prefix))
    yield _prefix("PathRegex ", regex_problem(http.path_regex))


def _match_problems(http: IntentionHTTPPermission | ServiceRouteHTTPMatch) -> Iterator[str]:
    """Yield the problems of the path, header and method conditions of an intention or a route."""
    yield from _path_problems(http)
    headers: Iterable[IntentionHTTPHeaderPermission | ServiceRouteHTTPMatchHeader | None] = http.header or ()
    for at, header in enumerate(headers):
        if header is not None:
            yield _prefix(f"Header[{at}].Name ", _name_problem(header.name, _HEADER_BYTES_MAX))
            yield _prefix(f"Header[{at}].", _condition_problem(header))
    yield _prefix("Methods ", regex_problem("|".join(http.methods or ())))


def _condition_problem(
    condition: IntentionHTTPHeaderPermission | ServiceRouteHTTPMatchHeader | ServiceRouteHTTPMatchQueryParam,
) -> str:
    strings = "".join([getattr(condition, name, "") for name in ("exact", "prefix", "suffix", "contains")])
    return _prefix("Regex ", regex_problem(condition.regex)) or _prefix("Value ", _string_problem(strings))


def hash_policy_problem(policy: HashPolicy) -> str:
    """The problem with a hash policy of a load balancer."""
    return _prefix("FieldValue ", header_problem(policy.field_value))


# ---- changing headers ----


def modifiers_problem(owner: IngressService | ServiceRouteDestination | ServiceSplit | None) -> str:
    """The problem with the C{RequestHeaders} and C{ResponseHeaders} of a record, which may be None."""
    if owner is None:
        return ""
    return _prefix("RequestHeaders: ", _first_problem(_modifier_problems(owner.request_headers))) or _prefix(
        "ResponseHeaders: ", _first_problem(_modifier_problems(owner.response_headers))
    )


def _modifier_problems(modifiers: HTTPHeaderModifiers | None) -> Iterator[str]:
    if modifiers is not None:
        if len(modifiers.add or ()) + len(modifiers.set or ()) > ADDED_HEADERS_MAX:
            yield f"there are more than {ADDED_HEADERS_MAX} headers"
        for headers in (modifiers.add, modifiers.set):
            yield from (changed_header_problem(name, value) for name, value in (headers or {}).items())
        yield from map(changed_header_problem, modifiers.remove or ())


def changed_header_problem(name: str, value: str = "") -> str:
    """The problem with a header that is added, set or removed."""
    problem = _name_problem(name, _HEADER_BYTES_MAX) if name else "is empty"
    if problem:
        return f"the name {quote(name)} {problem}"
    if name.startswith(":") or name.lower() == "host":
        return f"Envoy does not change the header {quote(name)}"
    problem = header_problem(value) or _length_problem(value, _HEADER_BYTES_MAX)
    problem = problem or _variable_problem(value, _VARIABLE)
    return problem and f"the value of {quote(name)} {problem}"


# ---- strings ----


def _name_problem(name: str, bytes_max: int) -> str:
    return header_problem(name) or _length_problem(name, bytes_max)


def _length_problem(text: str, bytes_max: int) -> str:
    return f"is longer than {bytes_max} bytes" if len(text.encode()) > bytes_max else ""


def header_problem(text: str) -> str:
    """The problem with a string that becomes a part of a header."""
    return "has a line break or a null byte" if _NOT_IN_HEADERS.search(text) else _string_problem(text)


def _string_problem(text: str) -> str:
    return "is not valid UTF-8" if _NOT_UTF8.search(text) else ""


def _prefix(where: str, problem: str) -> str:
    return problem and where + problem


def _first_problem(problems: Iterable[str]) -> str:
    return next(filter(None, problems), "")
