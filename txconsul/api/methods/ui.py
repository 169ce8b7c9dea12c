"""
What the web UI reads: summaries.

Methods named UI are of this program only: Consul's agents request every instance from a server, and summarize them.

Source: Consul's internal UI endpoints.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.methods.mesh.intentions import readable_intentions
from txconsul.basics.caching.entry import CachedType
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenAuthorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rows, Rule, read, server
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.consul_rpc_bodies import ServiceDumpBody
from txconsul.records.filter import Filter
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.ui import (
    CatalogSummary,
    GatewayConfig,
    InstanceDump,
    NodeInfo,
    ServiceInfo,
    ServiceNeighbours,
    ServiceSummary,
    ServiceTopology,
)
from txconsul.state.catalog.list_rows import LazyRow
from txconsul.state.catalog.service_summaries import STEP_CHECKS, ServiceTotals, Summaries, listing_summary, summarize
from txconsul.state.db.watches import Key, instances_of_kind, peer_key, table
from txconsul.state.db.watches import node as node_key
from txconsul.state.mesh.exported_services import EXPORTED, services_of_peer
from txconsul.state.mesh.topology import service_neighbours, service_topology

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store


_CATALOG_KEYS = (table("nodes"), table("services"), table("checks"))
_CATALOG_AND_ENTRY_KEYS = (*_CATALOG_KEYS, table("config-entries"))


def _catalog_keys(request: object) -> tuple[Key, ...]:
    return _CATALOG_KEYS


def _catalog_and_entry_keys(request: object) -> tuple[Key, ...]:
    return _CATALOG_AND_ENTRY_KEYS


def _topology_keys(request: object) -> tuple[Key, ...]:
    return (*_CATALOG_AND_ENTRY_KEYS, table("service-virtual-ips"))


def _catalog_and_entry_index(store: Store, request: object = None) -> int:
    """The index of the catalog and the config entries. Services get and lose virtual IPs only when these change."""
    return max(store.catalog.everything_index(), store.config_entries.index)


def _peer_stores(store: Store) -> list[Store]:
    """The stores of what was imported from peers, sorted by their names."""
    names = [peering.name.lower() for peering in store.peerings.all()]
    return [store.of_peer(name) for name in names if name in store.tables.imported]


def _imported_keys(store: Store, request: object) -> list[Key]:
    """The watch keys of the peerings and of all that was imported from them."""
    names = [peering.name.lower() for peering in store.peerings.all()]
    return [table("peering"), *[peer_key(name, key) for name in names for key in _CATALOG_KEYS]]


def _imported_index(store: Store) -> int:
    """The index of the peerings and of all that was imported from them."""
    return max([store.peerings.index, *[peer.catalog.everything_index() for peer in _peer_stores(store)]])


def _nodes_index(store: Store) -> int:
    return max(store.catalog.everything_index(), _imported_index(store))


def _services_index(store: Store) -> int:
    return max(_catalog_and_entry_index(store), _imported_index(store))


def _imported[R](
    store: Store, authorizer: Authorizer, rows_of: Callable[[Store, Authorizer], Steps[list[R]]]
) -> Steps[list[R]]:
    """Read the rows of each peer, with the token's permissions for imported services."""
    reader = ALLOW_ALL if authorizer.reads_catalog else authorizer.for_imported()
    rows: list[R] = []
    for peer in _peer_stores(store):
        rows += yield from rows_of(peer, reader)
    if reader.filtered:
        authorizer.filtered = True
    return rows


def _view_index(index: int, request: DCSpecificRequest) -> int:
    """
    Return the index under which a view is cached. Rows are cached one by one anyway; only lists that a filter or a
    token has reduced are cached whole.
    """
    if request.node_meta_filters is not None:
        return 0
    return index if request.options.filter else -index


def node_rows(nodes: Iterable[NodeInfo]) -> list[LazyRow]:
    """Convert nodes, such as those that another server returned, to the rows of the UI's list."""
    # A row is made once. So the nodes are freed with their rows, and not all with the last one.
    return [LazyRow(info.node, {info.node: info}.pop) for info in nodes]


def merge_services(own: list[LazyRow], imported: list[LazyRow]) -> Steps[list[LazyRow]]:
    """Sort the rows of imported services among those of this cluster, by name."""
    return (yield from long_reads.sort_rows(own + imported, attrgetter("name"))) if imported else own


class ServiceRows(Summaries):
    """Adds up instances to the rows of their services."""

    def rows(self, behind: Sequence[GatewayService]) -> Steps[list[LazyRow]]:
        """
        Return one row for each service, sorted by name.

        @param behind: the services behind all gateways.
        """
        by_name = self.by_name
        service_counts = Counter([row.gateway.name.lower() for row in behind])
        running_gateways = service_counts.keys() & map(str.lower, by_name) if behind else ()
        linked_services = {row.service.name.lower() for row in behind if row.gateway.name.lower() in running_gateways}

        def summary(name: str) -> ServiceSummary:
            # A row is made once. So the sums are freed one by one, and not all with the last row.
            return listing_summary(by_name.pop(name), name.lower() in linked_services, service_counts[name.lower()])

        rows = yield from long_reads.map_rows(lambda name: LazyRow(name, summary), sorted(by_name))
        for batch in long_reads.in_steps(rows):
            for row in batch:
                if by_name[row.name].size > STEP_CHECKS:  # rendering makes many rows in one step
                    yield from row.build_in_steps()
                    yield
            yield
        return rows


def _visible_part(authorizer: Authorizer, info: NodeInfo) -> Steps[NodeInfo]:
    """A node with those of its services and checks that the token may read."""
    services = yield from long_reads.filter_readable(authorizer, info.services or (), acl_filters.service)
    checks = yield from long_reads.filter_readable(authorizer, info.checks or (), acl_filters.check)
    yield
    return replace(info, services=tuple(services), checks=tuple(checks))


def _is_wholly_visible(authorizer: Authorizer, info: NodeInfo) -> bool:
    """Return whether the token may read a node with all its services and checks."""
    services, checks = [*(info.services or ())], [*(info.checks or ())]
    return (
        acl_filters.node(authorizer, info)
        and len(acl_filters.service.select(authorizer, services)) == len(services)
        and len(acl_filters.check.select(authorizer, checks)) == len(checks)
    )


def _candidate_instances(
    store: Store, authorizer: Authorizer, row_filter: Filter | None
) -> Steps[list[CheckServiceNode]]:
    """Return all service instances, or only the instances of one service if the filter requires its name."""
    name = None if row_filter is None else row_filter.required.get(("Service", "Service"))
    if name is None:
        return (yield from store.listings.instances())
    catalog = store.catalog
    yield from long_reads.note_unreadable(authorizer, catalog.all_service_rows(), acl_filters.placed_service)
    yield from catalog.prepare_service(name)
    return catalog.check_service_nodes(name)[1]


def _readable_gateway_services(
    store: Store, authorizer: Authorizer, needed: Container[str] | None = None
) -> Steps[list[GatewayService]]:
    """
    Return the services behind gateways that the token may read.

    @param needed: the gateways, in lower case; None for all. Others are left out, unless ACLs may hide their rows.
    """
    gateways = store.tables.gateways
    readable: list[GatewayService] = []
    for name in gateways.all_names():
        if needed is None or name in needed or not authorizer.reads_catalog:
            readable += authorizer.filter_readable(gateways.rows(name), acl_filters.gateway_service)
            yield
    return readable


def _listed_nodes(row_filter: Filter | None, store: Store, authorizer: Authorizer) -> Steps[list[LazyRow]]:
    """Return a row for each node of one catalog that the token may read and that matches the filter."""
    yield from store.listings.nodes.build_in_steps()
    rows = store.listings.nodes.rows()
    if row_filter is not None and (name := row_filter.required.get(("Node",))) is not None:
        all_records = (row.record for row in rows if row.record is not None)
        yield from long_reads.note_unreadable(authorizer, all_records, _is_wholly_visible)
        key = name.lower()
        rows = [row for row in rows if row.name == key]
    if not (authorizer.reads_every("node") and authorizer.reads_every("service")):
        records = [row.record for row in rows if row.record is not None]
        readable = yield from long_reads.filter_readable(authorizer, records, acl_filters.node)
        rows = []
        for info in readable:
            rows += node_rows([(yield from _visible_part(authorizer, info))])
    if row_filter is not None:
        matches = yield from long_reads.apply_filter_to_values(row_filter, {row.name: row.record for row in rows})
        rows = [row for row in rows if row.name in matches]
    return rows


@read(
    "UI.Nodes",
    DCSpecificRequest,
    _catalog_keys,
    view_index=lambda store, request: _view_index(_nodes_index(store), request),
    watch_state=_imported_keys,
    of_peer=True,
)
def nodes(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[list[LazyRow]]:
    """Rows of all nodes, each with its services and checks. Imported nodes are last."""
    rows_of = partial(_listed_nodes, long_reads.filter_of(request, NodeInfo))
    index = _nodes_index(store)  # first: one catalog may change while the next is read
    own = yield from rows_of(store, authorizer)
    imported = yield from _imported(store, authorizer, rows_of)
    return index, own + imported if imported else own


@read("UI.Node", NodeSpecificRequest, lambda request: (node_key(request.node),), of_peer=True)
def node(store: Store, request: NodeSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[NodeInfo | None]:
    """Read one node with its services and checks. The result is None if the node is missing or not readable."""
    index = store.catalog.everything_index()
    info = yield from store.listings.node(request.node)
    if info is not None and not authorizer.reads_catalog:
        info = (
            (yield from _visible_part(authorizer, info))
            if authorizer.filter_readable([info], acl_filters.node)
            else None
        )
    return index, info


def _listed_services(row_filter: Filter | None, store: Store, authorizer: Authorizer) -> Steps[list[LazyRow]]:
    """Return a row for each service of one catalog, from the readable instances that match the filter."""
    if row_filter is None and authorizer.reads_catalog:
        yield from store.listings.services.build_in_steps()
        return store.listings.services.rows()
    instances = yield from _candidate_instances(store, authorizer, row_filter)
    readable = yield from long_reads.filter_readable(authorizer, instances, acl_filters.instance)
    summaries = ServiceRows()
    yield from summaries.add_in_steps((yield from long_reads.apply_filter(row_filter, readable)))
    behind = yield from _readable_gateway_services(store, authorizer, {name.lower() for name in summaries.by_name})
    return (yield from summaries.rows(behind))


@read(
    "UI.Services",
    DCSpecificRequest,
    _catalog_and_entry_keys,
    view_index=lambda store, request: _view_index(_services_index(store), request),
    watch_state=_imported_keys,
    of_peer=True,
)
def services(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[list[LazyRow]]:
    """Rows of all services, also imported ones, each a summary; a filter selects their instances."""
    rows_of = partial(_listed_services, long_reads.filter_of(request, CheckServiceNode))
    index = _services_index(store)  # first: one catalog may change while the next is read
    own = yield from rows_of(store, authorizer)
    imported = yield from _imported(store, authorizer, rows_of)
    return index, (yield from merge_services(own, imported))


def _with_intention_policy(request: ServiceSpecificRequest, server: ServerContext) -> ServiceSpecificRequest:
    """The server that responds decides what holds without an intention."""
    policy = server.agent.intention_policy
    return request if request.intention_policy == policy else replace(request, intention_policy=policy)


def _readable_neighbours(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> Steps[ServiceNeighbours]:
    authorizer.require("read", "service", request.service_name)
    allow = request.intention_policy == "allow" if request.intention_policy else authorizer.default
    neighbours = yield from service_neighbours(store, request.service_name, request.service_kind, allow)
    if authorizer.reads_all:
        return neighbours
    upstreams = yield from long_reads.filter_readable(authorizer, [*(neighbours.upstreams or ())], acl_filters.instance)
    downstreams = yield from long_reads.filter_readable(
        authorizer, [*(neighbours.downstreams or ())], acl_filters.instance
    )
    called_as = {}
    for caller, names in (neighbours.called_as or {}).items():
        called_as[caller] = tuple(authorizer.filter_readable([*names], acl_filters.service_name))
        yield
    return replace(neighbours, upstreams=tuple(upstreams), downstreams=tuple(downstreams), called_as=called_as or None)


def topologies(neighbours: ServiceNeighbours) -> Steps[list[ServiceTopology]]:
    """Summarize a service's upstreams and downstreams in the form of L{topology}."""
    return [(yield from service_topology(neighbours))]


@read(
    "UI.Topology",
    ServiceSpecificRequest,
    _topology_keys,
    view_index=_catalog_and_entry_index,
    redirect=_with_intention_policy,
)
def topology(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ServiceTopology]]:
    """A summary of a service's upstreams and downstreams, in a list, so that it can be cached."""
    index = _catalog_and_entry_index(store)
    readable = yield from _readable_neighbours(store, request, authorizer)
    return index, (yield from topologies(readable))


@read("Internal.ServiceTopology", ServiceSpecificRequest, _topology_keys, redirect=_with_intention_policy)
def neighbours(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[ServiceNeighbours]:
    """Read the upstreams and downstreams of a service in the mesh, with their instances."""
    if not request.service_name:
        raise InvalidRequest("Must provide a service name")
    index = _catalog_and_entry_index(store)
    return index, (yield from _readable_neighbours(store, request, authorizer))


def _is_for_mesh_gateways(request: ServiceDumpBody) -> bool:
    """Return whether this is the request of proxies, which must not depend on the rest of the catalog."""
    return request.use_service_kind and request.service_kind == "mesh-gateway" and request.nodes_only


def _dump_keys(request: ServiceDumpBody) -> tuple[Key, ...]:
    return (instances_of_kind(request.service_kind),) if _is_for_mesh_gateways(request) else _CATALOG_AND_ENTRY_KEYS


_CACHED_DUMP = CachedType("service-dump")


def _dumped_instances(request: ServiceDumpBody, store: Store, authorizer: Authorizer) -> Steps[list[CheckServiceNode]]:
    """Return the readable instances of one catalog that match the request's kind and filter."""
    row_filter = long_reads.filter_of(request, CheckServiceNode)
    if _is_for_mesh_gateways(request):
        instances = store.catalog.instances_of_kind(request.service_kind)
    else:
        instances = yield from _candidate_instances(store, authorizer, None if request.use_service_kind else row_filter)
    if request.use_service_kind:
        instances = [row for row in instances if row.service is not None and row.service.kind == request.service_kind]
    readable = yield from long_reads.filter_readable(authorizer, instances, acl_filters.instance)
    return (yield from long_reads.apply_filter(row_filter, readable))


@read(
    "Internal.ServiceDump",
    ServiceDumpBody,
    _dump_keys,
    watch_state=lambda store, request: () if request.nodes_only else _imported_keys(store, request),
    of_peer=True,
    cached_as=_CACHED_DUMP,
)
def service_dump(store: Store, request: ServiceDumpBody, authorizer: Authorizer) -> long_reads.Rows[InstanceDump]:
    """Read the local and imported instances of all services or of one kind, and the services behind gateways."""
    rows_of, catalog = partial(_dumped_instances, request), store.catalog
    if request.nodes_only or request.peer_name:
        for_gateways = _is_for_mesh_gateways(request)
        index = catalog.kind_index(request.service_kind) if for_gateways else catalog.everything_index()
        return index, InstanceDump(nodes=tuple((yield from rows_of(store, authorizer))))
    index = _services_index(store)
    own = yield from rows_of(store, authorizer)
    imported = yield from _imported(store, authorizer, rows_of)
    linked = yield from _readable_gateway_services(store, authorizer)
    return index, InstanceDump(nodes=tuple(own), imported_nodes=tuple(imported) or None, gateways=tuple(linked) or None)


@read(
    "Internal.GatewayServiceDump",
    ServiceSpecificRequest,
    _catalog_and_entry_keys,
    reply=Rows("Dump", ServiceInfo, True),
)
def gateway_service_dump(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[ServiceInfo]]:
    """Return the instances of the services behind a gateway."""
    if not request.service_name:
        raise InvalidRequest("Must provide gateway name")
    authorizer.require("read", "service", request.service_name)
    catalog = store.catalog
    index, gateway_services = catalog.gateway_services(request.service_name)
    rows = []
    for gateway_service in gateway_services:
        instances = catalog.check_service_nodes(gateway_service.service.name)[1]
        rows += [
            ServiceInfo(
                checks=instance.checks, gateway_service=gateway_service, node=instance.node, service=instance.service
            )
            for instance in instances
        ]
        if not instances:
            rows.append(ServiceInfo(gateway_service=gateway_service))
    return max(index, catalog.everything_index()), authorizer.filter_readable(rows, acl_filters.behind_gateway)


def behind_gateway(infos: Iterable[ServiceInfo], datacenter: str, domains: Sequence[str]) -> list[ServiceSummary]:
    """
    Summarize the services behind a gateway, with the addresses by which clients reach them through it.

    @param domains: the DNS domains in which a service without hosts of its own gets a name.
    """
    infos = list(infos)
    # An instance has a row for each listener.
    instances = {(info.node.node, info.service.id): info for info in infos if info.node and info.service}
    totals_by_name = summarize(
        CheckServiceNode(node=info.node, service=info.service, checks=info.checks) for info in instances.values()
    )
    addresses: dict[str, dict[str, None]] = {}
    for link in (info.gateway_service for info in infos):
        if link is not None:
            name = link.service.name
            hosts = link.hosts or [f"{name}.ingress.{datacenter}.{domain}" for domain in domains]
            endpoints = [f"{host.rstrip('.')}:{link.port}" for host in hosts] if link.port else []
            addresses.setdefault(name, {}).update(dict.fromkeys(endpoints))
    return [
        totals_by_name.get(name, ServiceTotals(name)).summary(
            gateway_config=GatewayConfig(addresses=tuple(endpoints) or None)
        )
        for name, endpoints in sorted(addresses.items())
    ]


@read("Internal.GatewayIntentions", ServiceSpecificRequest, _catalog_and_entry_keys)
def gateway_intentions(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[Intention]]:
    """Read the intentions for connections to the services behind a gateway."""
    authorizer.require("read", "service", request.service_name)
    names = dict.fromkeys([row.service.name for row in store.tables.gateways.rows(request.service_name)])
    index, intentions = _catalog_and_entry_index(store), dict[tuple[str, str], Intention]()
    for name in names:  # wildcard intentions are found for each service
        readable = readable_intentions(store.intentions.for_destination(name), authorizer)
        intentions |= {(str(intention), intention.id): intention for intention in readable}
        yield
    return index, [*intentions.values()]


@read("Internal.ExportedServicesForPeer", DCSpecificRequest, lambda request: (table("peering"), *EXPORTED))
def exported_services(
    store: Store, request: DCSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[ServiceName]]:
    """Return the names of the services that are exported to a peer."""
    if not request.peer_name:
        raise InvalidRequest("must provide PeerName")
    if store.peerings.by_name(request.peer_name) is None:
        return store.peerings.index, []
    names = [ServiceName(name=name) for name in services_of_peer(store, request.peer_name)]
    index = max(store.peerings.index, store.config_entries.index, store.catalog.services_index())
    return index, authorizer.filter_readable(
        names, lambda authorizer, service: authorizer.may("read", "service", service.name)
    )


@server("Internal.CatalogOverview", DCSpecificRequest, Rule.READ, reply=CatalogSummary)
def catalog_overview(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> CatalogSummary:
    """The health of the whole catalog in a few numbers, at most five minutes old."""
    authorizer.require("read", "operator")
    return server.overview.summary(server.store.tables, server.clock.seconds())


@server("UI.MayReadMetrics", DCSpecificRequest, Rule.AGENT)
def may_read_metrics(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> None:
    """Refuse a token that may not read every node and service, because metrics show all of them."""
    for resource in ("node", "service"):
        if isinstance(authorizer, TokenAuthorizer) and not authorizer.decision.may_every("read", resource):
            raise authorizer.refusal("read", resource, "")


@server("UI.Versions", DCSpecificRequest, Rule.AGENT, checks_token=False)
def versions(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> dict[str, str]:
    """The version of Consul at each address, from the gossip pool."""
    members = [*(server.introspection.members(True) or ()), *(server.introspection.members() or ())]
    return {
        member["Addr"]: member["Tags"]["build"].partition(":")[0] for member in members if member["Tags"].get("build")
    }
