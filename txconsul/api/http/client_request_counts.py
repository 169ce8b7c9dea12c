"""
Counts requests by endpoint and client, for C{txconsul top}.

L{RequestCounting} stands in front of the API only while a client follows the counts. Otherwise requests take no longer.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from msgspec import Struct
from twisted.internet.defer import Deferred

from txconsul.language.duration import SECOND
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import Application
from txconsul.records.operator.doctor import RequestCount, RequestCounts

#: Pairs of endpoint and client that are counted apart. Further clients are counted together.
PAIRS_MAX = 10_000
OTHER_CLIENTS = "others"
_METHODS = frozenset({b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS"})


class _Count(Struct):
    """Requests, blocking queries that wait, and seconds of CPU time."""

    requests: int = 0
    blocking: int = 0
    seconds: float = 0.0


class RequestCounting:
    """Counts the requests to an L{Application<txconsul.net.http_server.server.Application>}."""

    def __init__(self, path_of: Callable[[bytes], str]) -> None:
        """@param path_of: returns the path of the route for a request's target."""
        self._path_of = path_of
        self._started = time.process_time()
        self._counts: dict[tuple[str, str], _Count] = {}

    def wrap_application(self, application: Application) -> Application:
        """Wrap an application, so that its requests are counted."""

        def handle(request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
            started = time.thread_time()
            try:
                return application(request)
            finally:
                count = self._count_of(request)
                count.requests += 1
                count.seconds += time.thread_time() - started

        return handle

    def _count_of(self, request: Request) -> _Count:
        method = request.method.decode() if request.method in _METHODS else "other"
        endpoint = f"{method} {self._path_of(request.target)}"
        client = request.client if request.client == "unix" else request.client.rpartition(":")[0].strip("[]")
        if (endpoint, client) not in self._counts and len(self._counts) >= PAIRS_MAX:
            client = OTHER_CLIENTS
        return self._counts.setdefault((endpoint, client), _Count())

    def result(self, seconds: int, waiting: Iterable[Request]) -> RequestCounts:
        """
        The counts since the start, with the blocking queries that are waiting now.

        @param seconds: the duration of the counting.
        @param waiting: the requests that have no response yet.
        """
        for request in waiting:
            if is_blocking(request.target):
                self._count_of(request).blocking += 1
        return RequestCounts(
            seconds=seconds,
            cpu_time=int((time.process_time() - self._started) * SECOND),
            requests=tuple(
                [
                    RequestCount(
                        endpoint=endpoint,
                        client=client,
                        requests=count.requests,
                        blocking=count.blocking,
                        cpu_time=int(count.seconds * SECOND),
                    )
                    for (endpoint, client), count in self._counts.items()
                ]
            ),
        )


def is_blocking(target: bytes) -> bool:
    """
    Whether a target has an index or hash to wait for.

    >>> is_blocking(b"/v1/kv/a?wait=10s&index=7"), is_blocking(b"/v1/kv/index=7")
    (True, False)
    """
    return any(part.startswith((b"index=", b"hash=")) for part in target.partition(b"?")[2].split(b"&"))
