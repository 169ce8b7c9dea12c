"""Sessions, and one that is renewed while it is needed."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall

from txconsul.client.async_results import starts
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.codec.apipath import api_path

#: What a session does with its keys at its end.
RELEASE, DELETE = "release", "delete"
_GONE = 404

#: Why a session expires if no request has failed.
_PAUSED = "this process was paused"

_log = logging.getLogger(__name__)


class Sessions:
    """Creates, renews and destroys sessions. L{Client.lock} does this by itself."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    @starts
    async def create(self, *, ttl: float, lock_delay: float = 15.0, behavior: str = RELEASE, name: str = "") -> str:
        """
        Create a session.

        @param ttl: seconds after which it may end if it is not renewed; Consul allows 10 to 86400.
        @param lock_delay: seconds for which no client can acquire its keys after it was lost.
        @param behavior: L{RELEASE} or L{DELETE} its keys at its end.
        @return: its ID.
        """
        return await create(self._connection, ttl=ttl, lock_delay=lock_delay, behavior=behavior, name=name)

    @starts
    async def renew(self, id: str) -> bool:
        """@return: whether the session still exists."""
        return await renew(self._connection, id)

    @starts
    async def destroy(self, id: str) -> None:
        """End a session. It is no error if there is none."""
        await destroy(self._connection, id)


async def create(
    connection: Connection, *, ttl: float, lock_delay: float, behavior: str, name: str, ends_with_node: bool = True
) -> str:
    """
    See L{Sessions.create}.

    @param ends_with_node: whether the session ends when its node fails.
    """
    session: dict[str, object] = {
        "Name": name,
        "TTL": _format_duration(ttl),
        "LockDelay": _format_duration(lock_delay),
        "Behavior": behavior,
    }
    if not ends_with_node:
        session["NodeChecks"] = []
    response = await connection.request("PUT", "/v1/session/create", body=json.dumps(session).encode())
    try:
        return str(response.json()["ID"])
    except (ValueError, TypeError, KeyError) as error:
        raise ClientError(f"the agent's response has no session: {error!r}") from None


async def renew(connection: Connection, id: str, timeout: float | None = None) -> bool:
    path = api_path("/v1/session/renew", id)
    return (await connection.request("PUT", path, allowed=(_GONE,), timeout=timeout)).status != _GONE


async def destroy(connection: Connection, id: str) -> None:
    await connection.request("PUT", api_path("/v1/session/destroy", id))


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
        """@param on_loss: called once with the cause, if the session is lost."""
        self.id = ""
        self.loss = ""
        self._connection = connection
        self._ttl = ttl
        self._on_loss = on_loss
        self._valid_until = 0.0
        self._error = _PAUSED
        self._expiry: IDelayedCall | None = None
        self._renewing: Deferred[str] | None = None

    @property
    def seconds_left(self) -> float:
        """How long the session is certainly valid without a renewal; 0 if it is lost or closed."""
        return 0.0 if self._expiry is None else max(0.0, self._valid_until - self._connection.seconds())

    async def open(self, *, lock_delay: float, name: str, ends_with_node: bool = True) -> None:
        """Create the session. See L{create}."""
        sent_at = self._connection.seconds()
        self.id = await create(
            self._connection,
            ttl=self._ttl,
            lock_delay=lock_delay,
            behavior=RELEASE,
            name=name,
            ends_with_node=ends_with_node,
        )
        self._valid_until = sent_at + self._ttl
        remaining = max(0.0, self._valid_until - self._connection.seconds())
        self._expiry = self._connection.network.clock.callLater(remaining, self._expire)
        self._renewing = Deferred.fromCoroutine(self._renew())
        self._renewing.addCallbacks(self.lose, lambda reason: reason.trap(CancelledError))

    def close(self) -> None:
        """Stop renewing the session."""
        expiry, self._expiry = self._expiry, None
        renewing, self._renewing = self._renewing, None
        if expiry is not None and expiry.active():
            expiry.cancel()
        if renewing is not None:
            renewing.cancel()

    def lose(self, cause: str) -> None:
        """Mark the session as lost, stop renewing it, and report the cause."""
        if self._expiry is not None:
            self.loss = cause
            self.close()
            self._on_loss(cause)

    def _expire(self) -> None:
        remaining = self._valid_until - self._connection.seconds()
        if remaining > 0:
            self._expiry = self._connection.network.clock.callLater(remaining, self._expire)
        else:
            self.lose(self._expiry_message)

    @property
    def _expiry_message(self) -> str:
        return f"session {self.id} was not renewed for {self._ttl:g} s: {self._error}"

    async def _renew(self) -> str:
        """
        Renew the session each third of its TTL, and after a failure sooner.

        @return: why it is lost.
        """
        third = self._ttl / 3
        pause = third
        while True:
            await self._connection.sleep(pause)
            sent_at = self._connection.seconds()
            try:
                exists = await renew(self._connection, self.id, timeout=third)
            except ClientError as error:
                if self._error != str(error):
                    self._error = str(error)
                    _log.warning("session %s was not renewed: %s", self.id, error)
                pause = third / 5
                continue
            if not exists:
                return f"session {self.id} has ended: it was destroyed, or its node or a check failed"
            if not self.seconds_left:
                return self._expiry_message
            self._valid_until, self._error, pause = sent_at + self._ttl, _PAUSED, third
