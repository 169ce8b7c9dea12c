"""
The usual runtime: one thread for all clients of a process, which waits for their sockets and timers.

The thread ends when there are none. The child of a fork gets a new runtime, and never runs its parent's tasks.

A client with C{network=} does not use the thread. Python warns of a fork while any thread runs. A client
with C{idle_max=0} has no thread between its requests.
"""

from __future__ import annotations

import heapq
import os
import selectors
import socket
import sys
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import count

from txconsul.client.runtime.tasks import Function, Runtime
from txconsul.system.clock import seconds_with_sleep

#: The longest wait for sockets. Its clock may stop while the machine sleeps, which that of the timers does not.
_WAIT_SECONDS_MAX = 1.0


class ThreadRuntime(Runtime):
    """@ivar process: the ID of the process in which it runs."""

    def __init__(self) -> None:
        super().__init__()
        self.process = os.getpid()
        self._selector: selectors.BaseSelector = selectors.SelectSelector()  # until the thread starts
        self._sockets: set[socket.socket] = set()
        self._deadlines: list[tuple[float, int]] = []
        self._timers: dict[int, Function] = {}
        self._numbers = count()
        self._submitted: deque[Function] = deque()
        self._lock = threading.RLock()  # signal handlers and finalizers submit, too
        self._waker: tuple[socket.socket, socket.socket] | None = None  # while the thread runs
        self._thread_id = 0
        self._is_starting = False

    def seconds(self) -> float:
        return seconds_with_sleep()

    @property
    def is_inside(self) -> bool:
        return self._thread_id == threading.get_ident()

    def submit(self, function: Function) -> None:
        if self.process != os.getpid() or sys.is_finalizing():
            return
        self._submitted.append(function)
        if self._is_starting:  # this may be a finalizer in the new thread, for which the holder of the lock waits
            return
        with self._lock:
            if self._waker is None:
                try:
                    self._start()
                except RuntimeError:
                    with suppress(ValueError):  # the last thread has still taken it
                        self._submitted.remove(function)
                    raise
            else:
                with suppress(BlockingIOError):
                    self._waker[1].send(b"!")

    def _start(self) -> None:
        waker = socket.socketpair()
        for end in waker:
            end.setblocking(False)
        thread = threading.Thread(target=self._run, args=waker, name="txconsul.client", daemon=True)
        if self._waker is not None:  # a finalizer or a signal handler has started one meanwhile
            for end in waker:
                end.close()
            return
        self._waker, self._is_starting = waker, True
        try:
            thread.start()
        except RuntimeError:
            self._waker, self._is_starting = None, False
            raise

    def call_later(self, seconds: float, function: Function) -> Function:
        if len(self._deadlines) > 2 * len(self._timers) + 64:  # most timers are cancelled
            self._deadlines = sorted(entry for entry in self._deadlines if entry[1] in self._timers)
        number = next(self._numbers)
        self._timers[number] = function
        heapq.heappush(self._deadlines, (self.seconds() + seconds, number))
        return lambda: self._timers.pop(number, None)

    def watch_socket(self, sock: socket.socket, on_ready: Callable[[], None], *, writing: bool) -> None:
        """Call a function whenever a socket can be read, or also when it can be written."""
        events = selectors.EVENT_READ | (selectors.EVENT_WRITE if writing else 0)
        (self._selector.modify if sock in self._sockets else self._selector.register)(sock, events, on_ready)
        self._sockets.add(sock)

    def close_socket(self, sock: socket.socket) -> None:
        """Close a socket, and stop watching it."""
        if sock in self._sockets:
            self._sockets.remove(sock)
            self._selector.unregister(sock)
        sock.close()

    def close_inherited(self) -> None:
        """In the child of a fork: close its copies of the sockets, so that the parent can end their connections."""
        for sock in (*self._sockets, *(self._waker or ())):
            with suppress(OSError):
                sock.close()

    def _run(self, reading_end: socket.socket, writing_end: socket.socket) -> None:
        self._is_starting = False
        self._adopt_thread()
        self._selector.register(reading_end, selectors.EVENT_READ, lambda: reading_end.recv(4096))
        while self.process == os.getpid():  # with gevent, this is a greenlet, which goes on in the child of a fork
            for _ in range(len(self._submitted)):  # later calls must not keep timers and sockets waiting
                self._call(self._submitted.popleft())
            wait = self._run_timers()
            if not self._sockets and not self._timers:
                with self._lock:
                    if not self._submitted:
                        self._waker, self._thread_id = None, 0
                        self._selector.unregister(reading_end)
                        reading_end.close()
                        writing_end.close()
                        return
            for key, _ in self._selector.select(0 if self._submitted else wait):
                self._call(key.data)

    def _adopt_thread(self) -> None:
        """
        Record the thread's ID, and make its selector. gevent changes both when it patches the standard library, which
        gunicorn lets it do only after the import of the application. An earlier selector would block all greenlets.
        """
        self._thread_id, keys = threading.get_ident(), self._selector.get_map().values()
        # Not epoll or kqueue, whose state the child of a fork would share.
        self._selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        for key in keys:
            self._selector.register(key.fileobj, key.events, key.data)

    def _call(self, function: Function) -> None:
        if self.process == os.getpid():
            if not self.is_inside:
                self._adopt_thread()
            self.call_soon(function)
            self._run_ready()

    def _run_timers(self) -> float:
        """Call the timers that are due. @return: seconds until the next one."""
        now = self.seconds()
        while self._deadlines and self._deadlines[0][0] <= now:
            if (function := self._timers.pop(heapq.heappop(self._deadlines)[1], None)) is not None:
                self._call(function)
        return min(self._deadlines[0][0] - self.seconds(), _WAIT_SECONDS_MAX) if self._deadlines else _WAIT_SECONDS_MAX


#: The last one is this process's. Those of its ancestors are kept, so that their tasks are not finalized here.
_runtimes = [ThreadRuntime()]


def thread_runtime() -> ThreadRuntime:
    """The runtime of this process."""
    if _runtimes[-1].process != os.getpid():  # not only in the hook below: programs in C, such as uWSGI, skip that
        _runtimes.append(ThreadRuntime())
    return _runtimes[-1]


def _after_fork() -> None:
    _runtimes[-1].close_inherited()
    thread_runtime()


if sys.platform != "win32" and hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
