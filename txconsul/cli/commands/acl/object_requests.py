"""
The kinds of ACL objects, one row each, and the requests that they have in common.

An id may be shortened, as long as only one id starts like that.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from txconsul.cli.api_client import APIClient, RequestBody, StatusError
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.go_error_messages import go_quoted
from txconsul.records.codec.apipath import api_path

#: An ACL object as the API returns it.
Item = dict[str, Any]

_UUID_CHARACTERS = 36


def call_api(
    client: APIClient, method: str, path: str, error_prefix: str, body: RequestBody = None, **params: str
) -> Any:
    """
    Make a request, and return the agent's response as JSON.

    @param error_prefix: how the error message starts.
    @raise Failed: the agent refuses the request.
    """
    return client.call(method, path, params, body=body, error_prefix=error_prefix).json()


def get_optional(client: APIClient, path: str, error_prefix: str) -> Item | None:
    """
    Get the ACL object at a path; None if it does not exist.

    @raise Failed: as L{call_api}.
    """
    response = client.call("GET", path, allowed=(200, 404), error_prefix=error_prefix)
    return None if response.status == 404 else response.fields()


def change_if_unchanged(
    client: APIClient, method: str, path: str, error_prefix: str, read: Item, body: Item | None = None
) -> Any:
    """
    Write or delete an ACL object by check-and-set, and return the agent's response as JSON.

    @param read: the object as it was read in the datacenter that owns it.
    @raise Failed: it has changed since, or as L{call_api}.
    """
    try:
        return call_api(client, method, path, error_prefix, body, cas=str(read["ModifyIndex"]))
    except StatusError as error:
        if error.status != 409:
            raise
        raise Failed(
            f"{error_prefix}: another request has changed it just now, so nothing was written."
            " Read it, and run the command again"
        ) from None


class UnknownPrefix(Failed):
    """No ID starts with the given characters."""


class ACLObjectKind(NamedTuple):
    """
    One kind of ACL objects. Its methods raise L{Failed} if the agent refuses the request.

    @ivar name: what messages call one.
    @ivar plural: the end of the path that lists all.
    @ivar id_name: what messages call its id.
    @ivar id_field: the field that has its id.
    @ivar unknown_id: the message for a shortened id that none starts with.
    @ivar aliases: names that stand for the ids of built-in objects.
    """

    name: str
    plural: str
    id_name: str = "ID"
    id_field: str = "ID"
    unknown_id: str = "No such {name} ID with prefix: {id}"
    aliases: Mapping[str, str] = {}

    @property
    def path(self) -> str:
        """The path of requests for one object; its id follows."""
        return f"/v1/acl/{self.name.replace(' ', '-')}"

    def list_all(self, client: APIClient, **params: str) -> list[Item]:
        """Get all ACL objects of this kind from the agent."""
        error_prefix = f"Failed to retrieve the {self.name} list"
        return call_api(client, "GET", f"/v1/acl/{self.plural}", error_prefix, None, **params) or []

    def full_id(self, client: APIClient, id: str, error_prefix: str = "") -> str:
        """
        Expand a prefix of an ID, or an alias, to the whole ID.

        @raise Failed: no id starts like that, or several do.
        """
        error_prefix = error_prefix or f"Error determining {self.name} ID"
        if id in self.aliases:
            return self.aliases[id]
        if len(id) == _UUID_CHARACTERS:
            return id
        objects = call_api(client, "GET", f"/v1/acl/{self.plural}", error_prefix) or ()
        ids = [str(item[self.id_field]) for item in objects if str(item[self.id_field]).startswith(id)]
        if len(ids) > 1:
            raise Failed(f"{error_prefix}: Partial {self.name.split()[-1]} ID is not unique")
        if not ids:
            raise UnknownPrefix(f"{error_prefix}: {self.unknown_id.format(name=self.name, id=id)}")
        return ids[0]

    def read(self, client: APIClient, id: str, error_prefix: str = "") -> Item:
        """
        Get the ACL object with this ID from the agent.

        @raise Failed: there is none.
        """
        error_prefix = error_prefix or f"Error reading {self.name} {go_quoted(id)}"
        item = get_optional(client, api_path(self.path, id), error_prefix)
        if item is None:
            raise Failed(f"{self.name.capitalize()} not found with {self.id_name} {go_quoted(id)}")
        return item

    def read_for_update(self, client: APIClient, id: str) -> Item:
        """
        Get the ACL object with this ID, with the error message of an update.

        @raise Failed: there is none.
        """
        return self.read(client, id, f"Error when retrieving current {self.name}")

    def create(self, client: APIClient, fields: Item) -> Item:
        """Make an object, and return it as the agent does."""
        created: Item = call_api(client, "PUT", self.path, f"Failed to create new {self.name}", fields)
        return created

    def update(self, client: APIClient, id: str, fields: Item, read: Item) -> Item:
        """Replace an object's fields if it is still as it was C{read}, and return it as the agent does."""
        error_prefix = f"Error updating {self.name} {go_quoted(id)}"
        changed: Item = change_if_unchanged(client, "PUT", api_path(self.path, id), error_prefix, read, fields)
        return changed

    def delete(self, call: Call, client: APIClient, id: str, read: Item | None = None) -> None:
        """Delete an object, and print a message. @param read: if given, it must still be like that."""
        error_prefix = f"Error deleting {self.name} {go_quoted(id)}"
        if read is None:
            call_api(client, "DELETE", api_path(self.path, id), error_prefix)
        else:
            change_if_unchanged(client, "DELETE", api_path(self.path, id), error_prefix, read)
        call.print(f"{self.name.capitalize()} {go_quoted(id)} deleted successfully")


TOKEN = ACLObjectKind(
    "token", "tokens", id_field="AccessorID", aliases={"anonymous": "00000000-0000-0000-0000-000000000002"}
)
POLICY = ACLObjectKind(
    "policy",
    "policies",
    aliases={
        "global-management": "00000000-0000-0000-0000-000000000001",
        "builtin/global-read-only": "00000000-0000-0000-0000-000000000002",
    },
)
ROLE = ACLObjectKind("role", "roles")
AUTH_METHOD = ACLObjectKind("auth method", "auth-methods", id_name="name")
BINDING_RULE = ACLObjectKind(
    "binding rule", "binding-rules", unknown_id="no such rule ID with prefix: {id}: ACL not found"
)


def id_or_name(
    call: Call, missing: str = "Must specify either the -id or -name parameters", *, renames: bool = False
) -> tuple[str, str]:
    """
    The values of C{-id} and C{-name}.

    @param renames: the command uses a name beside an ID.
    @raise Failed: neither is given; the message is C{missing}.
    """
    id, name = call.flags["id"], call.flags["name"]
    if not id and not name:
        raise Failed(missing)
    if id and not renames:
        call.warn_ignored("with -id", "name")
    return id, name


def changed_fields(call: Call, values: Mapping[str, tuple[str, object]]) -> Item:
    """
    The fields that an update changes: those with a given flag. An empty value removes the present one.

    @param values: by flag: the field, and its new value.
    """
    return {field: value for flag, (field, value) in values.items() if flag in call.flags.given}
