"""The complete configuration of a proxy."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import NamedTuple

from txconsul.connect.envoy_validation import hash_policy_problem, header_problem, modifiers_problem, route_problem
from txconsul.records.catalog.services import Upstream
from txconsul.records.config_entry.balancing import LoadBalancer
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain
from txconsul.xds import ingress_gateway, mesh_gateway, terminating_gateway
from txconsul.xds.clusters import clusters, endpoints, local_clusters
from txconsul.xds.config_snapshot import ConfigSnapshot
from txconsul.xds.delta import Resources
from txconsul.xds.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE
from txconsul.xds.listeners import PUBLIC
from txconsul.xds.listeners import listeners as sidecar_listeners
from txconsul.xds.omitted import Omitted, Resource, ResourceSteps
from txconsul.xds.proxy_config import proxy_settings, settings, upstream_settings
from txconsul.xds.rbac import denial_reason
from txconsul.xds.routes import routes
from txconsul.xds.unsupported_listeners import DEFAULTS_UNKNOWN


class Configuration(NamedTuple):
    """
    The resources computed from the proxy's state.

    @ivar authorizing: the names of the listeners that apply intentions.
    @ivar closed: the listeners that stay closed, with the reasons; for the log.
    @ivar missing: the settings that are not supported; for the log.
    @ivar problems: invalid values, with what is left out because of them; for the log.
    """

    resources: Resources
    authorizing: frozenset[str]
    closed: list[str]
    missing: list[str]
    problems: list[str]


def configure_in_steps(inputs: ConfigSnapshot) -> Generator[None, None, Configuration]:
    """Compute a proxy's resources in steps. An invalid value only removes the setting or resource that has it."""
    kind = inputs.service.kind
    resources: dict[str, dict[str, bytes]] = {url: {} for url in _PARTS[kind]}
    closed, problems = [], []
    for problem in _invalid_values(inputs):
        yield
        if problem:
            problems.append(problem)
    for url, part in _PARTS[kind].items():
        for step in part(inputs):
            yield
            if step is None:
                continue
            name, resource = step
            if url == LISTENER and inputs.lacks_defaults and kind != "connect-proxy":
                resource = Omitted(DEFAULTS_UNKNOWN)  # they may have the gateway's bind addresses
            if not isinstance(resource, Omitted):
                resources[url][name] = resource
            elif url == LISTENER:
                closed.append(f"{name}: {resource.why}")
            else:
                problems.append(f"{url.rpartition('.')[2]} {name} is left out: {resource.why}")
    authorizing = [
        name for name in resources[LISTENER] if kind == "terminating-gateway" or name.startswith(f"{PUBLIC}:")
    ]
    return Configuration(resources, frozenset(authorizing), closed, _unsupported_features(inputs), problems)


def _sidecar_clusters(inputs: ConfigSnapshot) -> Iterator[Resource]:
    yield from local_clusters(inputs.service.proxy)
    yield from clusters(inputs)


#: By kind of proxy and type of resource.
_PARTS: dict[str, dict[str, Callable[[ConfigSnapshot], ResourceSteps]]] = {
    "connect-proxy": {CLUSTER: _sidecar_clusters, ENDPOINT: endpoints, ROUTE: routes, LISTENER: sidecar_listeners},
    "ingress-gateway": {
        CLUSTER: clusters,
        ENDPOINT: endpoints,
        ROUTE: ingress_gateway.routes,
        LISTENER: ingress_gateway.listeners,
    },
    "mesh-gateway": {
        CLUSTER: mesh_gateway.clusters,
        ENDPOINT: mesh_gateway.endpoints,
        LISTENER: mesh_gateway.listeners,
    },
    "terminating-gateway": {
        CLUSTER: terminating_gateway.clusters,
        ENDPOINT: terminating_gateway.endpoints,
        LISTENER: terminating_gateway.listeners,
    },
}


def is_served(upstream: Upstream) -> bool:
    """Whether an upstream is supported: services of the mesh in any datacenter, and imported ones."""
    return upstream.destination_type in ("", "service")


def _unsupported_features(inputs: ConfigSnapshot) -> list[str]:
    proxy = inputs.service.proxy
    features = {
        "Mode": proxy.mode not in ("", "direct"),
        "Expose.Checks": proxy.expose.checks,
        "EnvoyExtensions": bool(proxy.envoy_extensions),
        "AccessLogs": proxy.access_logs.enabled,
    }
    unsupported = [name for name, is_used in features.items() if is_used]
    unsupported += [f"Config.{name}" for name in settings(proxy.config) if _is_escape_hatch(name)]
    for upstream in proxy.upstreams or ():
        if not is_served(upstream):
            unsupported.append(f"upstream {upstream.destination_name}")
        else:
            names = [name for name in settings(upstream.config) if _is_escape_hatch(name)]
            unsupported += [f"upstream {upstream.destination_name}: {name}" for name in names]
    return unsupported + [f"service {name}, for which the token needs service:write" for name in inputs.refused]


def _invalid_values(inputs: ConfigSnapshot) -> Iterator[str]:
    """Yield the values that the resources leave out, and an empty string for each step between them."""
    if inputs.service.kind == "connect-proxy":
        yield from (f"Config.{problem}" for problem in proxy_settings(inputs.service.proxy.config).problems)
    for upstream in [target.upstream for target in inputs.reached] + [peered.upstream for peered in inputs.peered]:
        yield ""
        for problem in upstream_settings(upstream.config).problems:
            yield f"upstream {upstream.destination_name}: {problem}"
    for target in inputs.reached:
        yield ""
        yield from (f"upstream {target.name}: {problem}" for problem in _chain_problems(target.chain))
    for service in [service for port in inputs.entrances for service, _ in port.services]:
        if problem := header_problem(service.name):
            yield f"service {service.name!r} is left out: its name {problem}"
        if problem := modifiers_problem(service):
            yield f"service {service.name}: a header is not changed: {problem}"
    for linked in inputs.linked:
        for problem in _balancer_problems(linked.resolver.load_balancer):
            yield f"service {linked.link.service.name}: {problem}"
    for intention in [*inputs.intentions, *(intention for linked in inputs.linked for intention in linked.intentions)]:
        yield ""
        if problem := denial_reason(intention):
            yield f"the intention {intention.source_name} => {intention.destination_name} denies everything: {problem}"


def _chain_problems(chain: CompiledDiscoveryChain) -> Iterator[str]:
    for node in (chain.nodes or {}).values():
        definitions = [route.definition for route in node.routes or () if route.definition is not None]
        for at, definition in enumerate(definitions):
            if problem := route_problem(definition):
                yield f"Route[{at}] is left out: {problem}"
        for owner in [route.destination for route in definitions] + [split.definition for split in node.splits or ()]:
            if problem := modifiers_problem(owner):
                yield f"a header is not changed: {problem}"
        yield from _balancer_problems(node.load_balancer)


def _balancer_problems(balancer: LoadBalancer | None) -> Iterator[str]:
    for policy in (balancer and balancer.hash_policies) or ():
        if problem := hash_policy_problem(policy):
            yield f"a hash policy is left out: {problem}"


def _is_escape_hatch(name: str) -> bool:
    """Whether a setting replaces a part of Envoy's configuration (an escape hatch)."""
    return name.startswith("envoy_") and name.endswith("_json")
