"""
The start of a secured agent, or of a client agent with C{auto_config}. The parts of an agent are made from its
configuration, so there is no agent before the response of the servers is known.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.lifecycle.agent import Agent, reopen_log
from txconsul.agent.logs.file import LogFile
from txconsul.agent.server.stores import Stores
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.providers.network_services import NetworkServices
from txconsul.system.scheduling.timers import cancel

if TYPE_CHECKING:
    from txconsul.agent.auto_config.client import ReceivedConfiguration
    from txconsul.agent.secure.secured_agent import SecuredAgent

_log = Logger("txconsul.agent")


class Preparation(typing.Protocol):
    """Gets what an agent needs from its data directory, or else from the servers."""

    @property
    def subject(self) -> str:
        """What the agent waits for, for the log."""

    @property
    def settings(self) -> Mapping[str, object]:
        """Keys and values that lie below those of the user."""

    @property
    def received(self) -> ReceivedConfiguration | None:
        """See L{Agent}, like C{secured}."""

    @property
    def secured(self) -> SecuredAgent | None:
        """See L{Agent}."""

    @property
    def services(self) -> NetworkServices:
        """The temporary networks that L{run} starts. Its caller stops them."""

    async def run(
        self, read: Callable[[], Awaitable[AgentConfiguration]], is_running: Callable[[], bool]
    ) -> AgentConfiguration:
        """Return the whole configuration. @param read: reads it with the present C{settings}."""

    async def flush(self) -> None:
        """Wait until its files are written."""


class PendingAgent(Service):
    """Runs a preparation, and then makes and starts the agent. It owns the stores."""

    def __init__(
        self,
        preparation: Preparation,
        stores: Stores,
        failed: Callable[[Failure], object],
        reread: Callable[[Mapping[str, object]], AgentConfiguration],
        make_agent: Callable[[AgentConfiguration, Callable[[], AgentConfiguration], Preparation], Agent],
    ) -> None:
        """
        @param reread: reads the user's files again, above the given settings.
        @param make_agent: gets the whole configuration, the function for its reloads, and the preparation.
        """
        self._preparation = preparation
        self._stores = stores
        self._failed = failed
        self._reread = reread
        self._make_agent = make_agent
        self._starting: Deferred[None] | None = None
        self._agent: Agent | None = None

    def startService(self) -> None:
        """Get the configuration, and start the agent. An error ends the agent, unless a retry may help."""
        super().startService()
        self._starting = Deferred.fromCoroutine(self._start()).addErrback(self._on_failure)

    def _on_failure(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            self._preparation.services.stop()
            self._failed(reason)

    def _read_configuration(self) -> AgentConfiguration:
        return self._reread(self._preparation.settings)

    async def _start(self) -> None:
        configuration = await self._preparation.run(
            lambda: self._stores.configuration.run(self._read_configuration), lambda: bool(self.running)
        )
        await self._preparation.services.stop()
        if self.running:
            self._agent = self._make_agent(configuration, self._read_configuration, self._preparation)
            self._agent.startService()

    def hang_up(self, log_file: LogFile | None) -> None:
        """Handle SIGHUP; see L{Agent.hang_up}."""
        if self._agent is not None:
            self._agent.hang_up(log_file)
        elif self.running:
            reopen_log(log_file, self._stores.log_file)
            _log.warn(
                "No reload: the agent still waits for {what}. Restart it to change that", what=self._preparation.subject
            )

    def print_metrics(self) -> None:
        """See L{Agent.print_metrics}. There are none before the agent is made."""
        if self._agent is not None:
            self._agent.print_metrics()

    def leave_at(self, signal_number: int) -> Deferred[None] | None:
        """See L{Agent.leave_at}."""
        return None if self._agent is None else self._agent.leave_at(signal_number)

    def hurry(self) -> None:
        """See L{Agent.hurry}."""
        if self._agent is not None:
            self._agent.hurry()

    def stopService(self) -> Deferred[None]:
        """Stop the requests or the agent, and close the stores."""
        super().stopService()
        cancel(self._starting)
        return Deferred.fromCoroutine(self._stop()) if self._agent is None else self._agent.stopService()

    async def _stop(self) -> None:
        await self._preparation.services.stop()
        await self._preparation.flush()
        await self._stores.close()
        _log.info("Stopped")
