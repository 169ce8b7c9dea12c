"""
Watches: the current value of something, then each new one.

Requests, indexes and the detection of changes are those of C{consul watch}; see
L{txconsul.records.watches.change_detection}. The agent's L{txconsul.system.scheduling.query_loop.follow} cannot be
used: it needs Twisted, runs in the background, and raises no error.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Any

from txconsul.basics.backoff import Backoff
from txconsul.client.connection import Connection, Params, index_of
from txconsul.client.errors import ClientError, InvalidValue, Refused
from txconsul.client.iterators import Values
from txconsul.client.reads import ReadOptions, age_of, with_age
from txconsul.net.http_client.response import Response
from txconsul.records.watches.change_detection import BadResponse, ChangeDetector, WatchUpdate
from txconsul.records.watches.plan import Plan

#: The pauses after failed requests.
RETRY = Backoff(0.5, 3.0)
#: Seconds after a response without a change, as when other services of a busy cluster change.
UNCHANGED_SECONDS = 0.1

_log = logging.getLogger(__name__)


class Watch[T](Values[T]):
    """
    An iterator: C{async for value in watch}, or C{for} with the blocking client. It ends when the client is closed.

    It sends requests only while the next value is awaited, so a slow program gets the newest value, not all in between.
    Without an agent or a leader it waits and tries again. Other errors, such as a missing permission, are raised; the
    iteration can continue after them. A watch notices within ten seconds that its agent has stopped responding, and
    then retries at least every three seconds.

    @ivar age: seconds by which the last value may have been behind the leader when it was read. For kept keys, it
        also grows in an outage and falls afterwards, while the next value is awaited.
    """

    def __init__(
        self,
        connection: Connection,
        plan: Plan,
        convert: Callable[[Any], T],
        verify: Callable[[Response], Awaitable[None]] | None = None,
        options: ReadOptions | None = None,
    ) -> None:
        """
        @param convert: makes a value of the data that the plan's shape gives. It may raise L{InvalidValue}.
        @param verify: raises L{ClientError} for a response that lacks results because of a missing permission.
        """
        super().__init__(connection)
        self.age = self._response_age = 0.0
        self._options = options or ReadOptions()
        self._verify = verify
        self._plan = plan
        self._convert = convert
        self._progress = ChangeDetector(plan)
        self._failures = 0
        self._failure = ""
        self._has_value = False

    async def _next(self) -> T:
        while True:
            try:
                change = await self._poll()
            except (ClientError, BadResponse) as error:
                await self._connection.sleep(self._report_failure(error))
                continue
            self._failures, self._failure = 0, ""
            if change is None:
                await self._connection.sleep(UNCHANGED_SECONDS)
                continue
            try:
                value = self._convert(change.data)
            except InvalidValue as error:
                if not self._has_value:
                    raise
                _log.error("%s; the last valid value is still used", error)
                continue
            self._has_value, self.age = True, self._response_age
            return with_age(value, self.age)

    def _report_failure(self, error: ClientError | BadResponse) -> float:
        """Log or raise an error. Return the seconds until the next request."""
        self._progress.failed()
        self._raise_if_permanent(error)
        if self._failure != str(error):  # log a repeated error once
            self._failure = str(error)
            _log.warning("watch of %s failed, and is tried again: %s", self._plan.path, error)
        self._failures += 1
        return RETRY.pause(self._failures)

    def _raise_if_permanent(self, error: ClientError | BadResponse) -> None:
        """Once a watch has worked, its settings are right: then a bad certificate or an unknown datacenter may pass."""
        if isinstance(error, BadResponse):
            if not self._has_value:
                raise ClientError(f"GET {self._plan.path}: {error}") from None
        elif not error.is_temporary and (not self._has_value or (isinstance(error, Refused) and error.status < 500)):
            raise error

    async def _query(self, params: Params) -> Response:
        others = {name: value for name, value in params.items() if name != "index"}
        index = int(str(params.get("index", 0)))
        return await self._options.wait(self._connection, self._plan.path, others, index)

    async def _poll(self) -> WatchUpdate | None:
        response = await self._query(self._progress.next_params())
        if self._options.is_kept:  # also if the value stays the same, or cannot be verified in an outage
            self.age = age_of(response)
        if self._verify is not None:
            await self._verify(response)
        self._response_age = age_of(response)
        return self._progress.response_received(response.status, index_of(response), response.body)
