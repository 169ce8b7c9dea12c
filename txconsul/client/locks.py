"""
Locks, with the Raft index of their acquisition as fencing token.

A lock is a key that a session holds. Go's client library has the same convention, so that both can compete for a lock.

Source: Consul's documentation "Distributed locks with sessions"; M. Kleppmann, "How to do distributed locking" (2016),
for fencing tokens.
"""

from __future__ import annotations

import asyncio
import json
import logging
from base64 import b64encode
from types import TracebackType

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.python.failure import Failure

from txconsul.client.async_results import Body, current_body, starts
from txconsul.client.connection import Connection, index_of
from txconsul.client.errors import ClientError, LockLost, NotAcquired, Refused, is_temporary
from txconsul.client.kv import Entry, entries_of
from txconsul.client.sessions import RenewedSession, destroy
from txconsul.codec.apipath import key_path
from txconsul.codec.lock_flags import MUTEX_FLAGS

#: Seconds until the next try during a lock delay, and after a failed request.
RETRY_SECONDS = 1.0
#: The longest lock delay that Consul accepts, in seconds.
LOCK_DELAY_MAX = 60.0
_CONFLICT = 409

_log = logging.getLogger(__name__)


def _ignore_cancelled(reason: Failure) -> None:
    reason.trap(CancelledError)


class Lock:
    """
    A lock that one client holds at a time, for C{async with}. See L{Client.lock<txconsul.client.client.Client.lock>}.

    If the lock is lost, the body of C{async with} is cancelled, and L{LockLost} is raised at its end.

    @ivar key: that is held.
    @ivar fencing_token: the Raft index of the acquisition. A later holder has a higher one. A resource that remembers
        the highest token, and refuses lower ones, is safe from a holder that was paused and does not know yet that it
        lost the lock. 0 before the acquisition.
    """

    def __init__(
        self,
        connection: Connection,
        key: str,
        value: bytes,
        *,
        ttl: float,
        lock_delay: float | None,
        wait: float | None,
    ) -> None:
        self.key = key.removeprefix("/")
        self.fencing_token = 0
        self._connection = connection
        self._value = value
        self._ttl = ttl
        self._lock_delay = min(ttl, LOCK_DELAY_MAX) if lock_delay is None else lock_delay
        # A holder with a hanging agent gives up after the TTL. If the lock delay cannot be as long, the session must
        # not end earlier, with the node's check.
        self._ends_with_node = lock_delay is not None or ttl <= LOCK_DELAY_MAX
        self._wait = wait
        self._obstacle = "no response from the agent"
        self._session: RenewedSession | None = None
        self._watching: Deferred[None] | None = None
        self._body: Body | None = None
        self._is_cancelled = False
        self._is_entered = False

    @property
    def is_held(self) -> bool:
        """Whether the lock is certainly held now, by this program's own clock."""
        return self.fencing_token > 0 and self._session is not None and self._session.seconds_left > 0

    # ---- async with ----

    async def __aenter__(self) -> Lock:
        """
        Wait for the lock.

        @raise NotAcquired: the time is over.
        @raise ClientError: there is no agent, the token has no permission, the key is not a lock, or another task has
            entered this object.
        """
        if self._is_entered:
            raise ClientError(f"lock {self.key!r} is in use already")
        self._is_entered, self._is_cancelled = True, False
        try:
            body = await current_body()
            await self._acquire()
            if not self.is_held:
                raise self._lost_error()
        except BaseException as error:  # a task can also be cancelled just after the acquisition
            releasing = self._release()
            if not isinstance(error, GeneratorExit):
                await releasing
            raise
        self._body = body
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """
        Release the lock.

        @raise LockLost: it was lost.
        """
        body, self._body = self._body, None
        by_others = self._is_cancelled and body is not None and body.finish()
        lost = None if self.is_held else self._lost_error()
        releasing = self._release()
        if isinstance(error, GeneratorExit):
            return  # the program has ended, and nothing can be awaited
        if lost is None:
            await releasing
        elif error is None or (
            self._is_cancelled and not by_others and isinstance(error, Exception | asyncio.CancelledError)
        ):
            raise lost from error

    def _lost_error(self) -> LockLost:
        cause = self._session.loss if self._session is not None else ""
        return LockLost(self.key, cause or "its session has expired")

    def _cancel_body(self, cause: str) -> None:
        if self._body is not None:
            _log.warning("lock %s is lost: %s", self.key, cause)
            self._is_cancelled = True
            self._body.cancel()

    # ---- acquire ----

    @starts
    async def _acquire(self) -> None:
        acquiring = Deferred.fromCoroutine(self._compete())
        if self._wait:
            acquiring.addTimeout(self._wait, self._connection.network.clock)
        try:
            await acquiring
        except DeferredTimeout:
            raise self._timeout_error() from None

    def _timeout_error(self) -> NotAcquired:
        return NotAcquired(f"lock {self.key!r} was not acquired within {self._wait:g} s: {self._obstacle}")

    def _record_obstacle(self, obstacle: str) -> None:
        """
        Record why the lock cannot be acquired now, for the message of a timeout.

        @raise NotAcquired: there is no time to wait.
        """
        self._obstacle = obstacle
        if self._wait == 0:
            raise self._timeout_error()

    async def _compete(self) -> None:
        """Acquire the lock. Losing the session before that only means to start again."""
        is_first = True
        while True:
            self._session = session = RenewedSession(self._connection, self._ttl, self._cancel_body)
            try:
                await session.open(
                    lock_delay=self._lock_delay, name=f"lock {self.key}", ends_with_node=self._ends_with_node
                )
            except ClientError as error:
                if (is_first and not self._wait) or not is_temporary(error):
                    raise
                await self._pause(error)
                continue
            is_first = False
            self.fencing_token = await self._acquire_when_free(session)
            if self.fencing_token:
                break
        watching = Deferred.fromCoroutine(self._watch(session))
        self._watching = watching.addCallbacks(session.lose, _ignore_cancelled)

    async def _acquire_when_free(self, session: RenewedSession) -> int:
        """
        Wait until the lock is free, and acquire it.

        @return: the fencing token; 0 if the session was lost.
        """
        index = 0
        while session.seconds_left:
            try:
                entry, index = await self._read(index)
                if entry is not None and entry.flags != MUTEX_FLAGS:
                    raise ClientError(f"key {self.key!r} exists and is not a lock: it has other flags")
                if entry is not None and entry.session not in ("", session.id):
                    self._record_obstacle(f"session {entry.session} holds it")
                    continue
                index = 0
                token = await self._try_acquire(session)
            except ClientError as error:
                if not is_temporary(error):
                    raise
                index = 0
                await self._pause(error)
                continue
            if token:
                return token
        return 0

    async def _try_acquire(self, session: RenewedSession) -> int:
        """Try once to acquire the lock. Return the fencing token; 0 if the lock is not free."""
        operation = {"Verb": "lock", "Key": self.key, "Session": session.id, "Flags": MUTEX_FLAGS}
        operation["Value"] = b64encode(self._value).decode()
        body = json.dumps([{"KV": operation}]).encode()
        response = await self._connection.request("PUT", "/v1/txn", body=body, allowed=(_CONFLICT,))
        result = response.json()
        if response.status != _CONFLICT:
            return int(result["Results"][0]["KV"]["ModifyIndex"])
        reason = result["Errors"][0]["What"]
        if "invalid session" in reason:
            session.lose(reason)
        elif "lock delay" in reason:
            self._record_obstacle("its last holder was lost, and the lock delay is not over")
            await self._connection.sleep(RETRY_SECONDS)
        elif "already held" not in reason:
            raise Refused(_CONFLICT, f"lock {self.key!r}: {reason}")
        return 0

    async def _pause(self, error: ClientError) -> None:
        if self._obstacle != str(error):
            _log.warning("waiting for lock %s: %s", self.key, error)
        self._record_obstacle(str(error))
        await self._connection.sleep(RETRY_SECONDS)

    # ---- while it is held ----

    async def _watch(self, session: RenewedSession) -> str:
        """
        Wait until the lock is lost, although the session exists.

        @return: the cause.
        """
        index = 0
        while True:
            try:
                entry, index = await self._read(index)
            except ClientError:  # the session decides how long the lock is held without an agent
                index = 0
                await self._connection.sleep(RETRY_SECONDS)
                continue
            if entry is None:
                return "its key was deleted"
            if entry.session != session.id:
                if entry.session:
                    return f"session {entry.session} holds it"
                return f"session {session.id} has ended, or another client released the lock"

    async def _read(self, index: int) -> tuple[Entry | None, int]:
        """
        Read the key, after a change if C{index} is not 0. A server that is no longer the leader does not respond.

        @return: the key, and the index for the next call.
        """
        response = await self._connection.blocking(key_path(self.key), {"consistent": ""}, index, allowed=(404,))
        new_index, entries = index_of(response), entries_of(response.status, response.body)
        return entries[0] if entries else None, new_index if new_index >= index else 0

    @starts
    async def _release(self) -> None:
        """Release the lock if it is held, and end the session. If that fails, the session ends after its TTL."""
        self._is_entered = False
        session, self._session = self._session, None
        watching, self._watching = self._watching, None
        if watching is not None:
            watching.cancel()
        if session is None:
            return
        seconds_left, is_held = session.seconds_left, self.fencing_token > 0
        self.fencing_token = 0
        session.close()
        if not session.id:
            return
        try:
            if seconds_left and is_held:
                # Without this, ending the session would start a lock delay.
                params = {"release": session.id, "flags": str(MUTEX_FLAGS)}
                await self._connection.request("PUT", key_path(self.key), params, self._value, timeout=seconds_left)
            await destroy(self._connection, session.id)
        except ClientError as error:
            _log.warning("lock %s: session %s was not ended: %s", self.key, session.id, error)
