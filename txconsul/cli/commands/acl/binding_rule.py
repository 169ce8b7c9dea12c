"""C{txconsul acl binding-rule}."""

from __future__ import annotations

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.format import META, binding_rule_lines, show, show_all
from txconsul.cli.commands.acl.object_requests import BINDING_RULE, changed_fields
from txconsul.cli.http_flags import HTTP_FLAGS, HTTP_WRITE_FLAGS
from txconsul.language.go.flags import BOOL, KEY_VALUES, STRING, Flag

_ID = Flag("id", STRING, "ID of the rule; its beginning is enough. Required.")
_FIELD_FLAGS = (
    Flag("bind-name", STRING, "Name of what a login gets; ${NAME} stands for a variable of the auth method."),
    Flag("bind-type", STRING, "What a login gets: service, node, role, policy or templated-policy.", default="service"),
    Flag("bind-vars", KEY_VALUES, "A variable of a templated policy, `NAME=VALUE`."),
    Flag("description", STRING, "What the rule is for."),
    Flag("selector", STRING, "Expression over the auth method's variables: the logins that the rule is for."),
    FORMAT_FLAG,
    META,
    *HTTP_WRITE_FLAGS,
)


@command(
    Flag("method", STRING, "List only the rules of the auth method with this name."), FORMAT_FLAG, META, *HTTP_FLAGS
)
def list_(call: Call) -> None:
    """
    Usage: txconsul acl binding-rule list [options]

      Lists the binding rules of all auth methods, or of one.
    """
    show_all(call, BINDING_RULE.list_all(call.client(), authmethod=call.flags["method"]), binding_rule_lines, "ID")


@command(_ID, FORMAT_FLAG, META, *HTTP_FLAGS)
def read(call: Call) -> None:
    """
    Usage: txconsul acl binding-rule read [options]

      Shows a binding rule.

          $ txconsul acl binding-rule read -id=43cb72
    """
    id, client = call.required_flag("id", "Must specify the -id parameter."), call.client()
    show(call, BINDING_RULE.read(client, BINDING_RULE.full_id(client, id)), binding_rule_lines)


@command(Flag("method", STRING, "Name of the auth method. Required."), *_FIELD_FLAGS)
def create(call: Call) -> None:
    """
    Usage: txconsul acl binding-rule create [options]

      Creates a binding rule: the rights that a login with an auth method gives.

          $ txconsul acl binding-rule create -method=ci -bind-type=service \\
              -bind-name='${value.team}' -selector='value.env == prod'
    """
    flags = call.flags
    for name in ("method", "bind-type", "bind-name"):
        call.required_flag(name, f"Missing required '-{name}' flag\n{call.command.help}")
    if flags["bind-vars"] and flags["bind-type"] != "templated-policy":
        raise Failed("Cannot specify -bind-vars when -bind-type is not templated-policy")
    fields = {
        "AuthMethod": flags["method"],
        "BindType": flags["bind-type"],
        "BindName": flags["bind-name"],
        "BindVars": flags["bind-vars"] or None,
        "Description": flags["description"],
        "Selector": flags["selector"],
    }
    show(call, BINDING_RULE.create(call.client(), fields), binding_rule_lines)


@command(_ID, Flag("no-merge", BOOL, "Remove the fields that no flag gives, except the auth method."), *_FIELD_FLAGS)
def update(call: Call) -> None:
    """
    Usage: txconsul acl binding-rule update [options]

      Changes a binding rule. The fields that no flag gives stay, unless with
      -no-merge.

          $ txconsul acl binding-rule update -id=43cb72 -bind-name=ops
    """
    flags = call.flags
    id = call.required_flag("id", "Cannot update a binding rule without specifying the -id parameter")
    client = call.client()
    id = BINDING_RULE.full_id(client, id)
    current = BINDING_RULE.read_for_update(client, id)
    if flags["no-merge"] and not flags["bind-name"]:
        raise Failed(f"Missing required '-bind-name' flag\n{call.command.help}")
    kept_fields = {"AuthMethod": current["AuthMethod"]} if flags["no-merge"] else current
    changes = {
        "description": ("Description", flags["description"]),
        "bind-type": ("BindType", flags["bind-type"]),
        "bind-name": ("BindName", flags["bind-name"]),
        "bind-vars": ("BindVars", flags["bind-vars"]),
        "selector": ("Selector", flags["selector"]),
    }
    fields = {"BindType": flags["bind-type"], **kept_fields, **changed_fields(call, changes), "ID": id}
    if fields["BindType"] != "templated-policy":
        call.warn_ignored("unless the bind type is templated-policy", "bind-vars")
        fields["BindVars"] = None
    show(call, BINDING_RULE.update(client, id, fields, current), binding_rule_lines)


@command(_ID, *HTTP_WRITE_FLAGS)
def delete(call: Call) -> None:
    """
    Usage: txconsul acl binding-rule delete [options]

      Deletes a binding rule.

          $ txconsul acl binding-rule delete -id=43cb72
    """
    id, client = call.required_flag("id"), call.client()
    BINDING_RULE.delete(call, client, BINDING_RULE.full_id(client, id))
