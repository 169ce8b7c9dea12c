"""
Finds the objects that a command has changed in the tables.

The journal has them, whichever API the command came from. So a refused write gets no row.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.records.acl.objects import ACLLink, ACLRole, ACLToken
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.history import INVITATION
from txconsul.records.secure.cluster import StoredInvitation
from txconsul.state.acl.links import Links, Rows, refresh_links
from txconsul.state.db.table import Change
from txconsul.state.db.uuid_keys import digits
from txconsul.state.history.authors import UNKNOWN, UNRECORDED, ChangeAuthor
from txconsul.state.secure import invitation_info, parse_entry

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables

#: Only the leader writes this kind, from the other entries.
_DERIVED_KIND = "bound-api-gateway"
_KINDS_BY_RECORD: dict[type, str] = {kind.record: name for name, kind in ACL_KINDS.items()}


class DeletedLinks(Record, frozen=True):
    """The links of a token or a role that the API hides; see L{txconsul.records.history.DELETED_LINKS}."""

    deleted_policies: Links = None
    deleted_roles: Links = None


class ChangedObject(msgspec.Struct, frozen=True):
    """
    An object that a command has written. Records never change, so its row can be made later.

    @ivar before: and C{after}: its records, as the API shows them; None for none.
    @ivar deleted_before: and C{deleted_after}: their links to deleted objects; None if they have none.
    """

    index: int
    time: int
    author: ChangeAuthor
    kind: str
    before: Any
    after: Any
    deleted_before: DeletedLinks | None = None
    deleted_after: DeletedLinks | None = None


def changed_objects(
    tables: Tables, journal: Iterable[Change], command: int, index: int, time: int, author: ChangeAuthor
) -> Iterator[ChangedObject]:
    """Yield the objects in a command's part of the journal, in the order of their rows."""
    if author == UNRECORDED:
        return
    # Logins, logouts and expiries are left out. So are the tokens that go with their auth method.
    skips_logins = author.type != "token" or command == Command.ACL_AUTH_METHOD_DELETE
    records: dict[tuple[str, str], list[Any]] = {}
    for table, _, before, after in journal:
        if (record := after or before) is None:
            continue
        if table is tables.metadata:
            yield from _changed_invitation(index, time, author, before, after)
        elif kind := record.KIND if table is tables.config_entries else _KINDS_BY_RECORD.get(type(record)):
            is_login = kind == "token" and record.auth_method and not (before and after)
            if not (is_login and skips_logins) and kind != _DERIVED_KIND:
                records.setdefault((kind, id_of(kind, record).lower()), [before, after])[1] = after
    for (kind, _), (before, after) in sorted(records.items()):
        if before or after:
            (old, deleted_old), (new, deleted_new) = _split_links(tables, before), _split_links(tables, after)
            yield ChangedObject(index, time, author, kind, old, new, deleted_old, deleted_new)


def id_of(kind: str, record: Any) -> str:
    """Return what identifies an object among those of its kind."""
    attribute = ACL_KINDS[kind].id_attribute if kind in ACL_KINDS else "id" if kind == INVITATION else "entry_name"
    id: str = getattr(record, attribute)
    return id if id.isascii() else id.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def _split_links(tables: Tables, record: Any) -> tuple[Any, DeletedLinks | None]:
    """Return a record with its links as the API shows them, and those that the API hides."""
    if not isinstance(record, (ACLToken, ACLRole)):
        return record, None
    shown, policy_rows, role_rows = record, tables.acl.policies.rows, tables.acl.roles.rows
    deleted_policies = deleted_roles = None
    if (policies := refresh_links(record.policies, policy_rows)) is not record.policies:
        shown, deleted_policies = replace(shown, policies=policies), _deleted(record.policies, policy_rows)
    if isinstance(record, ACLToken) and (roles := refresh_links(record.roles, role_rows)) is not record.roles:
        shown, deleted_roles = replace(shown, roles=roles), _deleted(record.roles, role_rows)
    if deleted_policies or deleted_roles:
        return shown, DeletedLinks(deleted_policies=deleted_policies, deleted_roles=deleted_roles)
    return shown, None


def _deleted(links: Links, rows: Rows) -> tuple[ACLLink, ...]:
    return tuple([link for link in links or () if digits(link.id) not in rows])


def _changed_invitation(
    index: int, time: int, author: ChangeAuthor, before: Any, after: Any
) -> Iterator[ChangedObject]:
    """Yield an invitation that was created, or that a user has deleted. The leader writes uses and expiries."""
    is_wanted = before is None or (after is None and author.type in ("token", "none"))
    if is_wanted and isinstance(stored := parse_entry(after or before), StoredInvitation):
        if author is UNKNOWN and stored.creator:
            author = ChangeAuthor("token", stored.creator)
        shown = invitation_info(stored, stored.used)
        yield ChangedObject(index, time, author, INVITATION, before and shown, after and shown)
