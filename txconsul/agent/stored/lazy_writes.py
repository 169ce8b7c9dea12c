"""Collect the changes of items that change often, and encode only their last versions, in slices."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.steps import Steps, finish
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

#: Seconds for which changes are collected.
LAZY_SECONDS = 5.0
#: After a large write they are collected longer: to stay below so many bytes per second, but for a minute at most.
BYTES_PER_SECOND, LAZY_SECONDS_MAX = 100_000, 60.0


class LazyWrites[Item]:
    """Delays the encoding and writing of items that change often. The first version of an item is not delayed."""

    _log = Logger("txconsul.cache")

    def __init__(
        self, clock: IReactorTime, exists: Callable[[str], bool], write: Callable[[str, Item, bytes], bool]
    ) -> None:
        """
        Begin with no waiting items.

        @param exists: returns whether any version of the item with a file name is stored already.
        @param write: stores an item with its encoded data, and returns whether the item has changed.
        """
        self._clock = clock
        self._exists = exists
        self._write = write
        self._waiting: dict[str, tuple[Item, Callable[[], Steps[bytes]]]] = {}
        self._due_at = -inf
        self._encoding: Deferred[None] | None = None
        self._slices = TimeSlicer(clock)
        self._alarm = Alarm(clock, self._start_encoding)

    def __iter__(self) -> Iterator[Item]:
        return (item for item, _ in self._waiting.values())

    def get(self, name: str) -> Item | None:
        """Return the item that waits to be written to the file C{name}, or None."""
        return self._waiting[name][0] if name in self._waiting else None

    def put(self, name: str, item: Item, encode: Callable[[], Steps[bytes]]) -> None:
        """Schedule an item to be encoded and written to the file C{name}, in place of any version that still waits."""
        now = self._clock.seconds()
        if not self._waiting:
            self._due_at = max(self._due_at, now + LAZY_SECONDS)
            self._alarm.set(self._due_at)
        if not self._exists(name):
            self._alarm.set(now)
        self._waiting[name] = item, encode

    def discard(self, name: str) -> None:
        """Cancel the waiting write to the file C{name}, if there is such a write."""
        self._waiting.pop(name, None)

    def close(self) -> None:
        """Encode and write all items that wait for a delayed write, without any further delay."""
        cancel(self._encoding)
        self._alarm.cancel()
        finish(self._encode(is_due=True))

    def _start_encoding(self) -> None:
        if self._encoding is None:
            self._encoding = self._slices.queue(self._encode(self._clock.seconds() >= self._due_at))
            self._encoding.addErrback(self._on_failure).addCallback(self._on_encoded)

    def _encode(self, is_due: bool) -> Steps[None]:
        """
        Encode and write the waiting items, in steps.

        @param is_due: if false, only the items without a stored version are written.
        """
        size = 0
        for name in [name for name in self._waiting if is_due or not self._exists(name)]:
            if (queued := self._waiting.get(name)) is None:
                continue
            data = yield from queued[1]()
            latest = self._waiting.get(name)
            if latest is queued:
                del self._waiting[name]
            if latest is not None and self._write(name, latest[0], data):
                size += len(data)
            yield
        if is_due:
            self._due_at = self._clock.seconds() + min(max(LAZY_SECONDS, size / BYTES_PER_SECOND), LAZY_SECONDS_MAX)

    def _on_failure(self, failure: Failure) -> None:
        if not failure.check(CancelledError):
            self._log.failure("Cannot encode data for a restart without servers", failure)
            self._waiting.clear()

    def _on_encoded(self, _: None) -> None:
        self._encoding = None
        if self._waiting:
            self._alarm.set(self._due_at if all(map(self._exists, self._waiting)) else self._clock.seconds())
