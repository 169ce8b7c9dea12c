"""
Reads the catalog. Results are sorted by name, each with its index.

Source: Consul's documentation of the catalog and health HTTP APIs and of blocking queries.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from txconsul.language.ip_addresses import canonical_address
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode, with_node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import ANY, HealthCheck
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.state.catalog.instance_cache import InstanceCache
from txconsul.state.catalog.registrations import (
    MESH_EXTINCTION,
    NODE_EXTINCTION,
    SERVICE_EXTINCTION,
    kind_indexes,
    mesh_index,
    node_index,
    service_index,
)
from txconsul.state.db.sorted_rows import Range
from txconsul.state.db.uuid_keys import digits_of_id
from txconsul.state.schema.gateway_kinds import ROUTE_KINDS
from txconsul.state.schema.names import PEER
from txconsul.state.schema.service_tags import NodesAndTags
from txconsul.state.schema.tables import Pair, Tables

#: A service instance, after its node.
Placed = tuple[Node, NodeService]

#: The number of instances that are looked up at once.
FEW_ROWS = 500
#: This many instances are sorted and built in one step.
_FEW_INSTANCES = 10
#: The names of the tables' indexes.
_NODES, _SERVICES, _CHECKS = PEER + "nodes", PEER + "services", PEER + "checks"


class Catalog:
    """Reads the catalog. Indexes are never 0."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._instances = InstanceCache(tables)
        self._index = partial(tables.index, least=1)

    def everything_index(self) -> int:
        """The index of a response about the whole catalog."""
        return self._index(_CHECKS, _SERVICES, _NODES)

    # ---- nodes ----

    def nodes_index(self) -> int:
        """The index of a response about all nodes."""
        return self._index(_NODES)

    def nodes(self) -> tuple[int, list[Node]]:
        """@return: C{(index, nodes)}: all nodes."""
        return self.nodes_index(), [*self.node_rows()]

    def node_rows(self) -> Range[Node]:
        """All nodes. They are read lazily, but show the present state."""
        return self._tables.nodes_in_order.all()

    def nodes_with_meta(self, meta: Mapping[str, str]) -> list[Node]:
        """The nodes that have all of this metadata, which must not be empty."""
        by_meta, rows, required = self._tables.nodes_by_meta, self._tables.nodes.rows, meta.items()
        candidates = [rows[key] for key in by_meta.keys(min(required, key=by_meta.count))]
        return candidates if len(meta) == 1 else [node for node in candidates if required <= (node.meta or {}).items()]

    def node(self, name: str) -> tuple[int, Node | None]:
        """@return: C{(index, node)}."""
        return self._index(_NODES), self._tables.nodes.rows.get(name.lower())

    def node_with_address(self, address: str) -> str:
        """The name of the first node with this address; empty if there is none."""
        tables = self._tables
        keys = tables.nodes_by_address.keys(canonical_address(address))
        return tables.nodes.rows[keys[0]].node if keys else ""

    def node_services(self, name_or_id: str) -> tuple[int, tuple[Node, dict[str, NodeService]] | None]:
        """A node, and its services by their ids."""
        index, node_services = self.services_on(name_or_id)
        return index, node_services and (node_services[0], {service.id: service for service in node_services[1]})

    def services_on(self, name_or_id: str) -> tuple[int, tuple[Node, Range[NodeService]] | None]:
        """
        A node and its services.

        @param name_or_id: a name, or a unique prefix of an id.
        @return: C{(index, (node, services))}, or C{(index, None)} if there is no such node.
        """
        tables = self._tables
        node = tables.nodes.rows.get(name_or_id.lower())
        index = self._index(node_index(name_or_id))
        if node is None:
            id_prefix = digits_of_id(name_or_id)
            nodes = tables.nodes.rows.values() if id_prefix else ()
            matching = [node for node in nodes if node.id.lower().replace("-", "").startswith(id_prefix)]
            if len(matching) != 1:
                return self._index(_NODES if matching else NODE_EXTINCTION), None
            node = matching[0]
            index = self._index(node_index(node.node), NODE_EXTINCTION)  # the prefix may have been ambiguous before
        return index, (node, tables.services_in_order.of_node(node.node.lower()))

    # ---- services ----

    def services_index(self) -> int:
        """The index of a response about all services."""
        return self._index(_SERVICES)

    def placed_services_index(self) -> int:
        """The index of a response about all services and their nodes."""
        return self._index(_SERVICES, _NODES)

    def prepare_services(self) -> Iterator[None]:
        """Compute the list of all services and their tags in small steps, so that L{services} returns at once."""
        return self._tables.service_tags.build_in_steps()

    def services(self) -> tuple[int, dict[str, list[str]]]:
        """@return: C{(index, {name: tags})}: all services with all tags of their instances."""
        return self.services_index(), self._tables.service_tags.all()

    def nodes_and_tags(self) -> dict[str, NodesAndTags]:
        """Return the nodes and the tags of the instances of each service in L{services}."""
        return self._tables.service_tags.nodes_and_tags()

    def kind_index(self, kind: str) -> int:
        """Return the index of L{instances_of_kind}. An instance that changes its kind raises only indexes of names."""
        tables = self._tables
        names = (tables.services.rows[key].service for key in tables.services_by_kind.keys(kind))
        return tables.index(*kind_indexes(kind), f"kind_service_names.{kind}", *map(service_index, names))

    def instances_of_kind(self, kind: str) -> list[CheckServiceNode]:
        """All gateways of a kind, with their nodes and checks."""
        return self._instances.all(self._tables.services_by_kind.keys(kind))

    def typical_names(self) -> list[str]:
        """The names of all services except proxies and gateways."""
        by_kind = self._tables.services_by_kind_and_name
        rows = self._tables.services.rows
        return [rows[by_kind.keys(("typical", name))[0]].service for name in self._tables.names_of_kind("typical")]

    def service(self, node: str, id: str) -> NodeService | None:
        """One service of a node, or None."""
        return self._tables.services.rows.get((node.lower(), id.lower()))

    def instances_index(self, name: str) -> int:
        """The index of a response about the instances of a service."""
        return self._service_index(name, _SERVICES, _NODES)

    def service_nodes(self, name: str, tags: Iterable[str] | None = None) -> tuple[int, list[ServiceNode]]:
        """
        The instances of a service, each with its node.

        @param tags: an instance must have all of them, case-insensitively.
        @return: C{(index, instances)}, sorted by node name.
        """
        index, rows = self.service_rows(name, tags)
        return index, [with_node(row) for row in rows]

    def service_rows(self, name: str, tags: Iterable[str] | None = None) -> tuple[int, Iterable[Placed]]:
        """A service's instances, as rows for L{with_node}. Long results are read lazily, but show the present state."""
        instances = self._with_nodes(self._tables.services_in_order.of_name(name.lower()))
        required_tags = {tag.lower() for tag in tags or ()}
        if required_tags:
            instances = (row for row in instances if _has_tags(row[1], required_tags))
        return self.instances_index(name), instances

    def all_service_rows(self) -> Iterable[Placed]:
        """The instances of all services, as rows for L{with_node}."""
        return self._with_nodes(self._tables.services_in_order.all())

    def rows_on_nodes(self, nodes: list[Node]) -> Iterable[Placed]:
        """The instances on these nodes, as rows for L{with_node}. They are read lazily, but show the present state."""
        if len(nodes) <= FEW_ROWS:
            ranges = [(node, self._tables.services_in_order.of_node(node.node.lower())) for node in nodes]
            return ((node, service) for node, services in ranges for service in services)
        names = {node.node for node in nodes}
        return (row for row in self.all_service_rows() if row[0].node in names)

    def _with_nodes(self, services: Range[tuple[Pair, NodeService]]) -> Iterable[Placed]:
        nodes = self._tables.nodes.rows
        if len(services) <= FEW_ROWS:
            return [(nodes[key[0]], service) for key, service in services]
        nodes = nodes.copy()
        return ((nodes[key[0]], service) for key, service in services)

    def address_rows(self, address: str) -> tuple[int, Iterable[Placed]]:
        """The instances with this address, compared as text, as rows for L{with_node}."""
        nodes, services = self._tables.nodes.rows, self._tables.services.rows
        keys = self._tables.services_by_address.keys(address)
        return self.placed_services_index(), [(nodes[key[0]], services[key]) for key in keys]

    def health_index(self, name: str) -> int:
        """The index of a response about the instances of a service and their checks."""
        return self._service_index(name, _CHECKS, _SERVICES, _NODES)

    def check_service_nodes(self, name: str, tags: Iterable[str] | None = None) -> tuple[int, list[CheckServiceNode]]:
        """
        The instances of a service, each with its node and the checks of both.

        @param tags: an instance must have all of them, case-insensitively.
        @return: C{(index, instances)}, sorted by node name.
        """
        tables, name = self._tables, name.lower()
        if not tags and tables.services_by_name.count(name) <= _FEW_INSTANCES:
            keys = tables.services_by_name.keys(name)
        else:
            services = tables.services_in_order.of_name(name)
            required_tags = {tag.lower() for tag in tags or ()}
            keys = [key for key, service in services if not required_tags or _has_tags(service, required_tags)]
        return self.health_index(name), self._instances.all(keys)

    def instance(self, key: Pair) -> CheckServiceNode:
        """One existing instance, with its node and the checks of both."""
        return self._instances[key]

    def instances(self, keys: Iterable[Pair]) -> list[CheckServiceNode]:
        """Several existing instances."""
        return self._instances.all(keys)

    def prepare_in_steps(self, keys: Iterable[Pair]) -> Iterator[None]:
        """Prepare instances in small steps, so that L{instances} returns at once unless they change again."""
        return self._instances.prepare_in_steps(keys)

    def prepare_service(self, name: str, mesh: bool = False) -> Iterator[None]:
        """
        Prepare all instances of a service in small steps; see L{prepare_in_steps}.

        @param mesh: whether to prepare the L{mesh_instances} instead.
        """
        tables, key = self._tables, name.lower()
        if mesh:
            return self.prepare_in_steps(tables.mesh_keys(key))
        if tables.services_by_name.count(key) <= _FEW_INSTANCES:
            return iter(())
        return self.prepare_in_steps(pair for pair, _ in tables.services_in_order.of_name(key))

    # ---- the mesh ----

    def mesh_index(self, name: str) -> int:
        """The index of a response about the instances through which a service is reachable in the mesh."""
        tables = self._tables
        indexes = tables.indexes.rows
        keys = tables.mesh_keys(name.lower())
        if not keys:
            return indexes.get(MESH_EXTINCTION, 1)
        stored_index = indexes.get(mesh_index(name))
        if stored_index is not None:
            return stored_index
        # restored from a snapshot by Consul, and not changed since
        services = tables.services.rows
        return tables.index(*[service_index(services[key].service) for key in keys]) or 1

    def mesh_rows(self, name: str) -> tuple[int, Iterable[Placed]]:
        """
        The instances through which a service is reachable in the mesh: its proxies, and its own instances that support
        the mesh natively.

        @return: C{(index, instances)}, for L{with_node}.
        """
        nodes, services = self._tables.nodes.rows, self._tables.services.rows
        return self.mesh_index(name), [(nodes[key[0]], services[key]) for key in self._tables.mesh_keys(name.lower())]

    def mesh_instances(self, name: str) -> tuple[int, list[CheckServiceNode]]:
        """The instances through which a service is reachable in the mesh, with their checks."""
        keys = self._tables.mesh_keys(name.lower())
        return self.mesh_index(name), self._instances.all(keys)

    # ---- gateways ----

    def gateway_instances(self, kind: str, name: str) -> tuple[int, list[CheckServiceNode]]:
        """The gateways of a kind for a service, with their checks."""
        tables = self._tables
        index = tables.index("config-entries", *(kind_indexes(kind) if kind else ()))
        keys = tables.gateways.instances(kind, name.lower())
        # Any service with the name of a gateway counts. The mesh index covers that only for terminating gateways.
        gateways = tables.gateways.names(kind, name.lower()) if kind in ROUTE_KINDS else ()
        return max(index, self.mesh_index(name), *map(self.health_index, gateways)), self._instances.all(keys)

    def gateway_services(self, name: str) -> tuple[int, list[GatewayService]]:
        """The services of a gateway."""
        return self._index("config-entries", _SERVICES), self._tables.gateways.rows(name)

    # ---- checks ----

    def checks_index(self) -> int:
        """The index of a response about checks."""
        return self._index(_CHECKS)

    def check(self, node: str, check_id: str) -> HealthCheck | None:
        """One check of a node."""
        return self._tables.checks.rows.get((node.lower(), check_id.lower()))

    def node_checks(self, node: str) -> tuple[int, Range[HealthCheck]]:
        """@return: C{(index, checks)}: those of a node and of its services."""
        return self.checks_index(), self._tables.checks_in_order.of_node(node.lower())

    def service_checks(self, name: str) -> tuple[int, list[HealthCheck]]:
        """@return: C{(index, checks)}: those of a service's instances, without node checks."""
        tables = self._tables
        keys = tables.checks_by_service.keys(name.lower())
        return self.checks_index(), [tables.checks.rows[key] for key in keys]

    def checks_in_state(self, status: str) -> tuple[int, Iterable[HealthCheck]]:
        """Return the index and the health checks with a status; all checks for C{any}."""
        tables = self._tables
        if status == ANY:
            return self.checks_index(), tables.checks_in_order.all()
        keys = tables.checks_by_status.keys(status.lower())
        return self.checks_index(), [tables.checks.rows[key] for key in keys]

    # ---- helpers ----

    def _service_index(self, name: str, *otherwise: str) -> int:
        """
        An existing service has its own index. A missing one has the index of the last removal of any service, so that a
        blocking query for it is not woken by other changes.
        """
        rows = self._tables.indexes.rows
        if SERVICE_EXTINCTION in rows and name.lower() not in self._tables.services_by_name:
            return rows[SERVICE_EXTINCTION]
        return rows.get(service_index(name)) or self._index(*otherwise)


def _has_tags(service: NodeService, tags: set[str]) -> bool:
    """Whether a service has all of these tags, which are in lower case."""
    return tags <= {tag.lower() for tag in service.tags or ()}
