"""The policies, roles, identities and templated policies that flags give to tokens and roles."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, Failed, failing, failing_on_os_error
from txconsul.cli.commands.acl.object_requests import ACLObjectKind, Item
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.input_data import read_text
from txconsul.language.go.flags import LIST, STRING, Flag
lazy from txconsul.language.hcl.scanner import HCLError
lazy from txconsul.language.hcl.values import parse

POLICY_FLAGS = (
    Flag("policy-id", LIST, "ID of a policy; its beginning is enough. May be repeated."),
    Flag("policy-name", LIST, "Name of a policy. May be repeated."),
)
ROLE_FLAGS = (
    Flag("role-id", LIST, "ID of a role; its beginning is enough. May be repeated."),
    Flag("role-name", LIST, "Name of a role. May be repeated."),
)
IDENTITY_FLAGS = (
    Flag("node-identity", LIST, "The rights that a node's agent needs: `NODE:DATACENTER`. May be repeated."),
    Flag(
        "service-identity",
        LIST,
        "The rights that a service needs, everywhere or in some datacenters: `SERVICE[:DC1,DC2]`. May be repeated.",
    ),
)
VAR = Flag("var", LIST, "A variable of the templated policy, `NAME:VALUE`. May be repeated.")


def template_flags(prefix: str = "", effect: str = "") -> tuple[Flag, Flag]:
    """
    The two flags that name templated policies.

    @param prefix: how their names start.
    @param effect: what becomes of the policies, for the end of the help text.
    """
    return (
        Flag(f"{prefix}templated-policy", STRING, f"Name of a templated policy, with its variables in -var{effect}."),
        Flag(f"{prefix}templated-policy-file", STRING, f"File with templated policies and their variables{effect}."),
    )


TEMPLATE_FLAGS = (*template_flags(), VAR)
TEMPLATE_UPDATE_FLAGS = (
    *template_flags("append-", ", added to the present ones"),
    *template_flags("replace-", ", instead of the present ones"),
    VAR,
)


def append_flags(flags: Iterable[Flag]) -> list[Flag]:
    """For each flag, an C{-append-} variant that adds to the current values."""
    return [Flag(f"append-{flag.name}", flag.kind, f"As -{flag.name}, added to the present ones.") for flag in flags]


def require_link(call: Call, noun: str, flags: Sequence[str], last: str) -> None:
    """
    Check that the flags give a new token or role at least one policy, role or identity.

    @param flags: at least one of them must be given.
    @param last: what stands before the last one in the message.
    @raise Failed: none is, or two that exclude each other are.
    """
    if not any(call.flags[name] for name in flags):
        names = ", ".join(f"-{name}" for name in flags[:-1])
        raise Failed(f"Cannot create a {noun} without specifying {names}{last} -{flags[-1]} at least once")
    if call.flags["templated-policy"] and call.flags["templated-policy-file"]:
        raise Failed("Cannot combine the use of templated-policy flag with templated-policy-file")


def links(client: APIClient, resource: ACLObjectKind, names: Iterable[str], ids: Iterable[str]) -> list[Item]:
    """
    Links to policies or roles. The agent looks up the names.

    @raise Failed: no object has an id.
    """
    error_prefix = f"Error resolving {resource.name} ID"
    links_by_name = [{"Name": name} for name in names if name]
    return [*links_by_name, *[{"ID": resource.full_id(client, id, f"{error_prefix} {id}")} for id in ids if id]]


def merge(old: Sequence[Item] | None, new: Iterable[Item], *keys: str) -> list[Item]:
    """
    The old items, followed by the new ones that are not among them.

    @param keys: two items are the same if one of these fields is. Without keys, all fields must be.
    """
    merged = list(old or ())
    for item in new:
        key_matches = (item.get(key) and item[key] == present.get(key) for key in keys for present in merged)
        if not (any(key_matches) if keys else item in merged):
            merged.append(item)
    return merged


def merge_services(old: Sequence[Item] | None, new: Sequence[Item]) -> list[Item]:
    """Service identities with new ones, which replace those of the same name."""
    names = {identity["ServiceName"] for identity in new}
    return [*[identity for identity in old or () if identity["ServiceName"] not in names], *new]


def service_identities(arguments: Iterable[str]) -> list[Item]:
    """
    Parse the values of C{-service-identity} into the API's objects.

    @raise Failed: one is malformed.
    """
    identities: list[Item] = []
    for text in filter(None, arguments):
        name, *datacenters = text.split(":")
        if len(datacenters) > 1:
            raise Failed(f"Malformed -service-identity argument: {go_quoted(text)}")
        identities.append({"ServiceName": name, **({"Datacenters": datacenters[0].split(",")} if datacenters else {})})
    return identities


def node_identities(arguments: Iterable[str]) -> list[Item]:
    """
    Parse the values of C{-node-identity} into the API's objects.

    @raise Failed: one is malformed.
    """
    identities = []
    for text in filter(None, arguments):
        name, *datacenter = text.split(":")
        if len(datacenter) != 1:
            raise Failed(f"Malformed -node-identity argument: {go_quoted(text)}")
        identities.append({"NodeName": name, "Datacenter": datacenter[0]})
    return identities


def templated_policies(call: Call, prefix: str = "") -> list[Item]:
    """
    The templated policies that the L{template_flags} name, from C{-var} or from a file.

    @raise Failed: one is malformed, or the file is.
    """
    policies: list[Item] = []
    name, file = call.flags[f"{prefix}templated-policy"], call.flags[f"{prefix}templated-policy-file"]
    if file and call.flags["var"] and not name:
        raise Failed("-var has no effect on a templated policy from a file: set the variables in the file")
    template_names = (call.flags.values.get(f"{start}templated-policy") for start in ("", "append-", "replace-"))
    if prefix != "replace-" and not any(template_names):  # an update calls this function twice
        call.warn_ignored("without the name of a templated policy", "var")
    if name:
        policies.append({"TemplateName": name, "TemplateVariables": _parse_variables(call.flags["var"])})
    if file:
        policies += _templates_in_file(file)
    return policies


def templates_after_update(call: Call, old: Item, added: list[Item], replacements: list[Item]) -> list[Item]:
    """Return the templated policies of an updated token or role. An empty replacement removes the old ones."""
    if added or call.flags.given.isdisjoint(("replace-templated-policy", "replace-templated-policy-file")):
        return [*(old.get("TemplatedPolicies") or ()), *added]
    return replacements


def _parse_variables(arguments: Iterable[str]) -> dict[str, str] | None:
    variables = {}
    for text in arguments:
        name, *value = text.split(":")
        if len(value) != 1:
            raise Failed(f"malformed -var argument: {go_quoted(text)}, expecting VariableName:Value")
        variables[name] = value[0]
    return variables or None


def _templates_in_file(name: str) -> list[Item]:
    """Read templated policies from a file with blocks C{TemplatedPolicy "NAME" { Name = "..." }}, in HCL or JSON."""
    with failing_on_os_error("Failed to read file", name), failing(name, HCLError):
        document: Mapping[str, object] = parse(read_text(name))
    templates = []
    for block in _as_list(document.get("TemplatedPolicy")):
        for template, bodies in block.items():
            for body in _as_list(bodies):
                variables = {key: value for key, value in body.items() if key.lower() == "name"}
                templates.append({"TemplateName": template, "TemplateVariables": variables})
    return templates


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]
