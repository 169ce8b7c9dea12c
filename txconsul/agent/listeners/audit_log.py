"""The audit log of an agent, which a reload can switch on and off. While it is off, it takes no part in requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.destination_worker import NewWorker
from txconsul.agent.environment import Environment
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.audit import AuditSink
from txconsul.door.authorizer import Authorizer
from txconsul.metrics.jobs import Job
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import Application, HTTPFactory, refuse_unreadable

if TYPE_CHECKING:
    from txconsul.agent.monitoring.audit_sinks import AuditSinks
    from txconsul.api.http.audit_log import AuditLog


class Auditing:
    """The events of an agent's HTTP requests, and its sinks."""

    def __init__(
        self,
        api: APIDispatcher,
        authorizer: Callable[[str], Authorizer],
        facility: str,
        clock: IReactorTime,
        environment: Environment,
        new_worker: NewWorker,
    ) -> None:
        """
        @param authorizer: see L{txconsul.api.http.audit_log.AuditLog}.
        @param facility: of syslog.
        @param new_worker: makes the worker of each sink.
        """
        self._api = api
        self._new_worker = new_worker
        self._authorizer = authorizer
        self._clock = clock
        self._environment = environment
        self._facility = facility
        self._configured_sinks: tuple[AuditSink, ...] = ()
        self._sinks: AuditSinks | None = None
        self._log: AuditLog | None = None

    @property
    def jobs(self) -> list[Job]:
        """Return the job of each sink."""
        return [] if self._sinks is None else self._sinks.jobs

    def start(self, configuration: AgentConfiguration) -> None:
        """Start the sinks, before the first L{serve}. Each is opened in its thread, and again after a failure."""
        self._change(_sinks_of(configuration))

    def prepare(self, configuration: AgentConfiguration) -> Callable[[], object]:
        """
        Prepare the change to other sinks, or to none. The sinks that stay are reopened, and one of them that fails or
        hangs does not stop the reload.

        @return: a function that makes the change. Call L{serve} after it.
        @raise CannotLog: the file of a new sink cannot be written.
        """
        sinks, current_paths = _sinks_of(configuration), {sink.path for sink in self._configured_sinks}
        if new_sinks := [sink for sink in sinks if sink.path not in current_paths]:
            from txconsul.agent.monitoring.audit_sinks import check_file

            for sink in new_sinks:
                check_file(sink)
        return lambda: self._change(sinks)

    def _change(self, sinks: tuple[AuditSink, ...]) -> None:
        if sinks == self._configured_sinks:
            self.reopen()
            return
        from txconsul.agent.logs.syslog import known_facility
        from txconsul.agent.monitoring.audit_sinks import AuditSinks
        from txconsul.api.http.audit_log import AuditLog

        self._configured_sinks = sinks
        if self._sinks is None:
            self._sinks = AuditSinks(self._clock, known_facility(self._facility), self._new_worker)
        self._sinks.change(sinks)
        environment = self._environment
        self._log = (
            AuditLog(self._api, self._authorizer, self._sinks.write, environment.wall_ns, environment.new_id)
            if sinks
            else None
        )

    def serve(
        self, http: HTTPFactory, application: Application, refused: Callable[[Request, Exception], HTTPResponse]
    ) -> None:
        """Install the handlers of an HTTP server. If there are audit sinks, wrap them so that they write events."""
        log = self._log
        if log is None:
            http.application, http.refused, http.unreadable = application, refused, refuse_unreadable
        else:
            http.application, http.refused = log.wrap_application(application), log.wrap_refusal_handler(refused)
            http.unreadable = log.wrap_unreadable_handler(refuse_unreadable)

    def reopen(self) -> None:
        """Continue with new files where the old ones were moved, as logrotate does."""
        if self._sinks is not None:
            self._sinks.reopen()

    def close(self) -> None:
        """Write the last events."""
        if self._sinks is not None:
            self._sinks.close()


def _sinks_of(configuration: AgentConfiguration) -> tuple[AuditSink, ...]:
    return configuration.audit.sinks if configuration.audit.enabled else ()
