"""
Locks, with the Raft index of their acquisition as fencing token.

A lock is a key that a session holds. Go's client library has the same convention, so that both can compete for a lock.

Source: Consul's documentation "Distributed locks with sessions"; M. Kleppmann, "How to do distributed locking" (2016),
for fencing tokens.
"""

from __future__ import annotations

import json
import logging
from base64 import b64encode
from collections.abc import Mapping
from contextlib import suppress

from txconsul.client.blocks import Block
from txconsul.client.connection import Connection, index_of
from txconsul.client.errors import ClientError, LockConflict, LockLost, NotAcquired, Refused
from txconsul.client.keys import transactions
from txconsul.client.keys.entries import Entry, entries_of
from txconsul.client.operations import Asynchronous, operation
from txconsul.client.runtime.tasks import Function, Future, Task
from txconsul.client.sessions import FORBIDDEN, RELEASE, RenewedSession, session_fields
from txconsul.records.codec.apipath import key_path
from txconsul.records.kv.lock_flags import MUTEX_FLAGS

#: Seconds until the next try during a lock delay, and after a failed request.
RETRY_SECONDS = 1.0
#: The longest lock delay that Consul accepts, in seconds.
LOCK_DELAY_MAX = 60.0
#: Seconds for which a body may go on after the loss of its lock before a warning is logged.
LATE_BODY_SECONDS = 5.0

_log = logging.getLogger(__name__)


class Lock[Mode = Asynchronous](Block[Mode]):
    """
    A lock that one client holds at a time, for C{async with}. See C{Client.lock}.

    If the lock is lost, the body of C{async with} is cancelled, and L{LockLost} is raised at its end. The body of
    the blocking client's C{with} cannot be cancelled: it calls L{check} or L{wait_lost} between its steps.
    So does a loop with C{except Exception} in Twisted, since that catches the cancellation.

    Entering raises L{NotAcquired} if the time is over, and another L{ClientError} if there is no agent, the token has
    no permission, the key is not a lock, or another task has entered this object.

    @ivar key: that is held.
    @ivar fencing_token: the Raft index of the acquisition. A later holder has a higher one. A resource that remembers
        the highest token, and refuses lower ones, is safe from a holder that was paused and does not know yet that it
        lost the lock. 0 before the acquisition.
    """

    #: Of its keys, and what its session does with them at its end.
    _flags = MUTEX_FLAGS
    _behavior = RELEASE

    def __init__(
        self,
        connection: Connection,
        key: str,
        value: bytes,
        *,
        ttl: float,
        lock_delay: float | None,
        wait: float | None,
        hold_for_ttl: bool = False,
    ) -> None:
        self.key = key.removeprefix("/")
        self.fencing_token = 0
        super().__init__(connection, f"lock {self.key!r}")
        self._session_name = f"lock {self.key}"
        self._first_value = self._value = value
        self._ttl = ttl
        self._lock_delay = min(ttl, LOCK_DELAY_MAX) if lock_delay is None else lock_delay
        # A session can end at any moment, for example with the removal of its node. Only the lock delay then keeps the
        # next holder waiting, so one without contact must give up within that time. The session is renewed each third
        # of that time, so every 20 s if the TTL is above 60 s.
        self._trusted_seconds = self._lock_delay if lock_delay is None and not hold_for_ttl else ttl
        # A session that is not ended blocks the key until the servers end it, after twice its TTL.
        self._session_lifetime = 2 * ttl
        # With hold_for_ttl, a holder with a hanging agent gives up only after the TTL. If the lock delay cannot be as
        # long, the session must not end earlier, with the node's check.
        self._ends_with_node = lock_delay is not None or ttl <= LOCK_DELAY_MAX
        self._wait = wait
        self._obstacle = "no response from the agent"
        self._session: RenewedSession | None = None
        self._watching: Task[None] | None = None
        self._ended: Future[None] | None = None
        self._cancel_warning: Function | None = None

    @property
    def is_held(self) -> bool:
        """Whether the lock is certainly held now, by this program's own clock."""
        session = self._session
        return self._is_in_use and self.fencing_token > 0 and session is not None and session.seconds_left > 0

    def check(self) -> None:
        """@raise LockLost: the lock is not held now."""
        if (lost := self._loss()) is not None:
            raise lost

    @operation
    async def wait_lost(self, timeout: float | None = None) -> bool:
        """
        Wait until the lock is not held any more, but at most for some seconds. Use it instead of C{time.sleep}.

        @return: whether it is lost or released.
        """
        if self.is_held and self._ended is not None:
            with suppress(TimeoutError), self._connection.runtime.timeout(timeout):
                await self._ended
        return not self.is_held

    @operation
    async def set_value(self, value: str | bytes) -> None:
        """
        Change the value that others read, until the release. The fencing token stays.

        @raise LockLost: the lock is not held; nothing was written.
        """
        session = self._held_session()
        data = value.encode() if isinstance(value, str) else value
        # Without the check, this would acquire a lock again that another client has released or deleted.
        check = {"Verb": "check-session", "Key": self._key_of(session.id), "Session": session.id}
        index, reason = await self._transact(check, self._lock_operation(session.id, data), repeatable=False)
        if "Permission denied" in reason:
            raise Refused(FORBIDDEN, f"{self._description}: {reason}")
        if not index:
            session.lose(reason)
            raise LockLost(self.key, reason)
        if session is self._session:
            self._value = data

    def held_key(self) -> tuple[str, str]:
        """
        @return: the key that is held, and the ID of the session that holds it.
        @raise LockLost: the lock is not held now.
        """
        session = self._held_session()
        return self._key_of(session.id), session.id

    def _held_session(self) -> RenewedSession:
        session = self._session
        self.check()
        if session is None:  # another thread has acquired it in this moment
            raise LockLost(self.key, "this process does not hold it")
        return session

    def _key_of(self, session: str) -> str:
        """The key that a session holds."""
        return self.key

    def _loss(self) -> LockLost | None:
        session = self._session
        if self.is_held:
            return None
        if session is None or not self._is_in_use:
            return LockLost(self.key, "this process does not hold it")
        return LockLost(self.key, session.loss or "its session has expired")

    def _on_loss(self, cause: str) -> None:
        if self._ended is not None:
            _log.warning("lock %s is lost: %s", self.key, cause)
            self._ended.set_result(None)
            self._cancel_warning = self._connection.runtime.call_later(LATE_BODY_SECONDS, self._warn_of_late_body)
            self._cancel_body()

    def _warn_of_late_body(self) -> None:
        """Log that the body still runs. Cancelling it again could cut its C{finally} clause short."""
        text = "lock %s was lost %g s ago, but its body still runs: call lock.check() in loops, outside of try"
        _log.warning(text, self.key, LATE_BODY_SECONDS)

    # ---- acquire ----

    async def _open(self) -> None:
        runtime = self._connection.runtime
        # After a fork, these are the parent's.
        self._session = self._watching = self._ended = self._cancel_warning = None
        self.fencing_token, self._value = 0, self._first_value
        try:
            with runtime.timeout(self._wait or None):
                session = await self._compete()
        except TimeoutError:
            raise self._timeout_error() from None
        self._ended, self._watching = Future(runtime), runtime.spawn(self._watch(session))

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

    async def _compete(self) -> RenewedSession:
        """Create a session, acquire the lock with it, and return it. If the session is lost first, start again."""
        is_first, with_node = True, self._ends_with_node and not self._connection.has_failover
        fields = session_fields(self._session_name, self._ttl, self._lock_delay, self._behavior, with_node=with_node)
        while True:
            self._session = session = RenewedSession(self._connection, self._trusted_seconds, self._on_loss)
            try:
                await session.open(fields)
            except ClientError as error:
                if (is_first and not self._wait) or not error.is_temporary:
                    raise
                await self._pause(error)
                continue
            is_first = False
            fencing_token = await self._acquire_when_free(session)
            if fencing_token and session.seconds_left:  # servers keep a session for longer than this client trusts it
                self.fencing_token = fencing_token
                return session
            self._connection.clean_up(session.end(self._release, self._session_lifetime))

    async def _acquire_when_free(self, session: RenewedSession) -> int:
        """
        Wait until the lock is free, and acquire it.

        @return: the fencing token; 0 if the session was lost.
        """
        index = 0
        while session.seconds_left:
            try:
                fencing_token, index = await self._acquire_if_free(session, index)
            except ClientError as error:
                if not error.is_temporary:
                    raise
                fencing_token = index = 0
                await self._pause(error)
            if fencing_token:
                return fencing_token
        return 0

    async def _acquire_if_free(self, session: RenewedSession, index: int) -> tuple[int, int]:
        """
        Wait for a change after an index, and try once to acquire the lock.

        @return: the fencing token, or 0 if the lock is not free; and the index for the next call.
        """
        entry, index = await self._read(index)
        self._require_lock(entry)
        if entry is not None and entry.session not in ("", session.id):
            self._record_obstacle(f"session {entry.session} holds it")
            return 0, index
        fencing_token, reason = await session.write(self._transact(self._lock_operation(session.id, self._value)))
        if "invalid session" in reason:
            session.lose(reason)
        elif "lock delay" in reason:
            self._record_obstacle("its last holder was lost, and the lock delay is not over")
            await self._connection.sleep(RETRY_SECONDS)
        elif not fencing_token and "already held" not in reason:
            raise Refused(transactions.CONFLICT, f"lock {self.key!r}: {reason}")
        return fencing_token, 0

    def _require_lock(self, entry: Entry | None) -> None:
        if entry is not None and entry.flags != MUTEX_FLAGS:
            text = f"key {self.key!r} exists and is not a lock: it has other flags"
            raise LockConflict(text, "Existing key does not match lock use")

    def _lock_operation(self, session: str, value: bytes) -> dict[str, object]:
        data = b64encode(value).decode()
        return {"Verb": "lock", "Key": self._key_of(session), "Session": session, "Flags": self._flags, "Value": data}

    async def _transact(self, *operations: Mapping[str, object], repeatable: bool = True) -> tuple[int, str]:
        """Apply operations on keys. Return the index of the last one's key, or else 0 and the reason."""
        body = json.dumps([{"KV": one} for one in operations]).encode()
        response = await self._connection.request(
            "PUT", transactions.PATH, body=body, allowed=(transactions.CONFLICT,), repeatable=repeatable
        )
        try:
            if response.status == transactions.CONFLICT:
                return 0, str(response.json()["Errors"][0]["What"])
            return int(response.json()["Results"][-1]["KV"]["ModifyIndex"]), ""
        except (ValueError, TypeError, LookupError) as error:
            raise ClientError(f"the agent's response is not that of a transaction: {error!r}") from None

    async def _pause(self, error: ClientError) -> None:
        if self._obstacle != str(error):
            _log.warning("waiting for lock %s: %s", self.key, error)
        self._record_obstacle(str(error))
        await self._connection.sleep(RETRY_SECONDS)

    # ---- while it is held ----

    async def _watch(self, session: RenewedSession) -> None:
        session.lose(await self._wait_for_loss(session))

    async def _wait_for_loss(self, session: RenewedSession) -> str:
        """Wait until the lock is lost, although the session may exist, and return the cause."""
        cause, index, failures = "", 0, 0
        while not cause:
            try:
                cause, index = await self._read_loss(session.id, index)
                failures = 0
            except ClientError as error:
                index, failures = 0, failures + 1
                if isinstance(error, LockConflict) or self._gives_up(error, failures):
                    return str(error)
                await self._connection.sleep(RETRY_SECONDS)
        return cause

    def _gives_up(self, error: ClientError, failures: int) -> bool:
        """Whether the lock counts as lost after so many failed reads in a row. No: the renewals decide that."""
        return False

    async def _read_loss(self, session: str, index: int) -> tuple[str, int]:
        """Like L{_read}, but return why the session does not hold the lock; empty if it does."""
        entry, index = await self._read(index)
        if entry is None:
            return "its key was deleted", index
        if not entry.session:
            return f"session {session} has ended, or another client released the lock", index
        return "" if entry.session == session else f"session {entry.session} holds it", index

    async def _read(self, index: int) -> tuple[Entry | None, int]:
        """
        Read the key, after a change if C{index} is not 0. A server that is no longer the leader does not respond.

        @return: the key, and the index for the next call.
        """
        response = await self._connection.blocking(key_path(self.key), {"consistent": ""}, index, allowed=(404,))
        new_index, entries = index_of(response), entries_of(response.status, response.body)
        return entries[0] if entries else None, new_index if new_index >= index else 0

    # ---- release ----

    async def _close(self) -> None:
        session, watching, ended = self._session, self._watching, self._ended
        if self._cancel_warning is not None:
            self._cancel_warning()
        self._session = self._watching = self._ended = self._cancel_warning = None
        self.fencing_token = 0
        if watching is not None:
            watching.cancel()
        if ended is not None:
            ended.set_result(None)
        if session is not None:
            await session.end(self._release, self._session_lifetime)

    async def _release(self, session: RenewedSession) -> None:
        """Release the lock. This changes nothing if the session does not hold it."""
        params = {"release": session.id, "flags": str(MUTEX_FLAGS)}
        seconds = min(self._ttl, self._connection.timeout)
        await self._connection.request("PUT", key_path(self.key), params, self._value, timeout=seconds, repeatable=True)

    async def _delete_if_free(self) -> bool:
        """Delete the key if the lock has no holder, and return whether it had none."""
        entry, _ = await self._read(0)
        self._require_lock(entry)
        return entry is None or (not entry.session and await self._delete(entry.modify_index))

    async def _delete(self, index: int) -> bool:
        """Delete the key, and return true, unless it has changed since this index."""
        seconds = min(self._ttl, self._connection.timeout)
        response = await self._connection.request("DELETE", key_path(self.key), {"cas": str(index)}, timeout=seconds)
        return b"true" in response.body
