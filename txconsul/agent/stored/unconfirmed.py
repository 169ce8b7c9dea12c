"""Report stored certificates as in use. They are used at once, but that matters only if no server responds."""

from __future__ import annotations

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.items import StoredItems
from txconsul.driver import Alarm
from txconsul.metrics.jobs import NoJob

#: Seconds after the start for which the agent tries the servers, before it runs on stored data.
TRY_SECONDS = 2.0


class UnconfirmedItems(Service):
    """Reports the stored items that the agent uses before its first contact with a server."""

    jobs = NoJob("it only reports")

    def __init__(self, stored: StoredItems, clock: IReactorTime) -> None:
        """Begin with no items in use."""
        self._stored = stored
        self._clock = clock
        self._started_at = clock.seconds()
        self._items: set[tuple[str, str]] = set()
        self._alarm = Alarm(clock, self._report)

    def startService(self) -> None:
        """Note the time of the start, from which the servers have L{TRY_SECONDS} to respond."""
        super().startService()
        self._started_at = self._clock.seconds()

    def stopService(self) -> None:
        """Cancel the timer that reports stored items as in use."""
        super().stopService()
        self._alarm.cancel()

    @property
    def uptime(self) -> float:
        """Return the seconds since the agent's start."""
        return self._clock.seconds() - self._started_at

    def add(self, kind: str, key: str) -> None:
        """
        Note that the agent has begun to use a stored item. The item is reported as in use if no server has responded
        L{TRY_SECONDS} after the agent's start.
        """
        self._items.add((kind, key))
        if self.running:
            self._alarm.start(max(TRY_SECONDS - self.uptime, 0.0))

    def _report(self) -> None:
        has_contact = self._stored.has_contact
        for kind, key in self._items:
            self._stored.set_in_use(kind, key, not has_contact)
        if has_contact:
            self._items.clear()
        else:
            self._alarm.start(TRY_SECONDS)
