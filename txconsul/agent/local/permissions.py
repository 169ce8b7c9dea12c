"""
The permissions for changes of an agent's services and checks.

A token must be able to write every service and check that a request changes, by the stored name and by the new name.
The servers cannot enforce this alone, because anti-entropy deregisters with the agent's own token. The catalog ignores
the letter case of IDs, so an ID stands for all its spellings here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.maintenance import is_maintenance_id, maintenance_id
from txconsul.api.methods.acl.write_permissions import (
    require_for_mesh_gateway,
    require_new_service_names,
    require_service_write,
)
from txconsul.api.methods.mesh.envoy_customizations import require_for_service
from txconsul.configuration.definitions.plan import ServicePlan, complete_sidecar, plan_registration
from txconsul.configuration.definitions.sidecar import ids_of, with_sidecars
from txconsul.door.authorizer import Authorizer
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import SERVERS_SERVICE, NodeService, ServiceDefinition
from txconsul.records.health import SERF_HEALTH, HealthCheck


class Permissions:
    """
    Each method raises L{txconsul.errors.PermissionDenied} unless the token may make that change.

    Services and checks that were removed count until the catalog has removed them, too.
    """

    def __init__(
        self,
        node: str,
        local: LocalState,
        unmerged: Callable[[str], NodeService | None],
        failed_deregistrations: Mapping[tuple[str, str], NodeService | HealthCheck],
    ) -> None:
        """
        Make the permissions for the services and checks of one node.

        @param unmerged: returns a service without the values of config entries.
        @param failed_deregistrations: what was removed, but can be deregistered again, by kind and ID.
        """
        self._failed_deregistrations = failed_deregistrations
        self._unmerged = unmerged
        self._node = node
        self._local = local

    def register_service(
        self, definition: ServiceDefinition, authorizer: Authorizer, resolve: Callable[[str], Authorizer]
    ) -> None:
        """Authorize the registration of a service. A sidecar with its own token is authorized by that token."""
        registration = plan_registration(definition)
        self._require_registration(registration, authorizer)
        if registration.sidecar is not None:
            # Every sidecar gets a port, and the IDs of its default checks depend on that.
            sidecar = complete_sidecar(registration.sidecar, port=1)
            token = sidecar.definition.token
            self._require_registration(sidecar, resolve(token) if token else authorizer)

    def _require_registration(self, registration: ServicePlan, authorizer: Authorizer) -> None:
        service = registration.service
        require_service_write(authorizer, service)
        self._require_services(service.id, authorizer)
        stored = self._local.service(service.id)
        require_new_service_names(authorizer, service, stored)
        require_for_mesh_gateway(authorizer, service, stored)
        require_for_service(authorizer, service, [stored, self._unmerged(service.id)])
        check_ids = ids_of(service.id, registration.checks)
        self._require_reserved(check_ids, service.id, authorizer)
        # The service's other checks are removed, or get its new name and tags.
        check_ids += [check.check_id for check in self._local.checks_of(service.id)]
        self._require_checks(check_ids, authorizer)

    def deregister_service(self, id: str, authorizer: Authorizer) -> None:
        """Authorize the deregistration of a service, with its checks and its sidecar."""
        if self._local.service(id) is None:
            self._require_removed("services", id, authorizer)
        for service in with_sidecars(id, self._local.service):
            self._require_services(service.id, authorizer)
            self._require_checks([check.check_id for check in self._local.checks_of(service.id)], authorizer)

    def register_check(self, definition: CheckDefinition, authorizer: Authorizer) -> None:
        """Authorize the registration of a check, which may replace one of another service or of the node."""
        id = definition.id or definition.name
        self._require_owner(definition.service_id, authorizer)
        self._require_reserved([id], definition.service_id, authorizer)
        self._require_checks([id], authorizer)

    def change_check(self, id: str, authorizer: Authorizer) -> None:
        """Authorize the update or deregistration of a check."""
        if self._local.check(id) is not None:
            self._require_checks([id], authorizer)
        else:
            self._require_removed("checks", id, authorizer)

    def set_maintenance(self, service_id: str, authorizer: Authorizer) -> None:
        """Authorize a change of the maintenance mode of a service, or of the node if the ID is empty."""
        self._require_owner(service_id, authorizer)
        self._require_checks([maintenance_id(service_id)], authorizer)

    def _require_removed(self, kind: str, id: str, authorizer: Authorizer) -> None:
        """Require the permission to repeat a deregistration that has failed, if there is one."""
        removed = self._failed_deregistrations.get((kind, id))
        if isinstance(removed, NodeService):
            require_service_write(authorizer, removed)
        elif removed is not None and removed.service_id:
            authorizer.require("write", "service", removed.service_name)
        elif removed is not None:
            authorizer.require("write", "node", self._node)

    def _require_services(self, id: str, authorizer: Authorizer) -> None:
        """Require the permission for the stored services with this ID."""
        if id.lower() == SERVERS_SERVICE:
            authorizer.require("write", "service", SERVERS_SERVICE)
        for entry in self._local.services.in_any_case(id):
            require_service_write(authorizer, entry.service)

    def _require_checks(self, ids: Iterable[str], authorizer: Authorizer) -> None:
        """Require the permission for the stored checks with these IDs."""
        lower_ids = [id.lower() for id in ids]
        if SERF_HEALTH.lower() in lower_ids:  # in the catalog, it is the node's check
            authorizer.require("write", "node", self._node)
        for entry in [entry for id in lower_ids for entry in self._local.checks.in_any_case(id)]:
            if entry.check.service_id:
                # A check keeps the name that its service had when the check was registered.
                owner = None if entry.deleted else self._local.service(entry.check.service_id)
                authorizer.require("write", "service", entry.check.service_name if owner is None else owner.service)
            else:
                authorizer.require("write", "node", self._node)

    def _require_owner(self, service_id: str, authorizer: Authorizer) -> None:
        """Require the permission for new checks of a service, or of the node if the ID is empty."""
        if not service_id:
            authorizer.require("write", "node", self._node)
        elif self._local.service(service_id) is not None:
            for entry in self._local.services.in_any_case(service_id):
                authorizer.require("write", "service", entry.service.service)

    def _require_reserved(self, ids: Iterable[str], service_id: str, authorizer: Authorizer) -> None:
        """Require C{node:write} for the reserved IDs: C{serfHealth}, and the maintenance checks of others."""
        own = maintenance_id(service_id).lower()
        for id in map(str.lower, ids):
            if id == SERF_HEALTH.lower() or (is_maintenance_id(id) and id != own):
                authorizer.require("write", "node", self._node)
