"""
Locks and semaphores in the key-value store. They follow the conventions of Consul's client library, so that both can
compete for a lock.

A lock is a key that a session has acquired. A semaphore is a prefix: each contender has a key there with its session's
ID, and the key C{.lock} lists the holders, and is written by check-and-set. A holder without a contender key is dead.

Source: Consul's documentation "Distributed locks with sessions" and "Distributed semaphores with sessions".
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple, Protocol

from txconsul.cli import kv_requests
from txconsul.cli.api_client import ApiError, Client
from txconsul.cli.command_call import failing
from txconsul.cli.kv_requests import Entry
from txconsul.codec.lock_flags import MUTEX_FLAGS, SEMAPHORE_FLAGS

#: The key of a lock, below its prefix.
_NAME = ".lock"

#: Seconds that one request waits for a lock that is held, and seconds between two tries during the lock delay.
WAIT_SECONDS = 15.0
RETRY_SECONDS = 5.0


class LockError(ApiError):
    """The lock cannot be acquired; the message is for the user."""


class Clock(NamedTuple):
    """
    @ivar now: seconds, of any origin.
    @ivar wait: waits so many seconds.
    """

    now: Callable[[], float]
    wait: Callable[[float], object]


class Lock(Protocol):
    """L{Mutex} or L{Semaphore}. Each method may raise L{ApiError}."""

    @property
    def session_settings(self) -> Mapping[str, object]:
        """The fields of its session that differ from the defaults."""

    def acquire(self, client: Client, session: str, seconds: float | None, clock: Clock) -> bool:
        """
        Wait until the session has acquired the lock.

        @param seconds: at most; None for no limit.
        @return: whether it is held.
        """

    def wait_for_change(self, client: Client, session: str, index: int) -> int | None:
        """
        Wait for a change after an index, and check whether the lock is held.

        @return: the index for the next call, or None if the lock is not held.
        """

    def release(self, client: Client, session: str) -> None:
        """Release the lock."""

    def clean_up(self, client: Client) -> bool:
        """
        Delete the lock's key if it is unused.

        @return: whether it was unused.
        """


class _WaitTimes:
    """How long each request may wait, within the time for all."""

    def __init__(self, seconds: float | None, clock: Clock) -> None:
        self._seconds = seconds
        self._clock = clock
        self._started_at = clock.now()
        self._first = True

    def next(self) -> float | None:
        """The seconds for the next request; None when the time is over. There is always a first request."""
        if self._seconds is None:
            return WAIT_SECONDS
        elapsed = 0.0 if self._first else self._clock.now() - self._started_at
        self._first = False
        return None if elapsed > self._seconds else self._seconds - elapsed


def _wait_params(seconds: float, index: int) -> dict[str, str]:
    return {"wait": f"{max(int(seconds * 1000), 1)}ms", **({"index": str(index)} if index else {})}


def _blocking_params(index: int) -> dict[str, str]:
    return {"consistent": "", **({"index": str(index)} if index else {})}


class Mutex:
    """A lock with one holder."""

    session_settings: Mapping[str, object] = {}

    def __init__(self, prefix: str) -> None:
        self.key = posixpath.normpath(posixpath.join(prefix, _NAME))

    def acquire(self, client: Client, session: str, seconds: float | None, clock: Clock) -> bool:
        times, index = _WaitTimes(seconds, clock), 0
        while (wait := times.next()) is not None:
            entry, new_index = self._read(client, _wait_params(wait, index), "failed to read lock: ")
            if entry is not None and entry.session == session:
                return True
            if entry is not None and entry.session:
                index = new_index
                continue
            with failing("failed to acquire lock", ApiError, error_class=LockError):
                if kv_requests.put(client, self.key, b"", {"acquire": session}, MUTEX_FLAGS):
                    return True
            entry, new_index = self._read(client, {})
            if entry is not None and entry.session:
                index = new_index
            else:  # it is free, but cannot be acquired: the lock delay after a lost session
                index = 0
                clock.wait(RETRY_SECONDS)
        return False

    def wait_for_change(self, client: Client, session: str, index: int) -> int | None:
        entries, new_index = kv_requests.poll(client, self.key, _blocking_params(index))
        return new_index if entries and entries[0].session == session else None

    def release(self, client: Client, session: str) -> None:
        with failing("failed to release lock", ApiError, error_class=LockError):
            kv_requests.put(client, self.key, b"", {"release": session}, MUTEX_FLAGS)

    def clean_up(self, client: Client) -> bool:
        entry, _ = self._read(client, {}, "failed to read lock: ")
        if entry is None:
            return True
        if entry.session:
            return False
        with failing("failed to remove lock", ApiError, error_class=LockError):
            return kv_requests.delete(client, self.key, {"cas": str(entry.modify_index)})

    def _read(self, client: Client, params: dict[str, str], error_prefix: str = "") -> tuple[Entry | None, int]:
        try:
            entries, index = kv_requests.poll(client, self.key, params)
        except ApiError as error:
            raise LockError(f"{error_prefix}{error}") from None
        if entries and entries[0].flags != MUTEX_FLAGS:
            raise LockError("Existing key does not match lock use")
        return entries[0] if entries else None, index


class _Holders(NamedTuple):
    """
    The holders of a semaphore.

    @ivar version: the ModifyIndex of C{.lock}, 0 where there is none.
    """

    limit: int
    sessions: frozenset[str]
    version: int


class Semaphore:
    """
    A lock with several holders.

    @param limit: their number; all contenders must use the same.
    """

    #: A semaphore has no lock delay. If its session ended with the node's check, the next holder would start before
    #: one with a hanging agent has noticed the loss.
    session_settings: Mapping[str, object] = {"Behavior": "delete", "NodeChecks": ()}

    def __init__(self, prefix: str, limit: int) -> None:
        if not prefix:
            raise LockError("missing prefix")
        self.prefix = prefix
        self.limit = limit
        self._key = posixpath.normpath(posixpath.join(prefix, _NAME))

    def acquire(self, client: Client, session: str, seconds: float | None, clock: Clock) -> bool:
        with failing("failed to make contender entry", ApiError, error_class=LockError):
            created = kv_requests.put(client, self._contender_key(session), b"", {"acquire": session}, SEMAPHORE_FLAGS)
        if not created:
            raise LockError("failed to make contender entry")
        times, index = _WaitTimes(seconds, clock), 0
        while (wait := times.next()) is not None:
            holders, new_index = self._read(client, _wait_params(wait, index))
            if holders.limit != self.limit:
                raise LockError(f"semaphore limit conflict (lock: {holders.limit}, local: {self.limit})")
            if len(holders.sessions) >= holders.limit:
                index = new_index
                continue
            if self._write(client, holders, holders.sessions | {session}):
                return True
        return False

    def wait_for_change(self, client: Client, session: str, index: int) -> int | None:
        entries, new_index = kv_requests.poll(client, self.prefix, {"recurse": "", **_blocking_params(index)})
        return new_index if session in self._holders(entries).sessions else None

    def release(self, client: Client, session: str) -> None:
        while True:
            entries, _ = kv_requests.poll(client, self._key, {})
            holders = self._decode(entries[0] if entries else None)
            if session not in holders.sessions or self._write(client, holders, holders.sessions - {session}):
                break
        kv_requests.delete(client, self._contender_key(session), {})

    def clean_up(self, client: Client) -> bool:
        holders, _ = self._read(client, {})
        if not holders.version:
            return True
        if holders.sessions:
            return False
        with failing("failed to remove semaphore", ApiError, error_class=LockError):
            return kv_requests.delete(client, self._key, {"cas": str(holders.version)})

    def _contender_key(self, session: str) -> str:
        return posixpath.normpath(posixpath.join(self.prefix, session))

    def _read(self, client: Client, params: dict[str, str]) -> tuple[_Holders, int]:
        with failing("failed to read prefix", ApiError, error_class=LockError):
            entries, index = kv_requests.poll(client, self.prefix, {"recurse": "", **params})
        return self._holders(entries), index

    def _holders(self, entries: Iterable[Entry]) -> _Holders:
        """The holders that have a contender key."""
        entries = list(entries)
        holders = self._decode(next((entry for entry in entries if entry.key == self._key), None))
        alive = {entry.session for entry in entries if entry.session}
        return holders._replace(sessions=holders.sessions & alive)

    def _decode(self, entry: Entry | None) -> _Holders:
        if entry is not None and entry.flags != SEMAPHORE_FLAGS:
            raise LockError("Existing key does not match semaphore use")
        if entry is None or not entry.value:
            return _Holders(self.limit, frozenset(), entry.modify_index if entry else 0)
        try:
            content = json.loads(entry.value)
            return _Holders(int(content["Limit"]), frozenset(content["Holders"] or ()), entry.modify_index)
        except (ValueError, TypeError, KeyError, RecursionError) as error:
            raise LockError(f"lock decoding failed: {error}") from None

    def _write(self, client: Client, before: _Holders, sessions: frozenset[str]) -> bool:
        value = {"Limit": before.limit, "Holders": dict.fromkeys(sorted(sessions), True)}
        data = json.dumps(value, separators=(",", ":")).encode()
        with failing("failed to update lock", ApiError, error_class=LockError):
            return kv_requests.put(client, self._key, data, {"cas": str(before.version)}, SEMAPHORE_FLAGS)
