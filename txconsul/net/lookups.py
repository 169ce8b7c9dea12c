"""
Look up host names with the system's resolver, so that C{/etc/hosts} and search domains apply.

A lookup blocks a thread, and cannot be interrupted. So lookups have threads of their own, which do not delay the exit.
C{localhost}, the names of the cluster's members and all other names have separate threads.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from queue import Empty, SimpleQueue
from threading import Semaphore, Thread

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorFromThreads

from txconsul.net.dial_errors import NO_SUCH_HOST, LookupFailed

#: The most lookups of one kind at a time. Further names wait for one of them.
THREADS_MAX = 256
#: The most names of one kind that are looked up or wait. Further ones fail.
NAMES_MAX = 16384
#: A thread ends after so many seconds without a lookup.
IDLE_SECONDS = 30.0

_is_member = ContextVar("is_member", default=False)


@contextmanager
def names_of_members() -> Iterator[None]:
    """Mark the lookups that begin in this block as the cluster's own, through whichever transport they come."""
    token = _is_member.set(True)
    try:
        yield
    finally:
        _is_member.reset(token)


def look_up(name: str) -> list[str]:
    """
    Return the addresses of a name. This blocks.

    @raise LookupFailed: there is none.
    """
    try:
        infos = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise LookupFailed(name, NO_SUCH_HOST) from None
    except OSError as error:
        is_unknown = error.errno in (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))
        raise LookupFailed(name, NO_SUCH_HOST if is_unknown else str(error.strerror).lower()) from None
    return [*dict.fromkeys(f"{one[0]}%{one[3]}" if len(one) == 4 and one[3] else str(one[0]) for *_, one in infos)]


class SystemLookups:
    """The lookups of one network."""

    def __init__(self, reactor: IReactorFromThreads) -> None:
        self._local, self._members, self._others = (_LookupQueue(reactor) for _ in range(3))

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        """Look up a name. The Deferred fails with L{LookupFailed}, and can be cancelled."""
        if name.lower() == "localhost":
            return self._local.add(name)
        return (self._members if _is_member.get() else self._others).add(name)


class _LookupQueue:
    """Lookups that share threads. Equal ones in progress are one."""

    def __init__(self, reactor: IReactorFromThreads) -> None:
        self._reactor = reactor
        self._callers: dict[str, dict[Deferred[list[str]], None]] = {}
        #: The names without a thread, in order.
        self._waiting: dict[str, None] = {}
        self._for_threads: SimpleQueue[str] = SimpleQueue()
        self._idle_threads = Semaphore(0)

    def add(self, name: str) -> Deferred[list[str]]:
        caller: Deferred[list[str]] = Deferred(partial(self._remove, name))
        if name in self._callers:
            self._callers[name][caller] = None
        elif len(self._callers) >= NAMES_MAX:
            caller.errback(LookupFailed(name, f"{NAMES_MAX} other lookups are in progress"))
        else:
            self._callers[name], self._waiting[name] = {caller: None}, None
            self._start_waiting()
        return caller

    def _remove(self, name: str, caller: Deferred[list[str]]) -> None:
        callers = self._callers.get(name, {})
        callers.pop(caller, None)
        if not callers and name in self._waiting:
            del self._callers[name], self._waiting[name]

    def _start_waiting(self) -> None:
        while self._waiting and len(self._callers) - len(self._waiting) < THREADS_MAX:
            name = next(iter(self._waiting))
            del self._waiting[name]
            try:
                if not self._idle_threads.acquire(blocking=False):
                    Thread(target=self._serve, name="lookups", daemon=True).start()
            except RuntimeError as error:
                self._reactor.callFromThread(self._finish, name, [], str(error))
            else:
                self._for_threads.put(name)

    def _serve(self) -> None:
        while True:
            try:
                name = self._for_threads.get(timeout=IDLE_SECONDS)
            except Empty:
                if self._idle_threads.acquire(blocking=False):  # otherwise a name for this thread is on its way
                    return
                continue
            try:
                addresses, problem = look_up(name), ""
            except Exception as error:
                addresses, problem = [], error.reason if isinstance(error, LookupFailed) else repr(error)
            self._idle_threads.release()
            self._reactor.callFromThread(self._finish, name, addresses, problem)

    def _finish(self, name: str, addresses: list[str], problem: str) -> None:
        callers = self._callers.pop(name)
        self._start_waiting()
        for caller in callers:
            if caller.called:  # an earlier caller has cancelled it
                continue
            if addresses:
                caller.callback([*addresses])
            else:
                caller.errback(LookupFailed(name, problem))
