"""The client's thread."""

import threading
from queue import Queue
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests.real.process import DEADLINE_SECONDS
from txconsul.client.event_loop import _LoopReactor
from txconsul.client.runtime.thread import ThreadRuntime
from txconsul.system import clock


class ThreadTests(SynchronousTestCase):
    """A runtime without sockets."""

    def test_survives_fork(self) -> None:
        """
        If the client's thread finds itself in the child of a fork, as with gevent, it ends without running the parent's
        timers.
        """
        runtime = ThreadRuntime()
        threads: Queue[threading.Thread] = Queue()
        renewals: list[str] = []

        def fork() -> None:
            runtime.call_later(0, lambda: renewals.append("renewed"))
            runtime.process = 0
            threads.put(threading.current_thread())

        runtime.submit(fork)
        thread = threads.get(timeout=DEADLINE_SECONDS)
        thread.join(DEADLINE_SECONDS)
        runtime.close_inherited()
        self.assertEqual((thread.is_alive(), renewals), (False, []))

    def test_finalizer_at_start(self) -> None:
        """A finalizer can submit in the new thread, while the first caller still waits for that thread to start."""
        runtime, called, start = ThreadRuntime(), Queue(), threading.Thread.start

        def start_after_finalizer(thread) -> None:
            finalizer = threading.Thread(target=runtime.submit, args=[lambda: called.put(2)], daemon=True)
            start(finalizer)
            finalizer.join(DEADLINE_SECONDS)
            self.assertFalse(finalizer.is_alive())
            start(thread)

        self.patch(threading.Thread, "start", start_after_finalizer)
        runtime.submit(lambda: called.put(1))
        self.assertEqual([called.get(timeout=DEADLINE_SECONDS) for _ in range(2)], [1, 2])

    def test_sleep(self) -> None:
        """
        The client's clocks use C{CLOCK_BOOTTIME}, which advances while the machine sleeps, or C{CLOCK_MONOTONIC} on a
        system without it.
        """
        for names, right in (({"CLOCK_MONOTONIC": 1, "CLOCK_BOOTTIME": 7}, 7), ({"CLOCK_MONOTONIC": 6}, 6)):
            self.patch(clock, "time", SimpleNamespace(**names, clock_gettime=float, monotonic=lambda: 0.0))
            self.assertEqual((ThreadRuntime().seconds(), _LoopReactor.seconds()), (right, right))


class FairnessTests(SynchronousTestCase):
    def test_timerBetweenCalls(self):
        """A timer that is due does not wait until no more calls are submitted."""
        runtime, events = ThreadRuntime(), Queue()

        def first():
            runtime.call_later(0, lambda: events.put("timer"))
            runtime.submit(lambda: events.put("next call"))

        runtime.submit(first)
        self.assertEqual([events.get(timeout=DEADLINE_SECONDS) for _ in range(2)], ["timer", "next call"])
