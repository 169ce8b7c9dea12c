"""Keys with their values, and how they are decoded from responses."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Mapping
from typing import Any

from txconsul.client.errors import ClientError
from txconsul.client.reads import AgedResult


class Entry(AgedResult, frozen=True):
    """
    A key with its value.

    @ivar flags: any number that the writer has chosen.
    @ivar session: the ID of the session that holds the key as a lock; empty for none.
    @ivar modify_index: the Raft index of the last write, for C{kv.put} with C{cas}.
    """

    key: str
    value: bytes
    flags: int = 0
    session: str = ""
    create_index: int = 0
    modify_index: int = 0
    lock_index: int = 0

    @property
    def text(self) -> str:
        """The value as text; U+FFFD stands for what is not UTF-8."""
        return self.value.decode("utf-8", "replace")


def entries_of(status: int, body: bytes) -> list[Entry]:
    """
    Decode the keys in a response of C{/v1/kv}; none for status 404.

    @raise ClientError: it is not a response of the key-value store.
    """
    try:
        return [] if status == 404 else [entry_of(fields) for fields in json.loads(body)]
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise ClientError(f"the agent's response is not a list of keys: {error!r}") from None


def entry_of(fields: Mapping[str, Any]) -> Entry:
    """A key from its JSON object."""
    return Entry(
        key=fields["Key"],
        value=b64decode(fields["Value"] or ""),
        flags=fields["Flags"],
        session=fields.get("Session") or "",
        create_index=fields["CreateIndex"],
        modify_index=fields["ModifyIndex"],
        lock_index=fields["LockIndex"],
    )
