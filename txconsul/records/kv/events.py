"""Events of the key-value store. Consul has none."""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record, Text, Uint


class KVEvent(Record, frozen=True):
    """
    One change of a key.

    @ivar type: C{put}, C{delete}, C{lock}, C{unlock}, or C{expire}: the leader has deleted an expired key.
    @ivar session: the session that has the key's lock, or had it until this change.
    @ivar expires_at: when the written key expires, in ms since 1970; 0 for never, and in the events of 0.16.0.
    """

    type: str = ""
    key: Text = b""
    flags: Uint = 0
    old_value: bytes | None = None
    value: bytes | None = None
    session: str = ""
    expires_at: Annotated[int, OMIT_JSON] = 0


class KVEvents(Record, frozen=True):
    """
    The events after an index.

    @ivar index: continue with the events after this one.
    @ivar lines: JSON, one line for each index with events; if there are none, a line with C{index} alone.
    """

    index: Uint = 0
    lines: bytes = b""
