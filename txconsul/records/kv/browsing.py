"""Folders of keys, searches, and the history of a key: what the web UI reads. Consul has none of them."""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.errors import BadRequest
from txconsul.records.base import OMIT_JSON, TIME, Duration, Record, Text, Time, Uint
from txconsul.records.kv.events import KVEvent
from txconsul.records.query import ReadRequest

#: The most keys and folders in one part of a folder.
FOLDER_ROWS_MAX = 1000
#: The most bytes of what is searched for.
WANTED_BYTES_MAX = 256


class KeyFolderRequest(ReadRequest, frozen=True):
    """
    Read the keys and folders directly below a prefix, in order.

    @ivar after: start behind this key or folder.
    """

    prefix: Text = b""
    after: Text = b""
    limit: int = 0

    def validate(self) -> None:
        """@raise BadRequest: the limit is too low or too high."""
        if not 1 <= self.limit <= FOLDER_ROWS_MAX:
            raise BadRequest(f"limit: expected a number from 1 to {FOLDER_ROWS_MAX}")


class KeySearchRequest(ReadRequest, frozen=True):
    """
    Find keys with a prefix, at any depth. Upper and lower case count as equal.

    @ivar after: start behind this key.
    @ivar name: words that all stand in the key behind the prefix.
    @ivar value: a text that stands in the value.
    """

    prefix: Text = b""
    after: Text = b""
    name: Text = b""
    value: Text = b""

    def validate(self) -> None:
        """@raise BadRequest: what is searched for is too long."""
        if max(len(self.name), len(self.value)) > WANTED_BYTES_MAX:
            raise BadRequest(f"A search has at most {WANTED_BYTES_MAX} bytes")


class ValueMatch(Record, frozen=True):
    """The first place of a text in a value: the number of its line, and the text with some of the line around it."""

    line: int = 0
    before: str = ""
    text: str = ""
    after: str = ""


class ListedKey(Record, frozen=True):
    """
    A key without its value, or a folder.

    @ivar size: bytes of the value.
    @ivar count: the keys in a folder, at any depth; 0 for a key.
    @ivar expires_at: in ms since 1970; 0 for never.
    """

    key: Text = b""
    size: int = 0
    count: Annotated[int, OMIT_JSON] = 0
    session: Annotated[str, OMIT_JSON] = ""
    expires_at: Annotated[int, OMIT_JSON] = 0
    modify_index: Annotated[Uint, OMIT_JSON] = 0
    match: Annotated[ValueMatch | None, OMIT_JSON] = None


class KeyListing(Record, frozen=True):
    """
    A part of a folder, or of the results of a search.

    @ivar after: where the next part starts; empty for the last one.
    @ivar limit: why it is not the last one, such as C{200 matches}.
    """

    keys: tuple[ListedKey, ...] = ()
    after: Text = b""
    limit: str = ""
    index: Uint = 0
    known_leader: bool = False
    last_contact: Duration = 0
    results_filtered_by_acls: bool = msgspec.field(name="ResultsFilteredByACLs", default=False)


class KeyHistoryRequest(ReadRequest, frozen=True):
    """
    Read the changes of a key, the newest first.

    @ivar before: only those before this index; 0 for all.
    @ivar deletions: C{key} is a prefix. Read the deletions of its keys, without values.
    """

    key: Text = b""
    before: Uint = 0
    deletions: bool = False

    def validate(self) -> None:
        """@raise BadRequest: no key is named."""
        if not self.key and not self.deletions:
            raise BadRequest("Missing key name")


class KeyChange(KVEvent, frozen=True):
    """An event with its index, and its time by the leader's clock. That is not exact if an earlier release kept it."""

    index: Uint = 0
    time: Time = b""
    time_is_exact: bool = False


class HistoryGap(Record, frozen=True):
    """A write whose events were too many to keep, and its time by the leader's clock."""

    index: Uint = 0
    time: Time = b""


class KeyHistory(Record, frozen=True):
    """
    A part of a history.

    @ivar enabled: whether the server keeps events.
    @ivar since: the time of the oldest log entry that was looked at; None if there was none.
    @ivar before: where the next part starts; 0 if the server has nothing older.
    @ivar omitted: how many changes of its oldest log entry are left out, because they are too many.
    @ivar gaps: the writes in this part whose changes are unknown, the newest first.
    """

    enabled: bool = False
    changes: tuple[KeyChange, ...] = ()
    since: Annotated[bytes | None, TIME] = None
    before: Uint = 0
    omitted: Annotated[int, OMIT_JSON] = 0
    gaps: Annotated[tuple[HistoryGap, ...], OMIT_JSON] = ()
