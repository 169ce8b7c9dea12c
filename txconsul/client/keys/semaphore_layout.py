"""
The keys of a semaphore, as Consul's library for Go and C{txconsul lock -n} write them.

Each holder holds a key below the prefix, named after its session. The key C{.lock} has the limit and the holders,
and is written by check-and-set. A holder whose session holds no key is dead, and does not count.

Source: Consul's documentation "Distributed semaphores with sessions".
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Sequence
from typing import NamedTuple

from txconsul.client.errors import LockConflict
from txconsul.client.keys.entries import Entry
from txconsul.records.kv.lock_flags import SEMAPHORE_FLAGS

LOCK_NAME = ".lock"


def command_key(prefix: str) -> str:
    """
    The key that C{txconsul lock} uses for a prefix, with and without C{-n}.

    >>> command_key("jobs"), command_key("/jobs/nightly/"), command_key("")
    ('jobs/.lock', 'jobs/nightly/.lock', '.lock')
    """
    return posixpath.normpath(posixpath.join(prefix.removeprefix("/"), LOCK_NAME))


class Holders(NamedTuple):
    """
    The state of a semaphore.

    @ivar sessions: of the holders that are alive.
    @ivar modify_index: of C{.lock}; 0 if it does not exist.
    """

    limit: int
    sessions: frozenset[str]
    modify_index: int

    def value_with(self, session: str) -> bytes:
        """The value of C{.lock} with one more holder."""
        value = {"Limit": self.limit, "Holders": dict.fromkeys(sorted({*self.sessions, session}), True)}
        return json.dumps(value, separators=(",", ":")).encode()


def holders_of(entries: Sequence[Entry], key: str, limit: int) -> Holders:
    """
    Decode the state of a semaphore.

    @param entries: all keys below the prefix.
    @param key: the name of C{.lock}.
    @param limit: for a semaphore that does not exist yet.
    @raise LockConflict: the key is not that of a semaphore.
    """
    contenders = frozenset(entry.session for entry in entries if entry.session)
    entry = next((entry for entry in entries if entry.key == key), None)
    if entry is not None and entry.flags != SEMAPHORE_FLAGS:
        text = f"key {key!r} exists and is not a semaphore: it has other flags"
        raise LockConflict(text, "Existing key does not match semaphore use")
    if entry is None or not entry.value:
        return Holders(limit, frozenset(), entry.modify_index if entry else 0)
    try:
        value = json.loads(entry.value)
        return Holders(int(value["Limit"]), contenders & set(value["Holders"] or ()), entry.modify_index)
    except (ValueError, TypeError, KeyError, OverflowError, RecursionError) as error:
        text = f"key {key!r} does not have the value of a semaphore: {error!r}"
        raise LockConflict(text, f"lock decoding failed: {error}") from None
