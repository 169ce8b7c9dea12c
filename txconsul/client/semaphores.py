"""Semaphores: locks with several holders. L{txconsul.client.keys.semaphore_layout} describes their keys."""

from __future__ import annotations

from base64 import b64encode
from contextlib import suppress

from txconsul.client.connection import Connection, index_of
from txconsul.client.errors import ClientError, LockConflict, Refused
from txconsul.client.keys import transactions
from txconsul.client.keys.entries import entries_of
from txconsul.client.keys.semaphore_layout import LOCK_NAME, Holders, command_key, holders_of
from txconsul.client.locks import Lock
from txconsul.client.operations import Asynchronous
from txconsul.client.sessions import DELETE, RenewedSession
from txconsul.records.codec.apipath import key_path
from txconsul.records.kv.lock_flags import SEMAPHORE_FLAGS


class Semaphore[Mode = Asynchronous](Lock[Mode]):
    """
    A L{Lock} that several clients hold at a time. See C{Client.semaphore}.

    A later holder has a higher C{fencing_token}, but earlier ones may still hold the semaphore too.

    @ivar key: that lists the holders.
    @ivar limit: of holders.
    """

    _flags = SEMAPHORE_FLAGS
    _behavior = DELETE
    #: Whether a semaphore without holders takes another limit.
    _changes_limit = True

    def __init__(
        self, connection: Connection, prefix: str, limit: int, value: bytes, *, ttl: float, wait: float | None
    ) -> None:
        if limit < 1:
            raise ValueError(f"limit must be at least 1, not {limit}")
        if not prefix.strip("/"):
            raise ValueError("the prefix of a semaphore must not be empty")
        super().__init__(connection, command_key(prefix), value, ttl=ttl, lock_delay=0, wait=wait)
        self.limit = limit
        self._folder = self.key.removesuffix(LOCK_NAME)
        # No lock delay protects a semaphore. If the session ended with its node, the next holder would start before
        # one with a hanging agent has noticed the loss.
        self._ends_with_node = False

    def _key_of(self, session: str) -> str:
        return self._folder + session

    async def _acquire_if_free(self, session: RenewedSession, index: int) -> tuple[int, int]:
        holders, index = await self._read_holders(index)
        other_holders = holders.sessions - {session.id}  # it is listed if the response to an earlier try was lost
        if holders.limit != self.limit and (other_holders or not self._changes_limit):
            raise LockConflict(
                f"semaphore {self.key!r} is held with the limit {holders.limit}, not {self.limit}",
                f"semaphore limit conflict (lock: {holders.limit}, local: {self.limit})",
            )
        if len(other_holders) >= self.limit:
            self._record_obstacle(f"all {self.limit} places are taken")
            return 0, index
        value = b64encode(holders._replace(limit=self.limit).value_with(session.id)).decode()
        join = {"Verb": "cas", "Key": self.key, "Index": holders.modify_index, "Flags": self._flags, "Value": value}
        token, reason = await session.write(self._transact(self._lock_operation(session.id, self._value), join))
        if "invalid session" in reason or "lock delay" in reason:
            session.lose(reason)
        elif not token and "index is stale" not in reason:
            raise Refused(transactions.CONFLICT, f"semaphore {self.key!r}: {reason}")
        return token, 0

    async def _read_loss(self, session: str, index: int) -> tuple[str, int]:
        holders, index = await self._read_holders(index)
        cause = f"session {session} has ended, or another client removed it from the holders"
        return "" if session in holders.sessions else cause, index

    async def _read_holders(self, index: int) -> tuple[Holders, int]:
        """Like L{Lock._read}, for all keys of the semaphore."""
        params = {"recurse": "", "consistent": ""}
        response = await self._connection.blocking(key_path(self._folder), params, index, allowed=(404,))
        holders = holders_of(entries_of(response.status, response.body), self.key, self.limit)
        return holders, index_of(response) if index_of(response) >= index else 0

    async def _release(self, session: RenewedSession) -> None:
        """Delete the session's key, which frees its place. The last holder also deletes the list of holders."""
        seconds = min(self._ttl, self._connection.timeout)
        await self._connection.request("DELETE", key_path(self._key_of(session.id)), timeout=seconds, repeatable=True)
        with suppress(ClientError):  # a list that stays does no harm
            await self._delete_if_free()

    async def _delete_if_free(self) -> bool:
        holders, _ = await self._read_holders(0)
        return not holders.modify_index or (not holders.sessions and await self._delete(holders.modify_index))
