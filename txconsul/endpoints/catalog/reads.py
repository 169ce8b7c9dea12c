"""
Catalog and Health: nodes, services and checks.

A filter is applied after the index is taken: the index says which state was read, not what was returned of it.

Source: Consul's documentation of the catalog and health HTTP APIs.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from txconsul.caching.entry import CachedType
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, read, server
from txconsul.door.rtt_sort import check_node, instance_node, node_name, order, service_node
from txconsul.door.server_context import ServerContext
from txconsul.endpoints.acl import filters as acl_filters
from txconsul.endpoints.mesh.central_config import entry_keys, running
from txconsul.errors import PermissionDenied
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.filter import Filter
from txconsul.records.health import ANY, CRITICAL, PASSING, HealthCheck
from txconsul.state.catalog.reads import with_node
from txconsul.state.db import watches
from txconsul.state.db.watches import Key, table
from txconsul.state.store import Store

#: How long agents cache a service's instances after the last request. Consul has these from a stream rather than by
#: polling, and drops them sooner.
VIEW_SECONDS = 20 * 60.0


# Indexes of cached responses. Responses to requests with C{?node-meta} are not cached.


def _nodes_kept(store: Store, request: DCSpecificRequest) -> int:
    return 0 if request.node_meta_filters else store.catalog.nodes_index()


def _services_kept(store: Store, request: DCSpecificRequest) -> int:
    return 0 if request.node_meta_filters else store.catalog.services_index()


def _instances_kept(store: Store, request: ServiceSpecificRequest) -> int:
    if request.node_meta_filters or request.service_address or request.merge_central_config:
        return 0
    name = request.service_name
    return store.catalog.mesh_index(name) if request.connect else store.catalog.instances_index(name)


def _health_kept(store: Store, request: ServiceSpecificRequest) -> int:
    if request.node_meta_filters or request.ingress or request.merge_central_config:
        return 0
    name = request.service_name
    return store.catalog.mesh_index(name) if request.connect else store.catalog.health_index(name)


def _asks_gateways(request: ServiceSpecificRequest) -> bool:
    """Whether ingress gateways are asked for. As in Consul, tags take precedence."""
    return request.ingress and not request.service_tags


def _health_watched(request: ServiceSpecificRequest) -> tuple[Key, ...]:
    name = request.service_name
    if _asks_gateways(request):
        return (table("config-entries"), watches.instances_of_kind("ingress-gateway"), watches.mesh(name))
    return (watches.mesh(name) if request.connect else watches.service(name),)


def _instances_watched(request: ServiceSpecificRequest) -> tuple[Key, ...]:
    if request.service_address and not request.connect:
        return (table("services"), table("nodes"))
    name = request.service_name
    return (watches.mesh_instances(name) if request.connect else watches.instances(name),)


def _services_watched(request: DCSpecificRequest) -> tuple[Key, ...]:
    """Nodes change the response only if the request selects by them."""
    services = (table("services"),)
    return (*services, table("nodes")) if request.options.filter or request.node_meta_filters else services


#: A name that could also be the prefix of a node's ID.
_ID_BEGINNING = re.compile("[0-9a-fA-F-]{2,36}")


def _node_watched(request: NodeSpecificRequest) -> tuple[Key, ...]:
    """The request may name a node by a prefix of its ID, so any node counts."""
    named = (watches.node_services(request.node),)
    return (*named, table("nodes"), table("services")) if _ID_BEGINNING.fullmatch(request.node) else named


def _entry_keys_of_service(store: Store, request: ServiceSpecificRequest) -> Iterable[Key]:
    """The config entries that are merged into the response."""
    if not request.merge_central_config:
        return ()
    catalog, name = store.catalog, request.service_name
    _, instances = catalog.mesh_instances(name) if request.connect else catalog.check_service_nodes(name)
    return entry_keys(store, [instance.service for instance in instances])


def _entry_keys_of_node(store: Store, request: NodeSpecificRequest) -> Iterable[Key]:
    _, placed = store.catalog.node_services(request.node) if request.merge_central_config else (0, None)
    return () if placed is None else entry_keys(store, placed[1].values())


def _state_watched(request: ChecksInStateRequest) -> tuple[Key]:
    return (table("checks") if request.state == ANY else watches.checks_in_state(request.state),)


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
    view_index=_nodes_kept,
    order_keys=order,
    of_peer=True,
    reply=Rows("Nodes", Node),
)
def nodes(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[list[Node]]:
    """All nodes, or those with certain metadata."""
    chosen = long_reads.filter_of(request, Node)
    index, rows = store.catalog.nodes()
    wanted = request.node_meta_filters
    if wanted:
        rows = [node for node in rows if _has_meta(node.meta, wanted)]
    rows = yield from long_reads.permitted(authorizer, rows, acl_filters.node)
    return index, (yield from long_reads.nearest(store, request, chosen, rows, node_name))


def _has_meta(meta: dict[str, str] | None, wanted: dict[str, str]) -> bool:
    return meta is not None and all(meta.get(name) == value for name, value in wanted.items())


@read(
    "Catalog.ListServices",
    DCSpecificRequest,
    _services_watched,
    view_index=_services_kept,
    of_peer=True,
    cached_as=CachedType("catalog-list-services"),
)
def services(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[dict[str, list[str]]]:
    """The names of all services, with the tags of all instances; with a filter, of the instances that it selects."""
    chosen = long_reads.filter_of(request, ServiceNode)
    yield from store.catalog.making_services()
    index, rows = store.catalog.services()
    wanted = request.node_meta_filters
    if wanted:
        index = max(index, store.catalog.nodes_index())
    if chosen is not None or not authorizer.reads_all:
        return index, (yield from _services_that_pass(store, request, authorizer, chosen))
    if wanted:
        rows = _services_of_nodes(store, wanted)
    return index, rows


def _services_that_pass(
    store: Store,
    request: DCSpecificRequest,
    authorizer: Authorizer,
    chosen: Filter | None,
) -> long_reads.Steps[dict[str, list[str]]]:
    """The services with instances that the token may read and the request selects, with the tags of those."""
    instances = yield from long_reads.make(with_node, store.catalog.all_service_rows())
    wanted = request.node_meta_filters
    if wanted:
        instances = [instance for instance in instances if _has_meta(instance.node_meta, wanted)]
    tags: dict[str, dict[str, None]] = {}
    instances = yield from long_reads.permitted(authorizer, instances, acl_filters.service_node)
    for some in long_reads.in_steps((yield from long_reads.choose(chosen, instances))):
        for instance in some:
            tags.setdefault(instance.service_name, {}).update(dict.fromkeys(instance.service_tags or ()))
        yield
    return dict((yield from long_reads.make(lambda name: (name, [*tags[name]]), sorted(tags))))


def _services_of_nodes(store: Store, wanted: dict[str, str]) -> dict[str, list[str]]:
    """The services on nodes with certain metadata, with the tags of those instances."""
    tags: dict[str, set[str]] = {}
    for node in store.catalog.nodes()[1]:
        if _has_meta(node.meta, wanted):
            _, placed = store.catalog.node_services(node.node)
            for service in (placed[1] if placed else {}).values():
                tags.setdefault(service.service, set()).update(service.tags or ())
    return {name: sorted(given) for name, given in tags.items()}


def _on_nodes(store: Store, found: Iterable[HealthCheck], wanted: dict[str, str] | None) -> Iterable[HealthCheck]:
    """The checks of nodes with certain metadata."""
    if not wanted:
        return found
    nodes = {node.node for node in store.catalog.nodes()[1] if _has_meta(node.meta, wanted)}
    return [row for row in found if row.node in nodes]


@read(
    "Catalog.NodeServices",
    NodeSpecificRequest,
    _node_watched,
    watch_state=_entry_keys_of_node,
    of_peer=True,
    cached_as=CachedType("node-services"),
)
def node_services(
    store: Store, request: NodeSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[tuple[Node, dict[str, NodeService]] | None]:
    """C{(node, services)}, or None if there is no such node."""
    chosen = long_reads.filter_of(request, NodeService)
    index, placed = store.catalog.services_on(request.node)
    result = None if placed is None else (placed[0], (yield from long_reads.by_id(placed[1])))
    if result is not None and request.merge_central_config:
        index, services = running(store, index, list(result[1].values()))
        result = (result[0], dict(zip(result[1], services, strict=True)))
    if result is not None and not authorizer.reads_all:
        result = yield from _node_as_seen(result, authorizer)
    if chosen is None or result is None:
        return index, result
    return index, (result[0], (yield from long_reads.choose_values(chosen, result[1])))


def _node_as_seen(
    found: tuple[Node, dict[str, NodeService]], authorizer: Authorizer
) -> long_reads.Steps[tuple[Node, dict[str, NodeService]] | None]:
    """
    A node with the services that the token may read; None if it may not read the node.

    As in Consul, the service's ID is checked here instead of its name, so that the result differs from the rules.
    """
    node, services = found
    if not authorizer.permitted([node], acl_filters.node):
        return None
    shown = yield from long_reads.permitted(
        authorizer, services.items(), lambda authorizer, pair: acl_filters.service_name(authorizer, pair[1].service)
    )
    return node, dict(shown)


@read(
    "Catalog.ServiceNodes",
    ServiceSpecificRequest,
    _instances_watched,
    view_index=_instances_kept,
    order_keys=order,
    counted_as="catalog",
    watch_state=_entry_keys_of_service,
    of_peer=True,
    cached_as=CachedType("catalog-services"),
    reply=Rows("ServiceNodes", ServiceNode),
)
def service_nodes(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ServiceNode]]:
    """The instances of a service, each with its node."""
    chosen = long_reads.filter_of(request, ServiceNode)
    if request.connect and not authorizer.may("read", "service", request.service_name):
        return 0, []
    if request.connect:  # tags do not count: a proxy need not have those of its service
        index, rows = store.catalog.mesh_rows(request.service_name)
        instances = yield from long_reads.make(with_node, rows)
    elif request.service_address:
        index, instances = (
            0,
            store.catalog.with_address(request.service_address),
        )  # there is no index for these, as in Consul
    else:
        index, rows = store.catalog.service_rows(request.service_name, request.service_tags)
        instances = yield from long_reads.make(with_node, rows)
    if request.merge_central_config:
        index, instances = running(store, index, instances)
    wanted = request.node_meta_filters
    if wanted:
        instances = [row for row in instances if _has_meta(row.node_meta, wanted)]
    instances = yield from long_reads.permitted(authorizer, instances, acl_filters.service_node)
    return index, (yield from long_reads.nearest(store, request, chosen, instances, service_node))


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
    chosen = long_reads.filter_of(request, HealthCheck)
    index, checks = store.catalog.node_checks(request.node)
    readable = yield from long_reads.permitted(authorizer, checks, acl_filters.check)
    return index, (yield from long_reads.choose(chosen, readable))


@read(
    "Health.ServiceChecks",
    ServiceSpecificRequest,
    lambda request: (watches.service_checks(request.service_name),),
    of_peer=True,
    reply=Rows("HealthChecks", HealthCheck),
)
def service_checks(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[HealthCheck]]:
    """The checks of a service's instances."""
    chosen = long_reads.filter_of(request, HealthCheck)
    index, checks = store.catalog.service_checks(request.service_name)
    readable = yield from long_reads.permitted(
        authorizer, _on_nodes(store, checks, request.node_meta_filters), acl_filters.check
    )
    return index, (yield from long_reads.nearest(store, request, chosen, readable, check_node))


@read(
    "Health.ChecksInState", ChecksInStateRequest, _state_watched, of_peer=True, reply=Rows("HealthChecks", HealthCheck)
)
def checks_in_state(
    store: Store, request: ChecksInStateRequest, authorizer: Authorizer
) -> long_reads.Rows[list[HealthCheck]]:
    """All checks of one status, or of any."""
    chosen = long_reads.filter_of(request, HealthCheck)
    index, checks = store.catalog.checks_in_state(request.state)
    readable = yield from long_reads.permitted(
        authorizer, _on_nodes(store, checks, request.node_meta_filters), acl_filters.check
    )
    return index, (yield from long_reads.nearest(store, request, chosen, readable, check_node))


@read(
    "Health.ServiceNodes",
    ServiceSpecificRequest,
    _health_watched,
    view_index=_health_kept,
    order_keys=order,
    counted_as="health",
    watch_state=_entry_keys_of_service,
    of_peer=True,
    cached_as=CachedType("health-services", kept_seconds=VIEW_SECONDS),
    reply=Rows("Nodes", CheckServiceNode, True),
)
def health_service_nodes(
    store: Store, request: ServiceSpecificRequest, authorizer: Authorizer
) -> long_reads.Rows[list[CheckServiceNode]]:
    """The instances of a service, each with its node and the checks of both."""
    if (request.connect or request.ingress) and not authorizer.may("read", "service", request.service_name):
        raise PermissionDenied()
    chosen = long_reads.filter_of(request, CheckServiceNode)
    yield from store.catalog.gathering_service(request.service_name, request.connect)
    if request.connect:
        index, instances = store.catalog.mesh_instances(request.service_name)
    elif _asks_gateways(request):
        index, instances = store.catalog.gateway_instances("ingress-gateway", request.service_name)
    else:
        index, instances = store.catalog.check_service_nodes(request.service_name, request.service_tags)
    if request.merge_central_config:
        index, instances = running(store, index, instances)
    if request.node_meta_filters:
        wanted = request.node_meta_filters
        instances = [
            instance for instance in instances if instance.node is not None and _has_meta(instance.node.meta, wanted)
        ]
    instances = yield from long_reads.permitted(authorizer, instances, acl_filters.instance)
    if request.must_be_passing:
        instances = [
            instance for instance in instances if all(check.status == PASSING for check in instance.checks or ())
        ]
    elif request.exclude_critical:
        instances = [
            instance for instance in instances if all(check.status != CRITICAL for check in instance.checks or ())
        ]
    return index, (yield from long_reads.nearest(store, request, chosen, instances, instance_node))
