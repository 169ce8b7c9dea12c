"""
Finds the parts of a valid config entry that do not do what their author probably means.

The response to a write and the doctor both use L{entry_warnings}. To add a warning, yield it in a function of
L{_CHECKS}, or in L{txconsul.records.config_entry.envoy.warnings}. Each reader of the entry sees the text, so it
must not have a value that can be a secret.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any

from txconsul.basics.steps import Steps
from txconsul.language.go.quote import quote
from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry
from txconsul.records.config_entry.base import HTTP_LIKE, ConfigEntry
from txconsul.records.config_entry.ingress_gateway import GatewayTLSConfig, IngressGatewayConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry

#: The search of one entry ends after so many warnings.
WARNINGS_MAX = 10
#: The most characters of a user's name in a warning.
_NAME_CHARACTERS_MAX = 128
_PLAIN_TEXT = "TLS has versions or cipher suites but is not Enabled, so clients use plain text. Add Enabled = true."
_NO_WEIGHTS = 'With the Policy "random", Envoy ignores the Weights of instances. To use them, choose "round_robin".'


def entry_warnings(entry: ConfigEntry, default_protocol: str | None = None) -> Steps[list[str]]:
    """
    Return the warnings about a normalized entry, in steps. Each consists of full sentences.

    @param default_protocol: that of C{proxy-defaults}, empty if they have none; None if it is not known.
    """
    warnings = []
    checks = [check(entry) for kind, check in _CHECKS if isinstance(entry, kind)]
    for warning in chain(*checks, _extension_mistakes(entry, default_protocol)):
        if warning:
            warnings.append(warning)
        if len(warnings) == WARNINGS_MAX:
            break
        yield
    return warnings


def write_warnings(entry: ConfigEntry) -> list[str]:
    """Return the warnings that only the author gets. The entry may be as it was meant, so the doctor stays silent."""
    balancer = entry.load_balancer if isinstance(entry, ServiceResolverConfigEntry) else None
    return [_NO_WEIGHTS] if balancer is not None and balancer.policy == "random" else []


def needs_default_protocol(entry: ConfigEntry) -> bool:
    """Return whether the warnings about an entry depend on the protocol in C{proxy-defaults}."""
    if not isinstance(entry, ServiceConfigEntry) or entry.protocol:
        return False
    return any(extension.required for extension in entry.envoy_extensions or ())


def _extension_mistakes(entry: ConfigEntry, default_protocol: str | None) -> Iterator[str]:
    if not isinstance(entry, ServiceConfigEntry | ProxyConfigEntry) or not entry.envoy_extensions:
        return
    from txconsul.records.config_entry.envoy.warnings import argument_warnings, protocol_warnings

    if isinstance(entry, ServiceConfigEntry) and (protocol := entry.protocol or default_protocol) is not None:
        yield from protocol_warnings(entry.envoy_extensions, protocol.lower(), is_http=protocol.lower() in HTTP_LIKE)
    yield from argument_warnings(entry.envoy_extensions)


def _quote_name(name: str) -> str:
    return quote(name[:_NAME_CHARACTERS_MAX])


def _services_without_tls(entry: TerminatingGatewayConfigEntry) -> Iterator[str]:
    for service in entry.services or ():
        if service.sni and not service.ca_file:
            yield (
                f"The service {_quote_name(service.name)} has SNI but no CAFile, so the gateway reaches it without TLS."
                " Add CAFile, or remove SNI."
            )
        yield ""


def _matches_without_value(entry: HTTPRouteConfigEntry) -> Iterator[str]:
    """Yield the warnings about an C{http-route}. Routers and intentions refuse a header without a value."""
    for place, rule in enumerate(entry.rules or ()):
        for number, match in enumerate(rule.matches or ()):
            where = f"Rules[{place}].Matches[{number}]"
            if not match.path.value:
                yield f"{where}.Path has no Value, so every path matches. Add Value, or remove Path."
            for field, conditions in (("Headers", match.headers), ("Query", match.query)):
                for at, condition in enumerate(conditions or ()):
                    if condition.match != "present" and not condition.value:
                        yield (
                            f"{where}.{field}[{at}] has no Value, so every value of {_quote_name(condition.name)}"
                            ' matches. Add Value, or write Match = "present".'
                        )
                    yield ""
            yield ""
        yield ""


def _jwt_without_providers(entry: ServiceIntentionsConfigEntry) -> Iterator[str]:
    problem = "JWT has no Providers, so it requires no token. Add Providers, or remove JWT."
    if entry.jwt is not None and not entry.jwt.providers:
        yield problem
    for source in filter(None, entry.sources or ()):
        for at, permission in enumerate(source.permissions or ()):
            is_empty = permission is not None and permission.jwt is not None and not permission.jwt.providers
            yield f"Permissions[{at}] of the source {_quote_name(source.name)}: {problem}" if is_empty else ""
        yield ""


def _is_tls_on(tls: GatewayTLSConfig | None) -> bool:
    return tls is not None and bool(tls.enabled or tls.sds)


def _has_tls_limits(tls: GatewayTLSConfig | None) -> bool:
    return tls is not None and bool(tls.tls_min_version or tls.tls_max_version or tls.cipher_suites)


def _ingress_without_tls(entry: IngressGatewayConfigEntry) -> Iterator[str]:
    """Yield a warning for limits of TLS that apply to no port. Those of the gateway may be meant for only some."""
    if _is_tls_on(entry.tls):
        return
    has_tls = False
    for listener in entry.listeners or ():
        if _is_tls_on(listener.tls) or any(service.tls and service.tls.sds for service in listener.services or ()):
            has_tls = True
        elif _has_tls_limits(listener.tls):
            yield f"The listener at port {listener.port}: {_PLAIN_TEXT}"
        yield ""
    if not has_tls and _has_tls_limits(entry.tls):
        yield _PLAIN_TEXT


def _api_gateway_without_tls(entry: APIGatewayConfigEntry) -> Iterator[str]:
    has_tls = _is_tls_on(entry.tls) or any(listener.tls.is_enabled for listener in entry.listeners or ())
    if not has_tls and _has_tls_limits(entry.tls):
        yield _PLAIN_TEXT


#: Each check with the class of the entries that it gets. A check yields warnings, and an empty text for each item of a
#: list that may be long, since other work can run only between two of its results.
_CHECKS: tuple[tuple[type[ConfigEntry], Callable[[Any], Iterator[str]]], ...] = (
    (APIGatewayConfigEntry, _api_gateway_without_tls),
    (IngressGatewayConfigEntry, _ingress_without_tls),
    (ServiceIntentionsConfigEntry, _jwt_without_providers),
    (HTTPRouteConfigEntry, _matches_without_value),
    (TerminatingGatewayConfigEntry, _services_without_tls),
)
