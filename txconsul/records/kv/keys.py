"""
The key-value store: entries, changes and queries.

Source: Consul's documentation of the KV store; Consul's types DirEntry, KVSRequest, KeyRequest, KeyListRequest and
TombstoneRequest.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.base import HIDE_JSON, OMIT_JSON, OMIT_WIRE, UINT, Duration, Record, Text, Uint
from txconsul.records.query import ReadRequest, WriteRequest


class DirEntry(Record, frozen=True, gc=False):
    """
    One key and its value.

    @ivar key: any bytes; text in JSON.
    @ivar value: None if none was ever written, which differs from empty in JSON.
    @ivar lock_index: how often the key's lock was acquired.
    @ivar session: the session with the lock, or empty.
    @ivar modify_index: in a request, the index for the comparison of C{cas} and C{delete-cas}.
    @ivar expires_at: when the leader deletes the key, in ms since 1970; 0 for never. Consul ignores it. The deletion of
        an expired key repeats it.
    """

    create_index: Uint = 0
    flags: Uint = 0
    key: Text = b""
    lock_index: Uint = 0
    modify_index: Uint = 0
    session: Annotated[str, OMIT_JSON] = ""
    value: bytes | None = None
    expires_at: Annotated[int, UINT, OMIT_WIRE, HIDE_JSON] = 0


class KVSRequest(WriteRequest, frozen=True, gc=False):
    """
    Change one key, or delete a tree.

    @ivar op: C{set}, C{delete}, C{delete-cas}, C{delete-tree}, C{cas}, C{lock} or C{unlock}.
    """

    dir_ent: DirEntry = DirEntry()
    op: str = ""


class ExpiringWriteRequest(WriteRequest, frozen=True):
    """
    Write a key that expires. Only txconsul has this request.

    @ivar write: with the operation C{set}, C{cas}, C{lock} or C{unlock}.
    @ivar ttl: how long the key lives, in ns.
    """

    ttl: Duration = 0
    write: KVSRequest = KVSRequest()


class KeepExpiryRequest(WriteRequest, frozen=True):
    """
    Write a key that expires when another one does, or when it did before. Only txconsul has this request.

    @ivar source: the key whose time counts.
    @ivar write: with the operation C{cas}.
    """

    source: Text = b""
    write: KVSRequest = KVSRequest()


class TombstoneRequest(WriteRequest, frozen=True):
    """
    Reap the tombstones of deleted keys up to and including C{reap_index}.

    @ivar op: C{reap}.
    """

    op: str = ""
    reap_index: Uint = 0


class KeyRequest(ReadRequest, frozen=True):
    """Read one key, or all keys with a prefix."""

    key: Text = b""


class KeyListRequest(ReadRequest, frozen=True):
    """
    Read the names of keys.

    @ivar seperator: names are cut after its first occurrence after the prefix. (This is the spelling on the wire.)
    """

    prefix: Text = b""
    seperator: Text = b""


class KeyPageRequest(ReadRequest, frozen=True):
    """
    Read some of the keys with a prefix, in order. Only txconsul has this request.

    @ivar after: start with the next key; empty for the first page.
    @ivar limit: the most keys.
    @ivar reverse: the last key comes first.
    @ivar values: with the keys' values.
    """

    prefix: Text = b""
    after: Text = b""
    limit: int = 0
    reverse: bool = False
    values: bool = False


class KeyPage(Record, frozen=True):
    """
    Some of the keys with a prefix.

    @ivar count: how many keys have the prefix.
    @ivar entries: the keys of this page, without values unless these were requested.
    @ivar more: whether others follow.
    """

    count: int = 0
    entries: tuple[DirEntry, ...] = ()
    more: bool = False
    index: Uint = 0
    known_leader: bool = False
    last_contact: Duration = 0
    results_filtered_by_acls: bool = msgspec.field(name="ResultsFilteredByACLs", default=False)


class ShownKey(Record, frozen=True):
    """
    A key as a page shows it.

    @ivar key_base64: the key's bytes, if JSON shows it with U+FFFD, which may stand for bytes that are not UTF-8.
    @ivar expires_at: in ms since 1970; 0 for never.
    """

    key: Text = b""
    key_base64: Annotated[bytes | None, OMIT_JSON] = None
    flags: Uint = 0
    session: Annotated[str, OMIT_JSON] = ""
    lock_index: Uint = 0
    expires_at: Annotated[int, OMIT_JSON] = 0
    create_index: Uint = 0
    modify_index: Uint = 0


class ShownEntry(ShownKey, frozen=True):
    """A key as a page shows it, with its value."""

    value: bytes | None = None
