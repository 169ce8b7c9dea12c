"""Takes back the change of a config entry or an ACL object."""

from __future__ import annotations

import math

from txconsul.cli.api_client import APIClient, StatusError
from txconsul.cli.command_call import Call
from txconsul.cli.commands.history.differences import difference_lines
from txconsul.cli.commands.history.undo_intentions import ChangedIntentions, have_ids, write_by_id
from txconsul.cli.commands.history.undo_outcomes import ChangedSince, cannot_undo, warn_of_sets
from txconsul.cli.commands.history_requests import Row, read_changes
from txconsul.cli.control_characters import escaped_line
from txconsul.cli.objects.datacenter_client import DatacenterClient
from txconsul.cli.objects.differences import as_json
from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.records.acl.requests import HIDDEN
from txconsul.records.codec.apipath import api_path
from txconsul.records.hidden_fields import HIDDEN_NEW, hide, with_credentials
from txconsul.records.history import DELETED_LINKS, INTENTIONS, Content, written_fields

_SECRET_IS_GONE = "it has replaced or removed a secret, which the history does not keep. Write the object again"


def undo_object(call: Call, client: APIClient, row: Row) -> bool:
    """
    Write an object as it was before a change. Return False if it is so already.

    @raise ChangedSince: nothing was written.
    @raise ApiError: a request has failed.
    """
    kind, before, after = row["Kind"], row["Before"], row["After"]
    if _loses_secret(row):
        raise cannot_undo(_SECRET_IS_GONE)
    target = _StoredObject(DatacenterClient(client), kind, row["ID"])
    title, present = escaped_line(f"{kind} {row['Name'] or row['ID']}"), target.content
    intentions = ChangedIntentions(before, after, present) if kind == INTENTIONS else None
    if intentions:
        before, after, present = intentions.parts()
    shown = present and hide(kind, present)
    if _is_same(kind, shown, before):
        return False
    if not _is_same(kind, shown, after):
        lines = difference_lines(kind, after and hide(kind, after), shown)
        raise ChangedSince("\n".join([f"The {title} has changed since:", *lines, "Undo the later changes first."]))
    if _was_taken_back_by_restore(client, row):
        raise cannot_undo("a restore has already taken it back")
    if _has_later_secret(client, row):
        raise ChangedSince(f"The {title} has got another secret since, which the undo would remove.")
    wanted = None
    if row["Before"] and (wanted := with_credentials(kind, before, after, present)) is None:
        raise cannot_undo("the object has a secret that neither the history nor the API shows. Write the object again")
    if intentions:
        wanted = intentions.whole(wanted)
    if kind == "token" and wanted is None and _own_accessor(client) == row["ID"]:
        raise cannot_undo("a token cannot delete itself. Use another token")
    action = "Delete" if wanted is None else "Update" if target.content else "Create"
    call.print_lines([f"{action} {title}", *difference_lines(kind, shown, before and hide(kind, before))])
    warn_of_sets(call, client, kind, [row["Before"], row["After"], target.content])
    if call.flags["dry-run"]:
        target.check(wanted)
    elif not target.write(wanted):
        raise ChangedSince(f"The {title} has changed just now. Nothing was written.")
    return True


def _own_accessor(client: APIClient) -> str:
    """Return the accessor ID of the caller's token; empty if the datacenter has no copy of it yet."""
    response = client.call("GET", "/v1/acl/token/self", allowed=(200, 403, 404))
    if response.status != 200:
        response.read()
        return ""
    return str(response.fields()["AccessorID"])


def _loses_secret(row: Row) -> bool:
    return as_json(row["Before"]).count(HIDDEN) > as_json(row["After"]).count(HIDDEN)


def _was_taken_back_by_restore(client: APIClient, row: Row) -> bool:
    """Return whether the present state comes from a snapshot that is older than a change."""
    saved_index = math.inf
    for later in read_changes(client, kind=row["Kind"], name=row["ID"], after=str(row["Index"])):
        if later["Action"] == "restore" and later["Index"] <= saved_index:  # else a later restore has taken it back
            saved_index = later.get("SnapshotIndex", 0)  # a server of 0.16.0 does not tell
    return bool(saved_index < row["Index"])


def _has_later_secret(client: APIClient, row: Row) -> bool:
    """Return whether a secret that a change has set may have been replaced since. Contents cannot show that."""
    return HIDDEN_NEW in as_json(row["After"]) and any(
        HIDDEN_NEW in as_json(later["After"]) and (later["Action"] == "create" or _loses_secret(later))
        for later in read_changes(client, kind=row["Kind"], name=row["ID"], after=str(row["Index"]), content="true")
    )


def _is_same(kind: str, one: Content | None, other: Content | None) -> bool:
    """Compare contents, not indexes: the leader writes statuses, and a later change that was undone must not count."""
    return as_json(one and _comparable(kind, one)) == as_json(other and _comparable(kind, other))


def _comparable(kind: str, content: Content) -> Content:
    fields = hide(kind, content)
    if kind in ACL_KINDS:
        for name, deleted in DELETED_LINKS.items():  # a link counts by its ID, since its target may be renamed
            fields[name] = sorted(link["ID"] for link in fields.get(name, ()))
            fields.pop(deleted, None)
    elif kind == INTENTIONS:  # one that is created again has another ID
        fields["Sources"] = sorted(as_json(source | {"LegacyID": ""}) for source in fields["Sources"])
    return fields


class _StoredObject:
    """@ivar content: the object as it was read, with its credentials; None if there is none."""

    def __init__(self, datacenter: DatacenterClient, kind: str, id: str) -> None:
        self._datacenter = datacenter
        self._kind = kind
        self._path = api_path(f"/v1/acl/{kind}", id) if kind in ACL_KINDS else api_path("/v1/config", kind, id)
        self._id = id
        stored = self._read()
        self._index = stored["ModifyIndex"] if stored else 0
        self.content = written_fields(kind, stored) if stored else None

    def _read(self) -> Content | None:
        try:
            stored: Content | None = self._datacenter.read(self._path)
        except StatusError as error:
            if self._kind == "token" and ("token does not exist" in str(error) or "token has expired" in str(error)):
                return None
            raise
        return stored

    def _is_written_by_id(self, wanted: Content | None) -> bool:
        return self._kind == INTENTIONS and have_ids(self.content) and have_ids(wanted)

    def check(self, wanted: Content | None) -> None:
        """Raise the error with which the servers would refuse a config entry, such as a conflict with others."""
        if self._kind not in ACL_KINDS and not self._is_written_by_id(wanted):
            params = {"delete": ""} if wanted is None else {}
            body = wanted or self.content
            self._datacenter.request("POST", "/v1/txconsul/config/validate", body, (200,), **params).read()

    def write(self, wanted: Content | None) -> bool:
        """Write the object, or delete it. Return False if it has changed since it was read; only entries can tell."""
        request = self._datacenter.request
        if self._kind in ACL_KINDS:
            self._write_acl_object(wanted)
        elif self._is_written_by_id(wanted):
            write_by_id(self._datacenter, self._id, self.content, wanted)
        elif wanted is None:
            return request("DELETE", self._path, cas=str(self._index)).json() is not False
        else:
            return request("PUT", "/v1/config", wanted, cas=str(self._index)).json() is not False
        return True

    def _write_acl_object(self, wanted: Content | None) -> None:
        if wanted is None:
            self._datacenter.request("DELETE", self._path).read()
            return
        body, params = dict(wanted), {} if self.content else {"undelete": "true"}
        for name, deleted in DELETED_LINKS.items():
            if deleted in body:
                body[name], params["undelete"] = [*body.get(name, ()), *body.pop(deleted)], "true"
        self._datacenter.request("PUT", self._path, body, (200,), **params).read()
