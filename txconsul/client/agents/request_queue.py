"""Limits how many requests are sent at a time, and how long the others wait for a connection."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from txconsul.client.errors import Refused, Unreachable
from txconsul.client.runtime.tasks import Function, Limit, Runtime, Scope
from txconsul.net.http_client.response import Response

#: A request is not sent with less than this share of its time, since a write without a response leaves a doubt.
_SENDING_SHARE = 0.1


class RequestQueue:
    """
    Sends requests in the order in which they came.

    The wait counts towards a request's timeout, but only since the last success of another request. So all requests
    fail in time if the agent hangs, and a long queue that moves loses none. A permanent refusal, such as status 403,
    counts as a success, since it also shows that the agent works.
    """

    def __init__(self, runtime: Runtime, size: int, agents: int) -> None:
        """
        Make an empty queue.

        @param size: requests at a time.
        @param agents: their number. A request has its timeout for each of them.
        """
        self._runtime = runtime
        self._limit = Limit(runtime, size)
        self._agents = agents
        self._succeeded_at = float("-inf")

    async def send(self, what: str, seconds: float, send: Callable[[float], Awaitable[Response]]) -> Response:
        """
        Wait for a free place, and call a function with the seconds that are left for an agent.

        @param what: the method and the path, for the error.
        @raise Unreachable: no place became free in time.
        """
        if self._limit.is_full:
            seconds = await self._wait(what, seconds)
        else:
            await self._limit.acquire()
        try:
            response = await send(seconds)
            self._succeeded_at = self._runtime.seconds()
            return response
        except Refused as error:
            if not error.is_temporary:
                self._succeeded_at = self._runtime.seconds()
            raise
        finally:
            self._limit.release()

    async def _wait(self, what: str, seconds: float) -> float:
        """Wait for a free place in the queue, and return the seconds that remain for the request to one agent."""
        runtime, start, send_seconds = self._runtime, self._runtime.seconds(), seconds * _SENDING_SHARE
        cancel: Function

        def seconds_left() -> float:
            return max(start, self._succeeded_at) + seconds * self._agents - runtime.seconds()

        def expire() -> None:
            nonlocal cancel
            if (pause := round(seconds_left() - send_seconds, 3)) > 0:
                cancel = runtime.call_later(pause, expire)
            else:
                text = f"{what}: no free connection within the timeout of {seconds:g} s: earlier requests still wait"
                scope.fail(Unreachable(text, was_sent=False))

        with Scope(runtime) as scope:
            cancel = runtime.call_later(seconds - send_seconds, expire)
            try:
                await self._limit.acquire()
            finally:
                cancel()
        return min(seconds, max(send_seconds, round(seconds_left(), 2)))
