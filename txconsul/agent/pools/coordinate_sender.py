"""
Send the agent's network coordinates to the servers at intervals.

Source: Consul's documentation of network coordinates. The interval grows with the number of members, so that the total
rate is one that the servers can write.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.methods.catalog import coordinates
from txconsul.door.method_registry import call_method
from txconsul.interfaces import ICaller
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.coordinates import CoordinateUpdateRequest, Position
from txconsul.records.query import Context
from txconsul.system.scheduling.timers import cancel

#: The total rate of updates a second, and the minimum interval in seconds (Consul's C{sync_coordinate_rate_target} and
#: C{sync_coordinate_interval_min}).
RATE_TARGET = 64.0
INTERVAL_SECONDS_MIN = 15.0


def interval(members: int) -> float:
    """
    Return the seconds between two updates of one member.

    >>> interval(1), interval(9600)
    (15.0, 150.0)
    """
    return max(INTERVAL_SECONDS_MIN, members / RATE_TARGET)


class CoordinateSender(Service):
    """Sends the coordinates while the agent runs. Each interval is extended at random to up to twice its length."""

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        door: ICaller,
        datacenter: str,
        node: str,
        position: Callable[[], Position | None],
        members: Callable[[], int],
        clock: IReactorTime,
        rng: Random,
        is_stopping: Callable[[], bool],
    ) -> None:
        """
        @param position: returns the coordinates; None if they are not known.
        @param members: returns the number of members in the pool.
        @param is_stopping: whether the agent stops. That ends a pending update, which is no error.
        """
        self._door = door
        self._datacenter = datacenter
        self._node = node
        self._position = position
        self._members = members
        self._clock = clock
        self._rng = rng
        self._is_stopping = is_stopping
        self._call: IDelayedCall | None = None
        self._sending: Deferred[None] | None = None
        self._job = Job("coordinates_send", clock.seconds)
        self.jobs = [self._job]

    def startService(self) -> None:
        """The first update follows after one interval."""
        super().startService()
        self._schedule_next()

    def stopService(self) -> None:
        """Stop sending updates."""
        super().stopService()
        cancel(self._call)
        cancel(self._sending)

    def _schedule_next(self, _: object = None) -> None:
        self._sending = None
        if self.running:
            wait = interval(self._members())
            self._call = self._clock.callLater(wait + self._rng.random() * wait, self._send)

    def _send(self) -> None:
        self._call = None
        position = self._position()
        if position is None:
            self._schedule_next()
            return
        request = CoordinateUpdateRequest(coord=position, datacenter=self._datacenter, node=self._node)
        self._sending = sending = call_method(self._door.call, coordinates.update, request, Context())
        self._job.track(sending)
        sending.addErrback(self._on_failure).addBoth(self._schedule_next)

    def _on_failure(self, reason: Failure) -> None:
        if self.running and not self._is_stopping():
            self._log.error("Coordinate update error: error={error}", error=reason.value)
