"""
The tokens of services and checks that the HTTP API has registered without one.

They use the agent's present default token. The default token of the moment of their registration is stored with them,
and is used if the present one is empty or denied.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import PermissionDenied, drop_frames
from txconsul.interfaces import ICaller
from txconsul.records.query import Context


def default_tokens(present: str, stored: str) -> tuple[str, ...]:
    """
    Return the default tokens in the order in which they are tried. An empty present one comes last, since a request
    without a token may be allowed after the stored token was deleted.
    """
    if stored in ("", present):
        return (present,)
    return (present, stored) if present else (stored, "")


def try_tokens(send: Callable[[str], Any], tokens: Sequence[str]) -> Deferred[Any]:
    """Call C{send} with one token after the other while it is denied. If all are denied, fail with the first error."""

    def try_others(first: Failure) -> Deferred[Any] | Failure:
        if not first.check(PermissionDenied):
            return first
        drop_frames(first)
        return try_tokens(send, tokens[1:]).addErrback(choose_error, first)

    def choose_error(last: Failure, first: Failure) -> Failure:
        if not last.check(PermissionDenied):
            return last
        drop_frames(last)
        return first

    response: Deferred[Any] = maybeDeferred(send, tokens[0])
    return response.addErrback(try_others) if tokens[1:] else response


@implementer(ICaller)
class TokenTrier:
    """A door that sends each request with L{try_tokens}."""

    def __init__(self, door: ICaller, tokens: Sequence[str]) -> None:
        self._door = door
        self._tokens = tokens

    def call(self, method: str, request: object, context: Context) -> Any:
        return try_tokens(lambda token: self._door.call(method, request, replace(context, token=token)), self._tokens)
