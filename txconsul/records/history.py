"""The history of changes: its request and response, and the form in which it keeps objects. Consul has none."""

from __future__ import annotations

from enum import StrEnum
from typing import Any, NotRequired, TypedDict

from txconsul.records.base import Record, Text, Uint
from txconsul.records.query import ReadRequest

#: The fields of an object, as in the API's JSON.
type Content = dict[str, Any]

KEY = "key"
INTENTIONS = "service-intentions"
INVITATION = "invitation"
#: The kind of the rows that concern all kinds but L{KEY}: restores and general gaps.
CLUSTER = "cluster"
#: For each field with links, the one with those to deleted objects. The API hides these, but they count again when
#: their object returns. So a content has them, both before and after a change.
DELETED_LINKS = {"Policies": "DeletedPolicies", "Roles": "DeletedRoles"}
#: The days for which a change keeps its object's contents.
CONTENT_DAYS = 30

_OF_SERVERS = frozenset({"CreateIndex", "ModifyIndex", "Hash", "Status", "SecretID", "CreateTime"})
_OF_SERVERS_IN_SOURCES = ("LegacyCreateTime", "LegacyUpdateTime", "Precedence")


class GapCause(StrEnum):
    """Why changes may be missing. Snapshots and programs have the values, so these never change."""

    FULL = "full"
    NOT_KEPT = "not-kept"
    ERROR = "error"
    EVENTS_BEGIN = "events-begin"
    LARGE_WRITE = "large-write"
    CLOCK = "clock"
    UNKNOWN_AUTHOR = "unknown-author"


#: The causes for people. Nothing stores or compares these texts.
GAP_TEXTS: dict[str, str] = {
    GapCause.FULL: "the history was full",
    GapCause.NOT_KEPT: "Consul or an earlier txconsul kept no history",
    GapCause.ERROR: "a change could not be recorded",
    GapCause.EVENTS_BEGIN: "this server's events of keys begin here; older ones precede a restore or the start of"
    " kv_events, or were pushed out by its max_bytes, max_entries or max_age",
    GapCause.LARGE_WRITE: "a write had too many events; memory keeps only the newest 64 MiB of such writes, until a"
    " restart",
    GapCause.CLOCK: "a leader's clock has gone back, so only an index tells which changes of keys are older",
    GapCause.UNKNOWN_AUTHOR: "their authors are unknown, since the leader had no kv_events or kept no history",
}


class HistoryRequest(ReadRequest, frozen=True):
    """
    Read changes, the newest first.

    @ivar is_prefix: C{name} is a prefix of keys.
    @ivar by: the start of the author's accessor ID.
    @ivar since: in ns since 1970.
    @ivar now: the caller's time of day, in the same unit; 0 if it is not known.
    @ivar after: only higher indexes. C{before}: only lower ones; 0 for all.
    @ivar content: whether each change has its object before and after.
    @ivar source: only the changes of intentions for this source, as L{source_name} writes it.
    """

    kind: str = ""
    name: Text = b""
    is_prefix: bool = False
    by: str = ""
    since: int = 0
    after: Uint = 0
    before: Uint = 0
    limit: int = 100
    content: bool = False
    source: str = ""
    now: int = 0


class HistoryPage(Record, frozen=True):
    """@ivar body: the JSON of the response."""

    body: bytes = b""


class ShownAuthor(TypedDict):
    """The JSON of a change's author."""

    Type: str
    AccessorID: str
    Name: str
    AuthMethod: str


class ShownChange(TypedDict):
    """
    The JSON of a row of the history.

    @ivar ID: for the gap of a large write, the prefix of its keys, if the token may read that.
    @ivar Name: for a gap or a restore, a text for people.
    @ivar Cause: of a gap; see L{GapCause}.
    @ivar SnapshotIndex: of the snapshot that a restore has loaded.
    @ivar Sources: of the intentions that have changed; missing if they are not known.
    @ivar MoreSources: how many further ones have changed.
    @ivar SourceAction: what has happened to them, or C{update} if that differs. C{Action} is that of their entry.
    @ivar Before: and C{After}: the object, if contents were requested.
    @ivar Partial: whether they have only the sources that have changed.
    @ivar Omitted: why both are None: C{denied}, C{expired} or C{too-large}.
    """

    Index: int
    Time: str
    Author: ShownAuthor
    Action: str
    Kind: str
    ID: str
    Name: str
    Cause: NotRequired[str]
    SnapshotIndex: NotRequired[int]
    Sources: NotRequired[list[str]]
    MoreSources: NotRequired[int]
    SourceAction: NotRequired[str]
    Before: NotRequired[Content | None]
    After: NotRequired[Content | None]
    Partial: NotRequired[bool]
    Omitted: NotRequired[str]


class HistoryChanges(TypedDict):
    """The JSON of a page of the history. @ivar Now: the server's time of day, if the request has the caller's."""

    Changes: list[ShownChange]
    Next: int
    Filtered: bool
    Now: NotRequired[str]


def next_page(params: dict[str, str], page: HistoryChanges) -> dict[str, str] | None:
    """Return the parameters that ask for the page after this one; None if it is the last."""
    return params | {"before": str(page["Next"])} if page["Next"] else None


def action_of(before: object, after: object) -> str:
    """Return the action of a change from its object before and after. None stands for no object."""
    return "create" if before is None else "delete" if after is None else "update"


def source_name(source: Content) -> str:
    """
    Return how a row names the source of an intention.

    >>> source_name({"Name": "web"}), source_name({"Name": "web", "Peer": "east"})
    ('web', 'peer:east/web')
    """
    return f"peer:{source['Peer']}/{source['Name']}" if source.get("Peer") else str(source["Name"])


def written_fields(kind: str, fields: Content) -> Content:
    """Return an object without its empty fields and those that servers set. It still has other credentials."""
    content = {name: value for name, value in fields.items() if name not in _OF_SERVERS and value not in (None, [], "")}
    if kind == INTENTIONS:
        content["Sources"] = sources = [dict(source) for source in content.get("Sources", ()) if source]
        for source in sources:
            for name in _OF_SERVERS_IN_SOURCES:
                source.pop(name, None)
    return content
