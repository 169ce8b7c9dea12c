"""
The TTL check: the service must report its status within a time.

Source: Consul's documentation of TTL checks.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.agent.checks.grace import CheckTimeout
from txconsul.records.health import CRITICAL
from txconsul.system.scheduling.timers import cancel

_EXPIRED = "TTL expired"


def expired_output(last: str) -> str:
    """
    The output of an expired check.

    >>> expired_output(""), expired_output("fine")
    ('TTL expired', 'TTL expired (last output before timeout follows): fine')
    """
    return f"{_EXPIRED} (last output before timeout follows): {last}" if last else _EXPIRED


class TTLCheck:
    """
    Becomes critical unless it is updated in time.

    @param ttl: seconds until the next update must arrive.
    @param notify: called with C{(status, output)} at each update, and when the check expires.
    """

    def __init__(self, ttl: float, clock: IReactorTime, notify: Callable[[str, str], object]) -> None:
        self.ttl = ttl
        self._output = ""
        self._clock = clock
        self._notify = notify
        self._call: IDelayedCall | None = None

    def start(self, seconds: float | None = None) -> None:
        """
        Start the timer.

        @param seconds: the remaining time after a restart; None for the whole TTL.
        """
        self._call = CheckTimeout(self._clock, self.ttl if seconds is None else seconds, self._expire)

    def stop(self) -> None:
        """Stop the timer."""
        cancel(self._call)
        self._call = None

    def update(self, status: str, output: str) -> None:
        """Report a new status, and restart the TTL."""
        self._output = output
        self.stop()
        self.start()
        self._notify(status, output)

    def _expire(self) -> None:
        self._call = None
        self._notify(CRITICAL, expired_output(self._output))
