"""The order and the bookkeeping of the agent's reactor."""

import os
import select
from threading import Event
from typing import Any
from unittest import skipUnless
from weakref import ref

from twisted.internet.error import AlreadyCalled, AlreadyCancelled
from twisted.internet.interfaces import IDelayedCall
from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from txconsul.net.direct import DirectNetwork
from txconsul.testing.contracts.streams import Collector, Echo


@skipUnless(hasattr(select, "epoll"), "this system has no epoll")
class AgentReactorTests(SynchronousTestCase):
    """A reactor that is not installed, on a clock that the test sets."""

    def setUp(self) -> None:
        from txconsul.system.epoll_reactor import AgentReactor

        self.now = 100.0
        self.reactor: Any = AgentReactor(lambda: self.now)
        self.addCleanup(self.reactor._poller.close)
        self.addCleanup(self.reactor.waker.connectionLost, None)
        self.addCleanup(os.close, self.reactor._wake_ups)
        self.calls: list[object] = []

    def later(self, delay: float, name: object) -> Any:
        return self.reactor.callLater(delay, self.calls.append, name)

    def advance(self, seconds: float) -> None:
        self.now += seconds
        self.reactor.runUntilCurrent()

    def test_order(self) -> None:
        """Calls run by their time, and those with the same time in the order in which they were scheduled."""
        for delay, name in (2, "c"), (1, "a"), (1, "b"), (3, "d"):
            self.later(delay, name)
        self.assertEqual(self.reactor.timeout(), 1)
        self.advance(2)
        self.assertEqual((self.calls, self.reactor.timeout()), (["a", "b", "c"], 1))

    def test_nextTurn(self) -> None:
        """
        A timer of zero seconds that a timer schedules runs in the next turn, without a wait. A function given to
        C{call_before_wait} runs at the end of the current turn.
        """
        self.reactor.callLater(0, self.later, 0, "next turn")
        self.reactor.callLater(0, self.reactor.call_before_wait, lambda: self.calls.append("end"))
        self.later(0, "this turn")
        self.advance(0)
        self.assertEqual((self.calls, self.reactor.timeout()), (["this turn", "end"], 0))
        self.advance(0)
        self.assertEqual(self.calls[2:], ["next turn"])
        self.assertGreater(self.reactor.timeout(), 60)

    def test_callFromThread(self) -> None:
        """
        Calls from threads wake the reactor, and a call that one of them adds runs in the next turn. An error in one
        call is logged and does not affect the others.
        """
        self.reactor.callFromThread(lambda: 1 / 0)
        self.reactor.callFromThread(self.reactor.callFromThread, self.calls.append, "next turn")
        self.reactor.callFromThread(self.calls.append, "this turn")
        turns = []
        while self.reactor._poller.poll(0):
            self.advance(0)
            turns.append(self.calls[:])
        self.assertEqual(turns, [["this turn"], ["this turn", "next turn"]])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_timer(self) -> None:
        """A timer can be moved and cancelled until it has run."""
        sooner, later, cancelled = self.later(10, "sooner"), self.later(1, "later"), self.later(0, "cancelled")
        verifyObject(IDelayedCall, sooner)
        sooner.reset(1)
        later.delay(2)
        cancelled.cancel()
        self.assertEqual((sooner.getTime(), later.getTime()), (101, 103))
        self.assertEqual(set(self.reactor.getDelayedCalls()), {sooner, later})
        self.advance(2)
        self.assertEqual((self.calls, sooner.active(), later.active()), (["sooner"], False, True))
        self.assertRaises(AlreadyCalled, sooner.reset, 1)
        self.assertRaises(AlreadyCancelled, cancelled.cancel)
        self.advance(20)
        self.assertEqual(self.calls, ["sooner", "later"])

    def test_noCycle(self) -> None:
        """An object that keeps its timer is freed after the call, without the garbage collector."""
        owner: Any = Event()
        owner.timer = self.reactor.callLater(1, owner.set)
        weak_owner = ref(owner)
        del owner
        self.advance(1)
        self.assertIsNone(weak_owner())

    def test_changedWhileDue(self) -> None:
        """A call can cancel or move others that are due in the same turn."""
        self.reactor.callLater(1, lambda: (cancelled.cancel(), moved.reset(5)))
        cancelled, moved = self.later(1, "cancelled"), self.later(1, "moved")
        self.advance(1)
        self.assertEqual((self.calls, self.reactor.timeout()), ([], 5))
        self.advance(5)
        self.assertEqual(self.calls, ["moved"])

    def test_cancelledAreDropped(self) -> None:
        """Cancelled and moved timers do not pile up behind an earlier one."""
        self.later(1, "first")
        moved = self.later(60, "moved")
        for _ in range(1000):
            self.later(60, "cancelled").cancel()
            moved.reset(60)
            self.reactor.timeout()
        self.assertLess(len(self.reactor._timers), 100)

    def test_errors(self) -> None:
        """An error is logged, and the other calls run."""
        self.reactor.callLater(0, lambda: 1 / 0)
        self.later(0, "timer")
        self.reactor.call_before_wait(lambda: 1 / 0)
        self.reactor.call_before_wait(lambda: self.calls.append("end"))
        self.advance(0)
        self.assertEqual((self.calls, len(self.flushLoggedErrors(ZeroDivisionError))), (["timer", "end"], 2))

    def test_run(self) -> None:
        """The reactor serves sockets and calls from threads, and stops with its triggers."""
        network = DirectNetwork(self.reactor)
        port = self.successResultOf(network.listen("tcp:0:interface=127.0.0.1", Factory.forProtocol(Echo)))

        def talk(client: Any) -> Any:
            client.transport.write(b"bye")
            return client.ended

        connected = network.connect(f"tcp:127.0.0.1:{port.getHost().port}", Factory.forProtocol(Collector))
        connected.addCallback(talk).addBoth(self.calls.append)
        connected.addCallback(lambda _: self.reactor.callFromThread(self.reactor.stop))
        self.reactor.addSystemEventTrigger("after", "shutdown", self.calls.append, "stopped")
        self.reactor.run(installSignalHandlers=False)
        self.assertEqual(self.calls, [b"bye", "stopped"])
