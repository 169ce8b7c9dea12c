"""Run the health checks of an agent."""

from __future__ import annotations

import re
import typing
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

import msgspec
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.checks.alias import LocalAlias, NodeAlias
from txconsul.agent.checks.check_runner import CheckRunner, Thresholds
from txconsul.agent.checks.check_types import (
    CheckEnvironment,
    make_check,
    runs_as,
    runs_programs,
    timeout_of,
    validate_type,
)
from txconsul.agent.checks.output_limits import OutputTail, truncate_output
from txconsul.agent.checks.programs import Program
from txconsul.agent.checks.ttl import TTLCheck
from txconsul.agent.local.first_runs import FirstRuns
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.stored_tokens import TokenTrier
from txconsul.errors import InvalidRequest
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.metrics.entrances import Entrance
from txconsul.records.catalog.services import CheckType
from txconsul.records.health import PASSING, HealthCheck
from txconsul.records.operator.entrances import FAULT
from txconsul.system.process.child_processes import CannotStartProgram
from txconsul.system.scheduling.query_loop import ServersBack

#: Seconds after its timeout at which a built-in check is cancelled.
TIMEOUT_GRACE_SECONDS = 1.0
#: The most characters of a check's output in the log.
REASON_CHARACTERS_MAX = 300

#: Parts of an output that may have secrets: the user and password of a URL, its query, and the body of a response.
_NOT_LOGGED = re.compile(r'(?<=://)[^/\s]*@|\?\S+?(?="?:?(?:\s|$))| Output: .*', re.DOTALL)


class _Running(typing.Protocol):
    def start(self) -> None: ...

    def stop(self) -> None: ...


def _behaviour(
    check: HealthCheck, definition: CheckType, tokens: tuple[str, ...]
) -> tuple[str, CheckType, tuple[str, ...]]:
    """Return all that decides how a check runs. Only an alias of another node uses the tokens."""
    relevant = msgspec.structs.replace(
        definition, check_id="", name="", notes="", status="", deregister_critical_service_after=0
    )
    return check.service_id, relevant, tokens if definition.alias_node else ()


def _reason(output: str) -> str:
    """Return the part of a check's output that is logged."""
    return " ".join(_NOT_LOGGED.sub("", output[:4096]).split())[:REASON_CHARACTERS_MAX]


class CheckLimits(NamedTuple):
    """
    @ivar output_size_max: the maximum size of a check's output in bytes (Consul's C{check_output_max_size}).
    @ivar scripts_remote: whether checks from the HTTP API may run programs; C{scripts_local}: those from files.
    """

    output_size_max: int = 4096
    scripts_remote: bool = False
    scripts_local: bool = False


def validate_check(definition: CheckType, environment: CheckEnvironment, limits: CheckLimits, configured: bool) -> None:
    """
    Validate that this agent can run a check, and that its settings allow it.

    @param configured: the definition is from a file, not from the HTTP API.
    @raise TxconsulError: this kind of check is not allowed or not possible here.
    """
    if runs_programs(definition, environment):
        if configured and not limits.scripts_local:
            raise InvalidRequest(
                "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or"
                " 'enable_local_script_checks' to true"
            )
        if not configured and not limits.scripts_remote:
            raise InvalidRequest(
                "Scripts are disabled on this agent from remote calls; to enable, configure"
                " 'enable_script_checks' to true"
            )
    validate_type(definition, environment)


class RunningChecks:
    """
    Starts and stops checks.

    @param entrance: has the checks whose programs cannot be started, for the doctor.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        local: LocalState,
        door: ICaller,
        environment: CheckEnvironment,
        datacenter: str,
        rng: Random,
        limits: CheckLimits,
        entrance: Entrance,
        servers: ServersBack | None = None,
    ) -> None:
        self._entrance = entrance
        self._servers = servers
        self._local = local
        self._door = door
        self._environment = environment
        self._clock: IReactorTime = environment.network.clock
        self._datacenter = datacenter
        self._rng = rng
        self._limits = limits
        self._running: dict[str, _Running] = {}
        self._sizes: dict[str, int] = {}
        self._behaviours: dict[str, tuple[str, CheckType, tuple[str, ...]]] = {}
        #: The running script of each ID, also of a stopped check, and the time until which the next run waits for it.
        self._programs: dict[str, tuple[Program, float]] = {}
        self._first_runs = FirstRuns(local, self._clock)

    def validate(self, definition: CheckType, configured: bool) -> None:
        """@raise TxconsulError: this kind of check is not allowed or not possible here."""
        validate_check(definition, self._environment, self._limits, configured)

    def runs(self, check: HealthCheck, definition: CheckType, tokens: tuple[str, ...]) -> bool:
        """Return whether the check runs already, and L{start} would only reset its timer and its counts."""
        return self._behaviours.get(check.check_id) == _behaviour(check, definition, tokens)

    def start(
        self, check: HealthCheck, definition: CheckType, tokens: tuple[str, ...], ttl_left: float | None = None
    ) -> None:
        """
        Start a check, and stop an earlier one with the same id. A pending early run keeps its time.

        @param tokens: those that an alias of another node tries, in this order.
        @param ttl_left: the remaining seconds of a TTL check.
        """
        id = check.check_id
        early = before.seconds_to_early_run() if isinstance(before := self._running.get(id), CheckRunner) else None
        self.stop(id)
        self._behaviours[id] = _behaviour(check, definition, tokens)
        size_max = self._limits.output_size_max
        self._sizes[id] = min(size_max, definition.output_max_size) if definition.output_max_size > 0 else size_max

        kind = runs_as(definition)

        def notify(status: str, output: str) -> None:
            if kind == "plugin":
                output = truncate_output(output.encode("utf-8", "replace").decode(), self._sizes[id])
            self._log_result(id, status, output)
            self._local.update_check(id, status, output, self._clock.seconds(), self._failure_counts(id))

        if kind == "ttl":
            ttl = TTLCheck(definition.ttl / SECOND, self._clock, notify)
            self._running[id] = ttl
            ttl.start(ttl_left)
            return
        running = (
            self._make_alias(definition, tokens, notify)
            if kind == "alias"
            else self._make_runner(definition, notify, id)
        )
        self._running[id] = running
        running.start()
        if early is not None and isinstance(running, CheckRunner):
            running.run_within(early)

    def run_soon(self) -> None:
        """Get the first results of all checks soon, at the start of the agent."""
        ids = [
            id
            for id, running in self._running.items()
            if not isinstance(running, TTLCheck) and not self._local.checks[id].has_result
        ]
        self._first_runs.start(ids)
        for id in ids:
            self.run_early(id)

    def run_early(self, id: str) -> None:
        """Move the first run of a check forward, if discovery depends on it."""
        if isinstance(runner := self._running[id], CheckRunner) and not runner.is_early:
            self._first_runs.add(id, runner, runs_programs(self._behaviours[id][1], self._environment))

    def _failure_counts(self, id: str) -> bool:
        """Return whether the result that a check reports now counts towards deregistration, if it is critical."""
        running = self._running.get(id)
        if isinstance(running, CheckRunner) and running.is_early:
            return self._local.has_failed(id)  # a time from before a reload goes on
        return not isinstance(running, LocalAlias) or running.has_failed

    def clear_critical_time(self, id: str) -> None:
        """Stop a check's time to deregistration until its next result. A local alias has that at once."""
        self._local.clear_critical_time(id)
        if isinstance(alias := self._running.get(id), LocalAlias):
            alias.start()

    def _log_result(self, id: str, status: str, output: str) -> None:
        """Log a check's result if its status has changed, or if it is the first result and a failure."""
        before = self._local.check(id)
        if before is None:
            return
        if before.status == status and (
            status == PASSING or self._local.checks[id].has_result or self._repeats_local_checks(before)
        ):
            return
        if status == PASSING:
            self._log.info("Check is now {status}: check={id}", status=status, id=id)
        elif not self._local.discard_output and (reason := _reason(output)):
            self._log.warn("Check is now {status}: check={id} reason={reason}", status=status, id=id, reason=reason)
        else:
            self._log.warn("Check is now {status}: check={id}", status=status, id=id)

    def _repeats_local_checks(self, check: HealthCheck) -> bool:
        """
        Return whether a check is the alias of a local service, whose own checks may not have run yet. A sidecar is
        added just before its service.
        """
        target, owner = self._alias_target(check.check_id), self._local.service(check.service_id)
        if owner and owner.locally_registered_as_sidecar and owner.proxy.destination_service_id == target:
            return True
        return target in self._local.services

    def _make_alias(
        self, definition: CheckType, tokens: tuple[str, ...], notify: Callable[[str, str], None]
    ) -> _Running:
        service = definition.alias_service
        if definition.alias_node:
            door, node = TokenTrier(self._door, tokens), definition.alias_node
            return NodeAlias(door, self._clock, self._datacenter, node, service, tokens[0], notify, self._servers)
        return LocalAlias(self._local, service, self._alias_target, notify)

    def _alias_target(self, id: str) -> str | None:
        alias = self._running.get(id)
        return alias.service_id if isinstance(alias, LocalAlias) else None

    def _make_runner(self, definition: CheckType, notify: Callable[[str, str], None], id: str) -> _Running:
        critical = definition.failures_before_critical
        thresholds = Thresholds(
            definition.success_before_passing, definition.failures_before_warning or critical, critical
        )
        # The built-in checks report their own timeout first, with a better message than the runner has.
        timeout = timeout_of(definition) + (0 if runs_as(definition) == "plugin" else TIMEOUT_GRACE_SECONDS)
        environment = self._environment._replace(start=partial(self._start_program, id, timeout))
        check, interval = make_check(definition, environment, self._sizes[id]), definition.interval / SECOND
        kill_former_at = self._clock.seconds() + timeout
        must_wait = (
            partial(self._must_wait, id, self._programs.get(id), kill_former_at)
            if runs_programs(definition, environment)
            else None
        )
        return CheckRunner(check, interval, timeout, thresholds, self._clock, self._rng, notify, must_wait=must_wait)

    def _must_wait(self, id: str, former: tuple[Program, float] | None, latest: float) -> bool:
        """
        Return whether an earlier script of a check still runs. One that survives its timeout does not count.

        @param former: the script that ran when this definition came. It is killed after the time C{latest}.
        """
        running, now = self._programs.get(id), self._clock.seconds()
        if running is None or now >= running[1]:
            return False
        if running is former and now >= latest:
            self._programs[id] = running[0], now + TIMEOUT_GRACE_SECONDS
            running[0].kill()
        return True

    def _start_program(self, id: str, timeout: float, arguments: Sequence[str], output: OutputTail) -> Program:
        """Start the program of a check, and note whether that was possible."""
        try:
            program = self._environment.start(arguments, output)
        except CannotStartProgram as error:
            self._entrance.requests = len(self._running)
            self._entrance.keeps_failing(id, FAULT, f"check {id}: {error}")
            raise
        self._entrance.forget(id)
        self._programs[id] = program, self._clock.seconds() + timeout
        program.ended.addCallback(self._forget_program, id, program)
        return program

    def _forget_program(self, code: int | None, id: str, program: Program) -> int | None:
        if id in self._programs and self._programs[id][0] is program:
            del self._programs[id]
        return code

    def update(self, id: str, status: str, output: str) -> float | None:
        """
        Update the state of a TTL check.

        @return: the duration of its TTL in seconds; None if there is no such TTL check.
        """
        check = self._running.get(id)
        if not isinstance(check, TTLCheck):
            return None
        check.update(status, truncate_output(output, self._sizes[id]))
        return check.ttl

    def restart_ttl(self, id: str) -> float | None:
        """Give a TTL check its whole time again, and return that in seconds; None if there is no such TTL check."""
        check = self._running.get(id)
        if not isinstance(check, TTLCheck):
            return None
        check.stop()
        check.start()
        return check.ttl

    def stop(self, id: str) -> None:
        """Stop a check. Its running script may finish, without a result."""
        self._behaviours.pop(id, None)
        self._sizes.pop(id, None)
        self._entrance.forget(id)
        running = self._running.pop(id, None)
        if running is not None:
            running.stop()

    def stop_all(self) -> None:
        """Stop all checks, and kill all scripts."""
        self._first_runs.stop()
        for id in list(self._running):
            self.stop(id)
        for program, _ in list(self._programs.values()):
            program.kill()

    def count(self, ttl: bool) -> int:
        """Return the number of running checks: those with a TTL, or the others."""
        return sum(isinstance(check, TTLCheck) is ttl for check in self._running.values())
