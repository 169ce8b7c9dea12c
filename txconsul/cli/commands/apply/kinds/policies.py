"""Policies in a set. A file has only the rules, so a policy keeps its description and its datacenters."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.name_validation import check_policy_name
from txconsul.acl.rule_parser import parse_simple_rules
from txconsul.acl.rule_warnings import ineffective_parts
from txconsul.acl.rules import read_rules
from txconsul.basics.credentials import without_passwords
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.kinds.acl_objects import ACLSetKind, write_if_unchanged
from txconsul.cli.commands.apply.kinds.text_files import name_and_text
from txconsul.cli.commands.apply.marks import make_mark, split_mark, with_mark
from txconsul.cli.commands.apply.objects import OF_THE_CLUSTER, SetFile, SetObject, SetScope
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient
from txconsul.cli.objects.differences import line_differences
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES
from txconsul.records.acl.objects import ACLPolicy
from txconsul.records.codec.apipath import api_path
from txconsul.state.acl.hashes import policy_hash

#: The names of the cluster's own policies, and the starts of their IDs: the built-in ones, and those of -secure.
_OWN_NAMES = {"txconsul-dns", "txconsul-replication", *(policy.name for policy in BUILTIN_POLICIES.values())}
_OWN_IDS = (*BUILTIN_POLICIES, "74786373-0000-4000-8000-")


class PolicyKind(ACLSetKind):
    """The content of a policy is the text of its rules."""

    TYPE = "policy"
    FOLDER = PLURAL = "policies"
    IS_SHARED = True
    SHOWS_NEW_CONTENT = True

    def from_file(self, file: SetFile) -> SetObject:
        name, rules = name_and_text(file)
        if name.lower() in _OWN_NAMES:
            raise Failed(OF_THE_CLUSTER)
        check_policy_name(name)
        if not rules.strip():
            file.warn("the file is empty, so the policy has no rules")
        if parse_simple_rules(rules) is None:
            _check_rules(rules, file.warn)
        return SetObject(self, self.TYPE, name, rules, file.path)

    def to_file(self, stored: SetObject, key_prefix: str) -> tuple[str, bytes]:
        if stored.stored.get("Datacenters"):
            raise Failed("it is limited to some datacenters, which a file cannot say")
        return f"{stored.name}.{'json' if stored.content.lstrip().startswith('{') else 'hcl'}", stored.content.encode()

    def list_stored(self, cluster: ClusterClient, scope: SetScope) -> Iterator[SetObject]:
        for stub in self.stubs(cluster):
            name, rules = stub["Name"], ""
            wanted = (scope.wanted or {}).get((self.TYPE, name.lower()))
            if wanted is not None and _has_rules(stub, wanted.content):
                rules = wanted.content
            elif wanted is not None or scope.wanted is None or self.mark_of(stub, "").owner in scope.owners:
                if (whole := cluster.primary.read(api_path("/v1/acl/policy", stub["ID"]))) is None:
                    continue
                stub, rules = whole, whole["Rules"].replace("\r\n", "\n")
            reserved = OF_THE_CLUSTER if stub["ID"].startswith(_OWN_IDS) else ""
            yield SetObject(self, self.TYPE, name, rules, "", stub, self.mark_of(stub, rules), reserved)

    def put(self, datacenter: DatacenterClient, owner: str, new: SetObject, old: SetObject | None) -> None:
        kept = old.stored if old else {}
        mark = make_mark(owner, self.TYPE, new.name, new.content)
        fields = {
            "Name": kept.get("Name", new.name),  # servers refuse another letter case
            "Description": with_mark(split_mark(kept.get("Description", ""))[0], mark),
            "Datacenters": kept.get("Datacenters"),
            "Rules": new.content,
        }
        write_if_unchanged(datacenter, "PUT", self.path(old), old.stored if old else None, fields)

    def differences(self, old: SetObject | None, new: SetObject) -> Iterable[str]:
        return map(
            without_passwords, line_differences(old.content.splitlines() if old else [], new.content.splitlines())
        )


def _check_rules(rules: str, warn: Callable[[str], object]) -> None:
    """Warn of the parts that are known only elsewhere. @raise TxconsulError: the rules do not do what they say."""
    policy, parts = read_rules(rules), ineffective_parts(rules)
    # Where requests are allowed by default, each unknown rule that says "read" would count as a restriction.
    restrictions = ignored_restrictions(rules, policy, default=not parts)
    if mistakes := [part.message for part in parts if part.is_mistake] or [*restrictions]:
        raise Failed("; ".join(mistakes))
    for part in parts:
        warn(part.message)


def _has_rules(stub: dict[str, Any], rules: str) -> bool:
    """Return whether a listed policy has these rules. The list lacks them, and its hash saves a request for each."""
    datacenters = tuple(stub.get("Datacenters") or ())
    policy = ACLPolicy(name=stub["Name"], description=stub["Description"], datacenters=datacenters, rules=rules)
    return b64encode(policy_hash(policy)).decode() == stub.get("Hash")
