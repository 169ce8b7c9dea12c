"""The reactor for systems without epoll."""

from __future__ import annotations

import os
import socket

from twisted.internet.interfaces import IReactorDaemonize
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.selector_reactor import SelectorReactor


class Descriptor:
    """One end of a pair of sockets, which is readable and writable. It notes the calls of the reactor."""

    def __init__(self, case: SynchronousTestCase) -> None:
        self.socket, other = socket.socketpair()
        case.addCleanup(self.socket.close)
        case.addCleanup(other.close)
        other.send(b"x")
        self.fileno = self.socket.fileno
        self.calls: list[str] = []

    def doRead(self) -> None:
        self.calls.append("read")

    def doWrite(self) -> None:
        self.calls.append("write")


class SelectorReactorTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.reactor = SelectorReactor()
        self.addCleanup(lambda: self.reactor._selector.close())
        self.addCleanup(self.reactor.waker.connectionLost, None)
        self.descriptor = Descriptor(self)
        self.reactor.addReader(self.descriptor)
        self.reactor.addWriter(self.descriptor)

    def test_events(self) -> None:
        """A descriptor gets the events for which it is added."""
        self.reactor.doIteration(0)
        self.reactor.removeReader(self.descriptor)
        self.reactor.doIteration(0)
        self.assertEqual(self.reactor.removeAll(), [self.descriptor])
        self.reactor.doIteration(0)
        self.assertEqual(self.descriptor.calls, ["read", "write", "write"])
        self.assertEqual((self.reactor.getReaders(), self.reactor.getWriters()), ([self.reactor.waker], []))

    def test_daemonize(self) -> None:
        """No selector is kept across the fork of C{twistd}, but the descriptors are."""
        former = self.reactor._selector
        IReactorDaemonize(self.reactor).beforeDaemonize()
        self.assertIsNone(former.get_map())
        self.reactor.afterDaemonize()
        self.reactor.doIteration(0)
        self.assertEqual(self.descriptor.calls, ["read", "write"])

    def test_removedMeanwhile(self) -> None:
        """A descriptor gets no event after its removal in the same turn."""
        self.descriptor.doRead = lambda: self.reactor.removeWriter(self.descriptor)
        self.reactor.doIteration(0)
        self.assertEqual(self.descriptor.calls, [])

    def test_reusedNumber(self) -> None:
        """The late removal of a closed descriptor does not affect another one with its number."""
        other, number = Descriptor(self), self.descriptor.socket.detach()
        os.dup2(other.fileno(), number)
        self.addCleanup(os.close, number)
        other.fileno = lambda: number
        self.reactor.addReader(other)
        self.reactor.removeReader(self.descriptor)
        self.reactor.doIteration(0)
        self.assertEqual((self.descriptor.calls, other.calls), ([], ["read"]))
