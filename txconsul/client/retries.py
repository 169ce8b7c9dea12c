"""Repeats a release or a deregistration that an outage has prevented."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count

from txconsul.basics.backoff import Backoff
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, Closed

#: Seconds for which the attempts go on after the thing would have expired. A new leader starts each TTL again.
OUTAGE_SECONDS = 600.0
#: Seconds for the last attempt, which delays the closing of a client.
LAST_ATTEMPT_SECONDS = 1.0
_PAUSES = Backoff(0.5, 5.0)

_Attempt = Callable[[], Awaitable[None]]


def retry_in_background(connection: Connection, attempt: _Attempt, lifetime: float) -> None:
    """
    Call a function again and again, until it raises no temporary error. No program waits for that at its end.

    Closing the client ends the attempts, after a short last one.

    @param lifetime: seconds after which the thing that the function removes expires, if there is no outage.
    """

    async def run() -> None:
        try:
            await connection.until_closed(_retry(connection, attempt, lifetime + OUTAGE_SECONDS))
        except Closed:
            connection.clean_up(_try_briefly(connection, attempt))

    connection.runtime.spawn(run())


async def _retry(connection: Connection, attempt: _Attempt, seconds: float) -> None:
    deadline = connection.seconds() + seconds
    for failures in count(1):
        await connection.sleep(_PAUSES.pause(failures))
        try:
            await attempt()
            return
        except ClientError as error:
            if not error.is_temporary or connection.seconds() >= deadline:
                return


async def _try_briefly(connection: Connection, attempt: _Attempt) -> None:
    with suppress(ClientError, TimeoutError), connection.runtime.timeout(LAST_ATTEMPT_SECONDS):
        await attempt()
