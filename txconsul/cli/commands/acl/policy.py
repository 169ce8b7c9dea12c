"""C{txconsul acl policy}."""

from __future__ import annotations

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.format import META, policy_lines, show_all, show_policy
from txconsul.cli.commands.acl.object_requests import POLICY, Item, call_api, changed_fields, get_optional, id_or_name
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import HTTP_FLAGS, HTTP_WRITE_FLAGS
from txconsul.cli.input_data import load_text
from txconsul.language.go.flags import BOOL, LIST, STRING, Flag
from txconsul.records.codec.apipath import api_path
lazy from txconsul.acl.rule_warnings import warnings_for_rules

_ID = Flag("id", STRING, "ID of the policy; its beginning is enough.")
_NAME = Flag("name", STRING, "Name of the policy.")
_FIELD_FLAGS = (
    Flag("description", STRING, "What the policy is for."),
    _NAME,
    Flag("rules", STRING, "The rules; @ and the name of a file with them, or - for standard input."),
    Flag("valid-datacenter", LIST, "Datacenter where the policy is valid; all by default. May be repeated."),
    FORMAT_FLAG,
    META,
    *HTTP_WRITE_FLAGS,
)


def _load_rules(call: Call) -> str:
    """
    The text of C{-rules}, with a warning for each part that has no effect: servers ignore what they do not know.

    @raise Failed: it cannot be read.
    """
    argument: str = call.flags["rules"]
    text = load_text(argument, call.stdin)
    where = f"{argument[1:]}, " if argument.startswith("@") else ""
    for remark in warnings_for_rules(text):
        call.print_error(f"Warning: {where}{remark}")
    return text


def _named(client: APIClient, name: str) -> Item:
    """Return the policy with a name. @raise Failed: there is none."""
    error_prefix = "Error determining policy ID"
    path = api_path("/v1/acl/policy/name", name)
    policy = get_optional(client, path, f"{error_prefix}: Failed to find policy with name {name}")
    if policy is None:
        raise Failed(f"{error_prefix}: No such policy with name: {name}")
    return policy


@command(FORMAT_FLAG, META, *HTTP_FLAGS)
def list_(call: Call) -> None:
    """
    Usage: txconsul acl policy list [options]

      Lists all policies, without their rules.
    """
    show_all(call, POLICY.list_all(call.client()), policy_lines, "Name")


@command(_ID, _NAME, FORMAT_FLAG, META, *HTTP_FLAGS)
def read(call: Call) -> None:
    """
    Usage: txconsul acl policy read [options]

      Shows a policy.

          $ txconsul acl policy read -name=shop
    """
    id, name = id_or_name(call)
    client = call.client()
    if id:
        id = POLICY.full_id(client, id)
        policy = call_api(client, "GET", api_path(POLICY.path, id), f"Error reading policy {go_quoted(f'id:{id}')}")
    else:
        error_prefix = f"Error reading policy {go_quoted(f'name:{name}')}"
        policy = get_optional(client, api_path("/v1/acl/policy/name", name), error_prefix)
    if policy is None:
        raise Failed(f"Error policy not found: {name}")
    show_policy(call, policy)


@command(*_FIELD_FLAGS)
def create(call: Call) -> None:
    """
    Usage: txconsul acl policy create [options]

      Creates a policy.

          $ txconsul acl policy create -name=shop -rules=@shop.hcl
    """
    flags = call.flags
    name = call.required_flag("name", f"Missing required '-name' flag\n{call.command.help}")
    client = call.client()
    fields = {
        "Name": name,
        "Description": flags["description"],
        "Datacenters": flags["valid-datacenter"] or None,
        "Rules": _load_rules(call),
    }
    show_policy(call, POLICY.create(client, fields))


@command(
    Flag("id", STRING, "ID of the policy; its beginning is enough. With it, -name gives another name."),
    Flag("no-merge", BOOL, "Remove the fields that no flag gives, except the ID."),
    *_FIELD_FLAGS,
)
def update(call: Call) -> None:
    """
    Usage: txconsul acl policy update [options]

      Changes a policy. The fields that no flag gives stay, unless with -no-merge.

          $ txconsul acl policy update -name=shop -rules=@shop.hcl
    """
    flags = call.flags
    id, name = id_or_name(call, renames=True)
    client = call.client()
    rules = _load_rules(call)  # first, since standard input may take long
    client.use_primary()
    if id:
        id = POLICY.full_id(client, id)
        current = call_api(client, "GET", api_path(POLICY.path, id), f"Error reading policy {go_quoted(id)}")
    else:
        current = _named(client, name)
        id = current["ID"]
    changes = {
        "name": ("Name", name),
        "description": ("Description", flags["description"]),
        "valid-datacenter": ("Datacenters", [datacenter for datacenter in flags["valid-datacenter"] if datacenter]),
        "rules": ("Rules", rules),
    }
    kept_fields = {} if flags["no-merge"] else current
    show_policy(call, POLICY.update(client, id, {**kept_fields, **changed_fields(call, changes), "ID": id}, current))


@command(_ID, _NAME, *HTTP_WRITE_FLAGS)
def delete(call: Call) -> None:
    """
    Usage: txconsul acl policy delete [options]

      Deletes a policy.

          $ txconsul acl policy delete -name=shop
    """
    id, name = id_or_name(call)
    client = call.client()
    if id:
        POLICY.delete(call, client, POLICY.full_id(client, id))
    else:
        client.use_primary()
        policy = _named(client, name)
        POLICY.delete(call, client, policy["ID"], policy)
