"""
Reloading the configuration of a running agent.

Each part first prepares its change, and may refuse the new configuration. That reads files, so it runs in a thread.
Nothing changes before all parts have prepared. Services and checks change first, because one of them may still be
refused then. Settings that no part here reloads keep their values until a restart.

Source: Consul's page on agents, reloadable configuration.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Iterable
from contextlib import closing
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.monitoring.telemetry import Telemetry, rules_for
from txconsul.agent.reloadable import Change, Part, at_once
from txconsul.basics.steps import Steps, finish
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import ConfigurationError, TxconsulError, Unavailable
from txconsul.metrics.jobs import Job
from txconsul.storage.disk_thread import Inline, Worker
from txconsul.system.scheduling.flat_lock import FlatLock

if TYPE_CHECKING:
    from txconsul.agent.local.local_state import LocalState


def prepare_all(configuration: AgentConfiguration, parts: Iterable[Part]) -> list[Change]:
    """
    Prepare the changes of all parts.

    @raise TxconsulError: a part refused the configuration.
    """
    return [part(configuration) for part in parts]


class Reloading:
    """
    Reloads the configuration of one agent, one reload at a time. Requests during a reload share the next one.

    @ivar current: the configuration in use.
    @ivar refused_files: the files that the configuration of the last reload refers to, if that has failed.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        reread: Callable[[], AgentConfiguration] | None,
        parts: Callable[[], Iterable[Part]],
        check: Callable[[AgentConfiguration], Awaitable[None]],
        worker: Worker | None = None,
        run_steps: Callable[[Steps[None]], Deferred[None]] = lambda steps: maybeDeferred(finish, steps),
        job: Job | None = None,
        reloaded: Callable[[AgentConfiguration], object] = lambda configuration: None,
    ) -> None:
        """
        @param reread: reads the configuration; None if there are no files to read.
        @param parts: returns the parts to reload.
        @param check: may refuse a new configuration before the parts get it, after it has asked the servers.
        @param worker: reads the files; None to do that in the caller's thread.
        @param run_steps: runs the steps of a long change.
        @param job: gets the result of each reload.
        @param reloaded: called with the new configuration after each successful reload.
        """
        self._run_steps = run_steps
        self._job = job or Job("reload", lambda: 0.0)
        self.current = configuration
        self.refused_files: tuple[str, ...] = ()
        self._reread = reread
        self._reloaded = reloaded
        self._parts = parts
        self._check = check
        self._worker = worker or Inline()
        self._lock = FlatLock()
        self._stopped = False
        #: The callers that wait for the next reload; None if none was requested.
        self._waiting: dict[Deferred[None], None] | None = None

    def stop(self) -> None:
        """Apply no more changes."""
        self._stopped = True

    def reload(self) -> Deferred[None]:
        """
        Read the configuration, and apply it.

        @return: a Deferred that fires when that is done. It fails with L{TxconsulError} if the configuration cannot be
            used, and the agent keeps the old one. Cancelling it does not stop the reload.
        """
        is_first = self._waiting is None
        waiting = self._waiting = {} if self._waiting is None else self._waiting
        done: Deferred[None] = Deferred(lambda cancelled: waiting.pop(cancelled))
        waiting[done] = None
        if is_first:
            self._lock.run(self._reload).addBoth(self._report, waiting)
        return done

    async def _reload(self) -> None:
        self._waiting = None
        if self._reread is None or self._stopped:
            return
        try:
            configuration = await self._worker.run(self._reread)
        except ConfigurationError as error:
            self.refused_files = error.referenced_files
            raise
        self.refused_files = tuple(configuration.references.files)
        with configuration.references.explaining_errors():
            await self._check(configuration)
            await self._apply(configuration, self._parts)
        self.current, self.refused_files = configuration, ()
        for warning in configuration.warnings:
            self._log.warn("{text}", text=warning)
        self._reloaded(configuration)
        self._log.info("The configuration was read again")

    async def _apply(self, configuration: AgentConfiguration, parts: Callable[[], Iterable[Part]]) -> None:
        changes = [] if self._stopped else await self._worker.run(prepare_all, configuration, list(parts()))
        await self._run_steps(self._make_changes(changes))

    def _make_changes(self, changes: Iterable[Change]) -> Steps[None]:
        self._require_running()
        for change in changes:
            steps = change()
            if isinstance(steps, Generator):
                with closing(steps):
                    for _ in steps:
                        yield
                        self._require_running()

    def _require_running(self) -> None:
        if self._stopped:
            raise Unavailable("The agent is stopping")

    def _report(self, outcome: Failure | None, waiting: Iterable[Deferred[None]]) -> None:
        if outcome is None:
            self._job.succeeded()
        else:  # the error may quote the files, which have secrets
            self._job.failed("the agent keeps its old configuration; its log has the cause", lasting=True)
        if outcome is not None and outcome.check(TxconsulError):
            self._log.error(
                "The configuration cannot be used, and the agent keeps the old one: error={error}", error=outcome.value
            )
        elif outcome is not None:
            self._log.failure("The reload failed", outcome)
        for done in list(waiting):
            if not done.called:
                done.callback(outcome)

    def hang_up(self) -> Deferred[None]:
        """Reload after a signal or a file change. @return: a Deferred that fires afterwards; errors are logged."""
        return self.reload().addErrback(lambda _: None)

    def renew(self, parts: Callable[[], Iterable[Part]]) -> None:
        """Apply the current configuration to some parts again, as after a new certificate. Errors are logged."""
        renewal = self._lock.run(lambda: Deferred.fromCoroutine(self._apply(self.current, parts)))
        renewal.addErrback(self._on_renewal_failed)

    def _on_renewal_failed(self, reason: Failure) -> None:
        if not self._stopped:
            self._log.failure("Cannot use the renewed certificate", reason)


def log_level(change: Callable[[str], object]) -> Part:
    """Reloads C{log_level}. @param change: called with the name of the level."""
    return at_once(lambda configuration: change(configuration.log.level))


def metric_rules(telemetry: Telemetry) -> Part:
    """Reloads C{telemetry.prefix_filter} and C{filter_default}."""

    def change(configuration: AgentConfiguration) -> None:
        telemetry.metrics.rules = rules_for(configuration.telemetry)

    return at_once(change)


def check_output(local: LocalState) -> Part:
    """Reloads C{discard_check_output}, for new output."""

    def change(configuration: AgentConfiguration) -> None:
        local.discard_output = configuration.discard_check_output

    return at_once(change)
