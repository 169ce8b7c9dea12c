"""
The rule for writes: a token needs write permission for every row that the request changes, by the stored name and by
the new name.

Requests find rows by IDs and by names in any letter case, while ACL rules match exact names. So the names in a request
do not say whose rows it changes. C{docs/internals/acl.md} lists the exceptions to the rule.

Lookups ignore letter case too, so a name that a row does not have yet must also pass L{Authorizer.require_new_name}.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from txconsul.door import pending_writes
from txconsul.door.authorizer import Authorizer
from txconsul.door.pending_writes import CheckOwner, PendingWrites
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.health import HealthCheck
from txconsul.state.db.uuid_keys import query_key

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The kind of mesh gateways, and their usual name.
_MESH_GATEWAY = "mesh-gateway"


def require_service_write(authorizer: Authorizer, service: NodeService) -> None:
    """@raise PermissionDenied: the token may not write this service, or the one that it is a proxy for."""
    authorizer.require("write", "service", service.service)
    if service.kind == "connect-proxy":
        authorizer.require("write", "service", service.proxy.destination_service_name)


def require_new_service_names(authorizer: Authorizer, service: NodeService, stored: NodeService | None) -> None:
    """
    Check the name and the proxy's destination that a registration adds.

    @param stored: the service that it replaces.
    @raise PermissionDenied: a rule forbids one of them in another letter case.
    """
    if stored is None or stored.service != service.service:
        authorizer.require_new_name("service", service.service)
    if service.kind == "connect-proxy":
        destination = service.proxy.destination_service_name
        if stored is None or (stored.kind, stored.proxy.destination_service_name) != (service.kind, destination):
            authorizer.require_new_name("service", destination)


def require_for_mesh_gateway(authorizer: Authorizer, service: NodeService, stored: NodeService | None) -> None:
    """
    Require C{mesh:write} for a new mesh gateway, unless it has the usual name. Proxies find mesh gateways by their kind
    alone, and send them the traffic of all services. Other gateways get only what a config entry gives to their name.

    @param stored: the service that it replaces.
    @raise PermissionDenied: the token lacks the permission.
    """
    if service.kind.lower() != _MESH_GATEWAY or service.service == _MESH_GATEWAY:  # Consul's index ignores the case
        return
    if stored is None or (stored.kind, stored.service) != (service.kind, service.service):
        authorizer.require_write_to(f'register a mesh gateway under another name than "{_MESH_GATEWAY}"', "mesh")


class WritePermissions:
    """
    Checks the rows of one request at the leader. The request must be proposed in the same turn of the reactor.

    A row's stored names include those that pending writes give it. Every C{require} method raises L{PermissionDenied
    <txconsul.errors.PermissionDenied>} if the token lacks a permission.
    """

    def __init__(self, store: Store, pending: PendingWrites, authorizer: Authorizer) -> None:
        self._store = store
        self._pending = pending
        self._authorizer = authorizer
        #: The services that this request writes, by node and ID in lower case. Its checks may belong to them.
        self._written_services: set[tuple[str, str]] = set()

    def _require_write(self, resource: str, names: Iterable[str]) -> None:
        for name in names:
            self._authorizer.require("write", resource, name)

    # ---- nodes ----

    def _node_names(self, name: str) -> list[str]:
        stored = self._store.tables.nodes.rows.get(name.lower())
        return [name, *([] if stored is None else [stored.node]), *self._pending.get(pending_writes.NODE, name)]

    def may_write_node(self, name: str) -> bool:
        """Whether the token may write a node, under each spelling of its name."""
        return all(self._authorizer.may("write", "node", spelling) for spelling in self._node_names(name))

    def require_node(self, name: str) -> None:
        """Require the permissions to delete a node, or to change what belongs to it."""
        self._require_write("node", self._node_names(name))

    def require_node_update(self, node: Node) -> None:
        """Require the permissions to write a node, and to delete another node that has its ID."""
        self.require_node(node.node)
        stored = self._store.tables.nodes.rows.get(node.node.lower())
        if stored is None or stored.node != node.node:
            self._authorizer.require_new_name("node", node.node)
        if node.id:
            self._require_write("node", self._pending.names_with_id(self._store, node.id))

    def require_new_session(self, node: str) -> None:
        """Require the permissions to create a session on a node."""
        self._require_write("session", self._node_names(node))

    # ---- services ----

    def require_service(self, node: str, service: NodeService) -> None:
        """Require the permissions to write a service, and to replace the one with its ID."""
        require_service_write(self._authorizer, service)
        stored = self.require_stored_service(node, service.id)
        require_new_service_names(self._authorizer, service, stored)
        if service.kind:
            require_for_mesh_gateway(self._authorizer, service, stored)
        self._written_services.add((node.lower(), service.id.lower()))

    def require_stored_service(self, node: str, id: str) -> NodeService | None:
        """Require the permissions to replace or delete the service with this ID, if there is one, and return it."""
        stored = self._store.catalog.service(node, id)
        if stored is not None:
            require_service_write(self._authorizer, stored)
        for kind in (pending_writes.SERVICE, pending_writes.DESTINATION):
            self._require_write("service", self._pending.get(kind, node, id))
        return stored

    # ---- checks ----

    def require_check(self, check: HealthCheck) -> None:
        """Require the permissions to write a check, and to replace the one with its ID."""
        self._require_check_owner(CheckOwner.of(check))
        self.require_stored_check(check.node, check.check_id)

    def require_stored_check(self, node: str, id: str) -> None:
        """Require the permissions to replace or delete the check with this ID, if there is one."""
        stored = self._store.catalog.check(node, id)
        if stored is not None:
            self._require_check_owner(CheckOwner.of(stored))
        for owner in self._pending.get(pending_writes.CHECK, node, id):
            self._require_check_owner(owner)

    def _require_check_owner(self, owner: CheckOwner) -> None:
        """Require write permission for the service with the service ID of a check; without one, for its node."""
        node, service_id, service_name = owner
        if not service_id:
            self.require_node(node)
            if service_name:  # it is listed among the checks of that service
                self._require_write("service", [service_name])
        elif (node.lower(), service_id.lower()) not in self._written_services:
            stored = self._store.catalog.service(node, service_id)
            names = [] if stored is None else [stored.service]
            names += self._pending.get(pending_writes.SERVICE, node, service_id)
            self._require_write("service", names or [service_name])

    # ---- other rows ----

    def require_config_entry(self, kind: type[ConfigEntry], name: str) -> None:
        """Require the permissions to write or delete a config entry, or an intention in it."""
        if kind.WRITE in ("mesh", "operator"):
            self._authorizer.require("write", kind.WRITE)
            return
        stored = self._store.config_entries.get(kind.KIND, name)
        self._require_write(kind.WRITE, [name] if stored is None else [name, stored.entry_name])
        self._require_write(kind.WRITE, self._pending.get(pending_writes.CONFIG_ENTRY, kind.KIND, name))

    def require_new_entry_name(self, kind: type[ConfigEntry], name: str) -> None:
        """Check the name of a config entry that is written or gets an intention, unless it is stored with that name."""
        if kind.WRITE not in ("mesh", "operator"):
            stored = self._store.config_entries.get(kind.KIND, name)
            if stored is None or stored.entry_name != name:
                self._authorizer.require_new_name(kind.WRITE, name)

    def require_query(self, query: PreparedQuery) -> None:
        """Require the permissions to write a prepared query. One without a name is protected only by its ID."""
        if query.name or query.template.type:
            self._authorizer.require("write", "query", query.name)

    def require_stored_query(self, stored: PreparedQuery) -> None:
        """Require the permissions to replace or delete a prepared query."""
        self.require_query(stored)
        self._require_write("query", self._pending.get(pending_writes.QUERY, query_key(stored.id)))
