"""Names the settings that Consul stores and ignores, but that take effect in txconsul."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.connect.proxies.proxy_config import proxy_settings
from txconsul.features.doctor.object_check.kinds import differs
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.api_gateway_routes import HTTPFilters, HTTPRouteConfigEntry
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.jwt_provider import JWTProviderConfigEntry
from txconsul.records.config_entry.router import ServiceRouteMatch, ServiceRouterConfigEntry
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain
from txconsul.records.operator.object_problems import ObjectProblem
from txconsul.state.store import Store

#: What a provider without C{ClockSkewSeconds} stores.
_DEFAULT_SKEW_SECONDS = 30


def of_route(entry: HTTPRouteConfigEntry, store: Store) -> Iterator[ObjectProblem]:
    """Yield the differences in where an API gateway sends the requests of a route."""
    rules = entry.rules or ()
    route_services = {service.name for rule in rules for service in rule.services or ()}
    for name in sorted(route_services):
        router = store.config_entries.get(ServiceRouterConfigEntry.KIND, name)
        if not isinstance(router, ServiceRouterConfigEntry) or not router.routes:
            continue
        others = {route.destination.service for route in router.routes if route.destination} - {"", *route_services}
        published = f" So it publishes {', '.join(sorted(others))}, which this route does not name." * bool(others)
        yield differs(
            f"The gateway follows the service-router of {name}, which Consul ignores there.{published}",
            "Deny the gateway by an intention where it must not go, or give those paths a rule of their own. This"
            " finding then stays.",
        )
    if any(
        len(rule.services or ()) > 1 and one.filters != HTTPFilters() for rule in rules for one in rule.services or ()
    ):
        yield differs(
            "The Filters of services that share a rule by weight all apply. Consul ignores some of them.",
            "Remove those that must have no effect.",
        )


def of_chain(chain: CompiledDiscoveryChain) -> Iterator[ObjectProblem]:
    """Yield a difference for each resolver whose C{RequestTimeout} applies behind a router or a splitter."""
    nodes = chain.nodes or {}
    start = nodes[chain.start_node]
    first_nodes = [start] if start.splits else []
    for route in start.routes or ():
        destination = route.definition and route.definition.destination
        if not (destination and destination.request_timeout):
            first_nodes.append(nodes[route.next_node])
        if route.definition is None or _matches_all(route.definition.match):
            break  # no request reaches the later routes, such as the default one
    ends = [end for node in first_nodes for end in [nodes[split.next_node] for split in node.splits or ()] or [node]]
    targets = {end.resolver.target for end in ends if end.resolver and end.resolver.request_timeout}
    for name in sorted({(chain.targets or {})[target].service for target in targets}):
        yield differs(
            f"The RequestTimeout of the service-resolver {name} also applies behind a router or splitter.",
            "Remove it. Or give this service a router whose routes all have a RequestTimeout, and whose last route has"
            " no Match.",
        )


def _matches_all(match: ServiceRouteMatch | None) -> bool:
    http = match and match.http
    return not http or (
        http.path_prefix in ("", "/")
        and not (http.path_exact or http.path_regex or http.header or http.methods or http.query_param)
    )


def of_sidecar(merged: NodeService) -> Iterator[ObjectProblem]:
    """Yield the differences in the timeouts of a proxy, which has the values of its config entries."""
    if merged.kind != "connect-proxy":
        return
    settings, action = proxy_settings(merged.proxy.config), "Make sure that it is long enough, or remove it there."
    if settings.local_idle_timeout and settings.protocol not in HTTP_LIKE:
        yield differs("local_idle_timeout_ms closes its idle TCP connections. Consul applies it only to HTTP.", action)
    if (settings.local_idle_timeout or settings.local_request_timeout) and (
        merged.proxy.expose.paths or merged.proxy.expose.checks
    ):
        yield differs("local_request_timeout_ms and local_idle_timeout_ms also apply to its exposed paths.", action)
    if settings.handshake_timeout:
        yield differs("handshake_timeout_ms also applies to Envoy, not only to the built-in proxy.", action)


def of_jwt_provider(entry: JWTProviderConfigEntry) -> Iterator[ObjectProblem]:
    """Yield the differences in which tokens and key servers a provider accepts."""
    if entry.clock_skew_seconds not in (0, _DEFAULT_SKEW_SECONDS):
        yield differs("Its ClockSkewSeconds takes effect. Consul ignores it.", "Make sure that it fits your clocks.")
    remote = entry.json_web_key_set and entry.json_web_key_set.remote
    certificates = remote and remote.jwks_cluster and remote.jwks_cluster.tls_certificates
    if certificates and certificates.trusted_ca:
        yield differs(
            "With its TrustedCA, Envoy also verifies the name of the key server.",
            "Make sure that the server's certificate has the host of the URI.",
        )
    elif remote and remote.needs_system_authorities:
        yield differs(
            "Without a TrustedCA, Envoy verifies the key server with the CAs of the agent's system. Consul verifies"
            " nothing.",
            "Set TrustedCA if the server has a private CA. Make sure that its certificate has the host of the URI.",
        )
