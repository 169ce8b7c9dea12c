"""
The reactor for systems without epoll. It waits with Python's C{selectors}, which use kqueue on macOS. Unlike Twisted's
reactor for kqueue, it can be tested on Linux.

It relies on private names of Twisted, which L{txconsul.system.reactors} checks first.
"""

from __future__ import annotations

from collections.abc import Callable
from selectors import EVENT_READ, EVENT_WRITE, DefaultSelector, SelectorKey

from twisted.internet.interfaces import (
    IFileDescriptor,
    IReactorDaemonize,
    IReactorFDSet,
    IReadDescriptor,
    IWriteDescriptor,
)
from twisted.internet.posixbase import PosixReactorBase, _PollLikeMixin
from twisted.logger import Logger
from zope.interface import implementer

#: The longest wait; macOS refuses very long ones.
WAIT_SECONDS_MAX = 3600.0

_log = Logger()


class _Poller:
    """The wait, under the name with which L{txconsul.agent.monitoring.long_turns} finds it in other reactors."""

    def __init__(self, selector: Callable[[], DefaultSelector]) -> None:
        self._selector = selector

    def poll(self, seconds: float) -> list[tuple[SelectorKey, int]]:
        return self._selector().select(seconds)


@implementer(IReactorFDSet, IReactorDaemonize)
class SelectorReactor(PosixReactorBase, _PollLikeMixin):
    """A reactor without a limit of descriptors."""

    # A read or a write finds errors and hang-ups: selectors have no event for them.
    _POLL_DISCONNECTED, _POLL_IN, _POLL_OUT = 0, EVENT_READ, EVENT_WRITE

    def __init__(self) -> None:
        self._selector = DefaultSelector()
        self._poller = _Poller(lambda: self._selector)
        #: A closed descriptor no longer knows its number.
        self._keys: dict[IFileDescriptor, SelectorKey] = {}
        super().__init__()

    def beforeDaemonize(self) -> None:
        """A kqueue does not survive the fork of C{twistd}."""
        self._selector.close()

    def afterDaemonize(self) -> None:
        """Watch the same descriptors with a new selector."""
        self._selector = DefaultSelector()
        keys, self._keys = self._keys, {}
        for descriptor, key in keys.items():
            self._watch(descriptor, key.events)

    def _events(self, descriptor: IFileDescriptor) -> int:
        key = self._keys.get(descriptor)
        return 0 if key is None else key.events

    def _watch(self, descriptor: IFileDescriptor, events: int) -> None:
        if events == self._events(descriptor):
            return
        if (key := self._keys.pop(descriptor, None)) is not None:
            self._selector.unregister(key.fd)
        if events and (number := descriptor.fileno()) >= 0:
            if (stale_key := self._selector.get_map().get(number)) is not None:  # its number has been reused
                self._watch(stale_key.data, 0)
            self._keys[descriptor] = self._selector.register(number, events, descriptor)

    def addReader(self, reader: IReadDescriptor) -> None:
        self._watch(reader, self._events(reader) | EVENT_READ)

    def addWriter(self, writer: IWriteDescriptor) -> None:
        self._watch(writer, self._events(writer) | EVENT_WRITE)

    def removeReader(self, reader: IReadDescriptor) -> None:
        self._watch(reader, self._events(reader) & ~EVENT_READ)

    def removeWriter(self, writer: IWriteDescriptor) -> None:
        self._watch(writer, self._events(writer) & ~EVENT_WRITE)

    def getReaders(self) -> list[IReadDescriptor]:
        return [key.data for key in self._keys.values() if key.events & EVENT_READ]

    def getWriters(self) -> list[IWriteDescriptor]:
        return [key.data for key in self._keys.values() if key.events & EVENT_WRITE]

    def removeAll(self) -> list[IReadDescriptor | IWriteDescriptor]:
        removed: list[IReadDescriptor | IWriteDescriptor] = self._removeAll(self.getReaders(), self.getWriters())
        return removed

    def doIteration(self, timeout: float | None) -> None:
        """Wait for descriptors, and handle those that are ready."""
        for key, events in self._poller.poll(WAIT_SECONDS_MAX if timeout is None else min(timeout, WAIT_SECONDS_MAX)):
            for event in (EVENT_READ, EVENT_WRITE):
                if events & event & self._events(key.data):  # an earlier call may have removed it
                    try:
                        self._doReadOrWrite(key.data, key.fd, event)
                    except BaseException:
                        _log.failure("unhandled error at the end of a connection")
