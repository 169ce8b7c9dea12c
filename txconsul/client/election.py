"""Leader election: a lock that clients compete for again and again."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from inspect import iscoroutinefunction
from typing import Any, overload

from txconsul.client.arguments import checked
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, LockLost
from txconsul.client.keys.entries import entries_of, entry_of
from txconsul.client.locks import RETRY_SECONDS, Lock
from txconsul.client.operations import Asynchronous, Blocking, Part, operation
from txconsul.client.runtime.call import run_blocking
from txconsul.client.watch import Watch
from txconsul.records.codec.apipath import key_path
from txconsul.records.watches.plan import Plan

_log = logging.getLogger(__name__)


class Election[Mode = Asynchronous](Part[Mode]):
    """One candidate. See L{Client.election<txconsul.client.client.BaseClient.election>}."""

    def __init__(self, connection: Connection, lock: Lock[Mode]) -> None:
        super().__init__(connection)
        self._lock = lock

    @property
    def is_leader(self) -> bool:
        """Whether this candidate is certainly the leader now."""
        return self._lock.is_held

    @overload
    def run[T](self: Election[Blocking], lead: Callable[[Lock[Blocking]], T]) -> T: ...
    @overload
    def run[T](self: Election[Asynchronous], lead: Callable[[Lock], Awaitable[T]]) -> Coroutine[Any, Any, T]: ...
    @checked
    def run(self, lead: Callable[[Any], Any]) -> object:
        """
        Compete for the leadership until C{lead} has returned.

        @param lead: called with the lock whenever this candidate becomes the leader. It is cancelled when another one
            may become the leader. In the blocking client it cannot be cancelled, and calls C{lock.check()}.
        @return: what C{lead} returned.
        """
        if not self._connection.is_blocking:
            return self._run(lead)
        if iscoroutinefunction(lead):
            raise TypeError("Election.run(): argument 'lead' must be a plain function with a BlockingClient")
        return run_blocking(self._run(lead))

    async def _run(self, lead: Callable[[Any], Any]) -> object:
        """This runs in the user's thread or loop, as C{lead} does."""
        logged_error = ""
        while True:
            has_led = False
            try:
                if self._connection.is_blocking:
                    with self._lock as lock:
                        has_led = True
                        return lead(lock)
                async with self._lock as lock:
                    has_led = True
                    return await lead(lock)
            except ClientError as error:
                lost_own_lock = isinstance(error, LockLost) and error.key == self._lock.key
                if not lost_own_lock and (has_led or not error.is_temporary):
                    raise
                if logged_error != str(error):  # log a repeated error once
                    logged_error = str(error)
                    _log.warning("election of %s: not the leader: %s", self._lock.key, error)
            await self._call(self._connection.until_closed(self._connection.sleep(RETRY_SECONDS)))

    @operation
    async def set_value(self, value: str | bytes) -> None:
        """
        Change the leader's value for the rest of this leadership.

        @raise LockLost: this candidate is not the leader.
        """
        await self._lock.set_value(value)

    @operation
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
