"""
Register services and checks with an agent: validate and run them, store them in the data directory, and restore them
after a restart.

Source: Consul's documentation of the agent's services and checks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.checks.check_types import kind_of
from txconsul.agent.configuration.definition_validation import check_problem
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.config_file_definitions import Configured, configured
from txconsul.agent.local.definition_conversion import as_configured
from txconsul.agent.local.exposed_checks import ExposedChecks
from txconsul.agent.local.persistence import CheckState, DefinitionFiles, PersistedCheck, PersistedService
from txconsul.agent.local.registration_rules import STATUSES, tagged_addresses, vet_runnable, vet_service
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.local.sidecar import SUFFIX, as_service, checks_of, free_port, listening_checks, sidecar_of
from txconsul.agent.local.state import LocalState
from txconsul.agent.timers import PeriodicService
from txconsul.errors import BadRequest, InvalidRequest, NotFound, TxconsulError
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.goquote import quote
from txconsul.records.agent import CheckDefinition
from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.records.service import CheckType, ConnectProxyConfig, NodeService, ServiceDefinition, Weights

#: The ids of the checks for the maintenance mode of a node, and of a service.
NODE_MAINTENANCE = "_node_maintenance"
SERVICE_MAINTENANCE = "_service_maintenance:"
_NO_REASON = "Maintenance mode is enabled for this {}, but no reason was provided. This is a default message."
#: Seconds between two searches for services that have been critical for too long (Consul's C{check_reap_interval}).
REAP_SECONDS = 30.0
#: The minimum seconds in the critical state before a service is deregistered, whatever its definition has
#: (C{check_deregister_interval_min}).
REAP_AFTER_SECONDS_MIN = 60.0


class _Definition(NamedTuple):
    """The definition of a registered check."""

    what: CheckType
    token: str


class Registrations(PeriodicService):
    """
    @ivar node: the node's name.
    @param sidecar_ports: the first and the last port for sidecars without a configured port.
    @param exposed_ports: the first and the last port for checks through a proxy.
    @param deregister_sidecars_after: nanoseconds; see L{listening_checks}.
    @param wall: returns the wall clock time in Unix seconds, for stored states.
    """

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
        self._local = local
        self._running = running
        self._entries = entries
        entries.changed = self._run_anew
        self._files = files
        self._clock = clock
        self._wall = wall
        self._sidecar_ports = sidecar_ports
        self._deregister_sidecars_after = deregister_sidecars_after
        self._exposure = ExposedChecks(*exposed_ports)
        self._definitions: dict[str, _Definition] = {}
        self._before: dict[str, HealthCheck] = {}

    # ---- start and stop ----

    def stopService(self) -> None:
        """Stop all checks."""
        super().stopService()
        self._running.stop_all()

    def load(self, services: Iterable[Mapping[str, Any]], checks: Iterable[Mapping[str, Any]]) -> None:
        """
        Register the definitions of the configuration files, which have passed the parser's checks, and the stored
        registrations. A file's definition has priority over a stored one with the same id. Checks whose service does
        not exist are left out.

        @raise TxconsulError: a definition is invalid.
        """
        read = self._read(services, checks, lambda problem: self._log.warn("{problem}", problem=problem))
        self._load_services(read)
        for kept in self._files.services():
            self._restore_service(kept)
        self._load_checks(read)
        for kept_check in self._files.checks():
            self._restore_check(kept_check)

    def reload(self, services: Iterable[Mapping[str, Any]], checks: Iterable[Mapping[str, Any]]) -> None:
        """
        Replace the definitions of the configuration files. Checks keep their last state, and registrations from the
        HTTP API stay.

        @raise TxconsulError: a definition is invalid. Nothing has changed then.
        """
        read = self._read(services, checks)
        self._before = self._local.living_checks()
        try:
            with self._local.at_once():
                self._replace(read)
        finally:
            self._before = {}

    def _replace(self, read: Configured) -> None:
        for id in [id for id, check in self._local.checks.items() if check.configured and not check.deleted]:
            self._remove_check(id)
        gone = [id for id, service in self._local.services.items() if service.configured and not service.deleted]
        for id in gone:
            self._exposure.drop(self._local.services[id].service)
            self._entries.forget(id)
            self._local.remove_service(id)
        self._load_services(read)
        self._load_checks(read)
        for id in gone:
            self._follow(id)

    def _follow(self, service_id: str) -> None:
        """Update the checks from the HTTP API of a changed service, or remove them if it was removed."""
        owner = self._local.service(service_id)
        for check in list(self._local.checks_of(service_id)):
            entry = self._local.checks[check.check_id]
            if owner is None:
                self._remove_check(check.check_id)
            elif (check.service_name, check.service_tags) != (owner.service, owner.tags):
                now = msgspec.structs.replace(check, service_name=owner.service, service_tags=owner.tags)
                self._local.add_check(now, self._clock.seconds(), entry.token, entry.configured)

    def _read(
        self,
        services: Iterable[Mapping[str, Any]],
        checks: Iterable[Mapping[str, Any]],
        warn: Callable[[str], object] | None = None,
    ) -> Configured:
        by_api = {id for id, service in self._local.services.items() if not (service.configured or service.deleted)}
        by_api.update(kept.service.id for kept in self._files.services())
        return configured(services, checks, by_api, lambda check: self._running.vet(check, configured=True), warn)

    def _load_services(self, read: Configured) -> None:
        for definition in read.services:
            self._register(definition, definition.token, replace_checks=False, configured=True)

    def _load_checks(self, read: Configured) -> None:
        for definition in read.checks:
            # The type is empty, as in Consul for separate checks in files.
            self._register_check(definition, definition.token, configured=True, type="")

    def _known(self, id: str) -> HealthCheck | None:
        """Return a check's current state, or its state before a reload."""
        return self._local.check(id) or self._before.get(id)

    def _restore_service(self, kept: PersistedService) -> None:
        service = kept.service
        if not service.id or self._local.service(service.id) is not None:
            self._files.forget_service(service.id)
            return
        service = msgspec.structs.replace(
            service, locally_registered_as_sidecar=kept.locally_registered_as_sidecar, create_index=0, modify_index=0
        )
        if not service.kind and service.proxy.destination_service_id == f"{service.id}{SUFFIX}":
            # Earlier releases stored the sidecar as the destination of its own service.
            service = msgspec.structs.replace(service, proxy=ConnectProxyConfig())
        service = self._entries.follow(service, kept.token)
        self._local.add_service(service, kept.token)
        self._exposure.put(service)

    def _restore_check(self, kept: PersistedCheck) -> None:
        check = kept.check
        owner = self._local.service(check.service_id) if check.service_id else None
        if not check.check_id or self._local.check(check.check_id) is not None or (check.service_id and owner is None):
            self._files.forget_check(check.check_id)
            return
        try:
            check = msgspec.structs.replace(check, status=CRITICAL, create_index=0, modify_index=0)
            self._add_check(check, kept.chk_type, kept.token, configured=False)
        except TxconsulError as error:
            self._log.warn("Cannot restore a check check={id}: {error}", id=check.check_id, error=error)
            self._files.forget_check(check.check_id)

    # ---- services ----

    def services(self) -> dict[str, NodeService]:
        """Return all services, by id."""
        return self._local.living_services()

    def watch(self, service_id: str, woken: Callable[[], object]) -> Callable[[], None]:
        """Call C{woken} for every change of a service. @return: a function that ends this."""
        return self._local.watch(service_id, woken)

    def register_service(self, definition: ServiceDefinition, token: str, replace_checks: bool) -> None:
        """
        Register a service, its checks, and its sidecar.

        @raise TxconsulError: the definition is invalid, or cannot be run or stored.
        """
        vet_service(definition)
        self._register(definition, token, replace_checks, configured=False)

    def _register(self, definition: ServiceDefinition, token: str, replace_checks: bool, configured: bool) -> None:
        vet_runnable(definition)
        service = as_service(definition)
        checks = checks_of(definition)
        for check in checks:
            self._running.vet(check, configured)
        nested = None if definition.connect is None else definition.connect.sidecar_service
        if nested is not None:
            sidecar = sidecar_of(service, nested)
            if not sidecar.port:
                sidecar = msgspec.structs.replace(sidecar, port=self._sidecar_port(sidecar.id))
            beside = listening_checks(sidecar, checks_of(nested), self._deregister_sidecars_after)
            for check in beside:
                self._running.vet(check, configured)
            self._add_service(sidecar, beside, nested.token or token, replace_checks, configured)
        self._add_service(service, checks, token, replace_checks, configured)

    def _sidecar_port(self, id: str) -> int:
        low, high = self._sidecar_ports
        before = self._local.service(id)
        if before is not None and low <= before.port <= high:
            return before.port
        return free_port(low, high, {service.port for service in self._local.living_services().values()})

    def _add_service(
        self, service: NodeService, checks: tuple[CheckType, ...], token: str, replace_checks: bool, configured: bool
    ) -> None:
        addresses = tagged_addresses(service)
        weights = service.weights or Weights(passing=1, warning=1)
        service = msgspec.structs.replace(service, tagged_addresses=addresses, weights=weights)
        if not configured:
            kept = PersistedService(
                token=token,
                service=service,
                locally_registered_as_sidecar=service.locally_registered_as_sidecar,
            )
            self._files.keep_service(kept)
        else:
            self._files.forget_service(service.id)
        old = {check.check_id for check in self._local.checks_of(service.id)}
        merged = self._entries.follow(service, token)
        self._local.add_service(merged, token, configured)
        several = len(checks) > 1
        ids = [
            what.check_id or f"service:{service.id}" + (f":{number}" if several else "")
            for number, what in enumerate(checks, 1)
        ]
        # read first, since two checks with the same id must not share their state
        known = {id: self._known(id) for id in ids}
        for id, what in zip(ids, checks, strict=True):
            before = known[id]
            check = HealthCheck(
                node=self.node,
                check_id=id,
                name=what.name or f"Service '{service.service}' check",
                interval=format_duration(what.interval) if what.interval else "",
                timeout=format_duration(what.timeout) if what.timeout else "",
                status=before.status if before is not None else what.status or CRITICAL,
                output=before.output if before is not None else "",
                notes=what.notes,
                service_id=service.id,
                type=kind_of(what),
            )
            self._add_check(check, what, token, configured)
        if replace_checks:
            for id in old.difference(ids):
                self._remove_check(id)
        if self._exposure.put(merged):
            self._reroute(merged.proxy.destination_service_id)

    def _run_anew(self, service: NodeService) -> None:
        """The configuration entries for a service have changed."""
        entry = self._local.services.get(service.id)
        if entry is not None and not entry.deleted:
            self._local.add_service(service, entry.token, entry.configured)
            if self._exposure.put(service):
                self._reroute(service.proxy.destination_service_id)

    def _reroute(self, service_id: str) -> None:
        """Restart a service's checks with their current route: through its proxy, or direct."""
        for check in list(self._local.checks_of(service_id)):
            known = self._definitions.get(check.check_id)
            if known is None:
                continue
            what, port = self._exposure.routed(service_id, check.check_id, known.what)
            if port != check.exposed_port or port:
                check = msgspec.structs.replace(check, exposed_port=port)
                configured = self._local.checks[check.check_id].configured
                self._local.add_check(check, self._clock.seconds(), known.token, configured)
                self._running.start(check, what, known.token)

    def deregister_service(self, id: str) -> None:
        """
        Deregister a service, its checks and its sidecar.

        @raise NotFound: it does not exist.
        """
        self._require_service(id)
        self._remove_service(id)

    def _require_service(self, id: str) -> None:
        if self._local.service(id) is None:
            raise NotFound(
                f"Unknown service ID {quote(id)}. Ensure that the service ID is passed, not the service name."
            )

    def _remove_service(self, id: str) -> None:
        for check in list(self._local.checks_of(id)):
            self._remove_check(check.check_id)
        removed = self._local.service(id)
        self._entries.forget(id)
        self._local.remove_service(id)
        self._files.forget_service(id)
        if removed is not None and self._exposure.drop(removed):
            self._reroute(removed.proxy.destination_service_id)
        sidecar = self._local.service(f"{id}{SUFFIX}")
        if sidecar is not None and sidecar.locally_registered_as_sidecar:
            self._remove_service(sidecar.id)

    # ---- checks ----

    def checks(self) -> dict[str, HealthCheck]:
        """Return all checks, by id."""
        return self._local.living_checks()

    def register_check(self, definition: CheckDefinition, token: str) -> None:
        """
        Register a check.

        @raise TxconsulError: the definition is invalid, or cannot be run or stored.
        """
        if not definition.name:
            raise BadRequest("Missing check name")
        if definition.status and definition.status not in STATUSES:
            raise BadRequest("Bad check status")
        problem = check_problem(as_configured(definition))
        if problem:
            raise BadRequest(f"Invalid check: {problem}")
        self._register_check(definition, token, configured=False, type=kind_of(definition))

    def _register_check(self, definition: CheckDefinition, token: str, configured: bool, type: str) -> None:
        if definition.service_id and self._local.service(definition.service_id) is None:
            raise NotFound(f"ServiceID {quote(definition.service_id)} does not exist")
        values = {name: getattr(definition, name) for name in CheckType.__struct_fields__}
        what = CheckType(**values)
        self._running.vet(what, configured)
        id = definition.id or definition.name
        before = self._known(id)
        check = HealthCheck(
            node=self.node,
            check_id=id,
            name=definition.name,
            interval=format_duration(definition.interval),
            timeout=format_duration(definition.timeout),
            status=before.status if before is not None else definition.status or CRITICAL,
            output=before.output if before is not None else "",
            notes=definition.notes,
            service_id=definition.service_id,
            type=type,
        )
        self._add_check(check, what, token, configured)

    def _add_check(self, check: HealthCheck, what: CheckType | None, token: str, configured: bool) -> None:
        """Add a check, and start it if it has a definition."""
        id = check.check_id
        if check.service_id:
            owner = self._local.service(check.service_id)
            if owner is not None:
                check = msgspec.structs.replace(check, service_name=owner.service, service_tags=owner.tags)
        if what is not None:
            self._running.vet(what, configured)
        routed, port = (None, 0) if what is None else self._exposure.routed(check.service_id, id, what)
        check = msgspec.structs.replace(check, exposed_port=port)
        if not configured:
            self._files.keep_check(PersistedCheck(check=check, chk_type=what, token=token))
        left = None
        if what is not None and what.ttl > 0:
            check, left = self._previous_status(check, what.ttl / SECOND)
            if left is None and not configured and check.status != CRITICAL:
                self._keep_state(check, what.ttl / SECOND)
        self._running.stop(id)
        self._definitions.pop(id, None)
        self._local.add_check(check, self._clock.seconds(), token, configured)
        if what is not None and routed is not None:
            self._definitions[id] = _Definition(what, token)
            self._running.start(check, routed, token, left)

    def _previous_status(self, check: HealthCheck, ttl: float) -> tuple[HealthCheck, float | None]:
        """
        Return a TTL check with its state from before the restart, if that is still valid, and the remaining seconds.
        """
        if self._known(check.check_id) is not None:
            return check, None
        state = self._files.state(check.check_id)
        if state is None or state.check_id != check.check_id:
            return check, None
        left = state.expires - self._wall()
        if left <= 0 or state.status not in STATUSES:
            return check, None
        return msgspec.structs.replace(check, status=state.status, output=state.output), min(left, ttl)

    def deregister_check(self, id: str) -> None:
        """
        Deregister a check.

        @raise NotFound: it does not exist.
        """
        self._require_check(id)
        self._remove_check(id)

    def _remove_check(self, id: str) -> None:
        check = self._local.check(id)
        if check is not None:
            self._exposure.forget(check.service_id, id)
        self._running.stop(id)
        self._definitions.pop(id, None)
        self._local.remove_check(id)
        self._files.forget_check(id)

    def update_check(self, id: str, status: str, output: str) -> None:
        """
        Update the state of a TTL check.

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
            self._keep_state(check, ttl)

    def _keep_state(self, check: HealthCheck, ttl: float) -> None:
        """Store the state of a TTL check for a restart."""
        expires = int(self._wall() + ttl)
        state = CheckState(check_id=check.check_id, output=check.output, status=check.status, expires=expires)
        self._files.keep_state(state)

    def _require_check(self, id: str) -> None:
        if self._local.check(id) is None:
            raise NotFound(f"Unknown check ID {quote(id)}. Ensure that the check ID is passed, not the check name.")

    # ---- maintenance mode ----

    def set_service_maintenance(self, service_id: str, enable: bool, reason: str, token: str) -> None:
        """
        Enable or disable the maintenance mode of a service.

        @raise NotFound: the service does not exist.
        """
        self._require_service(service_id)
        id = f"{SERVICE_MAINTENANCE}{service_id}"
        self._set_maintenance(id, "service", enable, reason, token, service_id)

    def set_node_maintenance(self, enable: bool, reason: str, token: str) -> None:
        """Enable or disable the maintenance mode of the node."""
        self._set_maintenance(NODE_MAINTENANCE, "node", enable, reason, token, "")

    def _set_maintenance(self, id: str, what: str, enable: bool, reason: str, token: str, service_id: str) -> None:
        already = self._local.check(id) is not None
        if enable is already:
            return
        if not enable:
            self._remove_check(id)
            return
        check = HealthCheck(
            node=self.node,
            check_id=id,
            name=f"{what.title()} Maintenance Mode",
            notes=reason or _NO_REASON.format(what),
            service_id=service_id,
            status=CRITICAL,
            type="maintenance",
        )
        self._add_check(check, None, token, configured=False)

    # ---- critical services ----

    def _act(self) -> None:
        """Deregister services that have been critical for longer than one of their checks allows."""
        now = self._clock.seconds()
        doomed = set()
        for id, entry in self._local.checks.items():
            what = self._definitions.get(id)
            if entry.deleted or what is None or entry.critical_since is None or not entry.check.service_id:
                continue
            after = what.what.deregister_critical_service_after / SECOND
            if after > 0 and now - entry.critical_since > max(after, REAP_AFTER_SECONDS_MIN):
                doomed.add(entry.check.service_id)
        for service_id in doomed:
            if self._local.service(service_id) is not None:
                self._log.info("A service was critical for too long and is deregistered service={id}", id=service_id)
                self._remove_service(service_id)
