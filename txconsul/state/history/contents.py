"""
Makes the rows of the history from what a command has changed in the tables.

The journal has that, whichever API it came from. So a refused write and one that changes nothing get no row.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from itertools import batched
from typing import Any

import msgspec
from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.records.acl.objects import ACLLink, ACLRole, ACLToken
from txconsul.records.codec import json
from txconsul.records.command import Command
from txconsul.records.hidden_fields import Fields, credential_fields, hide_change
from txconsul.records.history import DELETED_LINKS, ID_FIELDS, Content, written_fields
from txconsul.state.acl.links import refresh_links
from txconsul.state.db.table import Change
from txconsul.state.db.uuid_keys import digits
from txconsul.state.history.authors import NAME_CHARACTERS_MAX, ChangeAuthor
from txconsul.state.history.rows import CONTENT_BYTES_MAX, RecordedChange
from txconsul.state.schema.tables import Tables

#: Only the leader writes this kind, from the other entries.
_DERIVED_KIND = "bound-api-gateway"
#: Items of a list that are searched for credentials in one step.
_STEP_ITEMS = 100
_TOO_LARGE = CONTENT_BYTES_MAX + 1


class ChangedObject(msgspec.Struct, frozen=True):
    """
    An object that a command has written. Records never change, so its row can be made later.

    @ivar before: and C{after}: its records, as the API shows them; None for none.
    @ivar deleted_links: the links of C{before} that the API hides, by their fields in a content.
    """

    index: int
    time: int
    author: ChangeAuthor
    kind: str
    before: Any
    after: Any
    deleted_links: dict[str, list[ACLLink]]

    @property
    def weight(self) -> int:
        """About how many tokens need as much memory. A config entry's size is not known, so it counts as large."""
        return 1 + len(getattr(self.before, "rules", "")) // 1000 if self.kind in ID_FIELDS else 100


def changed_objects(
    tables: Tables, journal: Iterable[Change], command: int, index: int, time: int, author: ChangeAuthor
) -> Iterator[ChangedObject]:
    """Yield the objects in a command's part of the journal, in the order of their rows."""
    acl = tables.acl
    kinds = {
        tables.config_entries: "",
        acl.policies: "policy",
        acl.roles: "role",
        acl.tokens: "token",
        acl.auth_methods: "auth-method",
        acl.binding_rules: "binding-rule",
    }
    # Logins, logouts and expiries are left out. So are the tokens that go with their auth method.
    skips_logins = author.type != "token" or command == Command.ACL_AUTH_METHOD_DELETE
    records: dict[tuple[str, str], list[Any]] = {}
    for table, _, before, after in journal:
        if (kind := kinds.get(table)) is None or (record := after or before) is None:
            continue
        is_login = kind == "token" and record.auth_method and not (before and after)
        if not (is_login and skips_logins) and (kind := kind or record.KIND) != _DERIVED_KIND:
            records.setdefault((kind, _id_of(kind, record).lower()), [before, after])[1] = after
    for (kind, _), (before, after) in sorted(records.items(), key=lambda item: item[0]):
        old, new = _with_present_links(tables, before), _with_present_links(tables, after)
        yield ChangedObject(
            index, time, author, kind, old, new, {} if old == before else _deleted_links(tables, before)
        )


def _id_of(kind: str, record: Any) -> str:
    attribute = {"token": "accessor_id", "auth-method": "name"}.get(kind, "id" if kind in ID_FIELDS else "entry_name")
    id: str = getattr(record, attribute)
    return id.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def _with_present_links(tables: Tables, record: Any) -> Any:
    if isinstance(record, ACLToken):
        record = replace(record, roles=refresh_links(record.roles, tables.acl.roles.rows))
    if isinstance(record, ACLToken | ACLRole):
        record = replace(record, policies=refresh_links(record.policies, tables.acl.policies.rows))
    return record


def _deleted_links(tables: Tables, record: ACLToken | ACLRole) -> dict[str, list[ACLLink]]:
    roles = record.roles if isinstance(record, ACLToken) else None
    fields = ("Policies", record.policies, tables.acl.policies.rows), ("Roles", roles, tables.acl.roles.rows)
    return {
        DELETED_LINKS[name]: deleted
        for name, links, rows in fields
        if (deleted := [link for link in links or () if digits(link.id) not in rows])
    }


def row_of(changed: ChangedObject) -> Steps[RecordedChange | None]:
    """Return the row of an object; None if only fields have changed that servers set."""
    try:
        return (yield from _row_with_content(changed))
    except RecursionError:  # a leader that runs Consul commits values of any depth; they count as too large
        kind = changed.kind
        action = "create" if changed.before is None else "delete" if changed.after is None else "update"
        id = _id_of(kind, changed.after or changed.before)
        return RecordedChange(changed.index, changed.time, kind, action, id, id, changed.author, "", b"", _TOO_LARGE)


def _row_with_content(changed: ChangedObject) -> Steps[RecordedChange | None]:
    kind = changed.kind
    old, new = (yield from _content(kind, changed.before)), (yield from _content(kind, changed.after))
    if old == new:
        return None
    if old and changed.deleted_links:
        old |= msgspec.json.decode(json.encode(changed.deleted_links))
    old, new = yield from _without_credentials(kind, old, new)
    # Not isal, whose output depends on the processor: the length decides which rows a server keeps.
    content = zlib.compress(msgspec.json.encode([old, new]), 1)
    names = [
        _name_of(kind, record, fields) for record, fields in ((changed.before, old), (changed.after, new)) if fields
    ]
    row = RecordedChange(
        changed.index,
        changed.time,
        kind,
        "create" if old is None else "delete" if new is None else "update",
        _id_of(kind, changed.after or changed.before),
        names[-1],
        changed.author,
        names[0] if names[0] != names[-1] else "",
        content_bytes=len(content),
    )
    return row if row.is_too_large else replace(row, content=content)


def _content(kind: str, record: Any) -> Steps[Content | None]:
    if record is None:
        return None
    text = json.encode(record)
    yield
    content = written_fields(kind, msgspec.json.decode(text))
    yield
    return content


def _name_of(kind: str, record: Any, fields: Content) -> str:
    """Return an object's name. A description comes from the content, where it has no credential."""
    if kind not in ID_FIELDS:
        return _id_of(kind, record)
    name: str = fields.get("Name") or fields.get("Description", "")[:NAME_CHARACTERS_MAX]
    return name


def _without_credentials(kind: str, old: Content | None, new: Content | None) -> Steps[list[Content | None]]:
    """Return the result of L{hide_change}. That takes long for a long list, so it gets only the parts that matter."""
    reduced = (yield from _without_harmless_items(kind, old)), (yield from _without_harmless_items(kind, new))
    hidden = hide_change(kind, *reduced)
    yield
    pairs = zip(hidden, (old, new), strict=True)
    return [_with_harmless_items(part, whole) if part and whole else None for part, whole in pairs]


def _with_harmless_items(hidden: Fields, whole: Content) -> Content:
    return dict(hidden) | {
        name: [one or item for one, item in zip(hidden[name], whole[name], strict=True)] for name in _long_lists(whole)
    }


def _without_harmless_items(kind: str, content: Content | None) -> Steps[Content | None]:
    """Return a content with None for the items of those parts of its long lists that have no credential."""
    if content is None:
        return None
    reduced = dict(content)
    for name in _long_lists(content):
        reduced[name] = []
        for items in batched(content[name], _STEP_ITEMS, strict=False):
            reduced[name] += items if credential_fields(kind, {name: [*items]}) else [None] * len(items)
            yield
    return reduced


def _long_lists(content: Content) -> list[str]:
    return [name for name, value in content.items() if type(value) is list and len(value) > _STEP_ITEMS]
