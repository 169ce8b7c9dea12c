"""
The base of services that react to changes of the state. They check it at the start, after changes of watched keys, and
after a delay of their choice.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import error_text
from txconsul.state.db.watches import Key, Wait
from txconsul.system.scheduling.alarm import Alarm

if TYPE_CHECKING:
    from txconsul.state.store import Store


#: Seconds before a failed write is repeated.
RETRY_SECONDS = 5.0


class StateWatcher(Service, ABC):
    """Subclasses implement L{_check}, which updates something and chooses the keys to watch."""

    _log = Logger("txconsul.leader")

    def __init__(self, store: Store, clock: IReactorTime) -> None:
        self._store = store
        self._clock = clock
        self._alarm = Alarm(clock, self._check)
        self._wait: Wait | None = None

    def startService(self) -> None:
        """Check for the first time."""
        super().startService()
        self._check()

    def stopService(self) -> object:
        """Stop checking."""
        super().stopService()
        self._alarm.cancel()
        self._unwatch()
        return None

    @abstractmethod
    def _check(self) -> None:
        """Do the service's work for the present state, and choose the keys to watch."""

    def _watch_keys(self, *keys: Key) -> None:
        """Check again soon after one of these keys changes, but not within the write."""
        if self._wait is None:
            self._wait = self._store.watches.wait(keys, self._on_change)

    def _unwatch(self) -> None:
        """Stop watching for now."""
        if self._wait is not None:
            self._store.watches.cancel(self._wait)
            self._wait = None

    def _try_again(self, reason: Failure, problem: str) -> None:
        """
        Check again soon after a failed write.

        @param problem: the start of the log line.
        """
        if self.running:
            self._log.warn("{problem}: {error}", problem=problem, error=error_text(reason))
        self._check_in(RETRY_SECONDS)

    def _on_change(self) -> None:
        self._wait = None
        self._check_in(0)

    def _check_in(self, seconds: float) -> None:
        """Check again after this many seconds."""
        if self.running:
            self._alarm.set(self._clock.seconds() + seconds)
