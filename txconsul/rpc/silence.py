"""
Notice that the other side of a connection is silent while calls wait.

A limit on the call cannot do that, since blocking queries and snapshots take long. So a quiet connection gets a ping,
and any received byte counts as its response.

    WATCHING --1 s without data--> PINGED --0.5 s--> SLOW --1.5 s--> STALLED

Round trips are added to the last two times. Each time counts from the moment at which its stage really began, so a long
turn of this process does not count against the other side.
"""

from __future__ import annotations

import typing
from enum import Enum, auto
from math import inf

from twisted.internet.interfaces import IReactorTime

from txconsul.net.link_limits import QUIET_SECONDS
from txconsul.system.scheduling.alarm import Alarm

#: Seconds from the ping until the connection is slow, in addition to one round trip.
SLOW_SECONDS = 0.5
#: Seconds from then until it is stalled, and the round trips that are added: TCP may have to retransmit twice.
STALLED_SECONDS = 1.5
STALLED_ROUND_TRIPS = 4
#: A response is late if it takes so much longer than a round trip.
LATE_SECONDS = SLOW_SECONDS + STALLED_SECONDS
#: Seconds between two reports that it is still stalled.
_REPORT_SECONDS = 1.0
#: If the last timer is later than this, this process was stalled itself, and waits once more.
_OWN_PAUSE_SECONDS = 0.25


class Stage(Enum):
    """How long a connection has been quiet; see the module."""

    IDLE = auto()
    WATCHING = auto()
    PINGED = auto()
    SLOW = auto()
    STALLED = auto()


class WatchedConnection(typing.Protocol):
    """What a L{SilenceTimer} needs of a L{Link<txconsul.rpc.link.Link>}."""

    @property
    def received_at(self) -> float:
        """When data was last received."""

    def needs_watching(self) -> bool:
        """Whether calls wait that are worth a ping."""

    def round_trip(self) -> float:
        """The seconds of a round trip, as far as they are known."""

    def ping(self) -> None:
        """Send a ping as soon as possible, and call L{SilenceTimer.on_data} for the next data."""

    def on_stage(self, stage: Stage) -> None:
        """The connection is slow or stalled, or is not watched any more."""

    def on_still_stalled(self, seconds: float) -> None:
        """The connection has been stalled for so many seconds, not counting pauses of this process."""


class SilenceTimer:
    """
    The stages of one connection.

    @ivar pinged_at: since when a response is expected.
    @ivar is_probe: the ping was not caused by a call on this connection.
    """

    def __init__(self, clock: IReactorTime, connection: WatchedConnection) -> None:
        self.stage = Stage.IDLE
        self.pinged_at = -inf
        self.is_probe = False
        self._seconds = clock.seconds
        self._connection = connection
        self._alarm = Alarm(clock, self._on_alarm)
        self._watched_at = 0.0
        self._late_at = inf
        self._stalled_for = 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether a ping has no response yet."""
        return self.stage not in (Stage.IDLE, Stage.WATCHING)

    def watch(self) -> None:
        """A call was sent."""
        if self.stage is Stage.IDLE:
            self._watched_at = self._seconds()
            self._enter(Stage.WATCHING, QUIET_SECONDS)

    def probe(self) -> None:
        """Send a ping now, unless one is on its way."""
        if not self.is_waiting:
            self._ping(is_probe=not self._connection.needs_watching())

    def on_progress(self) -> None:
        """A step of connecting is complete. The next one gets the full time."""
        if self.stage is Stage.WATCHING:
            self._enter(Stage.WATCHING, QUIET_SECONDS)
        elif self.stage in (Stage.PINGED, Stage.SLOW):
            self._expect_response()

    def on_data(self, keeps_watching: bool) -> None:
        """Data has arrived after a ping."""
        self._watched_at = -inf
        if keeps_watching:
            self._enter(Stage.WATCHING, QUIET_SECONDS)
        else:
            self._stop()

    def close(self) -> None:
        """Stop for good. This ends the reference cycle with the connection."""
        self.stage = Stage.STALLED
        self._alarm.close()
        del self._connection

    def _enter(self, stage: Stage, seconds: float) -> None:
        self.stage = stage
        self._alarm.start(seconds)

    def _stop(self) -> None:
        self.stage = Stage.IDLE
        self._alarm.cancel()
        self._connection.on_stage(Stage.IDLE)

    def _ping(self, is_probe: bool) -> None:
        self.is_probe = is_probe
        self._expect_response()
        self._connection.ping()

    def _expect_response(self) -> None:
        self.pinged_at = self._seconds()
        self._enter(Stage.PINGED, SLOW_SECONDS + self._connection.round_trip())

    def _on_alarm(self) -> None:
        connection, now = self._connection, self._seconds()
        if self.stage is Stage.WATCHING:
            received_at = connection.received_at
            # Without any data since the first call, the ping is sent even if that call was cancelled.
            if received_at >= self._watched_at and not connection.needs_watching():
                self._stop()
            elif now < received_at + QUIET_SECONDS:
                self._alarm.set(received_at + QUIET_SECONDS)
            else:
                self._ping(is_probe=False)
        elif self.stage is Stage.PINGED:
            until_stalled = STALLED_SECONDS + STALLED_ROUND_TRIPS * connection.round_trip()
            self._late_at = now + until_stalled + _OWN_PAUSE_SECONDS
            self._enter(Stage.SLOW, until_stalled)
            connection.on_stage(Stage.SLOW)
        elif self.stage is Stage.STALLED:
            self._stalled_for += _REPORT_SECONDS
            self._alarm.start(_REPORT_SECONDS)
            connection.on_still_stalled(self._stalled_for)
        elif now > self._late_at:
            self._late_at = inf
            self._enter(Stage.SLOW, STALLED_SECONDS)
        else:
            self._stalled_for = 0.0
            self._enter(Stage.STALLED, _REPORT_SECONDS)
            connection.on_stage(Stage.STALLED)
