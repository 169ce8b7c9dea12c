"""Calls the code of all kinds of plugins, so that an exception or a hang becomes an error that leads to its cause."""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from inspect import isawaitable, iscoroutine, unwrap
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure
from zope.interface import Invalid
from zope.interface.verify import verifyObject

from txconsul.errors import InvalidRequest, TxconsulError, Unavailable, drop_frames
from txconsul.net.http_client.response_owner import ResponseOwner
from txconsul.system.throttled_log import ThrottledLog


class PluginTimedOut(Unavailable):
    """A plugin did not respond in time. It is not known what it has done."""


def plugin_log(clock: IReactorTime | None = None) -> ThrottledLog:
    """Return a log for a L{PluginCaller}. With a clock, it repeats the same error once a minute."""
    return ThrottledLog(clock or (lambda: 0.0), "txconsul.plugins")


@dataclass(frozen=True)
class PluginCaller:
    """
    Calls the methods of one plugin, and of the objects that it makes. The description of an exception names the plugin,
    the exception's type, the method, and the file and line in the plugin.

    @ivar label: names the plugin.
    @ivar expected: the exceptions that the interface allows. They are passed on as they are, and not logged.
    @ivar error: makes the error that replaces any other exception, from a text. With None, that is passed on too.
    @ivar hide: removes secrets from an exception's text. With None, the secrets are not known: only the text of a
        L{TxconsulError} is shown, and errors, which clients may see, have no file name.
    @ivar log: gets the descriptions; None if whoever gets the error logs it.
    """

    label: str
    plugin: object
    expected: tuple[type[Exception], ...] = ()
    error: Callable[[str], Exception] | None = InvalidRequest
    hide: Callable[[str], str] | None = None
    log: ThrottledLog | None = field(default_factory=plugin_log)

    def expecting(self, *expected: type[Exception]) -> PluginCaller:
        """Return a caller that expects these exceptions too."""
        return replace(self, expected=self.expected + expected)

    def read(self, owner: object, name: str) -> Any:
        """Read an attribute, which may be a property."""
        try:
            return getattr(owner, name)
        except Exception:
            raise self._convert(Failure(), owner, name) from None

    def call(self, owner: object, method: str, *arguments: object) -> Any:
        """Call a method that returns its result at once. A coroutine is an error, since nothing would run it."""
        try:
            result = getattr(owner, method)(*arguments)
            if iscoroutine(result):
                result.close()
                raise TypeError("this method must not be a coroutine")
        except self.expected:
            raise
        except Exception, SystemExit:
            raise self._convert(Failure(), owner, method) from None
        return result

    def configure(self, method: str, *arguments: object) -> Any:
        """
        Call a method of the plugin itself that refuses a configuration with L{ValueError}. That is raised as it is.

        Other errors always have the file name, since there may be no log yet.
        """
        caller = replace(self.expecting(ValueError), hide=self.hide or _no_text)
        return caller.call(self.plugin, method, *arguments)

    def attempt(self, owner: object, method: str, *arguments: object) -> Any:
        """Call a method that the agent can do without. After an exception, return None."""
        with suppress(Exception):
            return self.call(owner, method, *arguments)

    def start(self, owner: object, method: str, *arguments: object) -> Deferred[Any]:
        """Call a method for which the interface has a Deferred. See L{start_call}."""

        def convert(failure: Failure) -> Failure:
            if not failure.check(CancelledError, *self.expected):
                return Failure(self._convert(failure, owner, method))
            return failure

        return start_call(lambda: getattr(owner, method)(*arguments)).addErrback(convert)

    def wait(
        self, clock: IReactorTime, seconds: float, owner: object, method: str, *arguments: object
    ) -> Deferred[Any]:
        """
        Call a method as L{start} does, with a time limit.

        @return: a Deferred of its result. It fails with L{PluginTimedOut} after C{seconds}, and can be cancelled, even
            if the plugin ignores the cancellation. Both close the call's unfinished HTTP responses.
        """

        def finish(outcome: object) -> object:
            responses.end(outcome)
            is_in_time = timer.active()
            if is_in_time:
                timer.cancel()
            if isinstance(outcome, Failure):
                error = self._convert(outcome, owner, method) if is_in_time else None
                drop_frames(outcome)
                if error is not None:
                    result.errback(error)
                return None
            if is_in_time:
                result.callback(outcome)
            return outcome  # the plugin may return the same Deferred again

        def expire() -> None:
            responses.cancel(lambda: self.attempt(pending, "cancel"))
            result.errback(PluginTimedOut(f"{self.label} did not respond within {seconds:g} s"))

        def cancel(_: object) -> None:
            timer.cancel()
            responses.cancel(lambda: self.attempt(pending, "cancel"))

        responses = ResponseOwner()
        pending = responses.run(start_call, lambda: getattr(owner, method)(*arguments))
        result: Deferred[Any] = Deferred(cancel)
        timer = clock.callLater(seconds, expire)
        pending.addBoth(finish)
        return result

    def verify[T](self, interface: type[T], instance: T) -> T:
        """Return what a factory has made. Raise the error if it does not provide the whole interface."""
        try:
            verifyObject(interface, instance)
        except Invalid as error:
            # The error's own text has the instance's repr, which may contain its configuration.
            problems = str(error).replace(repr(instance), type(instance).__name__)
            raise (self.error or InvalidRequest)(f"{self.label} is broken: {problems}") from None
        except Exception:
            raise self._convert(Failure(), instance, "a property") from None
        return instance

    def _convert(self, failure: Failure, owner: object, method: str) -> BaseException:
        """Log an exception, and return the error to raise for it."""
        error = failure.value or TxconsulError()
        if isinstance(error, self.expected):
            return error
        kind, text = type(error).__name__, (self.hide or _no_text)(str(error))
        if isinstance(error, TxconsulError) and not text:
            message = f"{self.label} failed: {error}"
        elif text and is_built_in(self.plugin):
            message = text
        else:
            summary = f"{self.label} failed with {kind}"
            located = f"{summary} in {method} at {_place(failure, self.plugin, owner, method)}"
            description = f"{located}: {text}" if text else located
            if self.log is not None:
                self.log.warn(located, "{description}", description=description)
            message = summary if self.hide is None else description
        return error if self.error is None else self.error(message)


def start_call(function: Callable[..., object], *arguments: object) -> Deferred[Any]:
    """Call a function that returns a Deferred, another awaitable or a plain value. An exception fails the Deferred."""

    async def wait(result: Awaitable[object]) -> object:
        return await result

    started: Deferred[Any] = maybeDeferred(function, *arguments)
    return started.addCallback(lambda result: Deferred.fromCoroutine(wait(result)) if isawaitable(result) else result)


def is_built_in(instance: object) -> bool:
    """Return whether the class of an object is a part of txconsul or Twisted."""
    return _is_own(type(instance).__module__)


def _is_own(module: str) -> bool:
    return module.startswith(("txconsul.", "twisted.")) and not module.startswith("twisted.plugins.")


def _no_text(text: str) -> str:
    return ""


def _place(failure: Failure, plugin: object, owner: object, method: str) -> str:
    """Return the innermost line of a traceback that is in the plugin. Without one, return where the method begins."""
    function: Any = getattr(owner, "__dict__", {}).get(method) or getattr(type(owner), method, None)
    modules = [getattr(part, "__module__", None) or "" for part in (type(plugin), type(owner), function)]
    paths = tuple(path for module in modules if not _is_own(module) for path in _package_paths(module))
    lines = [(file, line) for _, file, line, *_ in failure.frames]
    if code := getattr(unwrap(function), "__code__", None):
        lines.insert(0, (code.co_filename, code.co_firstlineno))
    lines = [(file, line) for file, line in lines if file.startswith(paths)] or lines
    return "{}:{}".format(*lines[-1]) if lines else modules[0]


def _package_paths(module: str) -> list[str]:
    """Return the directories of a module's top package, or its file if it has no package of its own."""
    top = sys.modules.get(module if module.startswith("twisted.") else module.partition(".")[0])
    directories = [directory + os.sep for directory in getattr(top, "__path__", ())]
    return directories or ([file] if (file := getattr(top, "__file__", None)) else [])
