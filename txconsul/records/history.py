"""The history of changes: its request, and the form in which it keeps objects. Consul has none."""

from __future__ import annotations

from typing import Any

from txconsul.records.base import Record, Text, Uint
from txconsul.records.query import ReadRequest

#: The fields of an object, as in the API's JSON.
type Content = dict[str, Any]

#: The kinds of ACL objects, each with the field that identifies one.
ID_FIELDS = {"policy": "ID", "role": "ID", "token": "AccessorID", "auth-method": "Name", "binding-rule": "ID"}
KEY = "key"
INTENTIONS = "service-intentions"
#: The kind of the rows that concern all kinds but L{KEY}: restores and general gaps.
CLUSTER = "cluster"
#: The name of a restore's row is this, followed by the index.
RESTORED_SNAPSHOT = "snapshot of index "
#: For each field with links, the one with those to deleted objects. The API hides these, but an undo writes them back.
DELETED_LINKS = {"Policies": "DeletedPolicies", "Roles": "DeletedRoles"}
#: The days for which a change keeps its object's contents.
CONTENT_DAYS = 30

_OF_SERVERS = frozenset({"CreateIndex", "ModifyIndex", "Hash", "Status", "SecretID", "CreateTime"})
_OF_SERVERS_IN_SOURCES = ("LegacyCreateTime", "LegacyUpdateTime", "Precedence")


class HistoryRequest(ReadRequest, frozen=True):
    """
    Read changes, the newest first.

    @ivar is_prefix: C{name} is a prefix of keys.
    @ivar by: the start of the author's accessor ID.
    @ivar since: in ns since 1970.
    @ivar after: only higher indexes. C{before}: only lower ones; 0 for all.
    @ivar content: whether each change has its object before and after.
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


class HistoryPage(Record, frozen=True):
    """@ivar body: the JSON of the response."""

    body: bytes = b""


def written_fields(kind: str, fields: Content) -> Content:
    """Return an object without its empty fields and those that servers set. It still has other credentials."""
    content = {name: value for name, value in fields.items() if name not in _OF_SERVERS and value not in (None, [], "")}
    if kind == INTENTIONS:
        content["Sources"] = sources = [dict(source) for source in content.get("Sources", ()) if source]
        for source in sources:
            for name in _OF_SERVERS_IN_SOURCES:
                source.pop(name, None)
    return content
