"""
Catalog and Health: nodes, services and checks.

A filter is applied after the index is taken: the index says which state was read, not what was returned of it.

Source: Consul's documentation of the catalog and health HTTP APIs.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import TYPE_CHECKING

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.methods.mesh.central_config import entry_keys, with_central_config
from txconsul.api.methods.mesh.gateways import gateway_keys
from txconsul.basics.caching.entry import CachedType
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, read, server
from txconsul.door.rtt_sort import instance_node, node_name, order
from txconsul.errors import PermissionDenied
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode, with_node
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.filter import Filter
from txconsul.records.health import ANY, CRITICAL, PASSING, HealthCheck
from txconsul.state.db import watches
from txconsul.state.db.uuid_keys import digits_of_id
from txconsul.state.db.watches import Key, table
from txconsul.state.schema import service_tags
from txconsul.state.schema.gateway_kinds import API, INGRESS, ROUTE_KINDS

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.catalog.reads import Placed
    from txconsul.state.store import Store

#: How long agents cache a service's instances after the last request. Consul has these from a stream rather than by
#: polling, and drops them sooner.
VIEW_SECONDS = 20 * 60.0


# Indexes of cached responses. Responses to requests with C{?node-meta} are not cached: a map, even an
# empty one, cannot be part of a key.


def _nodes_view_index(store: Store, request: DCSpecificRequest) -> int:
    return 0 if request.node_meta_filters is not None else store.catalog.nodes_index()


def _services_view_index(store: Store, request: DCSpecificRequest) -> int:
    return 0 if request.node_meta_filters is not None else _services_index(store, request)


def _instances_view_index(store: Store, request: ServiceSpecificRequest) -> int:
    if request.node_meta_filters is not None or request.service_address or request.merge_central_config:
        return 0
    name = request.service_name
    return store.catalog.mesh_index(name) if request.connect else store.catalog.instances_index(name)


def _health_view_index(store: Store, request: ServiceSpecificRequest) -> int:
    if request.node_meta_filters is not None or request.ingress or request.merge_central_config:
        return 0
    name = request.service_name
    return store.catalog.mesh_index(name) if request.connect else store.catalog.health_index(name)


def _checks_view_index(store: Store, request: DCSpecificRequest) -> int:
    return 0 if request.node_meta_filters is not None else store.catalog.checks_index()


def _services_index(store: Store, request: DCSpecificRequest) -> int:
    """The index of the list of services. Nodes count only if the request can select by them."""
    by_nodes = request.options.filter or request.node_meta_filters
    return store.catalog.placed_services_index() if by_nodes else store.catalog.services_index()


def _is_for_ingress(request: ServiceSpecificRequest) -> bool:
    """Whether the request is for the ingress or API gateways of a service. As in Consul, the others take precedence."""
    return request.ingress and not (request.service_tags or request.connect)


def _gateway_kind(request: ServiceSpecificRequest) -> str:
    return API if request.service_kind == API else INGRESS


def _health_watch_keys(request: ServiceSpecificRequest) -> tuple[Key, ...]:
    name = request.service_name
    if _is_for_ingress(request):
        return (watches.config_entries(ROUTE_KINDS[_gateway_kind(request)]), watches.mesh(name))
    return (watches.mesh(name) if request.connect else watches.service(name),)


def _instances_watch_keys(request: ServiceSpecificRequest) -> tuple[Key, ...]:
    if request.service_address and not request.connect:
        return (table("services"), table("nodes"))
    name = request.service_name
    return (watches.mesh_instances(name) if request.connect else watches.instances(name),)


def _node_watch_keys(request: NodeSpecificRequest) -> tuple[Key, ...]:
    """The watch keys of a node's services. If the name could be the prefix of an ID, all nodes count."""
    named = (watches.node_services(request.node),)
    return (*named, table("nodes"), table("services")) if digits_of_id(request.node) else named


def _entry_keys_of_service(store: Store, request: ServiceSpecificRequest) -> Iterable[Key]:
    """The config entries that are merged into the response."""
    if not request.merge_central_config:
        return ()
    return entry_keys(store, [service for _, service in _placed_instances(store, request)[1]])


def _health_state_keys(store: Store, request: ServiceSpecificRequest) -> Iterable[Key]:
    """The ingress gateways of the service, and the config entries that are merged into the response."""
    keys = gateway_keys(store, _gateway_kind(request), request.service_name) if _is_for_ingress(request) else []
    if request.merge_central_config:
        keys += entry_keys(store, [instance.service for instance in _health_instances(store, request)[1]])
    return keys


def _entry_keys_of_node(store: Store, request: NodeSpecificRequest) -> Iterable[Key]:
    _, node_and_services = store.catalog.node_services(request.node) if request.merge_central_config else (0, None)
    return () if node_and_services is None else entry_keys(store, node_and_services[1].values())


def _checks_watch_keys(request: DCSpecificRequest, checks: Key) -> tuple[Key, ...]:
    return (checks, table("nodes")) if request.node_meta_filters else (checks,)


def _status_watch_keys(request: ChecksInStateRequest) -> tuple[Key, ...]:
    checks = table("checks") if request.state == ANY else watches.checks_in_state(request.state)
    return _checks_watch_keys(request, checks)


@server(
    "Catalog.ListDatacenters",
    DCSpecificRequest,
    checks_token=False,
    cached_as=CachedType("catalog-datacenters", refreshes=False, blocks=False, by_token=False),
)
def datacenters(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> list[str]:
    """The names of all known datacenters, the nearest first."""
    return [server.status.datacenter, *server.other_datacenters()]


@read(
    "Catalog.ListNodes",
    DCSpecificRequest,
    lambda request: (table("nodes"),),
    view_index=_nodes_view_index,
    order_keys=order,
    of_peer=True,
    reply=Rows("Nodes", Node),
    fails_unchecked=True,
)
def nodes(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[list[Node]]:
    """All nodes, or those with certain metadata."""
    row_filter = long_reads.filter_of(request, Node)
    index = store.catalog.nodes_index()
    if request.node_meta_filters:
        rows = store.catalog.nodes_with_meta(request.node_meta_filters)
    elif (candidates := _candidate_nodes(store, row_filter, "Meta")) is not None:
        rows = candidates
        if not authorizer.reads_every("node"):
            yield from long_reads.note_unreadable(authorizer, store.catalog.node_rows(), acl_filters.node)
    else:
        rows = store.catalog.nodes()[1]
    rows = yield from long_reads.filter_readable(authorizer, rows, acl_filters.node)
    return index, (yield from long_reads.filter_and_sort(store, request, row_filter, rows, node_name))


def _candidate_nodes(store: Store, row_filter: Filter | None, meta_field: str) -> list[Node] | None:
    """
    The only nodes whose rows a filter can select, by their name or their metadata; None if it can select any.

    @param meta_field: the selector of the node's metadata in these rows.
    """
    required = {} if row_filter is None else row_filter.required
    if (name := required.get(("Node",))) is not None:
        _, node = store.catalog.node(name)
        return [] if node is None else [node]
    meta = {selector[1]: value for selector, value in required.items() if selector[0] == meta_field}
    return store.catalog.nodes_with_meta(meta) if meta else None


def _has_meta(meta: dict[str, str] | None, node_meta: dict[str, str]) -> bool:
    return meta is not None and node_meta.items() <= meta.items()


@read(
    "Catalog.ListServices",
    DCSpecificRequest,
    lambda request: (table("services"), table("nodes")),  # a token may see only the services of some nodes
    view_index=_services_view_index,
    of_peer=True,
    cached_as=CachedType("catalog-list-services"),
    fails_unchecked=True,
)
def services(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[dict[str, list[str]]]:
    """The names of all services, with the tags of all instances; with a filter, of the instances that it selects."""
    row_filter = long_reads.filter_of(request, ServiceNode)
    index, node_meta = _services_index(store, request), request.node_meta_filters
    reads_nodes = authorizer.reads_every("node")
    if row_filter is not None or (node_meta and not reads_nodes):
        return index, (yield from _filter_services(store, request, authorizer, row_filter))
    if node_meta:
        rows = _services_of_nodes(store, node_meta)
    else:
        yield from store.catalog.prepare_services()
        index, rows = store.catalog.services()
        if not reads_nodes:
            yield from _leave_out_hidden_nodes(store, authorizer, rows)
    if not authorizer.reads_every("service"):
        for names in long_reads.in_steps([*rows]):
            for name in authorizer.unreadable("service", {*names}):
                authorizer.filtered = True
                del rows[name]
            yield
    return index, rows


def _leave_out_hidden_nodes(store: Store, authorizer: Authorizer, rows: dict[str, list[str]]) -> Steps[None]:
    """
    Remove from the list of services the names and tags that exist only on nodes which the token may not read.

    Watches repeat this read after each change of the catalog. So the tags are collected again only for the services
    that have an instance on such a node, and whose instances have different tags.

    @param rows: the list of all services. It must be from this step, so that it matches the nodes and instances.
    """
    all_nodes, instances = store.catalog.node_rows(), store.catalog.nodes_and_tags()
    hidden_nodes: set[str] = set()
    for batch in long_reads.in_steps(all_nodes):
        hidden_nodes.update(map(str.lower, authorizer.unreadable("node", {node.node for node in batch})))
        yield
    examined, is_filtered = 0, False
    for name, (nodes, differing_tags) in instances.items():
        is_row_complete = not differing_tags and nodes[0] not in hidden_nodes
        if not (is_row_complete and is_filtered) and not hidden_nodes.isdisjoint(nodes):
            authorizer.filtered = is_filtered = True
            if hidden_nodes.issuperset(nodes):
                del rows[name]
            elif differing_tags:
                readable = [differing_tags[at] for at, node in enumerate(nodes) if node not in hidden_nodes]
                rows[name] = [*dict.fromkeys(chain.from_iterable(dict.fromkeys(readable)))]
        examined += len(nodes)
        if examined >= service_tags.STEP_ROWS:
            examined = 0
            yield


def _filter_services(
    store: Store, request: DCSpecificRequest, authorizer: Authorizer, row_filter: Filter | None
) -> Steps[dict[str, list[str]]]:
    """Return the tags by service name, of the instances that the token may read and the request selects."""
    catalog = store.catalog
    if request.node_meta_filters:
        rows = catalog.rows_on_nodes(catalog.nodes_with_meta(request.node_meta_filters))
    elif (candidates := _candidate_instances(store, row_filter)) is not None:
        rows = candidates
        yield from long_reads.note_unreadable(authorizer, catalog.all_service_rows(), acl_filters.placed_service)
    else:
        rows = catalog.all_service_rows()
    readable = yield from long_reads.filter_readable(authorizer, rows, acl_filters.placed_service)
    instances = yield from long_reads.map_rows(with_node, readable)
    tags: dict[str, dict[str, None]] = {}
    for batch in long_reads.in_steps((yield from long_reads.apply_filter(row_filter, instances))):
        for instance in batch:
            tags.setdefault(instance.service_name, {}).update(dict.fromkeys(instance.service_tags or ()))
        yield
    return dict((yield from long_reads.map_rows(lambda name: (name, [*tags[name]]), sorted(tags))))


def _candidate_instances(store: Store, row_filter: Filter | None) -> Iterable[Placed] | None:
    """The only instances that a filter can select, by their service or their node; None if it can select any."""
    if row_filter is not None and (name := row_filter.required.get(("ServiceName",))) is not None:
        return store.catalog.service_rows(name)[1]
    nodes = _candidate_nodes(store, row_filter, "NodeMeta")
    return None if nodes is None else store.catalog.rows_on_nodes(nodes)


def _services_of_nodes(store: Store, node_meta: dict[str, str]) -> dict[str, list[str]]:
    """The services on nodes with certain metadata, with the tags of those instances."""
    tags: dict[str, set[str]] = {}
    for _, service in store.catalog.rows_on_nodes(store.catalog.nodes_with_meta(node_meta)):
        tags.setdefault(service.service, set()).update(service.tags or ())
    return {name: sorted(tags[name]) for name in sorted(tags)}


def _checks_on_nodes(
    store: Store, index: int, checks: Iterable[HealthCheck], node_meta: dict[str, str] | None
) -> tuple[int, Iterable[HealthCheck]]:
    """The checks of nodes with certain metadata, and their index."""
    if not node_meta:
        return index, checks
    rows, nodes = [*checks], store.tables.nodes.rows
    names = {name for name in {row.node for row in rows} if _has_meta(nodes[name.lower()].meta, node_meta)}
    return max(index, store.catalog.nodes_index()), [row for row in rows if row.node in names]


@read(
    "Catalog.NodeServices",
    NodeSpecificRequest,
    _node_watch_keys,
    watch_state=_entry_keys_of_node,
    of_peer=True,
    cached_as=CachedType("node-services"),
)
def node_services(
    store: Store, request: NodeSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[tuple[Node, dict[str, NodeService]] | None]:
    """A node and its services by ID; None if there is no such node."""
    return _node_with_services(store, request, authorizer)


def _node_with_services(
    store: Store, request: NodeSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[tuple[Node, dict[str, NodeService]] | None]:
    row_filter = long_reads.filter_of(request, NodeService)
    index, node_and_services = store.catalog.services_on(request.node)
    if node_and_services is None:
        return index, None
    services: Iterable[NodeService]
    node, services = node_and_services
    if request.merge_central_config:
        index, services = yield from with_central_config(store, index, services)
    if not authorizer.reads_catalog:
        if not authorizer.filter_readable([node], acl_filters.node):
            return index, None
        services = yield from long_reads.filter_readable(authorizer, services, acl_filters.service)
    if row_filter is not None:
        services = yield from long_reads.apply_filter(row_filter, services)
    return index, (node, (yield from long_reads.by_id(services)))


@read("Catalog.NodeServiceList", NodeSpecificRequest, _node_watch_keys, watch_state=_entry_keys_of_node, of_peer=True)
def node_service_list(
    store: Store, request: NodeSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[tuple[Node, dict[str, NodeService]] | None]:
    """
    The same as L{node_services}. At Consul's servers they differ: only this one applies ACL rules to the names of
    services rather than their IDs, and merges config entries.
    """
    return _node_with_services(store, request, authorizer)


@read(
    "Catalog.ServiceNodes",
    ServiceSpecificRequest,
    _instances_watch_keys,
    view_index=_instances_view_index,
    order_keys=order,
    counted_as="catalog",
    watch_state=_entry_keys_of_service,
    of_peer=True,
    cached_as=CachedType("catalog-services"),
    reply=Rows("ServiceNodes", ServiceNode),
    fails_unchecked=True,
)
def service_nodes(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ServiceNode]]:
    """The instances of a service, each with its node."""
    row_filter = long_reads.filter_of(request, ServiceNode)
    if request.connect and not authorizer.may("read", "service", request.service_name):
        return 0, []
    index, rows = _placed_instances(store, request)
    if request.merge_central_config:
        index, instances = yield from with_central_config(store, index, map(with_node, rows))
    else:
        instances = yield from long_reads.map_rows(with_node, rows)
    node_meta = request.node_meta_filters
    if node_meta:
        instances = [row for row in instances if _has_meta(row.node_meta, node_meta)]
    if not authorizer.reads_catalog:
        instances = yield from long_reads.filter_readable(authorizer, instances, acl_filters.service_node)
    return index, (yield from long_reads.filter_and_sort(store, request, row_filter, instances, node_name))


def _placed_instances(store: Store, request: ServiceSpecificRequest) -> tuple[int, Iterable[Placed]]:
    """The instances that a request names, each after its node."""
    if request.connect:  # tags do not count: a proxy need not have those of its service
        return store.catalog.mesh_rows(request.service_name)
    if request.service_address:
        return store.catalog.address_rows(request.service_address)
    return store.catalog.service_rows(request.service_name, request.service_tags)


@read(
    "Health.NodeChecks",
    NodeSpecificRequest,
    lambda request: (watches.node_checks(request.node),),
    of_peer=True,
    reply=Rows("HealthChecks", HealthCheck),
)
def node_checks(
    store: Store, request: NodeSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[HealthCheck]]:
    """The checks of a node and of its services."""
    row_filter = long_reads.filter_of(request, HealthCheck)
    index, checks = store.catalog.node_checks(request.node)
    readable = yield from long_reads.filter_readable(authorizer, checks, acl_filters.check)
    return index, (yield from long_reads.apply_filter(row_filter, readable))


@read(
    "Health.ServiceChecks",
    ServiceSpecificRequest,
    lambda request: _checks_watch_keys(request, watches.service_checks(request.service_name)),
    view_index=_checks_view_index,
    order_keys=order,
    of_peer=True,
    reply=Rows("HealthChecks", HealthCheck),
)
def service_checks(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[HealthCheck]]:
    """The checks of a service's instances."""
    row_filter = long_reads.filter_of(request, HealthCheck)
    index, checks = store.catalog.service_checks(request.service_name)
    index, on_nodes = _checks_on_nodes(store, index, checks, request.node_meta_filters)
    readable = yield from long_reads.filter_readable(authorizer, on_nodes, acl_filters.check)
    return index, (yield from long_reads.filter_and_sort(store, request, row_filter, readable, node_name))


@read(
    "Health.ChecksInState",
    ChecksInStateRequest,
    _status_watch_keys,
    view_index=_checks_view_index,
    order_keys=order,
    of_peer=True,
    reply=Rows("HealthChecks", HealthCheck),
)
def checks_in_state(
    store: Store, request: ChecksInStateRequest, authorizer: Authorizer
) -> long_reads.Rows[list[HealthCheck]]:
    """All checks of one status, or of any."""
    row_filter = long_reads.filter_of(request, HealthCheck)
    index, checks = store.catalog.checks_in_state(request.state)
    index, on_nodes = _checks_on_nodes(store, index, checks, request.node_meta_filters)
    readable = yield from long_reads.filter_readable(authorizer, on_nodes, acl_filters.check)
    return index, (yield from long_reads.filter_and_sort(store, request, row_filter, readable, node_name))


@read(
    "Health.ServiceNodes",
    ServiceSpecificRequest,
    _health_watch_keys,
    view_index=_health_view_index,
    order_keys=order,
    counted_as="health",
    watch_state=_health_state_keys,
    of_peer=True,
    cached_as=CachedType("health-services", retention_seconds=VIEW_SECONDS),
    reply=Rows("Nodes", CheckServiceNode, True),
    fails_unchecked=True,
)
def health_service_nodes(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[CheckServiceNode]]:
    """The instances of a service, each with its node and the checks of both."""
    if (request.connect or request.ingress) and not authorizer.may("read", "service", request.service_name):
        raise PermissionDenied()
    row_filter = long_reads.filter_of(request, CheckServiceNode)
    if not _is_for_ingress(request):
        yield from store.catalog.prepare_service(request.service_name, request.connect)
    index, instances = _health_instances(store, request)
    if request.merge_central_config:
        index, instances = yield from with_central_config(store, index, instances)
    if node_meta := request.node_meta_filters:
        instances = [row for row in instances if row.node is not None and _has_meta(row.node.meta, node_meta)]
    if not authorizer.reads_catalog:
        instances = yield from long_reads.filter_readable(authorizer, instances, acl_filters.instance)
    if request.must_be_passing:
        instances = [*filter(is_passing, instances)]
    elif request.exclude_critical:
        instances = [row for row in instances if all(check.status != CRITICAL for check in row.checks or ())]
    return index, (yield from long_reads.filter_and_sort(store, request, row_filter, instances, instance_node))


def _health_instances(store: Store, request: ServiceSpecificRequest) -> tuple[int, list[CheckServiceNode]]:
    """The instances that a request names, with their nodes and checks."""
    if request.connect:
        return store.catalog.mesh_instances(request.service_name)
    if _is_for_ingress(request):
        return store.catalog.gateway_instances(_gateway_kind(request), request.service_name)
    return store.catalog.check_service_nodes(request.service_name, request.service_tags)


def is_passing(instance: CheckServiceNode) -> bool:
    """Return whether all checks of an instance and its node pass."""
    for check in instance.checks or ():  # noqa: SIM110 all() takes four times as long
        if check.status != PASSING:
            return False
    return True
