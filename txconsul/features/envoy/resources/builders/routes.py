"""
Converts the discovery chains of HTTP services to Envoy's routes.

Source: Consul's documentation of the discovery chain; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.connect.envoy_validation import (
    ADDED_HEADERS_MAX,
    changed_header_problem,
    hash_policy_problem,
    modifiers_problem,
    route_problem,
)
from txconsul.connect.proxies.envoy_protobuf import ROUTE, Message, duration, typed
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.rbac.http_matchers import header_matcher, method_matchers, string_matcher
from txconsul.features.envoy.resources.builders.path_normalization import with_single_slash
from txconsul.features.envoy.resources.output import Output
from txconsul.language.duration import SECOND, format_duration
from txconsul.records.base import Record
from txconsul.records.config_entry.balancing import HashPolicy, LoadBalancer
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.rate_limits import InstanceLevelRouteRateLimits
from txconsul.records.config_entry.router import ServiceRouteDestination, ServiceRouteHTTPMatch, ServiceRouteMatch
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryGraphNode, DiscoveryRoute

#: The total weight, in hundredths of a percent.
_WHOLE = 10_000
ANY_PATH: Message = {"prefix": "/"}
#: The timeout of routes behind the caller's proxy. Envoy's default would end requests before the caller's timeout.
NO_TIMEOUT = duration(0)
#: Envoy's action for a header that replaces all with its name.
SET_HEADER = "OVERWRITE_IF_EXISTS_OR_ADD"
#: How often Envoy chooses again if a retry would go to an instance that has been tried. Then it takes that one.
_HOST_CHOICES = 10
#: Envoy's default limit of the requests to a cluster.
_REQUESTS_MAX = 1024
#: Envoy's default timeout of a request.
_REQUEST_TIMEOUT = 15 * SECOND


class UpstreamRouting(Record, frozen=True):
    """
    Where the requests or connections for an upstream go. It does not change with the instances.

    @ivar name: of the upstream, in Envoy's listeners and routes.
    @ivar clusters: the names of the clusters, by the ids of the chain's targets.
    """

    name: str
    stat_prefix: str
    chain: CompiledDiscoveryChain
    clusters: dict[str, str]


def add_route_configuration(
    out: Output, name: str, virtual_hosts: list[Message], *, ignores_port: bool = False
) -> None:
    """
    Add the routes that HTTP connection managers request by this name.

    @param ignores_port: whether a Host header with any port selects a virtual host.
    """
    validates = out.options.mesh.validate_clusters or None
    fields = {"validate_clusters": validates, "ignore_port_in_host_matching": ignores_port or None}
    out.add(ROUTE, {"name": name, "virtual_hosts": virtual_hosts, **fields})


def inline_routes(name: str, routes: list[Message]) -> Message:
    """
    Envoy's C{RouteConfiguration} within a listener. By default Envoy would reject the listener, with its intentions,
    if it does not have a route's cluster.
    """
    return {"name": name, "virtual_hosts": [any_host(name, routes)], "validate_clusters": False}


def any_host(name: str, routes: list[Message]) -> Message:
    """Envoy's C{VirtualHost} for all domains."""
    return {"name": name, "domains": ["*"], "routes": routes}


def routes_to(out: Output, routing: UpstreamRouting) -> list[Message]:
    """Envoy's C{Route}s to an HTTP service, without those that Envoy would reject."""
    return [one for route in chain_routes(out, routing) for one in with_single_slash(route)]


def chain_routes(out: Output, routing: UpstreamRouting) -> list[Message]:
    """Likewise, but with one for each route of the router. So their rewrites may still double a slash."""
    for problem in _chain_problems(routing.chain):
        out.problem(f"upstream {routing.name}: {problem}")
    nodes = routing.chain.nodes or {}
    start = nodes[routing.chain.start_node]
    if start.routes is not None:
        valid = [route for route in start.routes if route.definition is None or not route_problem(route.definition)]
        return [_route(out, routing, route, nodes[route.next_node]) for route in valid]
    return [_route(out, routing, DiscoveryRoute(), start)]


def _chain_problems(chain: CompiledDiscoveryChain) -> Iterator[str]:
    for node in (chain.nodes or {}).values():
        definitions = [route.definition for route in node.routes or () if route.definition is not None]
        for at, definition in enumerate(definitions):
            if problem := route_problem(definition):
                yield f"Route[{at}] is left out: {problem}"
        for owner in [route.destination for route in definitions] + [split.definition for split in node.splits or ()]:
            if problem := modifiers_problem(owner):
                yield f"a header is not changed: {problem}"
        yield from balancer_problems(node.load_balancer)


def balancer_problems(balancer: LoadBalancer | None) -> Iterator[str]:
    """What L{hash_policy_fields} leaves out."""
    for policy in (balancer and balancer.hash_policies) or ():
        if problem := hash_policy_problem(policy):
            yield f"a hash policy is left out: {problem}"


def _route(out: Output, routing: UpstreamRouting, route: DiscoveryRoute, next_node: DiscoveryGraphNode) -> Message:
    definition = route.definition
    match, action = route_match(definition.match if definition else None), _route_action(routing, next_node)
    fields: Message = {"match": match, "route": action}
    destination = definition and definition.destination
    if destination:
        action |= destination_options(destination)
        fields |= header_fields(destination.request_headers, destination.response_headers)
    if "timeout" not in action:
        action |= _resolver_timeout(out, routing, next_node)
    return fields


def _resolver_timeout(out: Output, routing: UpstreamRouting, node: DiscoveryGraphNode) -> Message:
    """The C{RequestTimeout} of the resolvers behind a node. A route has one timeout, so splits share the longest."""
    nodes = routing.chain.nodes or {}
    resolver_nodes = [nodes[split.next_node] for split in node.splits or () if split.weight > 0] or [node]
    timeouts = {end.resolver.request_timeout for end in resolver_nodes if end.resolver is not None}
    if not any(timeouts):
        return {}
    longest = max(timeout or _REQUEST_TIMEOUT for timeout in timeouts)
    if timeouts - {0, longest}:
        out.missing(f"upstream {routing.name}: all splits have the longest RequestTimeout, {format_duration(longest)}")
    return {"timeout": duration(longest)}


def _route_action(routing: UpstreamRouting, node: DiscoveryGraphNode) -> Message:
    """Envoy's C{RouteAction}: the destination of requests at a splitter or resolver node."""
    hash_fields = hash_policy_fields(node.load_balancer)
    if node.resolver is not None:
        return {"cluster": routing.clusters[node.resolver.target], **hash_fields}
    nodes, shares = routing.chain.nodes or {}, []
    weights = [max(0, round(split.weight * _WHOLE / 100)) for split in node.splits or ()]
    divisor = (sum(weights) >> 32) + 1  # beside a negative weight, the others may exceed Envoy's 32 bits
    for split, unscaled in zip(node.splits or (), weights, strict=True):
        resolver, weight = nodes[split.next_node].resolver, unscaled // divisor
        if resolver is not None and weight > 0:
            share = {"name": routing.clusters[resolver.target], "weight": weight}
            definition = split.definition
            shares.append(
                share | (header_fields(definition.request_headers, definition.response_headers) if definition else {})
            )
    return {"weighted_clusters": {"clusters": shares}, **hash_fields}


def destination_options(destination: ServiceRouteDestination) -> Message:
    """Timeouts, retries and the rewriting of the path."""
    fields: Message = {}
    if destination.prefix_rewrite:
        fields["prefix_rewrite"] = destination.prefix_rewrite
    if destination.request_timeout:
        fields["timeout"] = duration(destination.request_timeout)
    if destination.idle_timeout:
        fields["idle_timeout"] = duration(destination.idle_timeout)
    when = [*(destination.retry_on or ())]
    if destination.retry_on_connect_failure and "connect-failure" not in when:
        when.append("connect-failure")
    if destination.retry_on_status_codes:
        when.append("retriable-status-codes")
    if when or destination.num_retries:
        policy: Message = {"retry_on": ",".join(when) or None}
        policy["retriable_status_codes"] = [*(destination.retry_on_status_codes or ())]
        if destination.num_retries:
            policy["num_retries"] = destination.num_retries
        predicate = {"name": "envoy.retry_host_predicates.previous_hosts", "typed_config": typed("PreviousHosts")}
        policy |= {"retry_host_predicate": [predicate], "host_selection_retry_max_attempts": _HOST_CHOICES}
        fields["retry_policy"] = policy
    return fields


def retry_limits(chain: CompiledDiscoveryChain, limits: dict[str, int], *, is_retried: bool) -> dict[str, int]:
    """
    Return the threshold that lets all requests be retried at once, not three; none without retries.

    @param is_retried: whether a gateway's rule has retries, whatever the chain's router has.
    """
    routes = (chain.nodes or {})[chain.start_node].routes or ()
    destinations = filter(None, [route.definition.destination for route in routes if route.definition])
    has_retries = is_retried or any("retry_policy" in destination_options(one) for one in destinations)
    return {"max_retries": limits.get("max_requests", _REQUESTS_MAX)} if has_retries else {}


def header_fields(request: HTTPHeaderModifiers | None, response: HTTPHeaderModifiers | None) -> Message:
    """Header modifications, for the messages of Envoy that have them, without those that Envoy would reject."""
    fields: Message = {}
    for what, changes in (("request", request), ("response", response)):
        if changes is None:
            continue
        candidates = {"APPEND_IF_EXISTS_OR_ADD": changes.add, SET_HEADER: changes.set}
        fields[f"{what}_headers_to_add"] = [
            {"header": {"key": key, "value": value}, "append_action": action}
            for action, headers in candidates.items()
            for key, value in (headers or {}).items()
            if not changed_header_problem(key, value)
        ]
        check_header_count(fields[f"{what}_headers_to_add"])
        fields[f"{what}_headers_to_remove"] = [
            header for header in changes.remove or () if not changed_header_problem(header)
        ]
    return fields


def check_header_count(added: list[Message]) -> None:
    """Raise L{BadSetting} if filters or splitters together add so many headers that Envoy would reject all routes."""
    if len(added) > ADDED_HEADERS_MAX:
        raise BadSetting(f"more than {ADDED_HEADERS_MAX} headers are added")


def path_match(http: ServiceRouteHTTPMatch | InstanceLevelRouteRateLimits) -> Message:
    """Envoy's C{RouteMatch} for the condition on the path."""
    if http.path_exact:
        return {"path": http.path_exact}
    return {"safe_regex": {"regex": http.path_regex}} if http.path_regex else {"prefix": http.path_prefix or "/"}


def route_match(match: ServiceRouteMatch | None) -> Message:
    """Envoy's C{RouteMatch}."""
    http = match and match.http
    if not http:
        return ANY_PATH
    fields = path_match(http)
    if http.case_insensitive:
        fields["case_sensitive"] = False
    fields["headers"] = [*map(header_matcher, http.header or ()), *method_matchers(http.methods)]
    fields["query_parameters"] = [
        {"name": parameter.name, "present_match": True}
        if matcher is None
        else {"name": parameter.name, "string_match": matcher}
        for parameter in http.query_param or ()
        for matcher in (string_matcher(parameter),)
    ]
    return fields


def hash_policy_fields(balancer: LoadBalancer | None) -> Message:
    """The hash policies, which send equal requests to the same instance."""
    if balancer is None or not balancer.is_by_hash:
        return {}
    candidates = [policy for policy in balancer.hash_policies or () if policy.source_ip or policy.field_value]
    policies = [policy for policy in candidates if not hash_policy_problem(policy)]
    return {"hash_policy": [{**_hash_policy(policy), "terminal": policy.terminal or None} for policy in policies]}


def _hash_policy(policy: HashPolicy) -> Message:
    if policy.source_ip:
        return {"connection_properties": {"source_ip": True}}
    if policy.field == "header":
        return {"header": {"header_name": policy.field_value}}
    if policy.field == "query_parameter":
        return {"query_parameter": {"name": policy.field_value}}
    cookie: Message = {"name": policy.field_value}
    cookie_config = policy.cookie_config
    if cookie_config is not None:
        cookie["path"] = cookie_config.path
        if cookie_config.ttl or cookie_config.session:
            cookie["ttl"] = duration(cookie_config.ttl)
    return {"cookie": cookie}
