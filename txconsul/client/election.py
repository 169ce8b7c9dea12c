"""Leader election: a lock that clients compete for again and again."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

from txconsul.client.async_results import starts
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, LockLost, is_temporary
from txconsul.client.kv import entries_of, entry_of
from txconsul.client.locks import RETRY_SECONDS, Lock
from txconsul.client.watch import Watch
from txconsul.codec.apipath import key_path
from txconsul.watches.plan import Plan

T = TypeVar("T")
_log = logging.getLogger(__name__)


class Election:
    """One candidate. See L{Client.election<txconsul.client.client.Client.election>}."""

    def __init__(self, connection: Connection, lock: Lock) -> None:
        self._connection = connection
        self._lock = lock

    @property
    def is_leader(self) -> bool:
        """Whether this candidate is certainly the leader now."""
        return self._lock.is_held

    async def run(self, lead: Callable[[Lock], Awaitable[T]]) -> T:
        """
        Compete for the leadership until C{lead} has returned.

        @param lead: called with the lock whenever this candidate becomes the leader. It is cancelled when another one
            may become the leader.
        @return: what C{lead} returned.
        """
        failure = ""
        while True:
            has_led = False
            try:
                async with self._lock as lock:
                    has_led = True
                    return await lead(lock)
            except ClientError as error:
                lost_own_lock = isinstance(error, LockLost) and error.key == self._lock.key
                if not lost_own_lock and (has_led or not is_temporary(error)):
                    raise
                if failure != str(error):  # log a repeated error once
                    failure = str(error)
                    _log.warning("election of %s: not the leader: %s", self._lock.key, error)
            await self._pause()

    @starts
    async def _pause(self) -> None:
        await self._connection.sleep(RETRY_SECONDS)

    @starts
    async def leader(self) -> str | None:
        """@return: the value of the leader; None while there is none."""
        response = await self._connection.request("GET", key_path(self._lock.key), allowed=(404,))
        entries = entries_of(response.status, response.body)
        return entries[0].text if entries and entries[0].session else None

    def watch(self) -> Watch[str | None]:
        """@return: the value of the leader, and each new one; None while there is none."""

        def leader(fields: Mapping[str, object]) -> str | None:
            entry = entry_of(fields)
            return entry.text if entry.session else None

        plan = Plan("key", key_path(self._lock.key), {}, leader, absent=True, single=True)
        return Watch(self._connection, plan, lambda value: value)
