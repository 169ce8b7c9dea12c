"""The order in which our own epoll reactor serves connections."""

import os
import select
import socket
from typing import Any
from unittest import skipUnless

from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.interfaces import IReadDescriptor
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from tests.net.fake_pollers import Reactor
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.net.poller import TURN_EVENTS_MAX, EpollPoller, ReactorPoller, poller_for


class Descriptor:
    """One end of a pair of sockets, which always has input."""

    def __init__(self) -> None:
        self.ours, self.theirs = socket.socketpair()
        self.theirs.send(b"a")
        self.calls: list[str] = []
        self.on_read: Any = None
        self.on_flush: Any = None

    def close(self) -> None:
        self.ours.close()
        self.theirs.close()

    def fileno(self) -> int:
        return self.ours.fileno()

    def doRead(self) -> Any:
        self.calls.append("read")
        return self.on_read() if self.on_read is not None else None

    def doWrite(self) -> Any:
        self.calls.append("write")

    def flush(self) -> Any:
        self.calls.append("flush")
        return self.on_flush

    def connectionLost(self, reason: Failure) -> None:
        self.calls.append(reason.type.__name__)


@skipUnless(hasattr(select, "epoll"), "this system has no epoll")
class EpollPollerTests(SynchronousTestCase):
    """Connections below one descriptor of the reactor."""

    def setUp(self) -> None:
        self.reactor = Reactor()
        self.poller = EpollPoller(self.reactor)

    def add(self, count: int = 1) -> list[Descriptor]:
        made = [Descriptor() for _ in range(count)]
        for descriptor in made:
            self.addCleanup(descriptor.close)
            self.poller.add(descriptor)
        return made

    def test_interface(self) -> None:
        """The poller is a descriptor, and the default where epoll exists."""
        verifyObject(IReadDescriptor, self.poller)
        self.assertIsInstance(poller_for(self.reactor), EpollPoller)

    def test_oneReader(self) -> None:
        """The reactor watches only the poller, and only while the poller has at least one connection."""
        self.assertEqual(self.reactor.readers, set())
        first, second = self.add(2)
        self.assertEqual(self.reactor.readers, {self.poller})
        self.poller.remove(first)
        self.assertEqual(self.reactor.readers, {self.poller})
        self.poller.remove(second)
        self.assertEqual(self.reactor.readers, set())

    def test_readable(self) -> None:
        """The poller is readable when one of its descriptors is, and calls that one."""
        (one,) = self.add()
        self.assertEqual(select.select([self.poller.fileno()], [], [], 0)[0], [self.poller.fileno()])
        self.poller.doRead()
        self.assertEqual(one.calls, ["read"])
        one.ours.recv(1)
        self.assertEqual(select.select([self.poller.fileno()], [], [], 0)[0], [])

    def test_change(self) -> None:
        """Each descriptor is only called for the events that it watches."""
        (one,) = self.add()
        self.poller.change(one, False, True)
        self.poller.doRead()
        self.poller.change(one, True, True)
        self.poller.doRead()
        self.poller.change(one, False, False)
        self.poller.doRead()
        self.assertEqual(one.calls, ["write", "read", "write"])

    def test_lost(self) -> None:
        """A lost connection is reported even to a descriptor that watches nothing."""
        (one,) = self.add()
        self.poller.change(one, False, False)
        one.theirs.close()
        self.poller.doRead()
        self.assertEqual(one.calls, [ConnectionLost.__name__])

    def test_inputBeforeTheEnd(self) -> None:
        """Data that arrived before the connection was lost is read first."""
        (one,) = self.add()
        one.theirs.close()
        self.poller.doRead()
        self.assertEqual(one.calls, ["read"])

    def test_ends(self) -> None:
        """A descriptor ends by an error that it returns or raises; the latter is logged, and does not affect others."""
        done, broken, well = self.add(3)
        done.on_read = ConnectionDone

        def fail() -> None:
            raise ZeroDivisionError

        broken.on_read = fail
        self.poller.doRead()
        self.assertEqual(done.calls, ["read", "ConnectionDone"])
        self.assertEqual(broken.calls, ["read", "ZeroDivisionError"])
        self.assertEqual(well.calls, ["read"])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_boundedEvents(self) -> None:
        """At most TURN_EVENTS_MAX descriptors are served in a turn, and the others first in the next."""
        descriptors = self.add(TURN_EVENTS_MAX + 20)
        self.poller.doRead()
        self.assertEqual(sum(len(one.calls) for one in descriptors), TURN_EVENTS_MAX)
        self.poller.doRead()
        self.assertTrue(all(one.calls for one in descriptors))

    def test_boundedTime(self) -> None:
        """A turn has a time limit. The next turn starts with the connections that were not served."""
        descriptors = self.add(9)
        for one in descriptors:
            one.on_read = lambda: self.reactor.advance(SLICE_SECONDS / 2.5)
        for turn in (1, 2, 3):
            self.poller.doRead()
            self.assertEqual(sum(len(one.calls) for one in descriptors), turn * 3)
        self.assertTrue(all(one.calls == ["read"] for one in descriptors))

    def test_removedBeforeItsTurn(self) -> None:
        """The event of a descriptor that is removed before its turn does not end the next one with that number."""
        slow, closed = self.add(2)
        slow.on_read = lambda: self.reactor.advance(2 * SLICE_SECONDS)
        self.poller.change(closed, False, False)
        closed.theirs.close()
        self.poller.doRead()
        self.poller.remove(closed)
        new = Descriptor()
        self.addCleanup(new.close)
        os.dup2(new.fileno(), closed.fileno())
        self.poller.add(closed)
        slow.on_read = None
        self.poller.doRead()
        self.assertEqual(closed.calls, ["read"])

    def test_answersLeaveTogether(self) -> None:
        """
        Output is flushed only after all connections have been read. A connection that ends while flushing does not keep
        the next from being flushed.
        """
        first, last = self.add(2)
        said: list[str] = []
        first.calls = last.calls = said
        first.on_flush = ConnectionDone()
        for one in (first, last):
            one.on_read = lambda one=one: self.poller.send(one)
        self.poller.doRead()
        self.assertEqual(said, ["read", "read", "flush", "ConnectionDone", "flush"])

    def test_failsAtItsEnd(self) -> None:
        """An error in connectionLost is logged, and the others are served all the same."""
        first, last = self.add(2)
        first.on_read = ConnectionDone
        self.patch(first, "connectionLost", lambda reason: 1 / 0)
        last.on_read = lambda: self.poller.send(last)
        self.poller.doRead()
        self.assertEqual(last.calls, ["read", "flush"])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_sendAtOtherTimes(self) -> None:
        """
        Data that is written outside of the poller's turn is sent at the end of the reactor's turn, or before it stops.
        """
        first, second = self.add(2)
        for one in (first, second):
            self.poller.send(one)
        self.assertEqual(first.calls, [])
        self.reactor.advance(0)
        self.assertEqual((first.calls, second.calls), (["flush"], ["flush"]))
        self.poller.send(first)
        self.poller.connectionLost(Failure(ConnectionDone()))
        self.assertEqual(first.calls, ["flush", "flush", "ConnectionDone"])

    def test_removedMeanwhile(self) -> None:
        """A descriptor that was removed during the turn is not served any more."""
        first, second = self.add(2)
        first.on_read = lambda: self.poller.remove(second)
        second.on_read = lambda: self.poller.remove(first)
        self.poller.doRead()
        self.assertEqual(len(first.calls) + len(second.calls), 1)

    def test_reactorStops(self) -> None:
        """When the reactor removes the poller, every connection ends."""
        one, two = self.add(2)
        self.poller.connectionLost(Failure(ConnectionLost()))
        self.assertEqual(one.calls + two.calls, ["ConnectionLost"] * 2)


class ReactorPollerTests(SynchronousTestCase):
    """The same by the reactor alone."""

    def test_watching(self) -> None:
        """Each connection is watched by the reactor itself."""
        reactor = Reactor()
        poller = ReactorPoller(reactor)
        one: Any = Descriptor()
        self.addCleanup(one.close)
        poller.add(one)
        self.assertEqual((reactor.readers, reactor.writers), ({one}, set()))
        poller.change(one, True, True)
        self.assertEqual((reactor.readers, reactor.writers), ({one}, {one}))
        poller.change(one, False, False)
        self.assertEqual((reactor.readers, reactor.writers), (set(), set()))
        poller.change(one, True, True)
        poller.remove(one)
        self.assertEqual((reactor.readers, reactor.writers), (set(), set()))
