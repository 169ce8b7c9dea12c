"""The audit log of an agent, which a reload can switch on and off. While it is off, it takes no part in requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.environment import Environment
from txconsul.agent.logs.file import CannotLog
from txconsul.api.request_dispatch import APIDispatcher
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.audit import AuditSink
from txconsul.door.authorizer import Authorizer
from txconsul.http.request import Request
from txconsul.http.response import HTTPResponse
from txconsul.http.server import Application, HTTPFactory, refuse_unreadable
from txconsul.metrics.jobs import Job
from txconsul.storage.disk_thread import Worker

if TYPE_CHECKING:
    from txconsul.agent.monitoring.audit_sinks import AuditSinks
    from txconsul.api.audit_log import AuditLog


class Auditing:
    """The events of an agent's HTTP requests, and its sinks."""

    _logger = Logger("txconsul.agent")

    def __init__(
        self,
        api: APIDispatcher,
        authorizer: Callable[[str], Authorizer],
        facility: str,
        clock: IReactorTime,
        environment: Environment,
        worker: Worker | None = None,
    ) -> None:
        """
        @param authorizer: see L{txconsul.api.audit_log.AuditLog}.
        @param facility: of syslog.
        @param worker: writes the events; None to do that in the caller's thread.
        """
        self._api = api
        self._worker = worker
        self._authorizer = authorizer
        self._clock = clock
        self._environment = environment
        self._facility = facility
        self._configured_sinks: tuple[AuditSink, ...] = ()
        self._sinks: AuditSinks | None = None
        self._log: AuditLog | None = None

    @property
    def jobs(self) -> list[Job]:
        """The writing of events, while there are sinks."""
        return [self._sinks.job] if self._sinks is not None and self._configured_sinks else []

    def start(self, configuration: AgentConfiguration) -> None:
        """Open the sinks, before the first L{serve}. One that cannot be written is tried again later."""
        try:
            self.prepare(configuration)()
        except CannotLog as error:
            self._logger.error("The audit log cannot be written yet: {error}", error=error)
            self.prepare(configuration, is_checked=False)()

    def prepare(self, configuration: AgentConfiguration, is_checked: bool = True) -> Callable[[], object]:
        """
        Prepare the change to other sinks, or to none. The same sinks are reopened.

        @param is_checked: whether every sink must be writable now.
        @return: makes the change. Call L{serve} after it.
        @raise CannotLog: a file cannot be written.
        """
        audit = configuration.audit
        sinks = audit.sinks if audit.enabled else ()
        if sinks == self._configured_sinks:
            return self.reopen
        from txconsul.agent.monitoring.audit_sinks import AuditSinks, opener
        from txconsul.api.audit_log import AuditLog

        destinations = [(sink.name, opener(sink, self._facility)) for sink in sinks]
        for _, open in destinations if is_checked else ():
            open().close()

        def change() -> None:
            self._configured_sinks = sinks
            if self._sinks is None:
                self._sinks = AuditSinks(self._clock, self._worker)
            self._sinks.change(destinations)
            environment = self._environment
            self._log = (
                AuditLog(self._api, self._authorizer, self._sinks.write, environment.wall_ns, environment.new_id)
                if sinks
                else None
            )

        return change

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
            self._sinks.change(())
