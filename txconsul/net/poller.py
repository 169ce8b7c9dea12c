"""
Waits until descriptors are ready: with an epoll of our own below the reactor's, or with the reactor itself.

A reactor spends more CPU time on calling one ready descriptor (log context, checks) than the kernel on finding it. So
the connections of a port share one epoll, and the reactor watches only that: it is a descriptor itself, readable while
one of its descriptors is ready. This works with every L{IReactorFDSet}; on systems without epoll, L{ReactorPoller} adds
each connection to the reactor.

Each port has a poller of its own, with its own time in each turn. So Raft, forwarded calls and gossip do not wait until
all HTTP clients were served.

Everything written in one turn is sent at its end, so a client wakes up once for several responses. This saves a third
of the cost of a response.

If the kernel refuses to watch a connection, only that connection is lost, in the next turn. The caller gets no error,
since the reactor would then close the listener, or the poller with all its connections.
"""

from __future__ import annotations

import typing
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from twisted.internet.error import ConnectionLost
from twisted.internet.interfaces import IReadDescriptor, IReadWriteDescriptor
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import SLICE_SECONDS
from txconsul.system import IS_LINUX
from txconsul.system.reactor_types import IReactor
from txconsul.system.reactors import open_epoll
from txconsul.system.throttled_log import ThrottledLog

#: Ready descriptors that are served in one turn of the reactor.
TURN_EVENTS_MAX = 128

_IN, _OUT, _GONE = 0x001, 0x004, 0x008 | 0x010  # EPOLLIN, EPOLLOUT, EPOLLERR | EPOLLHUP

_log = Logger()


class IBufferedDescriptor(IReadWriteDescriptor):
    """A connection that a L{Poller} serves. Each method returns why the connection has ended, or None."""

    def doRead() -> BaseException | None: ...  # type: ignore[override]  # reactors take exceptions, too

    def doWrite() -> BaseException | None: ...  # type: ignore[override]

    def flush() -> BaseException | None:
        """Send the data that was written."""


class Poller(typing.Protocol):
    """Calls L{IReadWriteDescriptor}s when they can read or write."""

    def add(self, descriptor: IBufferedDescriptor) -> None:
        """Watch a descriptor for input."""

    def change(self, descriptor: IBufferedDescriptor, reading: bool, writing: bool) -> None:
        """Watch for input, output, both or neither."""

    def remove(self, descriptor: IBufferedDescriptor) -> None:
        """Stop watching; call this before the descriptor is closed."""

    def send(self, descriptor: IBufferedDescriptor) -> None:
        """Call its C{flush} once at the end of this turn."""


def _connection_lost(descriptor: IBufferedDescriptor, why: BaseException) -> None:
    """Report a lost connection. An error of its application must not affect others."""
    try:
        descriptor.connectionLost(Failure(why))
    except Exception:
        _log.failure("unhandled error at the end of a connection")


class _WriteQueue:
    """The descriptors that have something to send at the end of this turn."""

    def __init__(self, reactor: IReactor) -> None:
        self._reactor = reactor
        self._at_end_of_turn = getattr(reactor, "call_before_wait", None) or partial(reactor.callLater, 0)
        self._sending: list[IBufferedDescriptor] = []
        self._serving = False  # all are sent when this is over
        self._refusals = ThrottledLog(reactor, "txconsul.net")

    def send(self, descriptor: IBufferedDescriptor) -> None:
        if not self._sending and not self._serving:
            self._at_end_of_turn(self._send_all)
        self._sending.append(descriptor)

    def _send_all(self) -> None:
        sending, self._sending = self._sending, []
        for descriptor in sending:
            why = descriptor.flush()
            if why is not None:
                _connection_lost(descriptor, why)

    def _close_unwatched(self, descriptor: IBufferedDescriptor, error: OSError) -> None:
        """End a connection that the kernel has refused to watch."""
        text = "Closing a connection that cannot be polled. Check fs.epoll.max_user_watches and free memory: {error}"
        self._refusals.error(error.errno, text, error=error)
        self._reactor.callLater(0, _connection_lost, descriptor, ConnectionLost(f"it cannot be polled: {error}"))


@implementer(IReadDescriptor)
class EpollPoller(_WriteQueue):
    """A L{Poller} that is itself one readable descriptor for the reactor."""

    def __init__(self, reactor: IReactor) -> None:
        super().__init__(reactor)
        self._epoll = open_epoll()
        self._poll = self._epoll.poll
        self._descriptors: dict[int, IBufferedDescriptor] = {}
        self._left: Sequence[tuple[int, int]] = ()

    def add(self, descriptor: IBufferedDescriptor) -> None:
        number = descriptor.fileno()
        try:
            self._epoll.register(number, _IN)
            if not self._descriptors:
                self._reactor.addReader(self)
        except OSError as error:
            self._close_unwatched(descriptor, error)
        else:
            self._descriptors[number] = descriptor

    def change(self, descriptor: IBufferedDescriptor, reading: bool, writing: bool) -> None:
        """See L{Poller.change}. Errors and hang-ups are always reported."""
        try:
            self._epoll.modify(descriptor.fileno(), (_IN if reading else 0) | (_OUT if writing else 0))
        except OSError as error:
            self._close_unwatched(descriptor, error)

    def remove(self, descriptor: IBufferedDescriptor) -> None:
        number = descriptor.fileno()
        with suppress(OSError):  # closing the descriptor also removes it
            self._epoll.unregister(number)
        if self._left:  # the next descriptor with this number must not get its event
            self._left = [event for event in self._left if event[0] != number]
        if self._descriptors.pop(number, None) is not None and not self._descriptors:
            self._left = ()
            self._reactor.removeReader(self)

    def fileno(self) -> int:
        """The epoll's descriptor."""
        return self._epoll.fileno()

    def logPrefix(self) -> str:
        return "poller"

    def doRead(self) -> None:
        """Serve ready descriptors within the limits of a turn; the rest come first in the next one."""
        events = self._left or self._poll(0, TURN_EVENTS_MAX)
        self._left = ()
        descriptors = self._descriptors
        seconds = self._reactor.seconds
        deadline = seconds() + SLICE_SECONDS
        served = 0
        self._serving = True
        for number, event in events:
            served += 1
            descriptor = descriptors.get(number)
            if descriptor is None:
                continue
            try:
                if event == _IN:
                    close_reason = descriptor.doRead()
                else:
                    close_reason = self._handle_event(descriptor, event)
            except Exception as error:  # an application's error ends only its own connection
                _log.failure("unhandled error while serving a connection")
                close_reason = error
            if close_reason is not None:
                _connection_lost(descriptor, close_reason)
            if seconds() >= deadline:
                self._left = events[served:]
                break
        self._serving = False
        if self._sending:
            self._send_all()

    @staticmethod
    def _handle_event(descriptor: IBufferedDescriptor, event: int) -> BaseException | None:
        if event & _GONE and not event & _IN:
            return ConnectionLost()
        why = descriptor.doRead() if event & _IN else None
        if why is None and event & _OUT and descriptor.fileno() >= 0:
            why = descriptor.doWrite()
        return why

    def connectionLost(self, reason: Failure) -> None:
        """The reactor stops: send what was written, and close all connections."""
        self._send_all()
        for descriptor in list(self._descriptors.values()):
            descriptor.connectionLost(reason)
        self._epoll.close()


class ReactorPoller(_WriteQueue):
    """A L{Poller} that adds every descriptor to the reactor."""

    def add(self, descriptor: IBufferedDescriptor) -> None:
        try:
            self._reactor.addReader(descriptor)
        except OSError as error:
            self._close_unwatched(descriptor, error)

    def change(self, descriptor: IBufferedDescriptor, reading: bool, writing: bool) -> None:
        reactor = self._reactor
        try:
            (reactor.addReader if reading else reactor.removeReader)(descriptor)
            (reactor.addWriter if writing else reactor.removeWriter)(descriptor)
        except OSError as error:
            self._close_unwatched(descriptor, error)

    def remove(self, descriptor: IBufferedDescriptor) -> None:
        self._reactor.removeReader(descriptor)
        self._reactor.removeWriter(descriptor)


def poller_for(reactor: IReactor) -> Poller:
    """An L{EpollPoller}, where the system has epoll."""
    if IS_LINUX:
        return EpollPoller(reactor)
    return ReactorPoller(reactor)


class BulkPoller:
    """
    One poller for connections that may all carry much data at once, whichever port or dialer has opened them. Together
    they get the time of one port in each turn, and the connections of Raft do not wait behind them.

    A L{Stream<txconsul.net.stream.Stream>} moves here if its producer has this object as C{bulk_poller}. A producer
    reaches it through the wrappers of any transport, which a method of the stream would not.
    """

    def __init__(self) -> None:
        self._poller: Poller | None = None

    def get(self, reactor: IReactor) -> Poller:
        """Return the poller, which is created at its first use."""
        if self._poller is None:
            self._poller = poller_for(reactor)
        return self._poller
