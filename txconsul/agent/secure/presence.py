"""Tells the leader that a client agent runs or leaves, if a new agent may take over its node name."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from random import Random

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.routing.routing import Routing
from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.agent.timed_calls import HEAD_START_SECONDS, first_result
from txconsul.api.methods.secure.agents import report_presence
from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.operator import PresenceRequest
from txconsul.system.scheduling.timers import cancel, in_background

#: So many reports are sent, at least, in the time of silence that allows a takeover.
REPORTS = 4
#: Between the attempts of one report.
RETRY = Backoff(0.5, 10.0, jitter=0.3)
#: Seconds for the reply to a report, and the longest delay of a leave.
REPLY_SECONDS, LEAVE_SECONDS = 10.0, 3.0


class PresenceSender(Service):
    """Sends the reports of an agent whose invitation has C{TakeOverAfter}. Other agents send none."""

    jobs = NoJob("the doctor already reports an agent that reaches no leader, or has lost its token")
    _log = Logger("txconsul.agent")

    def __init__(self, secured: SecuredAgent, routing: Routing, clock: IReactorTime, rng: Random) -> None:
        """Follow the agent's credentials, which say whether it must report."""
        self._secured, self._routing, self._clock, self._rng = secured, routing, clock, rng
        self._reporting: Deferred[None] | None = None
        secured.listen(self._begin)

    def startService(self) -> None:
        """Begin to report that the agent runs."""
        super().startService()
        self._begin()

    def stopService(self) -> None:
        """Stop reporting."""
        super().stopService()
        cancel(self._reporting)

    async def leave(self) -> None:
        """Report the agent's leave, and nothing after it. If that fails, a successor waits for the time of silence."""
        self.stopService()
        if self._reporting is not None:
            with suppress(TxconsulError):
                await self._send(LEAVE_SECONDS, is_leaving=True)

    def _begin(self) -> None:
        if self.running and self._reporting is None and self._secured.credentials.take_over_after:
            self._reporting = in_background(self._report(), self._log, "Cannot report the agent's presence")

    async def _report(self) -> None:
        failures = 0
        while True:
            try:
                await self._send(REPLY_SECONDS, is_leaving=False)
            except TxconsulError:
                failures += 1
            else:
                failures = 0
            interval = self._secured.credentials.take_over_after / REPORTS * self._rng.uniform(0.7, 1.0)
            await deferLater(self._clock, RETRY.pause(failures, self._rng) if failures else interval)

    def _send(self, seconds: float, *, is_leaving: bool) -> Deferred[object]:
        """Send a report to the leader. If a server is slow to pass it on, the next one is tried."""
        router, secured = self._routing.router, self._secured
        request = PresenceRequest(datacenter=router.datacenter, node=secured.file.node_name, is_leaving=is_leaving)
        ask, token = self._routing.forwarder.ask, secured.credentials.agent_token
        attempts = [partial(ask, server, report_presence.name, request, token) for server in router.locals()]
        return first_result(attempts, seconds, self._clock, HEAD_START_SECONDS)
