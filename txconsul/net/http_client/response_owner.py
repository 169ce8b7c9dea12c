"""
Closes the unfinished HTTP responses of a cancelled call of a plugin.

Cancelling the Deferred of a body closes no connection, neither with treq nor with Twisted's C{readBody}. Several calls
may share an HTTP agent and its pool, so a context variable says which call is running. Coroutines keep that variable.
"""

from __future__ import annotations

import typing
from collections.abc import Callable
from contextvars import ContextVar

from twisted.internet.defer import CancelledError, TimeoutError
from twisted.python.failure import Failure

_current: ContextVar[ResponseOwner | None] = ContextVar("response_owner", default=None)


class OwnedResponse(typing.Protocol):
    """What an owner needs of a response."""

    def is_unfinished(self) -> bool:
        """Return whether the response still occupies its connection."""

    def abort(self) -> None:
        """Close the connection, if the response still occupies it."""


class ResponseOwner:
    """Has the responses of one call, such as the run of a check or a login."""

    def __init__(self) -> None:
        self.has_ended = self._is_cancelled = False
        self._responses: list[OwnedResponse] = []

    def run[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Call a function, whose requests belong to this owner."""
        token = _current.set(self)
        try:
            return function(*arguments)
        finally:
            _current.reset(token)

    def add(self, response: OwnedResponse) -> None:
        """Own a response. One that arrives after the cancellation is closed at once."""
        if self._is_cancelled:
            response.abort()
        elif not self.has_ended:
            self._responses = [*(other for other in self._responses if other.is_unfinished()), response]

    def remove(self, response: OwnedResponse) -> None:
        """Stop owning a response."""
        self._responses = [other for other in self._responses if other is not response]

    def cancel(self, cancel_call: Callable[[], object]) -> None:
        """Cancel the call with a function, and close its responses even if the call ignores that."""
        self.has_ended = self._is_cancelled = True
        try:
            cancel_call()
        finally:
            self.end(None)

    def end(self, outcome: object) -> None:
        """Forget the responses. Close them if the call was cancelled, also by its own C{addTimeout}."""
        responses, self._responses, self.has_ended = self._responses, [], True
        if isinstance(outcome, Failure) and outcome.check(CancelledError, TimeoutError):
            self._is_cancelled = True
        if self._is_cancelled:
            for response in responses:
                response.abort()


def current_owner() -> ResponseOwner | None:
    """Return the owner of the running code's requests. A task that has outlived its call has none."""
    owner = _current.get()
    return None if owner is None or owner.has_ended else owner
