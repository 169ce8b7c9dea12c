"""Notice that a server holds calls which should not wait. Only one call is followed at a time, so this is cheap."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.rpc.router import RoutableServer
from txconsul.system.scheduling.alarm import Alarm

#: Seconds between two looks at the call. It is slow from the second one on.
LOOK_SECONDS = 2.0


class SlowCalls:
    """Follows a call until it ends, and then the next new one."""

    def __init__(self, clock: IReactorTime, on_slow: Callable[[RoutableServer], object]) -> None:
        self._on_slow = on_slow
        self._alarm = Alarm(clock, self._look)
        self._followed: tuple[Deferred[Any], RoutableServer] | None = None
        self._is_new = self._is_stopped = False

    def add(self, response: Deferred[Any], server: RoutableServer) -> None:
        """Note a call that is no blocking query."""
        if self._followed is None:
            if not self._is_stopped:
                self._alarm.start(LOOK_SECONDS)
        elif not self._followed[0].called:
            return
        self._followed, self._is_new = (response, server), True

    def stop(self) -> None:
        """Stop for good."""
        self._is_stopped = True
        self._alarm.close()

    def _look(self) -> None:
        if self._followed is None or self._followed[0].called:
            self._followed = None
            return
        self._alarm.start(LOOK_SECONDS)
        is_new, self._is_new = self._is_new, False
        if not is_new:
            self._on_slow(self._followed[1])
