"""
Register services and checks with an agent: validate and run them, store them in the data directory, and restore them
after a restart.

Source: Consul's documentation of the agent's services and checks.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Mapping
from typing import NamedTuple

import msgspec
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.checks.check_runner import INTERVAL_SECONDS_MIN
from txconsul.agent.checks.check_types import kind_of, runs_as
from txconsul.agent.configuration.definition_validation import check_problem
from txconsul.agent.definitions.conversion import to_configuration
from txconsul.agent.definitions.plan import PlannedRegistration, complete_sidecar, plan_registration
from txconsul.agent.definitions.sidecar import SUFFIX, free_port, ids_of, with_sidecars
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.config_file_definitions import FileDefinitions, convert_in_steps
from txconsul.agent.local.exposed_checks import ExposedChecks, destination_of
from txconsul.agent.local.maintenance import maintenance_check, maintenance_id
from txconsul.agent.local.permissions import Permissions
from txconsul.agent.local.persistence import CheckState, DefinitionFiles, PersistedCheck, PersistedService
from txconsul.agent.local.registration_rules import STATUSES, tagged_addresses, validate_runnable, validate_service
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.local_state import LocalState
from txconsul.agent.timers import PeriodicService
from txconsul.door.agent_context import Stored
from txconsul.driver import finish
from txconsul.endpoints.mesh.service_validation import dns_name_warning
from txconsul.errors import BadRequest, InvalidRequest, NotFound, TxconsulError, Unavailable
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.quote import quote
from txconsul.metrics.jobs import NoJob
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import (
    CheckType,
    ConnectProxyConfig,
    NodeService,
    ServiceDefinition,
    Weights,
    with_default_port,
)
from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.storage.file_writer import WriteFailed

#: Seconds between two searches for services that have been critical for too long (Consul's C{check_reap_interval}).
REAP_SECONDS = 30.0
#: The minimum seconds in the critical state before a service is deregistered, whatever its definition has
#: (C{check_deregister_interval_min}).
REAP_AFTER_SECONDS_MIN = 60.0
#: The maximum number of registrations that wait for the disk. More are refused.
UNSTORED_MAX = 4096
#: Maximum seconds for which the update of a TTL check waits for the disk. A service that waited longer might miss its
#: next update.
STATE_SECONDS = 0.5


class _Service(msgspec.Struct, eq=False):
    """A service as it was registered, without the values of configuration entries."""

    service: NodeService
    token: str
    configured: bool


class _Check(msgspec.Struct, eq=False):
    """A check as it was registered. C{definition} is None for maintenance mode."""

    check: HealthCheck
    definition: CheckType | None
    token: str
    configured: bool


class _Registered(NamedTuple):
    """Services and checks by their IDs, with None for those that do not exist."""

    services: dict[str, _Service | None]
    checks: dict[str, _Check | None]


class Registrations(PeriodicService):
    """
    A change takes effect at once. Its result says when it is stored; a registration that cannot be stored is undone.

    @ivar node: the node's name.
    @ivar permissions: decides which token may make a change.
    @param sidecar_ports: the first and the last port for sidecars without a configured port.
    @param exposed_ports: the first and the last port for checks through a proxy.
    @param deregister_sidecars_after: nanoseconds; see L{complete_sidecar}.
    @param wall: returns the wall clock time in Unix seconds, for stored states.
    """

    jobs = NoJob("it changes the agent's own state; anti-entropy is a job")

    def __init__(
        self,
        node: str,
        local: LocalState,
        running: RunningChecks,
        entries: ServiceEntries,
        files: DefinitionFiles,
        clock: IReactorTime,
        wall: Callable[[], float],
        sidecar_ports: tuple[int, int] = (-1, -1),
        exposed_ports: tuple[int, int] = (0, 0),
        deregister_sidecars_after: int = 0,
    ) -> None:
        super().__init__(clock, REAP_SECONDS, "Deregistering critical services", now=False)
        self.node = node
        self.permissions = Permissions(node, local, entries.unmerged_service)
        self._local = local
        self._running = running
        self._entries = entries
        entries.changed = self._apply_merged_service
        self._files = files
        self._clock = clock
        self._wall = wall
        self._sidecar_ports = sidecar_ports
        self._deregister_sidecars_after = deregister_sidecars_after
        self.exposed_checks = ExposedChecks(*exposed_ports)
        self._services: dict[str, _Service] = {}
        self._checks: dict[str, _Check] = {}
        #: During a registration, what it has replaced so far.
        self._replaced: _Registered | None = None
        self._unstored = 0
        self._loading = self._loaded = False

    # ---- start and stop ----

    def stopService(self) -> None:
        """Stop all checks."""
        super().stopService()
        self._running.stop_all()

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
        self._loading = self._loaded = True
        try:
            with self._local.at_once():
                finish(self._load_services(definitions))
                for persisted in stored:
                    self._restore_service(persisted)
                finish(self._load_checks(definitions))
                for persisted_check in self._files.checks():
                    self._restore_check(persisted_check)
        finally:
            self._loading = False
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
    ) -> Generator[None, None, None]:
        """Like L{reload}, but requests may run between the steps. Watches see one change, at the end."""
        if self._loaded:
            yield from self._reload(services, checks)
        else:  # load() must not run in between
            self.reload(services, checks)

    def _reload(
        self, services: Iterable[Mapping[str, object]], checks: Iterable[Mapping[str, object]]
    ) -> Generator[None, None, None]:
        definitions = yield from self._read_files(services, checks, () if self._loaded else self._files.services())
        try:
            with self._local.at_once():
                yield from self._replace_definitions(definitions)
        finally:
            self._files.commit_unobserved()

    def _replace_definitions(self, definitions: FileDefinitions) -> Generator[None, None, None]:
        old_checks = {id: registered for id, registered in self._checks.items() if registered.configured}
        gone = {id: old for id, old in self._services.items() if old.configured and id not in definitions.service_ids}
        # Their ports are free for new sidecars. Their checks may move to another service.
        for id, service in gone.items():
            if self._services.get(id) is service:
                self._remove_service_only(id)
            yield
        yield from self._load_services(definitions)
        yield from self._load_checks(definitions)
        for id, registered in old_checks.items():
            if self._checks.get(id) is registered:
                self._remove_check(id)
            yield
        for id in gone:
            if id not in self._services:  # a request may have registered it again
                self._remove_checks_of(id)
            yield
        for id in list(self._checks):
            check = self._checks.get(id)
            if check is not None and not check.configured and check.check.service_id in definitions.service_ids:
                self._run_check(check)  # the name or the tags of its service may have changed
                yield

    def _read_files(
        self,
        services: Iterable[Mapping[str, object]],
        checks: Iterable[Mapping[str, object]],
        stored: Iterable[PersistedService],
        warn: Callable[[str], object] | None = None,
    ) -> Generator[None, None, FileDefinitions]:
        by_api = {id for id, registered in self._services.items() if not registered.configured}
        by_api.update(persisted.service.id for persisted in stored)
        return convert_in_steps(
            services, checks, by_api, lambda check: self._running.validate(check, configured=True), warn
        )

    def _load_services(self, definitions: FileDefinitions) -> Generator[None, None, None]:
        for registration in definitions.services:
            self._apply(registration, registration.definition.token, replace_checks=False, configured=True)
            yield

    def _load_checks(self, definitions: FileDefinitions) -> Generator[None, None, None]:
        for definition in definitions.checks:
            if definition.service_id and definition.service_id not in self._services:
                continue  # a request has deregistered its service since the validation
            # As in Consul, separate checks in files have no type. Aliases need theirs to recognize each other.
            type = "alias" if runs_as(definition) == "alias" else ""
            self._register_check(definition, definition.token, configured=True, type=type)
            yield

    def _restore_service(self, persisted: PersistedService) -> None:
        service = persisted.service
        if not service.id or self._local.service(service.id) is not None:
            self._files.forget_service(service.id)
            return
        service = msgspec.structs.replace(
            service,
            locally_registered_as_sidecar=persisted.locally_registered_as_sidecar,
            create_index=0,
            modify_index=0,
        )
        if not service.kind and service.proxy.destination_service_id == f"{service.id}{SUFFIX}":
            # Earlier releases stored the sidecar as the destination of its own service.
            service = msgspec.structs.replace(service, proxy=ConnectProxyConfig())
        self._put_service(_Service(with_default_port(service), persisted.token, configured=False))

    def _restore_check(self, persisted: PersistedCheck) -> None:
        id, service_id = persisted.check.check_id, persisted.check.service_id
        if id in self._checks:  # a file defines it now
            self._files.forget_check(id)
            return
        if id and (not service_id or service_id in self._services):
            check = msgspec.structs.replace(persisted.check, status=CRITICAL, create_index=0, modify_index=0)
            try:
                if persisted.chk_type is not None:
                    self._running.validate(persisted.chk_type, configured=False)
                self._put_check(_Check(check, persisted.chk_type, persisted.token, configured=False))
                return
            except TxconsulError as error:
                self._log.warn("Cannot restore a check check={id}: {error}", id=id, error=error)
        self._files.forget_check(id)
        self._files.forget_state(id)

    # ---- storing ----

    def _change(self, change: Callable[[], object]) -> Stored:
        """Make a change that is not undone if it cannot be stored."""
        with self._local.at_once():
            change()
        return self._flush_files()

    def _flush_files(self) -> Stored:
        stored = self._files.commit()
        return None if stored is None else stored.addErrback(_raise_write_failed)

    def _change_or_undo(self, change: Callable[[], object]) -> Stored:
        """
        Make a registration, and undo it if it fails or cannot be stored.

        @raise Unavailable: too many registrations wait for the disk.
        """
        if self._unstored >= UNSTORED_MAX:
            raise Unavailable(f"{self._unstored} registrations are waiting for the disk of the data directory")
        self._replaced = before = _Registered({}, {})
        with self._local.at_once():
            try:
                change()
            except TxconsulError:
                self._undo(before, self._registered_now(before))
                raise
            finally:
                self._replaced = None
        stored = self._flush_files()
        if stored is None:
            return None
        after = self._registered_now(before)
        # A client that disconnects cancels this Deferred, but not the one that undoes.
        result: Deferred[None] = Deferred()

        def finished(outcome: Failure | None) -> None:
            self._unstored -= 1
            try:
                if outcome is not None:
                    self._undo(before, after)
            finally:
                result.callback(outcome)

        self._unstored += 1
        stored.addBoth(finished)
        return result

    def _registered_now(self, like: _Registered) -> _Registered:
        """Return what is registered now under the same IDs."""
        return _Registered(
            {id: self._services.get(id) for id in like.services}, {id: self._checks.get(id) for id in like.checks}
        )

    def _undo(self, before: _Registered, after: _Registered) -> None:
        """Restore what a registration has replaced, except what was changed again since."""
        self._replaced = None
        services = {id: old for id, old in before.services.items() if self._services.get(id) is after.services[id]}
        checks = {id: old for id, old in before.checks.items() if self._checks.get(id) is after.checks[id]}
        with self._local.at_once():
            for service in services.values():
                if service is not None:
                    self._store_service(service)
            for id, check in checks.items():
                if check is None or (check.check.service_id and check.check.service_id not in self._services):
                    self._remove_check(id)
                else:
                    self._store_check(check)
            for id, service in services.items():
                if service is None:
                    self._remove_checks_of(id)
                    self._remove_service_only(id)
        self._files.commit_unobserved()

    # ---- services ----

    def services(self) -> dict[str, NodeService]:
        """Return all services, by id."""
        return self._local.current_services()

    def unmerged_service(self, service_id: str) -> NodeService | None:
        """Return a proxy without the values of config entries; None if no entries apply to it."""
        return self._entries.unmerged_service(service_id)

    def watch(self, service_id: str, callback: Callable[[], object]) -> Callable[[], None]:
        """
        Call C{callback} for every change of a service.

        @return: a function that ends this.
        """
        return self._local.watch(service_id, callback)

    def register_service(self, definition: ServiceDefinition, token: str, replace_checks: bool) -> Stored:
        """
        Register a service, its checks, and its sidecar.

        @raise TxconsulError: the definition is invalid, or cannot be run.
        """
        registration = plan_registration(definition)
        validate_service(registration)
        return self._change_or_undo(lambda: self._apply(registration, token, replace_checks, configured=False))

    def _apply(self, registration: PlannedRegistration, token: str, replace_checks: bool, configured: bool) -> None:
        """
        Add a planned service, after its sidecar.

        @raise TxconsulError: this agent cannot run the service or one of its checks.
        """
        validate_runnable(registration)
        for check in registration.checks:
            self._running.validate(check, configured)
        if (sidecar := registration.sidecar) is not None:
            port = sidecar.service.port or self._sidecar_port(sidecar.service.id)
            sidecar = complete_sidecar(sidecar, port, self._deregister_sidecars_after)
            for check in sidecar.checks:
                self._running.validate(check, configured)
            self._add_service(sidecar, sidecar.definition.token or token, replace_checks, configured)
        self._add_service(registration, token, replace_checks, configured)

    def _sidecar_port(self, id: str) -> int:
        low, high = self._sidecar_ports
        before = self._local.service(id)
        if before is not None and low <= before.port <= high:
            return before.port
        return free_port(low, high, {service.port for service in self._local.current_services().values()})

    def _add_service(
        self, registration: PlannedRegistration, token: str, replace_checks: bool, configured: bool
    ) -> None:
        service, checks = registration.service, registration.checks
        addresses = tagged_addresses(service)
        weights = service.weights or Weights(passing=1, warning=1)
        service = msgspec.structs.replace(service, tagged_addresses=addresses, weights=weights)
        self._store_service(_Service(service, token, configured))
        ids = ids_of(service.id, checks)
        # Of two checks with the same ID, the last one counts.
        for id, check_type in dict(zip(ids, checks, strict=True)).items():
            check = HealthCheck(
                node=self.node,
                check_id=id,
                name=check_type.name or f"Service '{service.service}' check",
                interval=format_duration(check_type.interval) if check_type.interval else "",
                timeout=format_duration(check_type.timeout) if check_type.timeout else "",
                status=check_type.status or CRITICAL,
                notes=check_type.notes,
                service_id=service.id,
                type=kind_of(check_type),
            )
            self._store_check(_Check(check, check_type, token, configured))
        if replace_checks:
            wanted_ids = {*ids, maintenance_id(service.id)}
            for check in list(self._local.checks_of(service.id)):
                if check.check_id not in wanted_ids:
                    self._remove_check(check.check_id)

    def _store_service(self, registered: _Service) -> None:
        service = registered.service
        before = self._services.get(service.id)
        if not registered.configured:
            as_sidecar = service.locally_registered_as_sidecar
            self._files.store_service(
                PersistedService(token=registered.token, service=service, locally_registered_as_sidecar=as_sidecar)
            )
        elif before is not None and not before.configured:
            self._files.forget_service(service.id)
        self._put_service(registered)

    def _put_service(self, registered: _Service) -> None:
        id, name = registered.service.id, registered.service.service
        before = self._services.get(id)
        if (before is None or before.service.service != name) and (text := dns_name_warning(name)):
            self._log.warn("{text} service={name}", text=text, name=name)
        if self._replaced is not None:
            self._replaced.services.setdefault(id, before)
        self._services[id] = registered
        self._apply_merged_service(self._entries.follow(registered.service, registered.token))

    def _apply_merged_service(self, service: NodeService) -> None:
        """Use a service with the values of its configuration entries, and update the checks that depend on it."""
        registered = self._services.get(service.id)
        if registered is None:
            return
        before = self._local.service(service.id)
        self._local.add_service(service, registered.token, registered.configured)
        if (
            before is not None
            and destination_of(before) != destination_of(service)
            and self.exposed_checks.drop(before)
        ):
            self._update_checks_of(before.proxy.destination_service_id)
        if self.exposed_checks.put(service):
            self._update_checks_of(service.proxy.destination_service_id)

    def _update_checks_of(self, service_id: str) -> None:
        """Give a service's checks its current name and tags, and their current route: through its proxy, or direct."""
        for check in list(self._local.checks_of(service_id)):
            self._run_check(self._checks[check.check_id])

    def deregister_service(self, id: str) -> Stored:
        """
        Deregister a service, its checks and its sidecar.

        @raise NotFound: it does not exist.
        """
        self._require_service(id)
        return self._change(lambda: self._remove_service(id))

    def _require_service(self, id: str) -> None:
        if self._local.service(id) is None:
            raise NotFound(
                f"Unknown service ID {quote(id)}. Ensure that the service ID is passed, not the service name."
            )

    def _remove_service(self, id: str) -> None:
        for service in list(with_sidecars(id, self._local.service)):
            self._remove_checks_of(service.id)
            self._remove_service_only(service.id)

    def _remove_checks_of(self, service_id: str) -> None:
        for check in list(self._local.checks_of(service_id)):
            self._remove_check(check.check_id)

    def _remove_service_only(self, id: str) -> None:
        registered, service = self._services.pop(id, None), self._local.service(id)
        if registered is None or service is None:
            return
        self._entries.forget(id)
        self._local.remove_service(id)
        if not registered.configured:
            self._files.forget_service(id)
        if self.exposed_checks.drop(service):
            self._update_checks_of(service.proxy.destination_service_id)

    # ---- checks ----

    def checks(self) -> dict[str, HealthCheck]:
        """Return all checks, by id."""
        return self._local.current_checks()

    def register_check(self, definition: CheckDefinition, token: str) -> Stored:
        """
        Register a check.

        @raise TxconsulError: the definition is invalid, or cannot be run.
        """
        if not definition.name:
            raise BadRequest("Missing check name")
        if definition.status and definition.status not in STATUSES:
            raise BadRequest("Bad check status")
        problem = check_problem(to_configuration(definition))
        if problem:
            raise BadRequest(f"Invalid check: {problem}")
        return self._change_or_undo(
            lambda: self._register_check(definition, token, configured=False, type=kind_of(definition))
        )

    def _register_check(self, definition: CheckDefinition, token: str, configured: bool, type: str) -> None:
        if definition.service_id and self._local.service(definition.service_id) is None:
            raise NotFound(f"ServiceID {quote(definition.service_id)} does not exist")
        values = {name: getattr(definition, name) for name in CheckType.__struct_fields__}
        check_type = CheckType(**values)
        self._running.validate(check_type, configured)
        check = HealthCheck(
            node=self.node,
            check_id=definition.id or definition.name,
            name=definition.name,
            interval=format_duration(definition.interval),
            timeout=format_duration(definition.timeout),
            status=definition.status or CRITICAL,
            notes=definition.notes,
            service_id=definition.service_id,
            type=type,
        )
        self._store_check(_Check(check, check_type, token, configured))

    def _store_check(self, registered: _Check) -> None:
        id, definition = registered.check.check_id, registered.definition
        before = self._checks.get(id)
        if definition is not None and 0 < definition.interval < INTERVAL_SECONDS_MIN * SECOND:
            self._log.warn(
                "The interval of a check is below the minimum, and is raised to 1s: check={id} interval={interval}",
                id=id,
                interval=format_duration(definition.interval),
            )
        check = self._put_check(registered)
        if not registered.configured:
            self._files.store_check(PersistedCheck(check=check, chk_type=definition, token=registered.token))
        elif before is not None and not before.configured:
            self._files.forget_check(id)

    def _put_check(self, registered: _Check) -> HealthCheck:
        id = registered.check.check_id
        if self._replaced is not None:
            self._replaced.checks.setdefault(id, self._checks.get(id))
        check = self._run_check(registered)
        self._checks[id] = registered
        return check

    def _run_check(self, registered: _Check) -> HealthCheck:
        """
        Add a check to the local state, with the status of the one that it replaces, and run its definition.

        @return: the check as it was added.
        """
        check, definition = registered.check, registered.definition
        id = check.check_id
        before, owner = self._local.check(id), self._local.service(check.service_id)
        if before is not None and definition is not None:
            check = msgspec.structs.replace(check, status=before.status, output=before.output)
        if owner is not None:
            check = msgspec.structs.replace(check, service_name=owner.service, service_tags=owner.tags)
        if definition is None:
            self._running.stop(id)
            self._local.add_check(check, self._clock.seconds(), registered.token, registered.configured)
            return check
        routed, port = self.exposed_checks.route(check, definition)
        check = msgspec.structs.replace(check, exposed_port=port)
        ttl, left = definition.ttl / SECOND, None
        if ttl > 0 and self._loading:
            check, left = self._previous_status(check, ttl)
        self._local.add_check(check, self._clock.seconds(), registered.token, registered.configured)
        if not self._running.runs(check, routed, registered.token):
            self._running.start(check, routed, registered.token, left)
            if ttl > 0 and not self._loading and check.status != CRITICAL:
                self._store_state(check, ttl)
        return check

    def _previous_status(self, check: HealthCheck, ttl: float) -> tuple[HealthCheck, float | None]:
        """
        Return a TTL check with its state from before the restart, if that is still valid, and the remaining seconds.
        """
        state = self._files.state(check.check_id)
        if state is None or state.check_id != check.check_id:
            return check, None
        left = state.expires - self._wall()
        if left <= 0 or state.status not in STATUSES:
            return check, None
        return msgspec.structs.replace(check, status=state.status, output=state.output), min(left, ttl)

    def deregister_check(self, id: str) -> Stored:
        """
        Deregister a check.

        @raise NotFound: it does not exist.
        """
        self._require_check(id)
        return self._change(lambda: self._remove_check(id))

    def _remove_check(self, id: str) -> None:
        registered = self._checks.pop(id, None)
        if registered is None:
            return
        if self._replaced is not None:
            # It would come back with its present status, not with its first one.
            self._replaced.checks.setdefault(
                id, msgspec.structs.replace(registered, check=self._local.checks[id].check)
            )
        self.exposed_checks.forget(id)
        self._running.stop(id)
        self._local.remove_check(id)
        if not registered.configured:
            self._files.forget_check(id)
        self._files.forget_state(id)

    def update_check(self, id: str, status: str, output: str) -> Stored:
        """
        Update the state of a TTL check. The result fires after L{STATE_SECONDS} even if the state is not stored yet.

        @raise TxconsulError: the check does not exist, or has no TTL.
        """
        if status not in STATUSES:
            raise BadRequest(f"Invalid check status: '{status}'")
        self._require_check(id)
        ttl = self._running.update(id, status, output)
        if ttl is None:
            raise InvalidRequest(f"CheckID {quote(id)} does not have associated TTL")
        check = self._local.check(id)
        if check is not None:
            self._store_state(check, ttl)
        stored = self._flush_files()
        return None if stored is None else stored.addTimeout(STATE_SECONDS, self._clock, _ignore_timeout)

    def _store_state(self, check: HealthCheck, ttl: float) -> None:
        """Store the state of a TTL check for a restart."""
        expires = int(self._wall() + ttl)
        state = CheckState(check_id=check.check_id, output=check.output, status=check.status, expires=expires)
        self._files.store_state(state)

    def _require_check(self, id: str) -> None:
        if self._local.check(id) is None:
            raise NotFound(f"Unknown check ID {quote(id)}. Ensure that the check ID is passed, not the check name.")

    # ---- maintenance mode ----

    def set_service_maintenance(self, service_id: str, enable: bool, reason: str, token: str) -> Stored:
        """
        Enable or disable the maintenance mode of a service.

        @raise NotFound: the service does not exist.
        """
        self._require_service(service_id)
        return self._set_maintenance(service_id, enable, reason, token)

    def set_node_maintenance(self, enable: bool, reason: str, token: str) -> Stored:
        """Enable or disable the maintenance mode of the node."""
        return self._set_maintenance("", enable, reason, token)

    def _set_maintenance(self, service_id: str, enable: bool, reason: str, token: str) -> Stored:
        id = maintenance_id(service_id)
        if not enable:
            return self._change(lambda: self._remove_check(id))
        registered = self._checks.get(id)
        if registered is None or registered.definition is not None:
            registered = _Check(maintenance_check(self.node, service_id, reason), None, token, configured=False)
        # A repeated request stores the check again, since the first one may still wait for the disk.
        return self._change_or_undo(lambda: self._store_check(registered))

    # ---- critical services ----

    def _act(self) -> None:
        """Deregister services that have been critical for longer than one of their checks allows."""
        now = self._clock.seconds()
        expired_ids = set()
        for id, entry in self._local.checks.items():
            check_type = None if entry.deleted else self._checks[id].definition
            if check_type is None or entry.critical_since is None or not entry.check.service_id:
                continue
            after = check_type.deregister_critical_service_after / SECOND
            if after > 0 and now - entry.critical_since > max(after, REAP_AFTER_SECONDS_MIN):
                expired_ids.add(entry.check.service_id)
        for service_id in expired_ids:
            if self._local.service(service_id) is not None:
                self._log.info("A service was critical for too long and is deregistered service={id}", id=service_id)
                self._remove_service(service_id)
        self._files.commit_unobserved()


def _raise_write_failed(reason: Failure) -> None:
    reason.trap(WriteFailed)
    raise WriteFailed(f"failed persisting the change in the data directory: {reason.value}")


def _ignore_timeout(outcome: Failure | None, seconds: float) -> Failure | None:
    return None if outcome is not None and outcome.check(CancelledError) else outcome
