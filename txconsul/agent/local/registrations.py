"""
Handle the requests that register services and checks with an agent, and deregister services that stay critical.

Source: Consul's documentation of the agent's services and checks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.checks.check_types import kind_of
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.definition_loading import DefinitionLoader
from txconsul.agent.local.exposed_checks import ExposedChecks
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.maintenance import maintenance_check, maintenance_id
from txconsul.agent.local.permissions import Permissions
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.agent.local.registration_limits import refuse_long_id, refuse_oversized
from txconsul.agent.local.registration_rules import STATUSES, catalog_names, validate_service
from txconsul.agent.local.registration_table import RegisteredCheck, RegistrationTable
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.local.stored_changes import StoredChanges
from txconsul.api.methods.new_capitals import new_capital_problem
from txconsul.configuration.definition_validation import check_problem
from txconsul.configuration.definitions.conversion import to_configuration
from txconsul.configuration.definitions.plan import plan_registration
from txconsul.door.agent_context import Stored
from txconsul.errors import BadRequest, InvalidRequest, NotFound, error_text
from txconsul.language.duration import SECOND
from txconsul.language.go.quote import quote
from txconsul.metrics.jobs import NoJob
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import (
    NodeService,
    ServiceDefinition,
)
from txconsul.records.health import HealthCheck
from txconsul.storage.file_writer import WriteFailed
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import PeriodicService, cancel

#: Seconds between two searches for services that have been critical for too long (Consul's C{check_reap_interval}).
REAP_SECONDS = 30.0
#: The minimum seconds in the critical state before a service is deregistered, whatever its definition has
#: (C{check_deregister_interval_min}).
REAP_AFTER_SECONDS_MIN = 60.0
#: Maximum seconds for which the update of a TTL check waits for the disk. A service that waited longer might miss its
#: next update.
STATE_SECONDS = 0.5


class Registrations(PeriodicService):
    """
    Validates requests and applies them. See L{RegistrationTable} for the arguments, and L{StoredChanges} for results.

    @ivar node: the node's name.
    @ivar permissions: decides which token may make a change.
    @ivar loader: registers the definitions of files.
    @param exposed_ports: the first and the last port for checks through a proxy.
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
        dual_stack: bool = False,
    ) -> None:
        super().__init__(clock, REAP_SECONDS, "Deregistering critical services", now=False)
        self.node = node
        self._local = local
        self._running = running
        self._entries = entries
        self._files = files
        self._clock = clock
        self._applying_token: Deferred[None] | None = None
        self.exposed_checks = exposed = ExposedChecks(*exposed_ports, files)
        self._table = RegistrationTable(
            node,
            local,
            running,
            entries,
            files,
            wall,
            sidecar_ports,
            exposed,
            deregister_sidecars_after,
            dual_stack,
        )
        self._changes = StoredChanges(self._table, local, files)
        self.permissions = Permissions(node, local, entries.unmerged_service, self._changes.failed_deregistrations)
        self.loader = DefinitionLoader(self._table, local, running, files)

    def stopService(self) -> None:
        """Stop all checks, and try once more to store the changes that have failed."""
        super().stopService()
        cancel(self._applying_token)
        self._running.stop_all()
        self._changes.retry()

    def change_default_token(self, token: str) -> None:
        """Use this token for what the HTTP API has registered without one."""
        if token != self._table.default_token:
            self._table.default_token = token
            cancel(self._applying_token)
            self._applying_token = TimeSlicer(self._clock).run(self._table.apply_default_token())
            self._applying_token.addErrback(lambda reason: reason.trap(CancelledError))

    # ---- services ----

    def services(self) -> dict[str, NodeService]:
        """Return all services, by id."""
        return self._local.current_services()

    def service(self, id: str) -> NodeService | None:
        """Return a service, or None."""
        return self._local.service(id)

    def token_of(self, service_id: str) -> str:
        """Return the token that a service is registered with; nothing if there is no such service."""
        entry = self._local.services.get(service_id)
        return "" if entry is None else entry.token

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
        validate_service(registration, self._table.dual_stack)
        for plan in (registration,) if registration.sidecar is None else (registration, registration.sidecar):
            refuse_oversized(plan, self._local)
        self._refuse_new_capitals(catalog_names(registration))
        return self._changes.make_or_undo(
            lambda: self._table.register(registration, token, replace_checks, configured=False)
        )

    def _refuse_new_capitals(self, names: Iterable[str]) -> None:
        """Refuse names that the servers would refuse. Those that are registered can be registered again."""
        for name in names:
            if (problem := new_capital_problem(name)) and not (self._local.check(name) or self._has_service(name)):
                raise BadRequest(problem)

    def _has_service(self, name: str) -> bool:
        return any(name in (service.id, service.service) for service in self.services().values())

    def deregister_service(self, id: str) -> Stored:
        """
        Deregister a service, its checks and its sidecar.

        @raise NotFound: it does not exist.
        """
        if ("services", id) not in self._changes.failed_deregistrations:
            self._require_service(id)
        return self._changes.deregister("services", id)

    def _require_service(self, id: str) -> None:
        if self._local.service(id) is None:
            raise NotFound(
                f"Unknown service ID {quote(id)}. Ensure that the service ID is passed, not the service name."
            )

    # ---- checks ----

    def checks(self) -> dict[str, HealthCheck]:
        """Return all checks, by id."""
        return self._local.current_checks()

    def checks_of(self, service_id: str) -> Iterable[HealthCheck]:
        """Return the checks of one service; those of the node if the id is empty."""
        return self._local.checks_of(service_id)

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
        if self._local.check(id := definition.id or definition.name) is None:
            refuse_long_id("check", id)
            self._refuse_new_capitals([id])
        return self._changes.make_or_undo(
            lambda: self._table.register_check(definition, token, configured=False, type=kind_of(definition))
        )

    def deregister_check(self, id: str) -> Stored:
        """
        Deregister a check.

        @raise NotFound: it does not exist.
        """
        if ("checks", id) not in self._changes.failed_deregistrations:
            self._require_check(id)
        return self._changes.deregister("checks", id)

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
            self._table.store_state(check, ttl)
        stored = self._changes.flush()
        return None if stored is None else stored.addTimeout(STATE_SECONDS, self._clock, _ignore_timeout)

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
        """Change the mode even if it cannot be stored, since it is needed most on a broken machine."""

        def warn(failure: Failure) -> None:
            failure.trap(WriteFailed)
            self._log.warn(
                "Maintenance mode is {mode}, but this was not stored: check={id}: {error}",
                mode="enabled" if enable else "disabled",
                id=maintenance_id(service_id),
                error=error_text(failure),
            )

        stored = self._change_maintenance(service_id, enable, reason, token)
        return None if stored is None else stored.addErrback(warn)

    def _change_maintenance(self, service_id: str, enable: bool, reason: str, token: str) -> Stored:
        id = maintenance_id(service_id)
        if not enable:
            return self._changes.deregister("checks", id)
        # A repeated request writes the file again, since the first one may have failed, or still wait for the disk.
        registered = self._table.checks.get(id)
        if registered is None or registered.definition is not None:
            check = maintenance_check(self.node, service_id, reason)
            stored_token = self._table.token_to_store(token, configured=False)
            registered = RegisteredCheck(check, None, token, configured=False, stored_token=stored_token)
        return self._changes.make(lambda: self._table.store_check(registered))

    # ---- critical services ----

    def _act(self) -> None:
        self._changes.retry()
        self._deregister_critical_services()

    def _deregister_critical_services(self) -> None:
        """Deregister services that have been critical for longer than one of their checks allows."""
        now = self._clock.seconds()
        expired_ids = set()
        for id, entry in self._local.checks.items():
            check_type = None if entry.deleted else self._table.checks[id].definition
            if check_type is None or entry.critical_since is None or not entry.check.service_id:
                continue
            after = check_type.deregister_critical_service_after / SECOND
            if after > 0 and now - entry.critical_since > max(after, REAP_AFTER_SECONDS_MIN):
                expired_ids.add(entry.check.service_id)
        for service_id in expired_ids:
            if self._local.service(service_id) is not None:
                self._log.info("A service was critical for too long and is deregistered service={id}", id=service_id)
                self._table.remove_service(service_id)
        self._files.commit_unobserved()


def _ignore_timeout(outcome: Failure | None, seconds: float) -> Failure | None:
    return None if outcome is not None and outcome.check(CancelledError) else outcome
