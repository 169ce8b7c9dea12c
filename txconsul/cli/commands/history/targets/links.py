"""The links of tokens and roles to policies and roles. The API hides those to deleted objects, which may return."""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.cli.objects.datacenter_client import DatacenterClient
from txconsul.records.codec.apipath import api_path
from txconsul.records.history import DELETED_LINKS, Content

#: For each field with links, the kind of their objects.
LINKED_KINDS = {"Policies": "policy", "Roles": "role"}


def holders_of(datacenter: DatacenterClient, holder_kind: str, kind: str, id: str) -> list[Content]:
    """Return the tokens or the roles that link to a policy or a role, even if that is deleted."""
    if holder_kind == kind:
        return []
    return datacenter.read(f"/v1/acl/{holder_kind}s", **{kind: id}) or []


class KnownLinks:
    """
    The links in one field that a token or a role has had, as they are now.

    @ivar deleted: the IDs of those whose objects do not exist.
    """

    def __init__(
        self, datacenter: DatacenterClient, field: str, contents: Iterable[Content | None], present: Content | None
    ) -> None:
        """Look up the links that some contents have, and that the API does not show in the present one."""
        self._field = field
        self._names: dict[str, str] = {}
        for link in (link for content in contents for link in self._links_of(content)):
            self._names[link["ID"]] = link.get("Name") or self._names.get(link["ID"], "")
        shown = {link["ID"]: link["Name"] for link in self._links_of(present)}
        path = f"/v1/acl/{LINKED_KINDS[field]}"
        found = {id: datacenter.read(api_path(path, id)) for id in self._names if id not in shown}
        self._names |= shown | {id: linked["Name"] for id, linked in found.items() if linked}
        self.deleted = [id for id, linked in found.items() if not linked]

    def _links_of(self, content: Content | None) -> list[Content]:
        return [link for name in (self._field, DELETED_LINKS[self._field]) for link in (content or {}).get(name, ())]

    def as_of_now(self, content: Content | None, hidden: Iterable[str] = ()) -> Content | None:
        """Return a content with its links and some hidden ones, divided by whether their objects exist now."""
        if content is None:
            return None
        fields = {
            name: value for name, value in content.items() if name not in (self._field, DELETED_LINKS[self._field])
        }
        for id in (*(link["ID"] for link in self._links_of(content)), *hidden):
            name = DELETED_LINKS[self._field] if id in self.deleted else self._field
            fields.setdefault(name, []).append({"ID": id, "Name": self._names[id]})
        return fields
