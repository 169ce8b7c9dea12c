"""Sessions, and one that is renewed while it is needed."""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from txconsul.client.connection import Connection, Params
from txconsul.client.errors import ClientError, Refused
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.retries import retry_in_background
from txconsul.client.runtime.tasks import Function, Task, TaskCancelled
from txconsul.records.codec.apipath import api_path

#: What a session does with its keys at its end.
RELEASE, DELETE = "release", "delete"
FORBIDDEN, _GONE = 403, 404

#: Why a session expires if no request has failed.
_PAUSED = "this process was paused"

_Release = Callable[["RenewedSession"], Awaitable[None]]
_log = logging.getLogger(__name__)


class Sessions[Mode = Asynchronous](Part[Mode]):
    """Creates, renews and destroys sessions. L{Client.lock} does this by itself."""

    @operation
    async def create(self, *, ttl: float, lock_delay: float = 15.0, behavior: str = RELEASE, name: str = "") -> str:
        """
        Create a session. It also ends when the agent's node fails, unless the client has several agents.

        @param ttl: seconds after which it may end if it is not renewed; Consul allows 10 to 86400.
        @param lock_delay: seconds for which no client can acquire its keys after it was lost.
        @param behavior: L{RELEASE} or L{DELETE} its keys at its end.
        @return: its ID.
        """
        connection = self._connection
        fields = session_fields(name, ttl, lock_delay, behavior, with_node=not connection.has_failover)
        creating = connection.runtime.spawn(create(connection, fields))

        async def undo() -> None:
            await destroy(connection, await creating)

        self._if_abandoned(lambda: connection.clean_up(undo()))
        try:
            return await creating
        except TaskCancelled:
            connection.clean_up(undo())
            raise

    @operation
    async def renew(self, id: str) -> bool:
        """@return: whether the session still exists."""
        return await renew(self._connection, id)

    @operation
    async def destroy(self, id: str) -> None:
        """End a session. It is no error if there is none."""
        await destroy(self._connection, id)


def session_fields(name: str, ttl: float, lock_delay: float, behavior: str, *, with_node: bool) -> Params:
    """
    Describe a session for L{create}. See L{Sessions.create}.

    @param with_node: whether the session ends when its node fails.
    """
    times = {"TTL": _format_duration(ttl), "LockDelay": _format_duration(lock_delay)}
    return {"Name": name, "Behavior": behavior, **times, **({} if with_node else {"NodeChecks": []})}


async def create(connection: Connection, fields: Params) -> str:
    """Create a session with these fields of the HTTP API, and return its ID."""
    # A session that nobody knows of holds nothing, and ends after its TTL.
    response = await connection.request("PUT", "/v1/session/create", body=json.dumps(fields).encode(), repeatable=True)
    try:
        return str(response.json()["ID"])
    except (ValueError, TypeError, KeyError) as error:
        raise ClientError(f"the agent's response has no session: {error!r}") from None


async def renew(connection: Connection, id: str, timeout: float | None = None) -> bool:
    path = api_path("/v1/session/renew", id)
    response = await connection.request("PUT", path, allowed=(_GONE,), timeout=timeout, repeatable=True)
    if response.status != _GONE and b'"ID"' not in response.body:
        raise ClientError(f"the agent's response has no session: {response.text[:80]!r}")
    return response.status != _GONE


async def destroy(connection: Connection, id: str) -> None:
    await connection.request("PUT", api_path("/v1/session/destroy", id), repeatable=True)


def _format_duration(seconds: float) -> str:
    return f"{round(seconds * 1000)}ms"


class RenewedSession:
    """
    A session that is renewed until it is closed or lost.

    The server counts the TTL from when it receives a renewal, this class from when it sent it. So here the session
    always ends first, whatever happens to the connection.

    @ivar id: empty before L{open}.
    @ivar loss: why the session is lost; empty while it is not.
    """

    def __init__(self, connection: Connection, ttl: float, on_loss: Callable[[str], object]) -> None:
        """
        Prepare a session, which L{open} creates.

        @param ttl: seconds without a renewal after which it counts as lost; at most the TTL that the servers get.
        @param on_loss: called once with the cause, if the session is lost.
        """
        self.id = ""
        self.loss = ""
        self._connection = connection
        self._ttl = ttl
        self._on_loss = on_loss
        self._valid_until = 0.0
        self._error = _PAUSED
        self._cancel_expiry: Function | None = None
        self._renewing: Task[None] | None = None
        self._writing: Task[Any] | None = None
        self._has_written = False

    @property
    def seconds_left(self) -> float:
        """How long the session is certainly valid without a renewal; 0 if it is lost or closed."""
        return 0.0 if self._cancel_expiry is None else max(0.0, self._valid_until - self._connection.seconds())

    async def open(self, fields: Params) -> None:
        """Create the session. See L{create}."""

        async def create_and_keep_id() -> None:
            self.id = await create(self._connection, fields)

        runtime = self._connection.runtime
        self._valid_until = runtime.seconds() + self._ttl
        self._writing = runtime.spawn(create_and_keep_id())
        await self._writing
        self._cancel_expiry = runtime.call_later(max(0.0, self._valid_until - runtime.seconds()), self._expire)
        self._renewing = runtime.spawn(self._renew())

    async def write[T](self, request: Coroutine[Any, Any, T]) -> T:
        """Await a request that may acquire something. It goes on if this is cancelled, and L{end} waits for it."""
        self._has_written = True
        self._writing = writing = self._connection.runtime.spawn(request)
        return await writing

    async def end(self, release: _Release | None = None, lifetime: float = 0) -> None:
        """
        End the session.

        @param release: called before, if there was a L{write}. Without it, the end would start a lock delay.
        @param lifetime: seconds after which the servers end the session. If it is given, an attempt that meets an
            outage is repeated in the background.
        """
        connection, times_closed = self._connection, self._connection.times_closed
        self.close()
        if self._writing is not None:
            await self._writing.wait()
        try:
            await self._end_once(release)
        except ClientError as error:
            _log.warning("session %s was not ended: %s", self.id, error)
            if lifetime and error.is_temporary and connection.times_closed == times_closed:
                retry_in_background(connection, lambda: self._end_once(release), lifetime)

    async def _end_once(self, release: _Release | None) -> None:
        try:
            if self._has_written and release is not None:
                await release(self)
        except Refused as error:
            if error.status != FORBIDDEN:  # then the token could not acquire anything either
                raise
        if self.id:
            await destroy(self._connection, self.id)

    def close(self) -> None:
        """Stop renewing the session."""
        cancel_expiry, self._cancel_expiry = self._cancel_expiry, None
        renewing, self._renewing = self._renewing, None
        if cancel_expiry is not None:
            cancel_expiry()
        if renewing is not None:
            renewing.cancel()

    def lose(self, cause: str) -> None:
        """Mark the session as lost, stop renewing it, and report the cause."""
        if self._cancel_expiry is not None:
            self.loss = cause
            self.close()
            self._on_loss(cause)

    def _expire(self) -> None:
        remaining = self._valid_until - self._connection.seconds()
        if remaining > 0:
            self._cancel_expiry = self._connection.runtime.call_later(remaining, self._expire)
        else:
            self.lose(self._expiry_message)

    @property
    def _expiry_message(self) -> str:
        return f"session {self.id} was not renewed for {self._ttl:g} s: {self._error}"

    async def _renew(self) -> None:
        """Renew the session each third of its TTL, and after a failure sooner, until it is lost."""
        interval = self._ttl / 3
        pause = interval
        while True:
            await self._connection.sleep(pause)
            sent_at = self._connection.seconds()
            try:
                exists = await renew(
                    self._connection, self.id, timeout=interval / 2 if self._connection.has_failover else interval
                )
            except ClientError as error:
                if self._error != str(error):
                    self._error = str(error)
                    _log.warning("session %s was not renewed: %s", self.id, error)
                pause = interval / 5
                continue
            if not exists:
                return self.lose(f"session {self.id} has ended: it was destroyed, or its node or a check failed")
            if not self.seconds_left:
                return self.lose(self._expiry_message)
            self._valid_until, self._error, pause = sent_at + self._ttl, _PAUSED, interval
