"""
Auth methods in a set, each with its binding rules.

Such an object takes several writes. Until the last one, the checksum in the method's mark leaves out the rules, which
also have marks of their own. So the next run can tell a run that was cut off from a rule that somebody has deleted.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import zip_longest
from typing import Any

from msgspec.structs import replace

from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.fields import content_of, in_order, with_hidden_values
from txconsul.cli.commands.apply.kinds.acl_objects import ACLSetKind, write_if_unchanged
from txconsul.cli.commands.apply.kinds.text_files import decode_fields, json_file, parsed, take_field
from txconsul.cli.commands.apply.marks import SetMark, make_mark, read_mark, split_mark, with_mark
from txconsul.cli.commands.apply.objects import ObjectID, SetChange, SetFile, SetObject, SetScope, Unreadable
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient
from txconsul.cli.objects.differences import as_json
from txconsul.language.hcl.values import Blocks
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule
from txconsul.records.acl.requests import HIDDEN
from txconsul.records.codec.apipath import api_path
from txconsul.records.codec.json import from_json
lazy from txconsul.api.methods.acl.auth_method_validation import check_token_settings
lazy from txconsul.cli.commands.apply.kinds.login_validation import validate_login

_RULES = "BindingRules"
_RULE_TYPE = "binding-rule"
_RULE_PATH = "/v1/acl/binding-rule"
#: The types of which it is known which settings are secret, and those settings, or a URL with a password.
_KNOWN_TYPES = ("aws-iam", "jwt", "kubernetes", "oidc")
_SECRET = re.compile(r'(?i)"(OIDCClientSecret|PemKey|ServiceAccountJWT)": "[^"]|://[^/"]*@')


class AuthMethodKind(ACLSetKind):
    """The content of an auth method is its fields, and its sorted binding rules."""

    TYPE = "auth-method"
    FOLDER = "auth-methods"
    PLURAL = "auth methods"

    def from_file(self, file: SetFile) -> SetObject:
        with parsed(file) as (name, fields):
            config = _without_blocks(take_field(fields, "Config") or {})  # decoding would unwrap lists of one value
            listed = take_field(fields, _RULES) or []
            if not (isinstance(config, dict) and isinstance(listed, list) and all(type(one) is dict for one in listed)):
                raise Failed(f"Config must be an object, and {_RULES} a list of objects")
            method = decode_fields(ACLAuthMethod, fields)
            rules = [decode_fields(ACLBindingRule, one, f"{_RULES}[{at}].") for at, one in enumerate(listed)]
        self.require_name(name, method.name)
        method = replace(method, name=name, config=config)
        validate_login(method, rules, file.warn)
        return SetObject(self, self.TYPE, name, _content(method, rules), file.path)

    def to_file(self, stored: SetObject, key_prefix: str) -> tuple[str, bytes]:
        if stored.content["Type"] not in _KNOWN_TYPES:
            raise Failed("the Config of its type may have a secret")
        if _SECRET.search(as_json(stored.content.get("Config"))):
            raise Failed("its Config has a secret")
        return json_file(stored.name, stored.content)

    def list_stored(self, cluster: ClusterClient, scope: SetScope) -> Iterator[SetObject]:
        if cluster.has_acls and not cluster.has_tokens:
            raise Unreadable("this datacenter has none, because it does not replicate tokens")
        for stub in self.stubs(cluster):
            if stored := self._read(cluster.local, stub["Name"]):
                yield self._from_stored(stored, scope)

    def _read(self, datacenter: DatacenterClient, name: str) -> dict[str, Any] | None:
        """Return the API's fields of a method, with those of its rules; None if it does not exist."""
        method: dict[str, Any] | None = datacenter.read(api_path(f"/v1/acl/{self.TYPE}", name))
        return method and method | {_RULES: in_order(datacenter.read(f"{_RULE_PATH}s", authmethod=name) or ())}

    def _from_stored(self, stored: dict[str, Any], scope: SetScope) -> SetObject:
        name, config = stored["Name"], stored.get("Config")
        wanted = (scope.wanted or {}).get((self.TYPE, name.lower()))
        filled = with_hidden_values(config, wanted and wanted.content.get("Config"))
        method = from_json(ACLAuthMethod, stored | {"Config": filled})
        content = _content(method, [from_json(ACLBindingRule, rule) for rule in stored[_RULES]])
        mark = self.mark_of(stored, content)
        if HIDDEN in as_json(config):  # the checksum cannot be verified
            mark = SetMark(mark.owner)
        elif mark.is_edited and not self.mark_of(stored, _unfinished(content)).is_edited:
            mark = SetMark(mark.owner, is_unfinished=True)
        intact = [SetMark(owner) for owner in scope.owners]
        if any(_mark_of_rule(rule, name) not in intact for rule in stored[_RULES]):
            mark = mark._replace(is_edited=True)
        return SetObject(self, self.TYPE, name, content, "", stored, mark, has_hidden_values=filled != config)

    def state_number(self, one: SetObject) -> int:
        if one.mark.owner and not one.mark.is_edited and HIDDEN in as_json(one.stored.get("Config")):
            # The content has the file's secrets in place of the stored ones, so only the mark has the right checksum.
            return int(split_mark(one.stored["Description"])[1].rpartition(":")[2], 16)
        return super().state_number(one)

    def uses(self, one: SetObject) -> Iterable[ObjectID]:
        return [(rule.get("BindType", ""), rule.get("BindName", "").lower()) for rule in one.content.get(_RULES, ())]

    def check(self, cluster: ClusterClient, change: SetChange) -> None:
        super().check(cluster, change)
        if not change.is_deletion:
            check_token_settings(from_json(ACLAuthMethod, change.target.content), is_secondary=cluster.is_secondary)
        if change.old is not None and change.old.content["Type"] != change.target.content["Type"]:
            raise Failed("the Type of an auth method cannot change. Give the new one another name")

    def is_as_read(self, datacenter: DatacenterClient, change: SetChange) -> bool:
        return self._read(datacenter, change.target.name) == (change.old and change.old.stored)

    def put(self, datacenter: DatacenterClient, owner: str, new: SetObject, old: SetObject | None) -> None:
        name = (old or new).name
        missing, replaced, surplus = _compare_rules(owner, name, new, old)
        method = old.stored if old else None
        rules = {rule["ID"]: rule for rule in old.stored[_RULES]} if old else {}

        def put_method(content: dict[str, Any]) -> None:
            nonlocal method
            fields = self.marked(owner, name, content)
            fields.pop(_RULES, None)
            method = write_if_unchanged(datacenter, "PUT", self.path(None), method, fields)

        if old is not None and surplus:  # they go first, so that they never apply to the logins of a new Config
            put_method(_unfinished(old.content))
            for id in surplus:
                write_if_unchanged(datacenter, "DELETE", api_path(_RULE_PATH, id), rules[id])
        if missing:
            put_method(_unfinished(new.content))
            for rule, id in zip_longest(missing, replaced):
                description = with_mark(rule.get("Description", ""), make_mark(owner, _RULE_TYPE, name, rule))
                path = api_path(_RULE_PATH, id) if id else _RULE_PATH
                fields = rule | {"AuthMethod": name, "Description": description}
                write_if_unchanged(datacenter, "PUT", path, rules.get(id), fields)
        put_method(new.content)


def _compare_rules(
    owner: str, name: str, new: SetObject, old: SetObject | None
) -> tuple[list[dict[str, Any]], list[str], list[str]]:
    """Return the rules to write, the IDs of those that the first of them replace, and the IDs of those to delete."""
    missing = list(new.content.get(_RULES, ()))
    unmarked, others = [], []
    for stored in old.stored[_RULES] if old else ():
        rule = _rule_content(from_json(ACLBindingRule, stored))
        if rule not in missing:
            others.append(stored["ID"])
            continue
        missing.remove(rule)
        if _mark_of_rule(stored, name) != SetMark(owner):
            unmarked.append((rule, stored["ID"]))
    replaced = others[: len(missing)]
    rules = [*missing[: len(replaced)], *(rule for rule, _ in unmarked), *missing[len(replaced) :]]
    return rules, [*replaced, *(id for _, id in unmarked)], others[len(missing) :]


def _content(method: ACLAuthMethod, rules: list[ACLBindingRule]) -> dict[str, Any]:
    content = content_of(replace(method, description=split_mark(method.description)[0]), "Name")
    return content | ({_RULES: in_order(map(_rule_content, rules))} if rules else {})


def _unfinished(content: dict[str, Any]) -> dict[str, Any]:
    """Return the content whose checksum a method has while its rules are written."""
    return content | {_RULES: None}


def _rule_content(rule: ACLBindingRule) -> dict[str, Any]:
    return content_of(replace(rule, description=split_mark(rule.description)[0]), "AuthMethod")


def _mark_of_rule(stored: dict[str, Any], method: str) -> SetMark:
    rule = from_json(ACLBindingRule, stored)
    return read_mark(split_mark(rule.description)[1], _RULE_TYPE, method, _rule_content(rule))


def _without_blocks(value: Any) -> Any:
    """Return a value of HCL as JSON would have it: blocks are objects, not lists of them."""
    if isinstance(value, Blocks):
        return {name: inner for block in value for name, inner in _without_blocks(block).items()}
    if isinstance(value, dict):
        return {name: _without_blocks(inner) for name, inner in value.items()}
    return [*map(_without_blocks, value)] if isinstance(value, list) else value
