"""Report stored certificates as in use. They are used at once, but that matters only if no server responds."""

from __future__ import annotations

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.items import StoredItems
from txconsul.metrics.jobs import NoJob
from txconsul.system.scheduling.alarm import Alarm

#: Seconds after the start for which the agent tries the servers, before it runs on stored data.
TRY_SECONDS = 2.0


class UnconfirmedItems(Service):
    """
    Marks stored items as "in use", for the metrics and the doctor, while the agent uses them and no server has
    responded since its start.
    """

    jobs = NoJob("it only reports")

    def __init__(self, stored: StoredItems, clock: IReactorTime) -> None:
        """Begin with no items in use."""
        self._stored = stored
        self._clock = clock
        self._started_at = clock.seconds()
        self._items: set[tuple[str, str]] = set()
        self._alarm = Alarm(clock, self._report)

    def startService(self) -> None:
        """
        Record the present time as the agent's start. From this time, the servers have L{TRY_SECONDS} to confirm the
        items that are passed to L{add}.
        """
        super().startService()
        self._started_at = self._clock.seconds()

    def stopService(self) -> None:
        """
        Cancel the timer that L{add} has started, so that no more stored items are reported as used without a server's
        confirmation.
        """
        super().stopService()
        self._alarm.cancel()

    @property
    def uptime(self) -> float:
        """Return the seconds since the agent's start."""
        return self._clock.seconds() - self._started_at

    def add(self, kind: str, key: str) -> None:
        """
        Record that the agent has begun to use an item from its cache on disk, such as a certificate.

        If no server responds within L{TRY_SECONDS} of the agent's start, the metrics and the doctor report the item as
        used without a server's confirmation.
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
