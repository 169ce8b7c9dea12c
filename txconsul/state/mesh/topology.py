"""
The topology of the mesh: the upstreams and downstreams of a service.

A proxy lists the upstreams of its service. Transparent proxies, and services that support the mesh natively, can
connect to any service that intentions allow. Clients outside the mesh connect through gateways. The
downstreams of a service also include those of each service whose discovery chain leads to it.

Departure: when a proxy is deleted, Consul forgets the upstream even if other proxies still list it; here only the
registrations count.

Source: Consul's internal UI endpoints and its documentation of transparent proxy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING

from txconsul.basics.steps import Steps
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import SERVERS_SERVICE, NodeService
from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry, BoundAPIGatewayConfigEntry
from txconsul.records.config_entry.base import HTTP_LIKE, as_kind
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry
from txconsul.records.ui import IntentionDecision, ServiceNeighbours, ServiceSummary, ServiceTopology, TopologySummary
from txconsul.state.catalog.service_summaries import Summaries
from txconsul.state.schema.names import mesh_name, reaches_all, upstream_names

# Client agents only summarize, and never need these. Servers have loaded them with the store.
lazy from txconsul.connect.discovery_chain import Chain
lazy from txconsul.state.mesh.exported_chains import services_routing_to

if TYPE_CHECKING:
    from txconsul.state.catalog.reads import Catalog
    from txconsul.state.schema.tables import Tables
    from txconsul.state.store import Store


#: The services that are looked at in one step.
_STEP_SERVICES = 50
_REGISTERED = "proxy-registration"
_BY_DEFAULT, _EXACTLY, _BY_ANY = "default-allow", "specific-intention", "wildcard-intention"
_API_GATEWAY, _BOUND = "api-gateway", "bound-api-gateway"
#: Kinds of services in the topology. Proxies are represented by their destination services.
_TOPOLOGY_KINDS = frozenset({"", "ingress-gateway", "api-gateway"})

#: Decides whether a source may connect to a destination.
type _Decide = Callable[[str, str], IntentionDecision]


def service_neighbours(store: Store, name: str, kind: str, default_allow: bool) -> Steps[ServiceNeighbours]:
    """
    The upstreams and downstreams of a service, with their instances. There may be thousands, so they are collected in
    steps. The result may have some of the changes that happen meanwhile; the caller takes its index first.

    @param kind: the service's: empty, C{ingress-gateway} or C{api-gateway}.
    @param default_allow: whether connections are allowed if no intention matches.
    @raise InvalidRequest: the API gateway has no config entry.
    """
    tables = store.tables
    own = [] if kind else _mesh_services(tables, name)
    upstreams = dict.fromkeys(_gateway_services(tables, name, kind) if kind else _upstreams(tables, name), _REGISTERED)
    decider = store.intentions.decider(default_allow)

    def decide(source: str, destination: str) -> IntentionDecision:
        return decider(_registered_name(tables, source), _registered_name(tables, destination))

    of_upstream = partial(decide, name)
    protocol = _gateway_protocol(tables, name, kind) if kind else tables.gateways.protocol(name)
    if any(map(reaches_all, own)):
        yield from _add_allowed(upstreams, _possible_upstreams(tables), name, of_upstream)
    downstreams, called_as = yield from _all_callers(store, name, decide)
    return ServiceNeighbours(
        metrics_protocol=protocol,
        transparent_proxy=bool(own) and all(service.proxy.mode == "transparent" for service in own),
        upstreams=(yield from _instances(store.catalog, upstreams)),
        upstream_sources=upstreams,
        upstream_decisions=(yield from _for_each(upstreams, of_upstream)),
        downstreams=(yield from _instances(store.catalog, downstreams)),
        downstream_sources=downstreams,
        downstream_decisions=(yield from _for_each(downstreams, lambda other: decide(other, name))),
        called_as=called_as or None,
    )


def _all_callers(store: Store, name: str, decide: _Decide) -> Steps[tuple[dict[str, str], dict[str, tuple[str, ...]]]]:
    """
    The services whose requests can reach a service, each with the source of the relation. Also return the names that
    they call, but only for those that call another name than the service's own.
    """
    name = _registered_name(store.tables, name)
    direct = yield from _callers(store.tables, name, decide)
    callers, called_as = dict(direct), dict[str, list[str]]()
    for other in services_routing_to(store, name):
        if _leads_to(store, other, name):
            for caller, source in (yield from _callers(store.tables, other, decide)).items():
                callers.setdefault(caller, source)
                called_as.setdefault(caller, [name] if caller in direct else []).append(other)
        yield
    return callers, {caller: tuple(names) for caller, names in called_as.items()}


def _callers(tables: Tables, name: str, decide: _Decide) -> Steps[dict[str, str]]:
    """The services and gateways that call a name, each with the source of the relation."""
    callers = dict.fromkeys((*_downstreams(tables, name), *_gateways_of(tables, name)), _REGISTERED)
    yield from _add_allowed(callers, _possible_downstreams(tables), name, lambda other: decide(other, name))
    return callers


def _leads_to(store: Store, name: str, service: str) -> bool:
    """Whether a service of this cluster is a target of a name's discovery chain."""
    try:
        targets = Chain(name, store.config_entries.get).targets.values()
    except InvalidRequest:
        return False
    return any(target.service == service and not target.peer for target in targets)


def _for_each[R](names: Iterable[str], compute: Callable[[str], R]) -> Steps[dict[str, R]]:
    """The result of a function for each of the names that there are now."""
    results = {}
    for count, name in enumerate([*names], 1):
        results[name] = compute(name)
        if count % _STEP_SERVICES == 0:
            yield
    return results


def _registered_name(tables: Tables, name: str) -> str:
    """The registered spelling of a service's name, which intentions use."""
    keys = tables.services_by_name.keys(name.lower())
    return tables.services.rows[keys[0]].service if keys else name


def _gateway_protocol(tables: Tables, name: str, kind: str) -> str:
    """The common protocol of a gateway's listeners; C{tcp} if they differ, and empty if there is none."""
    entry = tables.config_entries.rows.get((kind, name.lower()))
    if not isinstance(entry, APIGatewayConfigEntry | IngressGatewayConfigEntry):
        return ""
    listeners = entry.listeners or ()
    return "http" if listeners and all(listener.protocol in HTTP_LIKE for listener in listeners) else "tcp"


def _gateway_services(tables: Tables, name: str, kind: str) -> Iterable[str]:
    """Names, in lower case, of a gateway's services."""
    if kind != _API_GATEWAY:
        return [row.service.name.lower() for row in tables.gateways.rows(name)]
    entry = as_kind(tables.config_entries.rows.get((_BOUND, name.lower())), BoundAPIGatewayConfigEntry)
    if entry is None:
        raise InvalidRequest("not an APIGateway")
    return [service.lower() for service in entry.services or ()]


def _gateways_of(tables: Tables, name: str) -> Iterator[str]:
    """Names, in lower case, of the ingress and API gateways for a service."""
    yield from tables.gateways.names("ingress-gateway", name.lower())
    yield from tables.gateways.names(_API_GATEWAY, name.lower())


def service_topology(neighbours: ServiceNeighbours) -> Steps[ServiceTopology]:
    """The topology as a summary."""
    return ServiceTopology(
        protocol=neighbours.metrics_protocol,
        transparent_proxy=neighbours.transparent_proxy,
        upstreams=(
            yield from _summaries(neighbours.upstreams, neighbours.upstream_sources, neighbours.upstream_decisions)
        ),
        downstreams=(
            yield from _summaries(
                neighbours.downstreams,
                neighbours.downstream_sources,
                neighbours.downstream_decisions,
                neighbours.called_as,
            )
        ),
    )


def _mesh_services(tables: Tables, name: str) -> list[NodeService]:
    return [tables.services.rows[key] for key in tables.services_by_mesh_name.keys(name.lower())]


def _upstreams(tables: Tables, name: str) -> Iterator[str]:
    """Names, in lower case, of the upstreams listed by a service's proxies."""
    for service in _mesh_services(tables, name):
        yield from upstream_names(service)


def _downstreams(tables: Tables, name: str) -> Iterator[str]:
    """Names, in lower case, of the services whose proxies list this one as upstream."""
    for key in tables.services_by_upstream.keys(name.lower()):
        reachable = mesh_name(tables.services.rows[key])
        if reachable:
            yield reachable.lower()


def _possible_upstreams(tables: Tables) -> Iterator[str]:
    """Names, in lower case, of all services that can receive connections."""
    yield from tables.names_of_kind("typical")
    for peer, name in tables.virtual_ips.rows:
        if not peer:
            yield name


def _possible_downstreams(tables: Tables) -> Iterator[str]:
    """Names, in lower case, of the services that can connect to any other."""
    return map(str, tables.services_reaching_all.names())


def _add_allowed(
    neighbours: dict[str, str], names: Iterable[str], own: str, decide: Callable[[str], IntentionDecision]
) -> Steps[None]:
    """Add the services that intentions allow, even if only for some requests."""
    others = (name for name in names if name not in neighbours and name not in (own.lower(), SERVERS_SERVICE))
    for name, decision in (yield from _for_each(others, decide)).items():
        if decision.allowed or decision.has_permissions:
            exact = _EXACTLY if decision.has_exact else _BY_ANY
            neighbours[name] = _BY_DEFAULT if decision.default_allow and not decision.has_exact else exact


def _instances(catalog: Catalog, names: Iterable[str]) -> Steps[tuple[CheckServiceNode, ...]]:
    """The instances of services and of their proxies."""
    instances: dict[tuple[str, str], CheckServiceNode] = {}

    def add(name: str) -> None:
        for instance in (*catalog.check_service_nodes(name)[1], *catalog.mesh_instances(name)[1]):
            assert instance.node is not None and instance.service is not None
            instances[instance.node.node, instance.service.id] = instance

    yield from _for_each(names, add)
    return tuple([instances[key] for key in sorted(instances)])


_UNDECIDED = IntentionDecision()


def _summaries(
    instances: Iterable[CheckServiceNode] | None,
    sources: Mapping[str, str] | None,
    decisions: Mapping[str, IntentionDecision] | None,
    called_as: Mapping[str, tuple[str, ...]] | None = None,
) -> Steps[tuple[TopologySummary, ...]]:
    """Summaries of services by name, each with the source of the relation. Names are case-insensitive."""
    source_of = {name.lower(): source for name, source in (sources or {}).items()}
    decision_of = {name.lower(): decision for name, decision in (decisions or {}).items()}
    totals = Summaries()
    yield from totals.add_in_steps(instances or ())
    names = [name for name, one in totals.by_name.items() if one.kind in _TOPOLOGY_KINDS and name.lower() in source_of]

    def summary_of(name: str) -> ServiceSummary:
        decision, source = decision_of.get(name.lower(), _UNDECIDED), source_of[name.lower()]
        called = (called_as or {}).get(name.lower())
        return totals.by_name[name].summary(TopologySummary, intention=decision, source=source, called_as=called)

    return tuple((yield from _for_each(sorted(names), summary_of)).values())  # type: ignore[arg-type]
