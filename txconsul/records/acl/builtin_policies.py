"""
The built-in policies and the templates for policies.

Servers compare the rules of the built-in policies byte for byte, and derive the names of templated policies from their
rules. So these strings are exactly Consul's, including spaces.

Source: the responses of Consul 1.21 at C{/v1/acl/policies} and C{/v1/acl/templated-policies}.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from txconsul.records.acl.objects import ACLPolicy

#: The accessor id of the anonymous token, which is used for requests without a token.
ANONYMOUS = "00000000-0000-0000-0000-000000000002"
#: The secret of the anonymous token, for requests without one.
ANONYMOUS_SECRET = "anonymous"
MANAGEMENT = "00000000-0000-0000-0000-000000000001"
READ_ONLY = "00000000-0000-0000-0000-000000000002"


def _format_rules(*rules: tuple[str, str], prefix: str = "\n", indent: str = "\t") -> str:
    """
    Format rules as text.

    @param rules: for each rule its resource, such as C{acl} or C{key_prefix ""}, and its policy.
    """
    blocks = [
        f'{about} {{\n{indent}policy = "{verb}"\n}}' if '"' in about else f'{about} = "{verb}"' for about, verb in rules
    ]
    return prefix + "\n".join(blocks)


_EVERYTHING = (
    *("acl", 'agent_prefix ""', 'event_prefix ""', 'key_prefix ""', "keyring", 'node_prefix ""'),
    *("operator", "mesh", "peering", 'query_prefix ""', 'service_prefix ""', 'session_prefix ""'),
)


def _rules_for_all_resources(verb: str) -> str:
    """Rules for all resources."""
    services = f'service_prefix "" {{\n\tpolicy = "{verb}"\n'
    text = _format_rules(*[(about, verb) for about in _EVERYTHING])
    return text.replace(services, f'{services}\tintentions = "{verb}"\n')


#: By id. Their names and descriptions may be changed, their rules may not.
BUILTIN_POLICIES = {
    MANAGEMENT: ACLPolicy(
        id=MANAGEMENT,
        name="global-management",
        description="A built-in policy that grants read and write access to all Consul features",
        rules=_rules_for_all_resources("write"),
    ),
    READ_ONLY: ACLPolicy(
        id=READ_ONLY,
        name="builtin/global-read-only",
        description="A built-in policy that grants read-only access to all Consul features",
        rules=_rules_for_all_resources("read"),
    ),
}


class Template(NamedTuple):
    """
    A template for rules.

    @ivar id: a reserved UUID.
    @ivar rules: their text; C{{{.Name}}} is the only variable.
    @ivar description: for users.
    @ivar named: whether it needs the variable.
    """

    id: str
    rules: str
    description: str
    named: bool = False


#: The JSON Schema for the variables of templates that need them.
_SCHEMA = {
    "type": "object",
    "properties": {"name": {"type": "string", "$ref": "#/definitions/min-length-one"}},
    "required": ["name"],
    "definitions": {"min-length-one": {"type": "string", "minLength": 1}},
}


def schema(template: Template) -> str:
    """The JSON Schema for a template's variables; empty if it needs none."""
    return msgspec.json.encode(_SCHEMA).decode() if template.named else ""


def _id(last: int) -> str:
    return f"00000000-0000-0000-0000-{last:012}"


_NODES, _SERVICES = ('node_prefix ""', "read"), ('service_prefix ""', "read")
_NAMED = 'service "{{.Name}}"', "write"
_SIDECAR = 'service "{{.Name}}-sidecar-proxy"', "write"
_NOMAD = ('agent_prefix ""', "read"), _NODES, ('service_prefix ""', "write")

SERVICE_TEMPLATE = "builtin/service"
NODE_TEMPLATE = "builtin/node"
#: By name.
TEMPLATES = {
    SERVICE_TEMPLATE: Template(
        _id(3),
        _format_rules(_NAMED, _SIDECAR, _SERVICES, _NODES),
        "A service registers itself and its sidecar proxy, and finds others",
        named=True,
    ),
    NODE_TEMPLATE: Template(
        _id(4),
        _format_rules(('node "{{.Name}}"', "write"), _SERVICES),
        "An agent registers its node, and finds services",
        named=True,
    ),
    "builtin/dns": Template(
        _id(5), _format_rules(_NODES, _SERVICES, ('query_prefix ""', "read")), "DNS answers for all nodes and services"
    ),
    "builtin/nomad-server": Template(
        _id(6), _format_rules(("acl", "write"), *_NOMAD, indent="  "), "What servers of Nomad need"
    ),
    "builtin/api-gateway": Template(
        _id(8),
        _format_rules(("mesh", "read"), _NODES, _SERVICES, _NAMED, prefix=""),
        "An API gateway registers itself, and finds services",
        named=True,
    ),
    "builtin/nomad-client": Template(
        _id(9), _format_rules(*_NOMAD, ('key_prefix ""', "read"), prefix="", indent="  "), "What clients of Nomad need"
    ),
}
