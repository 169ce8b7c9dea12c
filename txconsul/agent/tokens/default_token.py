"""
Requests of the agent itself use a token of its own, unless they have one.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace
from zope.interface import implementer

from txconsul.configuration.sections.cluster import ACL
from txconsul.interfaces import ICaller
from txconsul.records.query import Context


class WatchableCaller(typing.Protocol):
    """An L{ICaller} whose reads can be watched; see L{txconsul.door.dispatcher.Door}."""

    def call(self, method: str, request: object, context: Context) -> Any:
        """Call a method."""

    def watch(
        self, calls: Iterable[tuple[str, object]], callback: Callable[[], object], token: str = ""
    ) -> Callable[[], None] | None:
        """Call back once when the response to a call with this token may have changed."""

    def watch_token(self, token: str, callback: Callable[[], object]) -> Callable[[], None]:
        """Call back after each change of a token's permissions."""


@implementer(ICaller)
class DefaultToken:
    """
    A door that adds a token to requests without one.

    @param token: returns the token.
    """

    def __init__(self, door: WatchableCaller, token: Callable[[], str]) -> None:
        self._door = door
        self._token = token

    def call(self, method: str, request: object, context: Context) -> Any:
        return self._door.call(method, request, context if context.token else replace(context, token=self._token()))

    def watch(
        self, calls: Iterable[tuple[str, object]], callback: Callable[[], object], token: str = ""
    ) -> Callable[[], None] | None:
        """See L{WatchableCaller}. The caller must watch again when the token is replaced."""
        return self._door.watch(calls, callback, token or self._token())

    def watch_token(self, token: str, callback: Callable[[], object]) -> Callable[[], None]:
        """See L{watch}."""
        return self._door.watch_token(token or self._token(), callback)


def with_token[D: WatchableCaller](door: D, token: Callable[[], str], acl: ACL) -> D | DefaultToken:
    """A L{DefaultToken} in front of the door; the door itself if ACLs are disabled."""
    return DefaultToken(door, token) if acl.sends_tokens else door
