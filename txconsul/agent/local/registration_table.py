"""The registered services and checks of an agent. A change also updates its state, its running checks and its files."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import msgspec
from twisted.logger import Logger

from txconsul.agent.checks.check_runner import INTERVAL_SECONDS_MIN
from txconsul.agent.checks.check_types import kind_of
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.exposed_checks import ExposedChecks, destination_of
from txconsul.agent.local.file_tags import FileTags
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.maintenance import maintenance_id
from txconsul.agent.local.persistence import CheckState, DefinitionFiles, PersistedCheck, PersistedService
from txconsul.agent.local.registration_rules import STATUSES, tagged_addresses, validate_runnable
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.local.sidecar_ports import SidecarPorts
from txconsul.agent.local.stored_tokens import default_tokens
from txconsul.api.methods.mesh.service_validation import dns_name_warning, port_problem
from txconsul.basics.steps import Steps
from txconsul.configuration.definitions.plan import ServicePlan, complete_sidecar
from txconsul.configuration.definitions.sidecar import LISTENING_CHECK, ids_of, with_sidecars
from txconsul.errors import NotFound
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.quote import quote
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import (
    CheckType,
    NodeService,
    Weights,
)
from txconsul.records.health import CRITICAL, HealthCheck


class RegisteredService(msgspec.Struct, eq=False):
    """A service as it was registered, without the values of configuration entries."""

    service: NodeService
    token: str
    configured: bool
    automatic_port: bool = False
    has_new_tags: bool = False
    stored_token: str = ""


class RegisteredCheck(msgspec.Struct, eq=False):
    """
    A check as it was registered. C{definition} is None for maintenance mode.

    @ivar obstacle: why the agent cannot run this stored check since its restart. The check is critical then.
    """

    check: HealthCheck
    definition: CheckType | None
    token: str
    configured: bool
    stored_token: str = ""
    obstacle: str = ""


class Versions(NamedTuple):
    """Services and checks by their IDs, with None for those that do not exist."""

    services: dict[str, RegisteredService | None]
    checks: dict[str, RegisteredCheck | None]


def _default_check_name(service: NodeService) -> str:
    return f"Service '{service.service}' check"


def _same_tags(one: NodeService, other: NodeService) -> bool:
    return (one.tags or ()) == (other.tags or ())


class RegistrationTable:
    """
    Adds and removes services and checks. Its caller validates requests, and commits the files.

    @ivar replaced: if it is set, it collects what changes replace, so that they can be undone.
    @ivar is_restoring: the agent is starting, so TTL checks get their stored states.
    @ivar dual_stack: whether sidecars use IPv6 by default.
    @ivar default_token: the agent's; see L{apply_default_token}.
    @param sidecar_ports: the first and the last port for sidecars without a configured port.
    @param deregister_sidecars_after: nanoseconds; see L{complete_sidecar}.
    @param wall: returns the wall clock time in Unix seconds, for stored states.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        node: str,
        local: LocalState,
        running: RunningChecks,
        entries: ServiceEntries,
        files: DefinitionFiles,
        wall: Callable[[], float],
        sidecar_ports: tuple[int, int],
        exposed_checks: ExposedChecks,
        deregister_sidecars_after: int,
        dual_stack: bool,
    ) -> None:
        self.dual_stack = dual_stack
        self.default_token = ""
        self.node = node
        self._local = local
        local.on_tags_synced = self._on_tags_synced
        self._running = running
        self._entries = entries
        entries.changed = self._on_entries_changed
        self._files = files
        self._wall = wall
        self.ports = SidecarPorts(*sidecar_ports, files)
        self.file_tags = FileTags(files)
        self.exposed_checks = exposed_checks
        self._deregister_sidecars_after = deregister_sidecars_after
        self.services: dict[str, RegisteredService] = {}
        self.checks: dict[str, RegisteredCheck] = {}
        self.replaced: Versions | None = None
        self.is_restoring = False

    # ---- services ----

    def register(self, registration: ServicePlan, token: str, replace_checks: bool, configured: bool) -> None:
        """
        Add a planned service, after its sidecar.

        @raise TxconsulError: this agent cannot run the service or one of its checks.
        """
        validate_runnable(registration)
        for check in registration.checks:
            self._running.validate(check, configured)
        if (sidecar := registration.sidecar) is not None:
            named, before = sidecar.service.port, self._local.service(sidecar.service.id)
            port = named or self.ports.choose(sidecar.service, before.port if before else 0, registration.service)
            sidecar = complete_sidecar(sidecar, port, self._deregister_sidecars_after, self.dual_stack)
            for check in sidecar.checks:
                self._running.validate(check, configured)
            self._add_service(sidecar, sidecar.definition.token or token, replace_checks, configured, not named)
        self._add_service(registration, token, replace_checks, configured)

    def update_automatic_port(self, id: str) -> None:
        """Give a sidecar and its default check another port, if the agent has chosen one that it cannot keep."""
        registered = self.services.get(id)
        if registered is None or not registered.automatic_port:
            return
        old, replace = registered.service, msgspec.structs.replace
        port = self.ports.choose(old, old.port)
        if port == old.port:
            return
        addresses = old.tagged_addresses and {
            tag: replace(one, port=port) if (one.address, one.port) == (old.address, old.port) else one
            for tag, one in old.tagged_addresses.items()
        }
        self.store_service(replace(registered, service=replace(old, port=port, tagged_addresses=addresses)))
        for check in [self.checks[one.check_id] for one in self._local.checks_of(id) if one.name == LISTENING_CHECK]:
            if check.definition is not None and check.definition.tcp.endswith(f":{old.port}"):
                tcp_address = check.definition.tcp.removesuffix(str(old.port)) + str(port)
                self.store_check(replace(check, definition=replace(check.definition, tcp=tcp_address)))

    def _add_service(
        self,
        registration: ServicePlan,
        token: str,
        replace_checks: bool,
        configured: bool,
        automatic_port: bool = False,
    ) -> None:
        service, checks = registration.service, registration.checks
        addresses = tagged_addresses(service)
        weights = service.weights or Weights(passing=1, warning=1)
        service = msgspec.structs.replace(service, tagged_addresses=addresses, weights=weights)
        has_new_tags = service.enable_tag_override and self._has_new_tags(service, configured)
        stored_token = self.token_to_store(token, configured)
        self.store_service(RegisteredService(service, token, configured, automatic_port, has_new_tags, stored_token))
        check_ids = ids_of(service.id, checks)
        # Of two checks with the same ID, the last one counts.
        for id, check_type in dict(zip(check_ids, checks, strict=True)).items():
            check = HealthCheck(
                node=self.node,
                check_id=id,
                name=check_type.name or _default_check_name(service),
                interval=format_duration(check_type.interval) if check_type.interval else "",
                timeout=format_duration(check_type.timeout) if check_type.timeout else "",
                status=check_type.status or CRITICAL,
                notes=check_type.notes,
                service_id=service.id,
                type=kind_of(check_type),
            )
            self._register_check(RegisteredCheck(check, check_type, token, configured, stored_token))
        if replace_checks:
            wanted_ids = {*check_ids, maintenance_id(service.id)}
            for check in list(self._local.checks_of(service.id)):
                if check.check_id not in wanted_ids:
                    self.remove_check(check.check_id)

    def _has_new_tags(self, service: NodeService, configured: bool) -> bool:
        """
        Return whether the tags of a registration replace overridden ones. A request is compared with the present tags.
        A file is compared with the earlier definition, so only an edit counts.
        """
        earlier = (self.services.get(service.id) if configured else None) or self._local.services.get(service.id)
        if earlier is None:
            return configured and self.file_tags.are_edited(service)
        return earlier.has_new_tags or not _same_tags(earlier.service, service)

    def store_service(self, registered: RegisteredService) -> None:
        """Add or replace a service, and store it unless a configuration file defines it."""
        service = registered.service
        before = self.services.get(service.id)
        if not registered.configured:
            self._write_service(registered)
        elif before is not None and not before.configured:
            self._files.forget_service(service.id)
        self.put_service(registered)

    def _write_service(self, registered: RegisteredService) -> None:
        self._files.store_service(
            PersistedService(
                token=registered.token,
                service=registered.service,
                locally_registered_as_sidecar=registered.service.locally_registered_as_sidecar,
                automatic_port=registered.automatic_port,
                has_new_tags=registered.has_new_tags,
                default_token=registered.stored_token,
            )
        )

    def _on_tags_synced(self, id: str) -> None:
        """Store that the catalog has a service's tags, so that a restart does not send them again."""
        if (registered := self.services.get(id)) is not None and registered.has_new_tags:
            registered.has_new_tags = False
            if registered.configured:
                self.file_tags.put(registered.service)
            else:
                self._write_service(registered)
            self._files.commit_unobserved()

    def put_service(self, registered: RegisteredService) -> None:
        """Add or replace a service, without storing it."""
        id, name = registered.service.id, registered.service.service
        before = self.services.get(id)
        if (before is None or before.service.service != name) and (text := dns_name_warning(name)):
            self._log.warn("{text} service={name}", text=text, name=name)
        text = port_problem(registered.service, self.dual_stack)
        if text and (before is None or port_problem(before.service, self.dual_stack) != text):
            self._log.warn("Ports of a proxy collide: {text} service={id}", text=text, id=id)
        if self.replaced is not None:
            self.replaced.services.setdefault(id, before)
        self.services[id] = registered
        self.ports.put(registered.service, registered.automatic_port, registered.configured)
        if not (registered.configured and registered.service.enable_tag_override):
            self.file_tags.remove(id)
        elif not registered.has_new_tags:
            self.file_tags.put(registered.service)
        merged = self._entries.follow(registered.service, *self._service_tokens(registered))
        self._apply_merged_service(merged, has_same_tags=before is not None and _same_tags(before.service, merged))

    def token_to_store(self, token: str, configured: bool) -> str:
        """Return the default token if the HTTP API registers something without a token, and otherwise nothing."""
        return "" if token or configured else self.default_token

    def _tokens_of(self, registered: RegisteredService | RegisteredCheck) -> tuple[str, ...]:
        """Return the tokens that the agent tries when it reads for a service or an alias check."""
        return (registered.token,) if registered.token else default_tokens(self.default_token, registered.stored_token)

    def _service_tokens(self, registered: RegisteredService) -> tuple[str, ...]:
        """
        Return the tokens with which the agent reads for a service. Only services of the mesh from the HTTP API get the
        default tokens. Others need none, since anti-entropy chooses its tokens for each request.
        """
        is_in_mesh = registered.service.kind or registered.service.connect.native
        return self._tokens_of(registered) if is_in_mesh and not registered.configured else (registered.token,)

    def apply_default_token(self) -> Steps[None]:
        """Restart the queries of services and alias checks that use the default token."""
        for id in [*self.services]:
            service, entry = self.services.get(id), self._local.services.get(id)
            if (
                service is not None
                and entry is not None
                and (entry.token,) != (tokens := self._service_tokens(service))
            ):
                self._on_entries_changed(self._entries.follow(service.service, *tokens))
            yield
        for id in [*self.checks]:
            check = self.checks.get(id)
            if check and not check.token and not check.obstacle and check.definition and check.definition.alias_node:
                self._running.start(check.check, check.definition, self._tokens_of(check))
            yield

    def _on_entries_changed(self, service: NodeService) -> None:
        self._apply_merged_service(service, has_same_tags=True)
        self._files.commit_unobserved()  # the ports of exposed checks

    def _apply_merged_service(self, service: NodeService, has_same_tags: bool) -> None:
        """
        Use a service with the values of its configuration entries, and update the checks that depend on it.

        @param has_same_tags: the tags of its definition have not changed, so overridden ones stay.
        """
        registered = self.services.get(service.id)
        if registered is None:
            return
        before = self._local.service(service.id)
        if before is not None and service.enable_tag_override and has_same_tags and not registered.has_new_tags:
            service = msgspec.structs.replace(service, tags=before.tags)
        self._local.add_service(
            service,
            self._service_tokens(registered)[0],
            registered.configured,
            has_new_tags=registered.has_new_tags,
            stored_token=registered.stored_token,
        )
        if (
            before is not None
            and destination_of(before) != destination_of(service)
            and self.exposed_checks.drop(before)
        ):
            self._update_checks_of(before.proxy.destination_service_id)
        if before is None or (before.service, before.tags) != (service.service, service.tags):
            self._update_checks_of(service.id)
        if self.exposed_checks.put(service):
            self._update_checks_of(service.proxy.destination_service_id)

    def _update_checks_of(self, service_id: str) -> None:
        """Give a service's checks its current name and tags, and their current route: through its proxy, or direct."""
        for check in list(self._local.checks_of(service_id)):
            self.run_check(self.checks[check.check_id])

    def remove_service(self, id: str) -> None:
        """Remove a service and its sidecars, with their checks."""
        for service in list(with_sidecars(id, self._local.service)):
            self.remove_checks_of(service.id)
            self.remove_service_only(service.id)

    def remove_checks_of(self, service_id: str) -> None:
        """Remove the checks of a service."""
        for check in list(self._local.checks_of(service_id)):
            self.remove_check(check.check_id)

    def remove_service_only(self, id: str) -> None:
        """Remove a service, but neither its checks nor its sidecar."""
        registered, service = self.services.pop(id, None), self._local.service(id)
        if registered is None or service is None:
            return
        self.ports.remove(id)
        self.file_tags.remove(id)
        self._entries.forget(id)
        self._local.remove_service(id)
        if not registered.configured:
            self._files.forget_service(id)
        if self.exposed_checks.drop(service):
            self._update_checks_of(service.proxy.destination_service_id)

    # ---- checks ----

    def register_check(self, definition: CheckDefinition, token: str, configured: bool, type: str) -> None:
        """Add a check that has a definition of its own. @raise TxconsulError: it cannot run, or has no service."""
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
        stored_token = self.token_to_store(token, configured)
        self._register_check(RegisteredCheck(check, check_type, token, configured, stored_token))

    def _register_check(self, registered: RegisteredCheck) -> None:
        """
        Add or replace a check. A registration by the API restarts its TTL and clears its time to deregistration, since
        its application may have been restarted. A reload does not.
        """
        id = registered.check.check_id
        is_repeated = not registered.configured and id in self.checks
        if not registered.configured and id not in self.checks:
            self._files.forget_state(id)  # a crash may have left that of an earlier check
        self.store_check(registered)
        if not is_repeated:
            return
        self._running.clear_critical_time(id)
        ttl, check = self._running.restart_ttl(id), self._local.checks[id].check
        if ttl is not None and check.status != CRITICAL:
            self.store_state(check, ttl)

    def store_check(self, registered: RegisteredCheck) -> None:
        """Add or replace a check, and store it unless a configuration file defines it."""
        id, definition = registered.check.check_id, registered.definition
        before = self.checks.get(id)
        if definition is not None and 0 < definition.interval < INTERVAL_SECONDS_MIN * SECOND:
            self._log.warn(
                "The interval of a check is below the minimum, and is raised to 1s: check={id} interval={interval}",
                id=id,
                interval=format_duration(definition.interval),
            )
        check = self.put_check(registered)
        if not registered.configured:
            # Without the present result, a repeated registration has the same content, and needs no sync.
            check = msgspec.structs.replace(check, status=registered.check.status, output="")
            self._files.store_check(
                PersistedCheck(
                    check=check, chk_type=definition, token=registered.token, default_token=registered.stored_token
                )
            )
        elif before is not None and not before.configured:
            self._files.forget_check(id)

    def put_check(self, registered: RegisteredCheck) -> HealthCheck:
        """Add or replace a check, without storing it. Return it as it was added."""
        id = registered.check.check_id
        if self.replaced is not None:
            self.replaced.checks.setdefault(id, self.checks.get(id))
        check = self.run_check(registered)
        self.checks[id] = registered
        return check

    def run_check(self, registered: RegisteredCheck) -> HealthCheck:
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
            if check.name and definition is not None and not definition.name:
                check = msgspec.structs.replace(check, name=_default_check_name(owner))
        if registered.obstacle:
            check = msgspec.structs.replace(check, status=CRITICAL, output=registered.obstacle)
        if definition is None or registered.obstacle:
            self._running.stop(id)
            self._local.add_check(check, registered.token, registered.configured, registered.stored_token)
            return check
        routed, port = self.exposed_checks.route(check, definition)
        check = msgspec.structs.replace(check, exposed_port=port)
        ttl, ttl_left = definition.ttl / SECOND, None
        if ttl > 0 and self.is_restoring:
            check, ttl_left = self._previous_status(check, ttl)
        self._local.add_check(check, registered.token, registered.configured, registered.stored_token)
        if not self._running.runs(check, routed, tokens := self._tokens_of(registered)):
            self._local.check_started(id)
            self._running.start(check, routed, tokens, ttl_left)
            if not self.is_restoring:
                self._running.run_early(id)
            if ttl > 0 and not self.is_restoring and check.status != CRITICAL:
                self.store_state(check, ttl)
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

    def remove_check(self, id: str) -> None:
        """Stop and remove a check, if it exists."""
        registered = self.checks.pop(id, None)
        if registered is None:
            return
        if self.replaced is not None:
            # It would come back with its present status, not with its first one.
            self.replaced.checks.setdefault(id, msgspec.structs.replace(registered, check=self._local.checks[id].check))
        self.exposed_checks.forget(id)
        self._running.stop(id)
        self._local.remove_check(id)
        if not registered.configured:
            self._files.forget_check(id)
        self._files.forget_state(id)

    def store_state(self, check: HealthCheck, ttl: float) -> None:
        """Store the state of a TTL check for a restart."""
        expires = int(self._wall() + ttl)
        state = CheckState(check_id=check.check_id, output=check.output, status=check.status, expires=expires)
        self._files.store_state(state)
