"""
How a coroutine becomes a method of both clients. See docs/internals/client.md.

Classes with such methods are generic in their L{Mode}, which tells type checkers what the methods return.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Coroutine
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, cast, overload

from txconsul.client.arguments import checked
from txconsul.client.connection import Connection
from txconsul.client.runtime.call import BlockingCall, ExternalTask
from txconsul.client.runtime.tasks import Function

if TYPE_CHECKING:
    from txconsul.client.runtime.async_results import AwaitableResult


class Asynchronous:
    """The mode of L{Client<txconsul.client.client.Client>} and its parts. It is the default: C{KV}, C{Lock}."""


class Blocking:
    """The mode of L{BlockingClient<txconsul.client.client.BlockingClient>} and its parts, as in C{Lock[Blocking]}."""


class Part[Mode = Asynchronous]:
    """The base of all classes with operations."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def _call[T](self, coroutine: Coroutine[Any, Any, T]) -> Awaitable[T]:
        """From a user's thread or loop, start a coroutine in the runtime. In the blocking client, awaiting blocks."""
        if self._connection.is_blocking:
            return BlockingCall(self._connection.runtime, coroutine)
        from txconsul.client.runtime.async_results import AwaitableResult

        return AwaitableResult(ExternalTask(self._connection.runtime, coroutine))

    def _if_abandoned(self, undo: Function) -> None:
        """Call a function if this operation succeeds, but its caller has been cancelled and never gets the result."""
        task = self._connection.runtime.current
        assert task is not None
        task.undo.append(undo)

    def _require_mode(self, *, blocking: bool, statement: str) -> None:
        """@raise TypeError: C{with} or C{for} is used with the asynchronous client, or the other way round."""
        if blocking != self._connection.is_blocking:
            client, right = ("Client", f"async {statement}") if blocking else ("BlockingClient", statement)
            raise TypeError(f"use `{right}` with a {client} and its {type(self).__name__} objects")


class ClientOperation[**P, T](typing.Protocol):
    """A method as type checkers see it: in the blocking client, in the asynchronous one, and in another operation."""

    @overload
    def __get__(self, part: Part[Blocking], owner: object = None) -> Callable[P, T]: ...
    @overload
    def __get__(self, part: Part[Asynchronous], owner: object = None) -> Callable[P, AwaitableResult[T]]: ...
    @overload
    def __get__(self, part: Part[Any], owner: object = None) -> Callable[P, Coroutine[Any, Any, T]]: ...


def operation[**P, T](function: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> ClientOperation[P, T]:
    """
    A decorator for a coroutine method of a L{Part}. A call checks the arguments and starts it in the runtime. It
    returns the value in the blocking client, a C{Result} in the asynchronous one, and the coroutine in an operation.
    """
    checked_function = checked(function)

    @wraps(function, updated=())
    def start(part: Part[Any], /, *args: P.args, **kwargs: P.kwargs) -> object:
        coroutine, connection = checked_function(part, *args, **kwargs), part._connection
        if connection.runtime.is_inside:
            return coroutine
        pending_call = part._call(connection.until_closed(coroutine))
        return pending_call.wait() if isinstance(pending_call, BlockingCall) else pending_call

    return cast("ClientOperation[P, T]", start)
