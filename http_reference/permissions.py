"""The sets of permissions that a route's example is tried with, and what one example cannot show."""

from itertools import combinations

from txconsul.acl.resource_types import NAMED

Permissions = tuple[str, ...]

#: A kind stands before those that include it: C{operator} includes C{mesh}, and C{service:read} reads intentions.
_KINDS = (
    "service",
    "node",
    "key",
    "session",
    "agent",
    "event",
    "query",
    "mesh",
    "peering",
    "operator",
    "keyring",
    "acl",
)
_READS = [f"{kind}:read" for kind in _KINDS]
_WRITES = [f"{kind}:write" for kind in (*_KINDS, "intentions")]
#: In the order in which they are tried: few and weak permissions first.
CANDIDATES: list[Permissions] = [
    (),
    *((one,) for one in _READS),
    ("service:read", "node:read"),
    *((one,) for one in _WRITES),
    *combinations(_READS, 2),
    *((write, read) for write in _WRITES for read in _READS),
    *combinations(_WRITES, 2),
]

_CHECK_WRITES = ("register", "deregister/{id}", "pass/{id}", "warn/{id}", "fail/{id}", "update/{id}")
_ENTRY_REQUESTS = (
    "PUT config",
    "GET config/{kind}",
    "GET config/{kind}/{name}",
    "DELETE config/{kind}/{name}",
    "POST txconsul/config/validate",
)
#: For the routes whose permission depends on the request, or whose example has no result to hide.
PERMISSION_NOTES = {
    "PUT txn": "each operation needs that of its own route",
    "GET txconsul/kv/replication": "`key:read` for each replicated prefix",
    "GET txconsul/history": "each change needs that for reading its object, and its contents that for writing it",
    "PUT catalog/register": "`node:write` only if the node or its own checks change",
    "PUT catalog/deregister": "for a service or its check, `service:write` is enough",
    "GET agent/checks": "`node:read` for a check of the node",
    **{f"PUT agent/check/{end}": "`service:write` instead for a check of a service" for end in _CHECK_WRITES},
    **dict.fromkeys(_ENTRY_REQUESTS, "[other kinds differ](../internals/acl.md#writes)"),
    "GET /debug/pprof/{profile}": "`operator:write` for `garbage`",
    "GET query/{id}/execute": "a token that is stored in the query replaces the caller's",
    "GET internal/federation-states/mesh-gateways": "`service:read` and `node:read` for each gateway",
    "GET internal/ui/metrics-proxy/{path}": "once it is set up, `service:read` and `node:read` for all names",
}


def rules_for(permissions: Permissions) -> str:
    """Return the rules that grant some permissions for all names."""
    rules = []
    for kind, level in dict(one.split(":") for one in reversed(permissions)).items():
        if kind == "intentions":
            rules.append('service_prefix "" { policy = "read" intentions = "write" }')
        else:
            rules.append(f'{kind}_prefix "" {{ policy = "{level}" }}' if kind in NAMED else f'{kind} = "{level}"')
    return "\n".join(rules)
