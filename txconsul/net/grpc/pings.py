"""Find a lost gRPC connection by pings. Any received byte counts as their response, so a slow link is not lost."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from twisted.internet.interfaces import IReactorTime

from txconsul.net.link_limits import IDLE_PING_SECONDS, LOST_SECONDS
from txconsul.system.scheduling.alarm import Alarm


class PingTimer:
    """
    The pings of one client's connection.

    @ivar interval: seconds without data after which a ping is sent.
    @ivar is_early: the next ping, or the one on its way, did not wait for that.
    """

    def __init__(self, clock: IReactorTime, ping: Callable[[], object], lost: Callable[[], object]) -> None:
        self.interval = IDLE_PING_SECONDS
        self.is_early = False
        self._seconds = clock.seconds
        self._ping = ping
        self._lost = lost
        self._alarm = Alarm(clock, self._on_alarm)
        #: When the next ping is due; minus infinity while one is on its way, and after the end.
        self._ping_at = inf

    def on_data(self) -> None:
        """Start the interval again, since the connection works."""
        self._ping_at, self.is_early = self._seconds() + self.interval, False
        self._alarm.set(self._ping_at)

    def ping_within(self, seconds: float) -> None:
        """Send a ping after at most so many seconds, unless data arrives or one is on its way."""
        if (due := self._seconds() + seconds) < self._ping_at:
            self._ping_at, self.is_early = due, True
            self._alarm.set(due)

    def close(self) -> None:
        """Stop for good. This ends the reference cycle with the connection."""
        self._alarm.close()
        self._ping_at = -inf
        self._ping = self._lost = lambda: None

    def _on_alarm(self) -> None:
        if self._ping_at == -inf:
            self._lost()
        else:
            self._ping_at = -inf
            self._alarm.start(LOST_SECONDS)
            self._ping()
