"""Semaphores: locks with several holders. L{txconsul.client.keys.semaphore_layout} describes their keys."""

from __future__ import annotations

from base64 import b64encode
from contextlib import suppress

from txconsul.client.connection import Connection, index_of
from txconsul.client.errors import ClientError, Refused
from txconsul.client.keys import transactions
from txconsul.client.keys.entries import entries_of
from txconsul.client.keys.semaphore_layout import LOCK_NAME, Holders, NotASemaphore, command_key, holders_of
from txconsul.client.locks import FORBIDDEN, RETRY_SECONDS, Lock
from txconsul.client.operations import Mode
from txconsul.client.sessions import DELETE, RenewedSession
from txconsul.codec.apipath import key_path
from txconsul.codec.lock_flags import SEMAPHORE_FLAGS


class Semaphore(Lock[Mode]):
    """
    A L{Lock} that several clients hold at a time. See C{Client.semaphore}.

    A later holder has a higher C{fencing_token}, but earlier ones may still hold the semaphore too.

    @ivar key: that lists the holders.
    @ivar limit: of holders.
    """

    _flags = SEMAPHORE_FLAGS
    _behavior = DELETE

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

    async def _acquire_when_free(self, session: RenewedSession) -> int:
        index = 0
        while session.seconds_left:
            try:
                holders, index = await self._read_holders(index)
                others = holders.sessions - {session.id}  # it is listed if the response to an earlier try was lost
                if others and holders.limit != self.limit:
                    raise ClientError(
                        f"semaphore {self.key!r} is held with the limit {holders.limit}, not {self.limit}"
                    )
                if len(others) >= self.limit:
                    self._record_obstacle(f"all {self.limit} places are taken")
                    continue
                index = 0
                if token := await self._try_join(session, holders):
                    return token
            except ClientError as error:
                if not error.is_temporary:
                    raise
                index = 0
                await self._pause(error)
        return 0

    async def _try_join(self, session: RenewedSession, holders: Holders) -> int:
        """Try once to become a holder. Return the fencing token; 0 if the holders have changed."""
        value = b64encode(holders._replace(limit=self.limit).value_with(session.id)).decode()
        join = {"Verb": "cas", "Key": self.key, "Index": holders.modify_index, "Flags": self._flags, "Value": value}
        token, reason = await session.write(self._transact(self._lock_operation(session.id, self._value), join))
        if "invalid session" in reason or "lock delay" in reason:
            session.lose(reason)
        elif not token and "index is stale" not in reason:
            raise Refused(transactions.CONFLICT, f"semaphore {self.key!r}: {reason}")
        return token

    async def _watch(self, session: RenewedSession) -> str:
        index = 0
        while True:
            try:
                holders, index = await self._read_holders(index)
            except NotASemaphore as error:
                return str(error)
            except ClientError:  # the session decides how long it is held without an agent
                index = 0
                await self._connection.sleep(RETRY_SECONDS)
                continue
            if session.id not in holders.sessions:
                return f"session {session.id} has ended, or another client removed it from the holders"

    async def _read_holders(self, index: int) -> tuple[Holders, int]:
        """Like L{Lock._read}, for all keys of the semaphore."""
        params = {"recurse": "", "consistent": ""}
        response = await self._connection.blocking(key_path(self._folder), params, index, allowed=(404,))
        holders = holders_of(entries_of(response.status, response.body), self.key, self.limit)
        return holders, index_of(response) if index_of(response) >= index else 0

    async def _release(self, session: RenewedSession) -> None:
        """Delete the session's key, which frees its place. The last holder also deletes the list of holders."""
        request, seconds = self._connection.request, min(self._ttl, self._connection.timeout)
        path = key_path(self._key_of(session.id))
        await request("DELETE", path, allowed=(FORBIDDEN,), timeout=seconds, repeatable=True)
        with suppress(ClientError):  # a list that stays does no harm
            holders, _ = await self._read_holders(0)
            if holders.modify_index and not holders.sessions:
                await request("DELETE", key_path(self.key), {"cas": str(holders.modify_index)}, timeout=seconds)
