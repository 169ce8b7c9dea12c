"""
Repeat joining until it succeeds: C{retry_join} and C{retry_join_wan}.

Source: Consul's documentation of these keys.
Departure: Consul's agents join once. If all servers leave, or are replaced while an agent is disconnected, that agent
stays alone until it is restarted. Here a client agent joins again, and so does a server until it has had a leader: the
others may have formed a group without it. In the WAN pool, Consul stops at the first server that responds, also one of
its own datacenter. Here joining goes on until the other datacenters are found.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure

from txconsul.agent.joining.discovery import redact_entry
from txconsul.agent.joining.entry_lookups import EntryLookups
from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError, Unavailable
from txconsul.language.duration import SECOND, format_duration
from txconsul.metrics.jobs import Job
from txconsul.system.scheduling.timers import cancel

#: The pause after the first failed attempt. It doubles each time, up to C{retry_interval}. So agents that start
#: together find each other soon.
FIRST_PAUSE_SECONDS = 1.0

Find = Callable[[str], Deferred[list[str]]]
Join = Callable[[list[str]], Deferred[int]]


class RetriesExhausted(TxconsulError):
    """No agent could be joined within the maximum number of attempts. The agent then exits."""


class NoServers(Unavailable):
    """There is no agent to join at the moment."""

    text = "No servers to join"


class JoinSettings(msgspec.Struct, frozen=True, kw_only=True):
    """
    @ivar pool: C{LAN} or C{WAN}.
    @ivar addresses: as configured: addresses, names, programs, providers.
    @ivar interval: seconds between two attempts; the first pauses are shorter if the number of attempts is not limited.
    @ivar retries_max: the maximum number of retries; 0 for no limit.
    """

    pool: str
    addresses: tuple[str, ...]
    interval: float
    retries_max: int = 0


class RetryJoin(Service):
    """
    Joins a pool, with retries. It joins again if it has lost the servers.

    @ivar joined: whether an agent has responded at least once. From then on, the number of retries is not limited.
    @ivar was_complete: whether nothing was missing after that, at least once. Each later join is a repeat.
    """

    joined = was_complete = False
    _log = Logger("txconsul.agent.joining")

    def __init__(
        self,
        settings: JoinSettings,
        find: Find,
        join: Join,
        is_lost: Callable[[], bool],
        clock: IReactorTime,
        exhausted: Callable[[Failure], object],
        missing: Callable[[], str] | None = None,
        *,
        is_found: Callable[[], bool],
    ) -> None:
        """
        @param find: returns the addresses for an entry; see L{Discovery.find
            <txconsul.agent.joining.discovery.Discovery.find>}.
        @param join: joins through all given addresses; it fires with the number of agents that were joined, or fails if
            there were none.
        @param is_lost: returns whether the pool has no server, or none with a leader.
        @param exhausted: called once with L{RetriesExhausted}.
        @param missing: returns what must still be found in the pool, in words; empty if nothing. Without it, any agent
            that responds is enough.
        @param is_found: returns whether this agent has the servers, whichever side has joined the other.
        """
        if settings.interval <= 0:  # the check for lost servers would never pause
            settings = msgspec.structs.replace(settings, interval=FIRST_PAUSE_SECONDS)
        self._settings = settings
        self._find = find
        self._join = join
        self._is_lost = is_lost
        self._clock = clock
        self._exhausted = exhausted
        self._missing = missing
        self._is_found = is_found
        self._is_searching = False
        self._joining: Deferred[None] | None = None
        self._pause: IDelayedCall | None = None
        self._job = Job("retry_join", clock.seconds, settings.pool)
        self.jobs = [self._job] if settings.addresses else []

    def startService(self) -> None:
        """Start joining, if there are addresses."""
        super().startService()
        if self._settings.addresses and not self.joined:
            self._joining = Deferred.fromCoroutine(self._stay_joined())
            self._joining.addErrback(self._joining_failed)

    def stopService(self) -> None:
        """Stop joining."""
        super().stopService()
        cancel(self._joining)

    def pool_changed(self) -> None:
        """
        Stop searching if the missing servers have joined this agent. If no address has ever responded, the attempts go
        on, since they may lead to other members. But their failure is no fault.
        """
        if not (self._is_searching and self._is_found()):
            return
        if self.joined:
            self._log.info("The {pool} pool misses no servers now", pool=self._settings.pool)
            self._succeeded()
        else:
            self._job.idle()

    def retry_now(self) -> None:
        """End the pause after a failed attempt, since one of the addresses has responded."""
        if self._pause is not None and self._pause.active():
            self._pause.reset(0)

    def _succeeded(self) -> None:
        self._is_searching, self.was_complete = False, True
        self._job.succeeded()

    def _joining_failed(self, reason: Failure) -> None:
        if self.running:
            self._exhausted(reason)
        else:
            reason.trap(CancelledError)  # cancelled during a pause

    async def _stay_joined(self) -> None:
        await self._join_with_retries()
        while self.running:
            await deferLater(self._clock, self._settings.interval)
            if self._is_lost():
                lost = "other server, or no leader" if self._missing is None else self._missing()
                self._log.warn("The {pool} pool has no {lost}", pool=self._settings.pool, lost=lost)
                await self._join_with_retries()

    async def _join_with_retries(self) -> None:
        settings = self._settings
        self._log.info(
            "Joining the {pool} by {addresses}",
            pool=settings.pool,
            addresses=", ".join(redact_entry(address) for address in settings.addresses),
        )
        retries = 0
        backoff = Backoff(settings.interval if settings.retries_max else FIRST_PAUSE_SECONDS, settings.interval)
        self._is_searching = True
        while self._is_searching:
            self._job.started()
            pause = backoff.pause(retries + 1)
            try:
                joined_count = await self._join_once()
            except Exception as error:
                if not (self.running and self._is_searching):  # cancelled, or found meanwhile
                    return
                self._job.failed(error)
                error_text = " ".join(str(error).split())
                if settings.retries_max and retries == settings.retries_max and not self.joined:
                    self._log.error("The {pool} cannot be joined: {error}", pool=settings.pool, error=error_text)
                    raise RetriesExhausted(f"agent: max join {settings.pool} retry exhausted, exiting") from error
                self._log.warn(
                    "The {pool} cannot be joined, which is tried again in {interval}: {error}",
                    pool=settings.pool,
                    interval=format_duration(int(pause * SECOND)),
                    error=error_text,
                )
                self.pool_changed()  # an election is no event of the pool
            else:
                self.joined = True
                missing = "" if self._missing is None else self._missing()
                if not missing:
                    self._log.info("Joined the {pool} by {count} agents", pool=settings.pool, count=joined_count)
                    self._succeeded()
                    return
                self._report_missing(missing, pause)
            retries += 1
            pause_ended: Deferred[None] = Deferred(lambda _: cancel(self._pause))
            self._pause = self._clock.callLater(pause, pause_ended.callback, None)
            await pause_ended

    def _report_missing(self, missing: str, pause: float) -> None:
        """Report a join that has not found all servers. The doctor has another finding for lost servers."""
        if self.was_complete:
            self._job.idle()
        else:
            self._job.failed(f"the agents that responded know no {missing}", lasting=True)
        is_early_attempt = pause < self._settings.interval  # datacenters do not start at the same moment
        self._log.emit(
            LogLevel.info if is_early_attempt else LogLevel.warn,
            "The {pool} pool has no {missing}, so joining is tried again in {interval}",
            pool=self._settings.pool,
            missing=missing,
            interval=format_duration(int(pause * SECOND)),
        )

    def _report_hang(self, error: str) -> None:
        """Report a lookup that hangs, unless the agent has found the servers without it."""
        if self._is_searching and not self._is_found():
            self._job.failed(error, lasting=True)

    async def _join_once(self) -> int:
        """Find the addresses, and join."""
        lookups = EntryLookups(self._settings.addresses, self._find, self._join, self._clock, self._report_hang)
        addresses = await lookups.addresses()
        if lookups.failed and not addresses:
            raise NoServers(f"{NoServers.text}: the lookup by {', '.join(lookups.failed)} has failed")
        if not addresses:
            raise NoServers
        return await self._join(addresses)
