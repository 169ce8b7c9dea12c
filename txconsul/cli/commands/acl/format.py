"""How the C{acl} commands show objects: as text, or as JSON."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator

from txconsul.cli.command_call import Call
from txconsul.cli.commands.acl.object_requests import Item
from txconsul.language.go.flags import BOOL, Flag

#: Makes the lines of an object, with or without its hash and indexes.
Format = Callable[[Item, bool], Iterable[str]]

META = Flag("meta", BOOL, "Show also hashes and indexes.")


# ---- one or several ----


def show(call: Call, item: Item, lines: Format) -> None:
    """
    Print an ACL object as JSON or as lines, according to C{-format}.

    @raise Failed: C{-format} is no format.
    """
    if call.wants_json():
        call.print(_as_json(item))
    else:
        call.print("".join(f"{line}\n" for line in lines(item, _wants_meta(call))))


def show_all(call: Call, items: list[Item], lines: Format, title: str = "", between: str = "") -> None:
    """
    Print a list of ACL objects as JSON or as lines, according to C{-format}.

    @param title: the field that stands above each object. The object's other lines are then indented.
    @param between: what stands between two objects.
    @raise Failed: as L{show}.
    """
    if call.wants_json():
        call.print(_as_json(items))
        return
    blocks = []
    for item in items:
        item_lines = lines(item, _wants_meta(call))
        if title:
            item_lines = [f"{item[title]}:", *(f"   {line}" for line in item_lines if not line.startswith(f"{title}:"))]
        blocks.append("".join(f"{line}\n" for line in item_lines))
    if blocks:
        call.print(between.join(blocks))


def _wants_meta(call: Call) -> bool:
    return bool(call.flags.values.get("meta"))


def _as_json(value: object) -> str:
    return json.dumps(_to_cli_json(value), indent=4, ensure_ascii=False)


def _to_cli_json(value: object) -> object:
    """Change an API value to the form of Consul's CLI: no template IDs, and capitalized names of variables."""
    if isinstance(value, list):
        return [_to_cli_json(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: _to_cli_json(item) for name, item in value.items() if name != "TemplateID"}
    for name in ("TemplateVariables", "BindVars"):
        if isinstance(variables := fields.get(name), dict):
            fields[name] = {key[:1].upper() + key[1:]: text for key, text in variables.items()}
    return fields


# ---- lines ----


def go_time(text: str) -> str:
    """
    A time of the API as Go prints it.

    >>> go_time("2026-01-02T03:04:05.5Z")
    '2026-01-02 03:04:05.5 +0000 UTC'
    """
    return f"{text.replace('T', ' ').removesuffix('Z')} +0000 UTC" if text.endswith("Z") else text


def datacenters(item: Item) -> str:
    """The datacenters in which an identity or a templated policy is valid, joined by commas."""
    return ", ".join(item.get("Datacenters") or ()) or "all"


def _meta_lines(item: Item, width: int, with_hash: bool = True) -> Iterator[str]:
    if with_hash:
        yield f"{'Hash:':<{width}}{b64decode(item.get('Hash') or '').hex()}"
    yield f"{'Create Index:':<{width}}{item['CreateIndex']}"
    yield f"{'Modify Index:':<{width}}{item['ModifyIndex']}"


def _link_lines(item: Item) -> Iterator[str]:
    """The output lines for the policies, roles and identities of a token or role."""
    for name in ("Policies", "Roles"):
        if item.get(name):
            yield f"{name}:"
            yield from (f"   {link['ID']} - {link['Name']}" for link in item[name])
    if item.get("ServiceIdentities"):
        yield "Service Identities:"
        for identity in item["ServiceIdentities"]:
            yield f"   {identity['ServiceName']} (Datacenters: {datacenters(identity)})"
    if item.get("NodeIdentities"):
        yield "Node Identities:"
        yield from (
            f"   {identity['NodeName']} (Datacenter: {identity['Datacenter']})" for identity in item["NodeIdentities"]
        )
    if item.get("TemplatedPolicies"):
        yield "Templated Policies:"
        for policy in item["TemplatedPolicies"]:
            yield f"   {policy['TemplateName']}"
            variable = (policy.get("TemplateVariables") or {}).get("name")
            if variable:
                yield f"      Name: {variable}"
            yield f"      Datacenters: {datacenters(policy)}"


def token_head(item: Item, meta: bool, last_use: str = "") -> Iterator[str]:
    """The output lines for a token, without its policies, roles and identities."""
    yield f"AccessorID:       {item['AccessorID']}"
    yield f"SecretID:         {item['SecretID']}"
    if item.get("Name"):
        yield f"Name:             {item['Name']}"
    yield f"Description:      {item['Description']}"
    yield f"Local:            {str(item['Local']).lower()}"
    if item.get("AuthMethod"):
        yield f"Auth Method:      {item['AuthMethod']} (Namespace: )"
    yield f"Create Time:      {go_time(item['CreateTime'])}"
    if item.get("ExpirationTime"):
        yield f"Expiration Time:  {go_time(item['ExpirationTime'])}"
    if last_use:
        yield f"Last Used:        {last_use}"
    if meta:
        yield from _meta_lines(item, 18)


def token_lines(item: Item, meta: bool, last_use: str = "") -> Iterator[str]:
    """The output lines for a token."""
    yield from token_head(item, meta, last_use)
    yield from _link_lines(item)


def role_lines(item: Item, meta: bool) -> Iterator[str]:
    """The output lines for a role."""
    yield f"ID:           {item['ID']}"
    yield f"Name:         {item['Name']}"
    yield f"Description:  {item['Description']}"
    if meta:
        yield from _meta_lines(item, 14)
    yield from _link_lines(item)


def policy_lines(item: Item, meta: bool) -> Iterator[str]:
    """The output lines for a policy, without its rules."""
    yield f"ID:           {item['ID']}"
    yield f"Name:         {item['Name']}"
    yield f"Description:  {item['Description']}"
    yield f"Datacenters:  {', '.join(item.get('Datacenters') or ())}"
    if meta:
        yield from _meta_lines(item, 14)


def binding_rule_lines(item: Item, meta: bool) -> Iterator[str]:
    """The output lines for a binding rule."""
    for name in ("ID", "AuthMethod", "Description", "BindType", "BindName"):
        yield f"{name + ':':<14}{item[name]}"
    variable = (item.get("BindVars") or {}).get("name")
    if variable:
        yield "BindVars:     "
        yield f"     - Name: {variable}"
    yield f"Selector:     {item['Selector']}"
    if meta:
        yield from _meta_lines(item, 14, with_hash=False)


def auth_method_lines(item: Item, meta: bool) -> Iterator[str]:
    """The output lines for an auth method in a list."""
    yield f"Type:         {item['Type']}"
    if item.get("DisplayName"):
        yield f"DisplayName:  {item['DisplayName']}"
    yield f"Description:  {item.get('Description', '')}"
    if meta:
        yield from _meta_lines(item, 14, with_hash=False)


# ---- what ends without a newline ----


def show_policy(call: Call, item: Item) -> None:
    """
    Show a policy with its rules.

    @raise Failed: as L{show}.
    """
    if call.wants_json():
        call.print(_as_json({**item, "Datacenters": item.get("Datacenters")}))
    else:
        call.print("\n".join([*policy_lines(item, _wants_meta(call)), "Rules:", item["Rules"]]))


def show_auth_method(call: Call, item: Item) -> None:
    """
    Show an auth method with its configuration.

    @raise Failed: as L{show}.
    """
    if call.wants_json():
        call.print(_as_json(item))
        return
    lines = [f"Name:          {item['Name']}", f"Type:          {item['Type']}"]
    if item.get("DisplayName"):
        lines.append(f"DisplayName:   {item['DisplayName']}")
    lines.append(f"Description:   {item.get('Description', '')}")
    lines += [f"{name + ':':<15}{item[name]}" for name in ("MaxTokenTTL", "TokenLocality") if item.get(name)]
    if item.get("TokenNameFormat"):
        lines.append(f"TokenNameFormat: {item['TokenNameFormat']}")
    if _wants_meta(call):
        lines += _meta_lines(item, 15, with_hash=False)
    config = json.dumps(item.get("Config"), indent=2, sort_keys=True, ensure_ascii=False)
    call.print("\n".join([*lines, "Config:", config]))
