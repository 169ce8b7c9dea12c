"""
Converts the rules of C{http-route} entries to Envoy's routes.

A request passes a rule and then the discovery chain of one of its services. Envoy chooses only one route, so each match
of the rule is combined with each route of the chain.

Source: Consul's documentation of the C{http-route} configuration entry; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import gcd
from operator import itemgetter
from zlib import crc32

from txconsul.basics.steps import Steps
from txconsul.connect.api_gateway_rules import (
    ANY_REQUEST,
    common_hosts,
    header_modifiers,
    precedence,
    router_destination,
    router_match,
)
from txconsul.connect.envoy_validation import header_filters_problem, header_problem, http_rule_problem
from txconsul.connect.proxies.envoy_protobuf import Message, declare, prebuilt
from txconsul.connect.proxies.errors import parsed
from txconsul.features.envoy.resources.builders.host_names import assign_domains
from txconsul.features.envoy.resources.builders.path_normalization import confined
from txconsul.features.envoy.resources.builders.routes import (
    SET_HEADER,
    UpstreamRouting,
    add_route_configuration,
    chain_routes,
    check_header_count,
    destination_options,
    header_fields,
    route_match,
)
from txconsul.features.envoy.resources.kinds.api_gateway_paths import NotCombinable, PathRule, combine_paths
from txconsul.features.envoy.resources.output import Output
from txconsul.records.config_entry.api_gateway_routes import (
    HTTPMatch,
    HTTPRouteConfigEntry,
    HTTPRouteRule,
    HTTPService,
    with_weights,
)

declare("""
enum Denominator: HUNDRED TEN_THOUSAND MILLION
Route: 7 direct_response DirectResponseAction
DirectResponseAction: 1 status uint32
RouteMatch: 9 runtime_fraction RuntimeFractionalPercent
RuntimeFractionalPercent: 1 default_value FractionalPercent
FractionalPercent: 1 numerator uint32, 2 denominator Denominator
""")

#: The sum of the weights of clusters, and the denominator of fractions of requests.
_WEIGHTS, _MILLION = 10_000, 1_000_000
#: The requests of a rule without a usable service must not reach another rule.
_UNAVAILABLE: Message = {"direct_response": {"status": 503}}

#: The precedence of a match, and its routes.
_Ranked = tuple[tuple[int, ...], list[Message]]


def add_http_routes(
    out: Output,
    configuration: str,
    name: str,
    port: int,
    hostname: str,
    routes: Sequence[HTTPRouteConfigEntry],
    services: Mapping[str, UpstreamRouting],
    hides_server: bool,
) -> Steps[None]:
    """
    Add a route configuration of a port. Of matches with equal precedence, that of the older route comes first.

    @param configuration: its name.
    @param name: the start of the names of the virtual hosts.
    @param hostname: that of the listener.
    @param services: those whose discovery chains are known.
    @param hides_server: whether to remove the header C{server}, which the sidecars of the services add.
    """
    by_host: dict[str, list[_Ranked]] = {}
    for route in sorted(routes, key=lambda route: (route.create_index, route.name)):
        ranked: list[_Ranked] = []
        for at, rule in enumerate(route.rules or ()):
            where = f"Rule[{at}] of the http-route {route.name}"
            used = {service.name: services[service.name] for service in rule.services or () if service.name in services}
            ranked += (yield from out.part_in_steps(_rule_routes, where, where, rule, used)) or ()
            yield
        for host in common_hosts(hostname, route.hostnames):
            if problem := header_problem(host):
                out.problem(f"the host {host!r} of the http-route {route.name} is left out: it {problem}")
            else:
                by_host.setdefault(host, []).extend(ranked)
    virtual_hosts: list[Message] = []
    hosts = sorted(by_host)
    all_domains, ignores_port = assign_domains([[host] for host in hosts], port)
    for host, domains in zip(hosts, all_domains, strict=True):
        yield
        fields = {
            "name": f"{name}-{crc32(parsed(str.encode, host)):x}",
            "domains": domains,
            "routes": [route for _, match_routes in sorted(by_host[host], key=itemgetter(0)) for route in match_routes],
            "response_headers_to_remove": ["server"] if hides_server else None,
        }
        virtual_hosts.append(prebuilt("VirtualHost", fields))
    add_route_configuration(out, configuration, virtual_hosts, ignores_port=ignores_port)


def _rule_routes(
    out: Output, where: str, rule: HTTPRouteRule, routings: dict[str, UpstreamRouting]
) -> Steps[list[_Ranked]]:
    if problem := http_rule_problem(rule):
        out.problem(f"{where} is left out: {problem}")
        return []
    if problem := header_filters_problem(rule):
        out.problem(f"{where}: a header is not changed: {problem}")
    services: Sequence[HTTPService] = rule.services or ()
    for filters in rule.all_filters:
        if feature := "JWT" if filters.jwt is not None else filters.external_filter:
            out.problem(f"{where} refuses all requests: {feature} is a feature of Consul Enterprise")
            services = ()
    services = [service for service in with_weights(services) if service.weight]
    chains = {name: chain_routes(out, routing) for name, routing in routings.items()}
    weights = [service.weight for service in services]
    ranked: list[_Ranked] = []
    for match in rule.matches or (ANY_REQUEST,):
        choices = []
        for service in services:
            choices.append([*_service_routes(out, where, match, rule, service, chains.get(service.name))])
            yield
        routes: list[Message] = []
        for route in _split(choices, weights) if choices else [_unavailable(match)]:
            routes.append(prebuilt("Route", confined(route)))
            yield
        ranked.append((precedence(match), routes))
    return ranked


def _unavailable(match: HTTPMatch) -> Message:
    return {"match": route_match(router_match(match)), **_UNAVAILABLE}


# ---- one service ----


def _service_routes(
    out: Output, where: str, match: HTTPMatch, rule: HTTPRouteRule, service: HTTPService, chain: list[Message] | None
) -> Iterator[Message]:
    """
    The routes for the requests of a match that go to one service.

    @param chain: the routes of its discovery chain, of which the last matches all requests; None if it is unknown.
    """
    if chain is None:
        yield _unavailable(match)
        return
    conditions = route_match(router_match(match))
    options = destination_options(router_destination(rule.filters, service.filters))
    path = PathRule.of(conditions, options.pop("prefix_rewrite", ""))
    headers = _header_filters(rule, service)
    for at, route in enumerate(chain):
        router_conditions, action = route["match"], route["route"]
        try:
            _require_unchanged(router_conditions.get("headers", ()), headers)
            paths = combine_paths(path, PathRule.of(router_conditions, action.get("prefix_rewrite", "")))
        except NotCombinable as error:
            out.problem(f"{where}: Route[{at}] of the router of {service.name} is left out: {error}")
            continue
        for both in paths:
            fields = both.match_fields()
            for key in ("headers", "query_parameters"):
                fields[key] = [*fields.get(key, ()), *conditions.get(key, ()), *router_conditions.get(key, ())]
            yield {
                "match": fields,
                "route": {**action, **options, "prefix_rewrite": both.rewrite or None},
                **_nested_headers(headers, route),
            }


def _require_unchanged(matchers: Iterable[Message], headers: Message) -> None:
    """Envoy matches the headers of the client, which must not choose a route by one that the gateway changes."""
    changed = {header["header"]["key"].lower() for header in headers["request_headers_to_add"]}
    changed.update(name.lower() for name in headers["request_headers_to_remove"])
    for matcher in matchers:
        if matcher["name"].lower() in changed:
            raise NotCombinable(f"it matches the header {matcher['name']}, which the rule changes")


# ---- headers ----


def _header_filters(rule: HTTPRouteRule, service: HTTPService) -> Message:
    """
    Return Envoy's fields for the header filters of a rule, followed by those of its service.

    Each filter applies C{Remove}, C{Add} and C{Set}, in this order.
    """
    requests = header_modifiers([*(rule.filters.headers or ()), *(service.filters.headers or ())])
    responses = header_modifiers([*(rule.response_filters.headers or ()), *(service.response_filters.headers or ())])
    return {
        **_in_order("request", [header_fields(changes, None) for changes in requests]),
        **_in_order("response", [header_fields(None, changes) for changes in responses]),
    }


def _nested_headers(outer: Message, inner: Message) -> Message:
    """The header fields of two messages. Requests pass the outer one first, and responses last."""
    return _in_order("request", [outer, inner]) | _in_order("response", [inner, outer])


def _in_order(direction: str, steps: Iterable[Message]) -> Message:
    """Join header fields. Envoy removes, sets and then appends, so what a later change would undo is left out."""
    to_add, to_remove = f"{direction}_headers_to_add", f"{direction}_headers_to_remove"
    added: list[Message] = []
    removed: list[str] = []
    for step in steps:
        if names := {name.lower() for name in step.get(to_remove, ())}:
            added = [header for header in added if header["header"]["key"].lower() not in names]
        added += step.get(to_add, ())
        removed += step.get(to_remove, ())
    keys = [(header["header"]["key"].lower(), header["append_action"] == SET_HEADER) for header in added]
    last_set = {name: at for at, (name, is_set) in enumerate(keys) if is_set}
    added = [added[at] for at, (name, is_set) in enumerate(keys) if is_set or at > last_set.get(name, -1)]
    check_header_count(added)
    return {to_add: added, to_remove: removed}


# ---- several services ----


def _split(choices: list[list[Message]], weights: list[int]) -> list[Message]:
    """
    Divide requests by weight. Weighted clusters do that if the routes differ only in clusters and headers.

    @param choices: the routes of each service.
    """
    if len(choices) == 1:
        return choices[0]
    common = [[(route["match"], _action_options(route)) for route in routes] for routes in choices]
    if all(one == common[0] for one in common) and all("route" in route for routes in choices for route in routes):
        return [_weighted_route(routes, weights) for routes in zip(*choices, strict=True)]
    return [*_fractional_routes(choices, weights)]


def _action_options(route: Message) -> Message:
    return {key: value for key, value in route.get("route", {}).items() if key not in ("cluster", "weighted_clusters")}


def _weighted_route(routes: Sequence[Message], weights: list[int]) -> Message:
    clusters, total = [], sum(weights)
    for route, weight in zip(routes, weights, strict=True):
        action = route["route"]
        splits = action.get("weighted_clusters", {}).get("clusters") or [{"name": action["cluster"], "weight": 1}]
        denominator = total * sum(split["weight"] for split in splits)
        for split in splits:
            share = max(round(_WEIGHTS * weight * split["weight"] / denominator), 1)
            clusters.append({"name": split["name"], "weight": share, **_nested_headers(route, split)})
    action = {**_action_options(routes[0]), "weighted_clusters": {"clusters": clusters}}
    return {"match": routes[0]["match"], "route": action}


def _fractional_routes(choices: list[list[Message]], weights: list[int]) -> Iterator[Message]:
    """Envoy draws one number for a request. A service gets those below its limit that no earlier service has got."""
    total, so_far = sum(weights), 0
    for routes, weight in zip(choices, weights, strict=True):
        so_far += weight
        fraction = {"default_value": {"numerator": _MILLION * so_far // total, "denominator": "MILLION"}}
        for route in routes:
            yield {**_independent_split(route), "match": {**route["match"], "runtime_fraction": fraction}}


def _independent_split(route: Message) -> Message:
    """
    Return a route whose choice of a weighted cluster is independent of its fraction of requests. Envoy uses one random
    number for both, so the largest weight grows until the sum has no common divisor with the denominator.
    """
    if "weighted_clusters" not in route.get("route", ()):
        return route
    *others, largest = sorted(route["route"]["weighted_clusters"]["clusters"], key=itemgetter("weight"))
    rest, weight = sum(cluster["weight"] for cluster in others), largest["weight"]
    while gcd(rest + weight, _MILLION) > 1:
        weight += 1
    clusters = [*others, {**largest, "weight": weight}]
    return {**route, "route": {**route["route"], "weighted_clusters": {"clusters": clusters}}}
