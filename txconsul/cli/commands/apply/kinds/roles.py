"""Roles in a set."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec.structs import replace

from txconsul.acl.name_validation import is_role
from txconsul.api.methods.acl.validation import merge_service_identities, normalize_role
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.fields import content_of, in_order
from txconsul.cli.commands.apply.kinds.acl_objects import ACLSetKind, write_if_unchanged
from txconsul.cli.commands.apply.kinds.text_files import decode_fields, json_file, parsed, take_field
from txconsul.cli.commands.apply.marks import split_mark
from txconsul.cli.commands.apply.objects import ObjectID, SetFile, SetObject, SetScope
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient
from txconsul.records.acl.objects import ACLRole
from txconsul.records.codec.json import from_json


class RoleKind(ACLSetKind):
    """The content of a role is its fields, with sorted lists. C{Policies} has names."""

    TYPE = "role"
    FOLDER = PLURAL = "roles"
    IS_SHARED = True
    SHOWS_NEW_CONTENT = True

    def from_file(self, file: SetFile) -> SetObject:
        with parsed(file) as (name, fields):
            policies = take_field(fields, "Policies") or []
            links = [{"Name": one} if isinstance(one, str) else one for one in _as_list(policies)]
            role = normalize_role(decode_fields(ACLRole, fields | {"Policies": links}))
        if not is_role(name):
            raise Failed("the name of a role may have only letters, digits, '-' and '_'")
        self.require_name(name, role.name)
        if not all(link.name for link in role.policies or ()):
            raise Failed("Policies must be a list of names")
        return SetObject(self, self.TYPE, name, _content(role), file.path)

    def to_file(self, stored: SetObject, key_prefix: str) -> tuple[str, bytes]:
        return json_file(stored.name, stored.content)

    def list_stored(self, cluster: ClusterClient, scope: SetScope) -> Iterator[SetObject]:
        for stored in self.stubs(cluster):
            content = _content(from_json(ACLRole, stored))
            yield SetObject(self, self.TYPE, stored["Name"], content, "", stored, self.mark_of(stored, content))

    def requires(self, one: SetObject) -> Iterable[ObjectID]:
        return [("policy", name) for name in one.content.get("Policies", ())]

    def put(self, datacenter: DatacenterClient, owner: str, new: SetObject, old: SetObject | None) -> None:
        fields = self.marked(owner, (old or new).name, new.content)  # servers refuse another letter case
        fields["Policies"] = [{"Name": name} for _, name in self.requires(new)]
        write_if_unchanged(datacenter, "PUT", self.path(old), old.stored if old else None, fields)


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _content(role: ACLRole) -> dict[str, Any]:
    templates = [
        replace(one, template_id="", datacenters=tuple(sorted(one.datacenters or ())))
        for one in role.templated_policies or ()
    ]
    uniform = replace(
        role,
        description=split_mark(role.description)[0],
        service_identities=merge_service_identities(role.service_identities or ()),
        templated_policies=tuple(templates),
    )
    content = content_of(uniform, "Name")
    if role.policies:
        content["Policies"] = [*{link.name.lower() for link in role.policies}]
    return {name: in_order(value) if isinstance(value, list) else value for name, value in content.items()}
