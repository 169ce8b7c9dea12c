"""
Repeat joining until it succeeds: C{retry_join} and C{retry_join_wan}.

Source: Consul's documentation of these keys.
Departure: Consul's agents join once. If all servers leave, or are replaced while an agent is disconnected, that agent
stays alone until it is restarted. Here it joins again, also if the servers that it knows have no leader: the others may
have formed a group without them.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.joining.discovery import CannotDiscover, is_discovered, redact_entry
from txconsul.agent.timers import cancel
from txconsul.backoff import Backoff
from txconsul.errors import TxconsulError, Unavailable
from txconsul.language.duration import SECOND, format_duration
from txconsul.metrics.jobs import Job
from txconsul.plugins import ADDRESS_PROVIDERS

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

    @ivar joined: whether it has succeeded at least once.
    """

    joined = False
    _log = Logger("txconsul.agent.joining")

    def __init__(
        self,
        settings: JoinSettings,
        find: Find,
        join: Join,
        is_lost: Callable[[], bool],
        clock: IReactorTime,
        exhausted: Callable[[Failure], object],
    ) -> None:
        """
        @param find: returns the addresses for an entry; see L{Discovery.find
            <txconsul.agent.joining.discovery.Discovery.find>}.
        @param join: joins through all given addresses; it fires with the number of agents that were joined, or fails if
            there were none.
        @param is_lost: returns whether the pool has no server, or none with a leader.
        @param exhausted: called once with L{RetriesExhausted}.
        """
        self._settings = settings
        self._find = find
        self._join = join
        self._is_lost = is_lost
        self._clock = clock
        self._exhausted = exhausted
        self._joining: Deferred[None] | None = None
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
                self._log.warn("The {pool} pool has no other server, or no leader", pool=self._settings.pool)
                await self._join_with_retries()

    async def _join_with_retries(self) -> None:
        settings = self._settings
        self._log.info(
            "Joining the {pool} by {addresses}; addresses may also come from exec=PROGRAM{providers()}",
            pool=settings.pool,
            addresses=", ".join(redact_entry(address) for address in settings.addresses),
            # Plugins are loaded only if this message is shown.
            providers=lambda: "".join(f", provider={name}" for name in ADDRESS_PROVIDERS.names()),
        )
        retries = 0
        backoff = Backoff(settings.interval if settings.retries_max else FIRST_PAUSE_SECONDS, settings.interval)
        while True:
            self._job.started()
            try:
                count = await self._join_once()
            except Exception as error:
                if not self.running:  # cancelled
                    return
                self._job.failed(error)
                if settings.retries_max and retries == settings.retries_max and not self.joined:
                    self._log.error(
                        "The {pool} cannot be joined: {error}", pool=settings.pool, error=" ".join(str(error).split())
                    )
                    raise RetriesExhausted(f"agent: max join {settings.pool} retry exhausted, exiting") from error
                retries += 1
                pause = backoff.pause(retries)
                self._log.warn(
                    "The {pool} cannot be joined, which is tried again in {interval}: {error}",
                    pool=settings.pool,
                    interval=format_duration(int(pause * SECOND)),
                    error=" ".join(str(error).split()),
                )
                await deferLater(self._clock, pause)
            else:
                self._log.info("Joined the {pool} by {count} agents", pool=settings.pool, count=count)
                self.joined = True
                self._job.succeeded()
                return

    async def _join_once(self) -> int:
        """Find the addresses, and join."""
        addresses: list[str] = []
        for entry in self._settings.addresses:
            if not is_discovered(entry):
                addresses.append(entry)
                continue
            try:
                discovered = await self._find(entry)
            except CannotDiscover as error:
                if not self.running:  # cancelled
                    raise
                self._log.error(
                    "Cannot find the addresses of an entry entry={entry}: {error}",
                    entry=redact_entry(entry),
                    error=error,
                )
                continue
            addresses += discovered
            self._log.info(
                "Found the addresses of an entry entry={entry} addresses={found}",
                entry=redact_entry(entry),
                found=" ".join(discovered) or "none",
            )
        if not addresses:
            raise NoServers
        return await self._join(addresses)
