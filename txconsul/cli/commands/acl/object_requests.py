"""
The kinds of ACL objects, one row each, and the requests that they have in common.

An id may be shortened, as long as only one id starts like that.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from txconsul.cli.api_client import Client, Content
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.go_error_messages import go_quoted
from txconsul.codec.apipath import api_path

#: An object of the API.
Item = dict[str, Any]

_UUID_CHARACTERS = 36


def ask(client: Client, method: str, path: str, lead: str, body: Content = None, **params: str) -> Any:
    """
    Make a request, and return the agent's response as JSON.

    @param lead: how the error message starts.
    @raise Failed: the agent refuses the request.
    """
    return client.call(method, path, params, body=body, lead=lead).json()


def ask_optional(client: Client, path: str, lead: str) -> Item | None:
    """
    An object, or None if it does not exist.

    @raise Failed: as L{ask}.
    """
    response = client.call("GET", path, allowed=(200, 404), lead=lead)
    return None if response.status == 404 else response.fields()


class Resource(NamedTuple):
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

    def list_all(self, client: Client, **params: str) -> list[Item]:
        """All objects."""
        lead = f"Failed to retrieve the {self.name} list"
        return ask(client, "GET", f"/v1/acl/{self.plural}", lead, None, **params) or []

    def full_id(self, client: Client, id: str, lead: str = "") -> str:
        """
        The whole id for one that may be shortened.

        @raise Failed: no id starts like that, or several do.
        """
        lead = lead or f"Error determining {self.name} ID"
        if id in self.aliases:
            return self.aliases[id]
        if len(id) == _UUID_CHARACTERS:
            return id
        objects = ask(client, "GET", f"/v1/acl/{self.plural}", lead) or ()
        ids = [str(item[self.id_field]) for item in objects if str(item[self.id_field]).startswith(id)]
        if len(ids) > 1:
            raise Failed(f"{lead}: Partial {self.name.split()[-1]} ID is not unique")
        if not ids:
            raise Failed(f"{lead}: {self.unknown_id.format(name=self.name, id=id)}")
        return ids[0]

    def read(self, client: Client, id: str, lead: str = "") -> Item:
        """
        One object.

        @raise Failed: there is none.
        """
        item = ask_optional(client, api_path(self.path, id), lead or f"Error reading {self.name} {go_quoted(id)}")
        if item is None:
            raise Failed(f"{self.name.capitalize()} not found with {self.id_name} {go_quoted(id)}")
        return item

    def read_for_update(self, client: Client, id: str) -> Item:
        """
        One object that is to be changed.

        @raise Failed: there is none.
        """
        return self.read(client, id, f"Error when retrieving current {self.name}")

    def create(self, client: Client, fields: Item) -> Item:
        """Make an object, and return it as the agent does."""
        made: Item = ask(client, "PUT", self.path, f"Failed to create new {self.name}", fields)
        return made

    def update(self, client: Client, id: str, fields: Item) -> Item:
        """Replace an object's fields, and return it as the agent does."""
        lead = f"Error updating {self.name} {go_quoted(id)}"
        changed: Item = ask(client, "PUT", api_path(self.path, id), lead, fields)
        return changed

    def delete(self, call: Call, client: Client, id: str) -> None:
        """Delete an object, and print a message."""
        ask(client, "DELETE", api_path(self.path, id), f"Error deleting {self.name} {go_quoted(id)}")
        call.print(f"{self.name.capitalize()} {go_quoted(id)} deleted successfully")


TOKEN = Resource(
    "token", "tokens", id_field="AccessorID", aliases={"anonymous": "00000000-0000-0000-0000-000000000002"}
)
POLICY = Resource(
    "policy",
    "policies",
    aliases={
        "global-management": "00000000-0000-0000-0000-000000000001",
        "builtin/global-read-only": "00000000-0000-0000-0000-000000000002",
    },
)
ROLE = Resource("role", "roles")
AUTH_METHOD = Resource("auth method", "auth-methods", id_name="name")
BINDING_RULE = Resource("binding rule", "binding-rules", unknown_id="no such rule ID with prefix: {id}: ACL not found")


def id_or_name(call: Call, missing: str = "Must specify either the -id or -name parameters") -> tuple[str, str]:
    """
    The values of C{-id} and C{-name}.

    @raise Failed: neither is given; the message is C{missing}.
    """
    id, name = call.flags["id"], call.flags["name"]
    if not id and not name:
        raise Failed(missing)
    return id, name


def given_fields(call: Call, values: Mapping[str, tuple[str, object]]) -> Item:
    """
    The fields that an update changes: those with a given flag. An empty value removes the present one.

    @param values: by flag: the field, and its new value.
    """
    return {field: value for flag, (field, value) in values.items() if flag in call.flags.given}
