"""
Converts the discovery chains of HTTP services to Envoy's routes.

Source: Consul's documentation of the discovery chain; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.connect.envoy_validation import changed_header_problem, hash_policy_problem, route_problem
from txconsul.records.config_entry.balancing import HashPolicy, LoadBalancer
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.router import ServiceRouteDestination, ServiceRouteMatch
from txconsul.records.mesh.discovery_chain import DiscoveryGraphNode, DiscoveryRoute
from txconsul.xds.clusters import target_cluster_name
from txconsul.xds.config_snapshot import HTTP_LIKE, ConfigSnapshot, UpstreamTarget
from txconsul.xds.endpoints import duration_fields
from txconsul.xds.envoy_protobuf import encode_message
from txconsul.xds.http_matchers import header_matcher, method_matchers, string_matcher
from txconsul.xds.omitted import Resource, omit_on_error

#: The total weight, in hundredths of a percent.
_WHOLE = 10_000
_ANYTHING: dict[str, object] = {"prefix": "/"}


def routes(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The routes to each HTTP upstream, by its name."""
    for routing in inputs.reached:
        yield from upstream_routes(routing)


def upstream_routes(routing: UpstreamTarget) -> Iterator[Resource]:
    """The routes to one upstream, if it has an HTTP protocol."""
    if routing.chain.protocol in HTTP_LIKE:
        yield routing.name, _route_configuration(routing)


@omit_on_error
def _route_configuration(routing: UpstreamTarget) -> bytes:
    host = {"name": routing.name, "domains": ["*"], "routes": routes_to(routing)}
    return encode_message("RouteConfiguration", name=routing.name, virtual_hosts=[host])


def routes_to(routing: UpstreamTarget) -> list[dict[str, object]]:
    """Envoy's C{Route}s to an HTTP service, without those that Envoy would reject."""
    nodes = routing.chain.nodes or {}
    start = nodes[routing.chain.start_node]
    if start.routes is not None:
        valid = [route for route in start.routes if route.definition is None or not route_problem(route.definition)]
        return [_route(routing, route, nodes[route.next_node]) for route in valid]
    action = _route_action(routing, start)
    if start.resolver is not None and start.resolver.request_timeout:
        action["timeout"] = duration_fields(start.resolver.request_timeout)
    return [{"match": _ANYTHING, "route": action}]


def _route(routing: UpstreamTarget, route: DiscoveryRoute, next_node: DiscoveryGraphNode) -> dict[str, object]:
    definition = route.definition
    match, action = _route_match(definition.match if definition else None), _route_action(routing, next_node)
    fields: dict[str, object] = {"match": match, "route": action}
    destination = definition and definition.destination
    if destination:
        action |= _destination_options(destination)
        fields |= header_fields(destination.request_headers, destination.response_headers)
    return fields


def _route_action(routing: UpstreamTarget, node: DiscoveryGraphNode) -> dict[str, object]:
    """Envoy's C{RouteAction}: the destination of requests at a splitter or resolver node."""
    by_hash = hash_policy_fields(node.load_balancer)
    if node.resolver is not None:
        return {"cluster": target_cluster_name(routing, node.resolver.target), **by_hash}
    nodes, shares = routing.chain.nodes or {}, []
    for split in node.splits or ():
        resolver = nodes[split.next_node].resolver
        weight = round(split.weight * _WHOLE / 100)
        if resolver is not None and weight:
            share = {"name": target_cluster_name(routing, resolver.target), "weight": {"value": weight}}
            definition = split.definition
            shares.append(
                share | (header_fields(definition.request_headers, definition.response_headers) if definition else {})
            )
    return {"weighted_clusters": {"clusters": shares}, **by_hash}


def _destination_options(destination: ServiceRouteDestination) -> dict[str, object]:
    """Timeouts, retries and the rewriting of the path."""
    fields: dict[str, object] = {}
    if destination.prefix_rewrite:
        fields["prefix_rewrite"] = destination.prefix_rewrite
    if destination.request_timeout:
        fields["timeout"] = duration_fields(destination.request_timeout)
    if destination.idle_timeout:
        fields["idle_timeout"] = duration_fields(destination.idle_timeout)
    when = [*(destination.retry_on or ())]
    if destination.retry_on_connect_failure and "connect-failure" not in when:
        when.append("connect-failure")
    if destination.retry_on_status_codes:
        when.append("retriable-status-codes")
    if when or destination.num_retries:
        policy: dict[str, object] = {"retry_on": ",".join(when)}
        policy["retriable_status_codes"] = destination.retry_on_status_codes or ()
        if destination.num_retries:
            policy["num_retries"] = {"value": destination.num_retries}
        fields["retry_policy"] = policy
    return fields


def header_fields(request: HTTPHeaderModifiers | None, response: HTTPHeaderModifiers | None) -> dict[str, object]:
    """Header modifications, for the messages of Envoy that have them, without those that Envoy would reject."""
    fields: dict[str, object] = {}
    for what, changes in (("request", request), ("response", response)):
        if changes is None:
            continue
        candidates = {"APPEND_IF_EXISTS_OR_ADD": changes.add, "OVERWRITE_IF_EXISTS_OR_ADD": changes.set}
        fields[f"{what}_headers_to_add"] = [
            {"header": {"key": key, "value": value}, "append_action": action}
            for action, headers in candidates.items()
            for key, value in (headers or {}).items()
            if not changed_header_problem(key, value)
        ]
        fields[f"{what}_headers_to_remove"] = [
            header for header in changes.remove or () if not changed_header_problem(header)
        ]
    return fields


def _route_match(route_match: ServiceRouteMatch | None) -> dict[str, object]:
    http = route_match and route_match.http
    if not http:
        return _ANYTHING
    fields: dict[str, object] = (
        {"path": http.path_exact}
        if http.path_exact
        else {"safe_regex": {"regex": http.path_regex}}
        if http.path_regex
        else {"prefix": http.path_prefix or "/"}
    )
    if http.case_insensitive:
        fields["case_sensitive"] = {"value": False}
    fields["headers"] = [*map(header_matcher, http.header or ()), *method_matchers(http.methods)]
    fields["query_parameters"] = [
        {"name": parameter.name, "present_match": True}
        if matcher is None
        else {"name": parameter.name, "string_match": matcher}
        for parameter in http.query_param or ()
        for matcher in (string_matcher(parameter),)
    ]
    return fields


def hash_policy_fields(balancer: LoadBalancer | None) -> dict[str, object]:
    """The hash policies, which send equal requests to the same instance."""
    if balancer is None or not balancer.is_by_hash:
        return {}
    candidates = [policy for policy in balancer.hash_policies or () if policy.source_ip or policy.field_value]
    policies = [policy for policy in candidates if not hash_policy_problem(policy)]
    return {"hash_policy": [{**_hash_policy(policy), "terminal": policy.terminal} for policy in policies]}


def _hash_policy(policy: HashPolicy) -> dict[str, object]:
    if policy.source_ip:
        return {"connection_properties": {"source_ip": True}}
    if policy.field == "header":
        return {"header": {"header_name": policy.field_value}}
    if policy.field == "query_parameter":
        return {"query_parameter": {"name": policy.field_value}}
    cookie: dict[str, object] = {"name": policy.field_value}
    cookie_config = policy.cookie_config
    if cookie_config is not None:
        cookie["path"] = cookie_config.path
        if cookie_config.ttl or cookie_config.session:
            cookie["ttl"] = duration_fields(cookie_config.ttl)
    return {"cookie": cookie}
