"""Calls the code of a plugin, so that an exception or a hang becomes an error that names the plugin."""

from __future__ import annotations

from collections.abc import Callable
from traceback import extract_tb
from typing import TypeVar

from twisted.internet.defer import Deferred, ensureDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import Invalid
from zope.interface.verify import verifyObject

from txconsul.errors import InvalidRequest, TxconsulError, Unavailable, drop_frames

T = TypeVar("T")

_log = Logger("txconsul.plugins")


class PluginTimedOut(Unavailable):
    """A plugin did not respond in time. It is not known what it has done."""


class PluginCaller:
    """
    Calls one plugin. Clients see the text of a L{TxconsulError}. That of other exceptions may contain secrets, so only
    their type is reported, and their place is logged.
    """

    def __init__(self, label: str, unchanged: type[TxconsulError] | tuple[()] = ()) -> None:
        """
        @param label: names the plugin in errors.
        @param unchanged: the errors that are passed on as they are. All others become an L{InvalidRequest}.
        """
        self.label = label
        self._unchanged = unchanged

    def call(self, function: Callable[..., T], *arguments: object) -> T:
        """Call a function that returns its result at once."""
        try:
            return function(*arguments)
        except Exception as error:
            raise self._convert(error) from None

    def configure(self, function: Callable[..., T], *arguments: object) -> T:
        """Like L{call}, for a function that refuses a configuration with L{ValueError}. That is raised as it is."""
        try:
            return function(*arguments)
        except ValueError:
            raise
        except Exception as error:
            raise self._convert(error) from None

    def wait(
        self, clock: IReactorTime, seconds: float, function: Callable[..., object], *arguments: object
    ) -> Deferred[object]:
        """
        Call a function that returns an awaitable.

        @return: a Deferred of its result. It fails with L{PluginTimedOut} after C{seconds}, and can be cancelled, even
            if the plugin ignores the cancellation.
        """

        def finish(outcome: object) -> None:
            is_in_time = timer.active()
            if is_in_time:
                timer.cancel()
            if isinstance(outcome, Failure):
                error = self._convert(outcome.value or TxconsulError()) if is_in_time else None
                drop_frames(outcome)
                if error is not None:
                    result.errback(error)
            elif is_in_time:
                result.callback(outcome)

        def expire() -> None:
            pending.cancel()
            result.errback(PluginTimedOut(f"{self.label} did not respond within {seconds:g} s"))

        def cancel(_: object) -> None:
            timer.cancel()
            pending.cancel()

        pending = start_call(function, *arguments)
        result: Deferred[object] = Deferred(cancel)
        timer = clock.callLater(seconds, expire)
        pending.addBoth(finish)
        return result

    def verify(self, interface: type[T], instance: T) -> T:
        """Return what a factory has made. @raise InvalidRequest: it does not provide the whole interface."""
        try:
            verifyObject(interface, instance)
        except Invalid as error:
            # The error's own text has the instance's repr, which may contain its configuration.
            problems = str(error).replace(repr(instance), type(instance).__name__)
            raise InvalidRequest(f"{self.label} is broken: {problems}") from None
        return instance

    def _convert(self, error: BaseException) -> TxconsulError:
        if isinstance(error, self._unchanged):
            return error
        if isinstance(error, TxconsulError):
            return InvalidRequest(f"{self.label} failed: {error}")
        place = "".join(f" at {frame.filename}:{frame.lineno}" for frame in extract_tb(error.__traceback__)[-1:])
        kind = type(error).__name__
        _log.warn("{label} raised {kind}{place}", label=self.label, kind=kind, place=place)
        return InvalidRequest(f"{self.label} failed with {kind}")


def start_call(function: Callable[..., object], *arguments: object) -> Deferred[object]:
    """Call a function that returns an awaitable. The Deferred fails if it raises, or returns something else."""

    async def call() -> object:
        return await function(*arguments)  # type: ignore[misc]

    return ensureDeferred(call())
