"""The lock and the semaphore of the Python client, with the rules and the error messages of C{consul lock}."""

from __future__ import annotations

import threading
from collections.abc import Mapping

from txconsul.cli.api_client import StatusError
from txconsul.cli.command_call import Call
from txconsul.cli.sessions import NO_RESPONSE, TTL_SECONDS, CommandConnection, RequestFailed, cleanup_seconds
from txconsul.client.blocks import Use
from txconsul.client.errors import ClientError, LockConflict, Refused
from txconsul.client.keys.semaphore_layout import command_key
from txconsul.client.locks import Lock
from txconsul.client.operations import Blocking, operation
from txconsul.client.runtime.tasks import Scope
from txconsul.client.semaphores import Semaphore
from txconsul.client.sessions import FORBIDDEN, RenewedSession

EXPIRED = "the session has ended, or was not renewed in time"

#: How Consul's messages start, by request; see L{CommandConnection}.
_MUTEX_ERRORS = {
    "PUT session": "failed to create session",
    "GET kv": "failed to read lock",
    "PUT txn": "failed to acquire lock",
    "PUT kv": "failed to release lock",
    "DELETE kv?cas": "failed to remove lock",
}
_SEMAPHORE_ERRORS = {
    "PUT session": "failed to create session",
    "GET kv": "failed to read prefix",
    "PUT txn": "failed to make contender entry",
    "DELETE kv?cas": "failed to remove semaphore",
}


def command_lock(call: Call, prefix: str, limit: int) -> CommandLock:
    """Make the lock below a prefix, or the semaphore if the limit is above 1."""
    if limit > 1:
        connection = CommandConnection(call, _SEMAPHORE_ERRORS)
        return _CommandSemaphore(connection, prefix, limit, b"", ttl=TTL_SECONDS, wait=None)
    connection = CommandConnection(call, _MUTEX_ERRORS)
    return CommandLock(connection, command_key(prefix), b"", ttl=TTL_SECONDS, lock_delay=None, wait=None)


class CommandLock(Lock[Blocking]):
    """
    A lock that is used once. Call L{release} after L{acquire}, however that has ended.

    @ivar lost: set when the lock is lost. L{is_held} stays true as long as the session is renewed.
    @ivar loss_cause: why it is lost.
    """

    loss_cause = ""
    _connection: CommandConnection
    _only_use: Use | None = None
    _release_error: ClientError | None = None

    @operation
    async def acquire(self, name: str, seconds: float, retries: int) -> bool:
        """
        Wait for the lock, and return whether it is held.

        @param name: of the session.
        @param seconds: how long to wait if the lock is not free; 0 for no limit.
        @param retries: how many requests in a row may fail before the lock counts as lost.
        """
        self.lost = threading.Event()
        self._session_name, self._seconds, self._retries = name, seconds, retries
        self._only_use = Use(self._connection.runtime)
        try:
            with Scope(self._connection.runtime) as self._acquiring:
                await self._begin(self._only_use)
        except TimeoutError:
            return False
        except LockConflict as error:
            raise ClientError(error.consuls_text) from None
        return True

    @operation
    async def release(self) -> ClientError | None:
        """Release the lock and end its session. Return the error if that fails."""
        self._release_error = RequestFailed(500, NO_RESPONSE)
        await self._end(self._only_use, cleanup_seconds(self._session) if self._session else TTL_SECONDS)
        return self._release_error

    @operation
    async def clean_up(self) -> bool:
        """Delete the key if the lock has no holder, and return whether it had none."""
        try:
            return await self._connection.within(TTL_SECONDS, self._delete_if_free())
        except LockConflict as error:
            raise ClientError(error.consuls_text) from None

    def _record_obstacle(self, obstacle: str) -> None:
        """Start the time limit only now, so that a free lock is acquired however short that is."""
        if self._seconds:
            self._connection.runtime.call_later(self._seconds, lambda: self._acquiring.fail(TimeoutError()))
            self._seconds = 0

    async def _transact(self, *operations: Mapping[str, object], repeatable: bool = True) -> tuple[int, str]:
        index, reason = await super()._transact(*operations)
        if "Permission denied" in reason:
            prefix = self._connection.error_prefixes["PUT txn"]
            raise RequestFailed(FORBIDDEN, str(StatusError(FORBIDDEN, reason, prefix)))
        return index, reason

    def _gives_up(self, error: ClientError, failures: int) -> bool:
        return failures > self._retries or (isinstance(error, Refused) and error.status < 500)

    async def _watch(self, session: RenewedSession) -> None:
        """Keep the session after a loss, since others must wait until the program has ended."""
        self.loss_cause = await self._wait_for_loss(session)
        self.lost.set()

    def _on_loss(self, cause: str) -> None:
        if self.fencing_token:
            self.loss_cause = self.loss_cause or EXPIRED
            self.lost.set()

    async def _release(self, session: RenewedSession) -> None:
        try:
            await super()._release(session)
            self._release_error = None
        except ClientError as error:  # the session is destroyed all the same
            self._release_error = error


class _CommandSemaphore(CommandLock, Semaphore[Blocking]):
    _changes_limit = False
