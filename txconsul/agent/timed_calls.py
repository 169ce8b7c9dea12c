"""Calls to servers that never wait for long, and never for one server alone."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NoReturn

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.api.rpc.remote_errors import error_from_message
from txconsul.basics.wording import plain_error
from txconsul.errors import CallTimedOut, PermissionDenied, RemoteError, TxconsulError, Unavailable
from txconsul.net.dial_errors import dial_error

#: Seconds after which the other servers are asked, too.
HEAD_START_SECONDS = 0.5


def within[T](seconds: float, clock: IReactorTime, waiting: Deferred[T]) -> Deferred[T]:
    """
    Give a Deferred a time limit, and return it. After C{seconds} it is cancelled, and fails with a L{CallTimedOut} that
    names the limit.
    """

    def timed_out(result: object, seconds: float) -> NoReturn:
        raise CallTimedOut(f"no response within {seconds:g} s")

    return waiting.addTimeout(seconds, clock, timed_out)


def after[T](seconds: float, clock: IReactorTime, call: Callable[[], Deferred[T]]) -> Deferred[T]:
    """
    Call a function after C{seconds}, and return a Deferred of its result. Cancelling the Deferred earlier prevents the
    call.
    """
    waiting: Deferred[None] = deferLater(clock, seconds)
    return waiting.addCallback(lambda _: call())


def error_message(reason: Failure, address: str = "") -> str:
    """Return the error text of a failed call to C{address}, without prefixes such as "dial tcp ADDRESS: "."""
    text = dial_error(reason, f"tcp {address}") or reason.getErrorMessage()
    return plain_error(text.rpartition(f"dial tcp {address}: ")[2])


def raise_own_class(reason: Failure) -> Failure:
    """
    Turn a C{RemoteError}, which carries another server's error text, into a failure with the matching local exception.

    Callers can then catch the error by its class. Any other failure is returned unchanged.
    """
    return Failure(error_from_message(plain_error(str(reason.value)))) if reason.check(RemoteError) else reason


class AllFailed(Unavailable):
    """
    No attempt of L{first_result} has succeeded in time.

    @ivar errors: the errors of the attempts that failed.
    """

    def __init__(self, errors: Sequence[BaseException]) -> None:
        """Keep the errors of the failed attempts."""
        super().__init__("no server responds")
        self.errors = tuple(errors)


def first_result[T](
    attempts: Sequence[Callable[[], Deferred[T]]], seconds: float, clock: IReactorTime, head_start: float = 0.0
) -> Deferred[T]:
    """
    Run several attempts at the same time, and return a Deferred of the first successful result. The remaining attempts
    are then cancelled.

    The Deferred fails with L{PermissionDenied} as soon as any attempt does. It fails with L{AllFailed} if no attempt
    succeeds in time.

    @param seconds: the time limit for all attempts together.
    @param head_start: how many seconds the first attempt runs before the others start.
    """
    running: list[Deferred[T]] = []
    errors: list[BaseException] = []
    first: Deferred[T] = Deferred()

    def on_result(result: T) -> None:
        if not first.called:
            first.callback(result)

    def on_error(reason: Failure) -> None:
        if first.called:
            return
        assert reason.value is not None
        errors.append(reason.value)
        if reason.check(PermissionDenied) or not reason.check(TxconsulError):
            first.errback(reason)
        elif len(errors) == len(attempts):
            first.errback(AllFailed(errors))

    def timed_out(result: object, seconds: float) -> NoReturn:
        raise AllFailed(errors)

    def cancel_others(result: T | Failure) -> T | Failure:
        for attempt in running:
            attempt.cancel()
        running.clear()
        return result

    if not attempts:
        first.errback(AllFailed(()))
    for attempt in attempts:
        if not first.called:
            running.append(after(head_start, clock, attempt) if running and head_start else maybeDeferred(attempt))
            running[-1].addCallbacks(on_result, on_error)
    return first.addTimeout(seconds, clock, timed_out).addBoth(cancel_others)
