"""
Runs the sessions of the Python client for C{lock} and C{exec}.

Their requests are sent like those of all commands, so errors have the messages of Consul's commands.
"""

from __future__ import annotations

import logging
import math
import posixpath
import threading
from collections.abc import Awaitable, Container, Mapping
from contextlib import suppress
from functools import partial

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, Failed
from txconsul.client.connection import ClientOptions, Connection, Params
from txconsul.client.errors import ClientError, Refused
from txconsul.client.operations import Blocking, Part, operation
from txconsul.client.runtime.tasks import Future
from txconsul.client.sessions import RenewedSession
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.response import Response
from txconsul.records.codec.apipath import key_path

#: The time to live of a command's session, in seconds.
TTL_SECONDS = 15.0
#: The least seconds to wait for the requests that end a lock or a session.
CLEANUP_SECONDS_MIN = 2.0
#: How long a blocking query waits, as for Consul's locks: less than the time limits of most reverse proxies.
_WAIT = "15s"
NO_RESPONSE = "no response from the agent"


class RequestFailed(Refused):
    """A command's request has failed. The status is 500 if there was no response."""

    @property
    def is_temporary(self) -> bool:
        """Never: Consul's commands end instead of waiting for a leader."""
        return False


class CommandConnection(Connection):
    """Sends each request in a thread, with a client of the command."""

    def __init__(self, call: Call, error_prefixes: Mapping[str, str]) -> None:
        """@param error_prefixes: how messages start, by request: C{PUT kv}, or C{DELETE kv?cas} with that parameter."""
        options = ClientOptions(timeout=math.inf, idle_max=0, watches_max=1, is_blocking=True)
        super().__init__([ClientSettings()], {}, options, None)  # this address is never used
        self._command = call
        self.error_prefixes = error_prefixes
        self._idle: list[APIClient] = []
        if logging.lastResort is not None:  # commands report failures in their own words
            logging.lastResort.setLevel(logging.ERROR)

    async def _send(
        self, method: str, path: str, params: Params, body: bytes, allowed: Container[int], seconds: float, **_: bool
    ) -> Response:
        runtime, idle_client = self.runtime, self._idle.pop() if self._idle else None
        result = Future[Response](runtime)
        prefix = self.error_prefixes.get(f"{method} {path.split('/')[2]}{'?cas' if 'cas' in params else ''}", "")
        query = {name: _WAIT if name == "wait" else str(value) for name, value in params.items()}
        accepted = (200, *(status for status in range(400, 500) if status in allowed))

        def send() -> None:
            try:
                client = idle_client or self._command.client()
                head = client.call(method, path, query, body=body or None, allowed=accepted, error_prefix=prefix)
                data = head.read()
            except Exception as error:
                failure = RequestFailed(error.status, str(error)) if isinstance(error, Failed) else error
                runtime.submit(partial(result.set_error, failure))
            else:
                self._idle.append(client)
                runtime.submit(lambda: result.set_result(Response(head.status, "", {**head.headers}, data, len(data))))

        threading.Thread(target=send, daemon=True).start()
        return await self.within(seconds, result)

    async def within[T](self, seconds: float, requests: Awaitable[T]) -> T:
        """Await requests. @raise RequestFailed: they take longer."""
        try:
            with self.runtime.timeout(seconds):
                return await requests
        except TimeoutError:
            raise RequestFailed(500, NO_RESPONSE) from None


def cleanup_seconds(session: RenewedSession) -> float:
    """Return how long to wait for requests that clean up: until the session expires, which has the same effect."""
    return max(session.seconds_left, CLEANUP_SECONDS_MIN)


class _LastingSession(RenewedSession):
    """A session that is renewed until a server says that it has ended. A new leader starts each TTL again."""

    @property
    def seconds_left(self) -> float:
        """Never 0, which would end the renewals."""
        return max(super().seconds_left, CLEANUP_SECONDS_MIN)

    def _expire(self) -> None:
        pass


def exec_folder(prefix: str, session: str) -> str:
    """Return the folder of the keys of C{exec}, without empty and dot segments, as the agents name it."""
    return posixpath.normpath(posixpath.join(prefix, session))


class ExecSession(Part[Blocking]):
    """The session of C{exec}, which is renewed from L{open} until L{end}."""

    _connection: CommandConnection

    def __init__(self, call: Call) -> None:
        super().__init__(CommandConnection(call, {}))
        self._session = _LastingSession(self._connection, TTL_SECONDS, lambda cause: None)

    @operation
    async def open(self, fields: Mapping[str, object]) -> str:
        """Create the session with these fields of the HTTP API, and return its ID."""
        await self._session.open({**fields, "TTL": f"{TTL_SECONDS:g}s"})
        return self._session.id

    @operation
    async def end(self, prefix: str) -> None:
        """Destroy the session, so that no agent can write new keys, and then delete its folder below a prefix."""
        connection, session = self._connection, self._session
        seconds = cleanup_seconds(session)
        with suppress(ClientError):
            await connection.within(seconds, session.end())
            if session.id:
                folder = key_path(exec_folder(prefix, session.id))
                await connection.within(seconds, connection.request("DELETE", folder, {"recurse": ""}))
