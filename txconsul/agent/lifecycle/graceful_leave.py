"""
Graceful leave: the agent leaves the cluster, and gives clients time to use other agents, before it stops.

Source: Consul's documentation of C{consul leave}, C{leave_on_terminate} and C{skip_leave_on_interrupt}, and of
C{performance.leave_drain_time}.
"""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.system.scheduling.timers import in_background

if TYPE_CHECKING:
    from txconsul.agent.server.stopping.server_leave import ServerLeave

#: Seconds that a leave after a signal may take, in addition to C{leave_drain_time}. With Consul's default for that, the
#: sum is 15.
LEAVE_SECONDS = 10.0
_FAILED = "the agent stops after an error, which is in its log"
_NOT_REMOVED = (
    "the server stops, but no leader has confirmed its removal, so it may still count for the quorum."
    " Check 'txconsul operator raft list-peers'"
)


class GracefulLeave:
    """
    The graceful leave of one agent.

    @ivar report: tells the servers of a secured cluster about the leave, before gossip does.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        pools: Pools,
        clock: IReactorTime,
        ended: Callable[[], object],
        departing: ServerLeave | None = None,
        started: Callable[[], object] = lambda: None,
    ) -> None:
        """
        @param started: called when the leave starts. It must stop the writes to the catalog, which would register the
            node again.
        @param ended: called when the agent has left, or has failed to. It must stop the agent.
        @param departing: the Raft part of a server's leave; None for a client.
        """
        self._configuration = configuration
        self._pools = pools
        self._clock = clock
        self._ended = ended
        self._departing = departing
        self._started = started
        self.report: Callable[[], Awaitable[None]] | None = None
        self._waiting: list[Deferred[str]] | None = None
        self._problem = _FAILED

    @property
    def has_started(self) -> bool:
        """Whether the agent is leaving or has left."""
        return self._waiting is not None

    def leave(self) -> Deferred[str]:
        """
        Leave, and then stop the agent. Further calls wait for the same leave.

        @return: a Deferred that fires with why the leave is incomplete, or with an empty string. Cancelling it does
            not stop the leave.
        """
        leave_done: Deferred[str] = Deferred()
        if self._waiting is None:
            self._waiting = [leave_done]
            in_background(self._leave(), self._log, "Graceful leave failed").addCallback(self._on_left)
        else:
            self._waiting.append(leave_done)
        return leave_done

    def leave_at(self, signal_number: int) -> Deferred[None] | None:
        """
        Leave on a signal, if the configuration says so.

        @param signal_number: the signal.
        @return: a Deferred that fires when the agent has left, and fails after a timeout; None to stop without leaving.
        """
        config = self._configuration
        leaves_on = {signal.SIGINT: not config.skip_leave_on_interrupt, signal.SIGTERM: config.leave_on_terminate}
        if not leaves_on.get(signal.Signals(signal_number), False):
            return None
        leave_done = self.leave().addCallback(lambda _: None)
        leave_done.addTimeout(LEAVE_SECONDS + config.performance.leave_drain_time, self._clock)
        leave_done.addErrback(self._log_timeout)
        return leave_done

    async def _leave(self) -> None:
        drain_seconds, server_leave = self._configuration.performance.leave_drain_time, self._departing
        self._log.info("Leaving")
        self._started()
        if server_leave is not None:
            await server_leave.hand_over()
        if self.report is not None:
            await self.report()
        await self._pools.leave()
        if server_leave is not None:
            # Not earlier: other agents turn away only once they see the leave, and until then they still send requests.
            self._log.info("Waiting for requests to end: seconds={seconds}", seconds=drain_seconds)
            await deferLater(self._clock, drain_seconds)
            await server_leave.wait_for_removal()
        self._problem = _NOT_REMOVED if server_leave is not None and server_leave.may_still_count else ""

    def _on_left(self, _: object) -> None:
        waiting, self._waiting = self._waiting or [], []
        for left in waiting:
            left.callback(self._problem)
        # Send the response of the HTTP request that asked for this first.
        self._clock.callLater(0, self._ended)

    def _log_timeout(self, reason: Failure) -> None:
        self._log.warn("Graceful leave timed out")
