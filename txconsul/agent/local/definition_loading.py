"""Register the definitions of the configuration files, and at the start also the stored registrations."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping

import msgspec
from twisted.logger import Logger

from txconsul.agent.checks.check_types import runs_as
from txconsul.agent.local.config_file_definitions import FileDefinitions, convert_in_steps
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.persistence import DefinitionFiles, PersistedCheck, PersistedService
from txconsul.agent.local.registration_rules import tagged_addresses
from txconsul.agent.local.registration_table import RegisteredCheck, RegisteredService, RegistrationTable
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.basics.steps import Steps, finish
from txconsul.configuration.definitions.sidecar import SUFFIX
from txconsul.errors import TxconsulError
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    with_default_port,
)
from txconsul.records.health import CRITICAL


class DefinitionLoader:
    """Fills the table of registrations at the start, and changes it for a reload."""

    _log = Logger("txconsul.agent")

    def __init__(
        self, table: RegistrationTable, local: LocalState, running: RunningChecks, files: DefinitionFiles
    ) -> None:
        self._table = table
        self._local = local
        self._running = running
        self._files = files
        self._loaded = False

    def load(self, services: Iterable[Mapping[str, object]], checks: Iterable[Mapping[str, object]]) -> None:
        """
        Register the definitions of the configuration files, which have passed the parser's checks, and the stored
        registrations. A file's definition has priority over a stored one with the same id. Checks whose service does
        not exist are left out.

        @raise TxconsulError: a definition is invalid.
        """
        stored = self._files.services()
        definitions = finish(
            self._read_files(services, checks, stored, lambda problem: self._log.warn("{problem}", problem=problem))
        )
        self._table.ports.restore(stored, definitions.service_ids)
        self._table.file_tags.restore(definitions.service_ids)
        self._table.exposed_checks.restore()
        self._table.is_restoring = self._loaded = True
        try:
            with self._local.at_once():
                finish(self._load_services(definitions))
                for persisted in stored:
                    self._restore_service(persisted)
                finish(self._load_checks(definitions))
                for persisted_check in self._files.checks():
                    self._restore_check(persisted_check)
                finish(self._update_automatic_ports())
            self._table.exposed_checks.forget_others(self._table.checks)
            self._running.run_soon()
        finally:
            self._table.is_restoring = False
            self._files.commit_unobserved()

    def reload(self, services: Iterable[Mapping[str, object]], checks: Iterable[Mapping[str, object]]) -> None:
        """
        Replace the definitions of the configuration files. Unchanged checks keep running, changed ones keep their
        status, and registrations from the HTTP API stay.

        @raise TxconsulError: a definition is invalid. Nothing has changed then.
        """
        finish(self._reload(services, checks))

    def reload_in_steps(
        self, services: Iterable[Mapping[str, object]], checks: Iterable[Mapping[str, object]]
    ) -> Steps[None]:
        """Like L{reload}, but requests may run between the steps. Watches see one change, at the end."""
        if self._loaded:
            yield from self._reload(services, checks)
        else:  # load() must not run in between
            self.reload(services, checks)

    def _reload(self, services: Iterable[Mapping[str, object]], checks: Iterable[Mapping[str, object]]) -> Steps[None]:
        stored = [] if self._loaded else self._files.services()
        definitions = yield from self._read_files(services, checks, stored)
        if not self._loaded:
            self._table.ports.restore(stored, definitions.service_ids)
            self._table.file_tags.restore(definitions.service_ids)
        try:
            with self._local.at_once():
                yield from self._replace_definitions(definitions)
        finally:
            self._files.commit_unobserved()

    def _replace_definitions(self, definitions: FileDefinitions) -> Steps[None]:
        old_checks = {id: registered for id, registered in self._table.checks.items() if registered.configured}
        removed_services = {
            id: old for id, old in self._table.services.items() if old.configured and id not in definitions.service_ids
        }
        services_before, checks_before = self._table.services.copy(), self._table.checks.copy()
        # Remove old services first, to free their ports for new sidecars. Their checks may move to another service.
        for id, service in removed_services.items():
            if self._table.services.get(id) is service:
                self._table.remove_service_only(id)
            yield
        try:
            yield from self._load_services(definitions)
            yield from self._load_checks(definitions)
        except TxconsulError:  # no port is free, for example
            yield from self._undo(services_before, checks_before, removed_services)
            raise
        for id, registered in old_checks.items():
            if self._table.checks.get(id) is registered:
                self._table.remove_check(id)
            yield
        for id in removed_services:
            if id not in self._table.services:  # a request may have registered it again
                self._table.remove_checks_of(id)
            yield
        yield from self._update_automatic_ports()

    def _undo(
        self, services: Mapping[str, RegisteredService], checks: Mapping[str, RegisteredCheck], gone: Container[str]
    ) -> Steps[None]:
        """Put back the services and checks from before a reload, except those that requests have changed since."""
        table = self._table
        added_ids = [id for id, now in table.services.items() if now.configured and id not in services]
        for id in [id for id, now in table.checks.items() if now.configured and id not in checks]:
            table.remove_check(id)
        for id in added_ids:
            table.remove_service_only(id)
        for id, service in services.items():
            if table.services[id].configured if id in table.services else id in gone:
                table.store_service(service)
            yield
        for id, check in checks.items():
            has_owner = not check.check.service_id or check.check.service_id in table.services
            if has_owner and id in table.checks and table.checks[id].configured:
                table.store_check(check)
            yield
        for id in added_ids:
            if id not in table.services:
                table.remove_checks_of(id)

    def _update_automatic_ports(self) -> Steps[None]:
        """Move the sidecars whose ports are taken. A request does not, since it may not change other services."""
        for id in [id for id, registered in self._table.services.items() if registered.automatic_port]:
            self._table.update_automatic_port(id)
            yield

    def _read_files(
        self,
        services: Iterable[Mapping[str, object]],
        checks: Iterable[Mapping[str, object]],
        stored: Iterable[PersistedService],
        warn: Callable[[str], object] | None = None,
    ) -> Steps[FileDefinitions]:
        api_service_ids = {id for id, registered in self._table.services.items() if not registered.configured}
        api_service_ids.update(persisted.service.id for persisted in stored)
        return convert_in_steps(
            services, checks, api_service_ids, lambda check: self._running.validate(check, configured=True), warn
        )

    def _load_services(self, definitions: FileDefinitions) -> Steps[None]:
        for registration in definitions.services:
            self._table.register(registration, registration.definition.token, replace_checks=False, configured=True)
            yield

    def _load_checks(self, definitions: FileDefinitions) -> Steps[None]:
        for definition in definitions.checks:
            if definition.service_id and definition.service_id not in self._table.services:
                continue  # a request has deregistered its service since the validation
            # As in Consul, separate checks in files have no type. Aliases need theirs to recognize each other.
            type = "alias" if runs_as(definition) == "alias" else ""
            self._table.register_check(definition, definition.token, configured=True, type=type)
            yield

    def _restore_service(self, persisted: PersistedService) -> None:
        service = persisted.service
        if not service.id or self._local.service(service.id) is not None:
            self._files.forget_service(service.id)
            return
        service = msgspec.structs.replace(
            service,
            tagged_addresses=tagged_addresses(service),  # Consul stores a proxy without them
            locally_registered_as_sidecar=persisted.locally_registered_as_sidecar,
            create_index=0,
            modify_index=0,
        )
        if not service.kind and service.proxy.destination_service_id == f"{service.id}{SUFFIX}":
            # Earlier releases stored the sidecar as the destination of its own service.
            service = msgspec.structs.replace(service, proxy=ConnectProxyConfig())
        self._table.put_service(
            RegisteredService(
                with_default_port(service),
                persisted.token,
                configured=False,
                automatic_port=persisted.automatic_port,
                has_new_tags=persisted.has_new_tags,
                stored_token=persisted.default_token,
            )
        )

    def _restore_check(self, persisted: PersistedCheck) -> None:
        id, service_id = persisted.check.check_id, persisted.check.service_id
        if id in self._table.checks:  # a file defines it now
            self._files.forget_check(id)
            return
        if not id or (service_id and service_id not in self._table.services):
            self._files.forget_check(id)
            self._files.forget_state(id)
            return
        check = msgspec.structs.replace(
            persisted.check, node=self._table.node, status=CRITICAL, create_index=0, modify_index=0
        )
        registered = RegisteredCheck(
            check, persisted.chk_type, persisted.token, configured=False, stored_token=persisted.default_token
        )
        try:
            if persisted.chk_type is not None:
                self._running.validate(persisted.chk_type, configured=False)
            self._table.put_check(registered)
        except TxconsulError as error:  # without the check, its service would always pass
            self._log.error(
                "Cannot run a stored check. It is critical until you replace or deregister it, or restart the agent"
                " without this error: check={id}: {error}",
                id=id,
                error=error,
            )
            registered.obstacle = f"The agent cannot run this check: {error}"
            self._table.put_check(registered)
