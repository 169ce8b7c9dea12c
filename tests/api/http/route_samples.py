"""A sample request for every method of every route, and the data that they refer to."""

import base64
import json
from collections.abc import Iterator
from enum import Enum
from typing import Any, NamedTuple

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec


class Scope(Enum):
    """Where a request must have the same response."""

    FEDERATION = "at all agents; those of other datacenters get ?dc"
    DATACENTER = "at the agents of one datacenter, since the route has no ?dc"
    AGENT = "the response is about the agent itself, so only its status is compared"


Request = tuple[str, str, Any]


class Sample(NamedTuple):
    """
    @ivar target: after C{/v1/}, unless it begins with a slash.
    @ivar status: for a token with L{RULES}; None to send it only with a token without permissions.
    @ivar before: sent to the leader with a management token before each request. C{$ID} in the sample is the ID in its
        response, and C{$N} is a new number for each request.
    """

    method: str
    target: str
    body: Any = b""
    status: int | None = 200
    scope: Scope = Scope.FEDERATION
    before: Request | None = None


#: They hide the service db, the node hidden and the keys below private/.
RULES = """
key_prefix "shop/" { policy = "write" }
service_prefix "web" { policy = "write" intentions = "write" }
service_prefix "edge" { policy = "write" }
node_prefix "" { policy = "write" }
node "hidden" { policy = "deny" }
session_prefix "" { policy = "write" }
query_prefix "web" { policy = "write" }
event_prefix "deploy" { policy = "write" }
agent_prefix "" { policy = "write" }
operator = "write"
keyring = "write"
acl = "write"
"""
_UNKNOWN = "00000000-1111-4111-8111-000000000000"
_KEY = base64.b64encode(bytes(range(32))).decode()
_PROXY = {"Kind": "connect-proxy", "Port": 21000, "Proxy": {"DestinationServiceName": "web"}}
_LISTENERS = [{"Port": 80, "Protocol": "tcp", "Services": [{"Name": "web"}]}]


def path(target: str) -> str:
    """The whole target of a sample."""
    return target if target.startswith("/") else f"/v1/{target}"


def signing_variables() -> dict[str, str]:
    """Values for C{$PUBLIC_KEY} of the auth method, and for a C{$JWT} that it accepts."""
    key = ec.derive_private_key(1234567, ec.SECP256R1())
    pem = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return {
        "$PUBLIC_KEY": json.dumps(pem.decode())[1:-1],
        "$JWT": jwt.encode({"sub": "a", "nbf": 1, "exp": 2_000_000_000}, key, "ES256"),
    }


def _registration(node: str, service: str, status: str = "passing", **fields: Any) -> Request:
    return (
        "PUT",
        "catalog/register",
        {
            "Node": node,
            "Address": "192.0.2.1",
            "NodeMeta": {"rack": node},
            "Service": {"Service": service, "Port": 80, "Tags": [node], "Meta": {"a": "b"}, **fields},
            "Check": {"CheckID": service, "Name": service, "Status": status, "ServiceID": service},
        },
    )


def _config(kind: str, name: str, **fields: Any) -> Request:
    return "PUT", "config", {"Kind": kind, "Name": name, **fields}


def _exact(source: str) -> str:
    return f"connect/intentions/exact?source={source}&destination=web"


#: Sent to the leader once.
DATA: list[Request] = [
    _registration("one", "web"),
    _registration("one", "db"),
    _registration("two", "web", "critical"),
    _registration("three", "web", "warning"),
    _registration("hidden", "web"),
    _registration("dc2-server1", "db"),  # the default node of sessions that are created there
    _registration("dc2-client1", "db"),
    _registration("one", "web-proxy", **_PROXY),
    _registration("two", "edge", Kind="ingress-gateway"),
    _config("ingress-gateway", "edge", Listeners=_LISTENERS),
    _config("service-defaults", "web"),
    _config("service-defaults", "db"),
    _config("exported-services", "default", Services=[{"Name": "web", "Consumers": [{"Peer": "east"}]}]),
    ("PUT", _exact("db"), {"Action": "allow"}),
    ("PUT", "kv/shop/a?flags=3", "1"),
    ("PUT", "kv/shop/b/c", "2"),
    ("PUT", "kv/private/a", "3"),
    ("PUT", "coordinate/update", {"Node": "one", "Coord": {"Vec": [0.1] * 8, "Error": 1.5, "Height": 0.001}}),
    ("POST", "query", {"Name": "web", "Service": {"Service": "web", "Tags": ["one"]}}),
    ("POST", "peering/token", {"PeerName": "east"}),
    ("PUT", "acl/role", {"Name": "role"}),
]
#: Sent to every agent once.
AGENT_DATA: list[Request] = [
    (
        "PUT",
        "agent/service/register",
        {"Name": "web-local", "Check": {"CheckID": "ttl", "TTL": "24h", "Status": "passing"}},
    )
]

_SESSION = "PUT", "session/create", {"Node": "one", "Checks": [], "NodeChecks": [], "TTL": "1h", "Name": "s"}
_QUERY = "POST", "query", {"Name": "web-$N", "Service": {"Service": "web"}}
_INTENTION = "POST", "connect/intentions", {"SourceName": "s", "DestinationName": "web-$N", "Action": "deny"}
_TOKEN = "PUT", "acl/token", {"Description": "d", "Roles": [{"Name": "role"}], "ExpirationTTL": "1h"}
_POLICY = "PUT", "acl/policy", {"Name": "p-$N", "Rules": 'operator = "read"', "Datacenters": ["dc1"]}
_ROLE = "PUT", "acl/role", {"Name": "r-$N", "ServiceIdentities": [{"ServiceName": "web"}]}
_RULE = "PUT", "acl/binding-rule", {"AuthMethod": "method", "BindType": "service", "BindName": "web"}
_METHOD = {"Type": "jwt", "Config": {"JWTValidationPubKeys": ["$PUBLIC_KEY"], "JWTSupportedAlgs": ["ES256"]}}
DATA += [("PUT", "acl/auth-method", {"Name": "method", **_METHOD}), _RULE]


def _reads(*targets: str, scope: Scope = Scope.FEDERATION, status: int = 200) -> list[Sample]:
    return [Sample("GET", target, status=status, scope=scope) for target in targets]


def _local(method: str, target: str, body: Any = b"", status: int | None = 200) -> Sample:
    return Sample(method, target, body, status, Scope.AGENT)


def _lifecycle(create: Request, path: str, update: Any = None) -> list[Sample]:
    """Create, read, change and delete an object with an ID."""
    return [
        Sample(*create),
        Sample("GET", f"{path}/$ID", before=create),
        Sample("PUT", f"{path}/$ID", update or create[2], before=create),
        Sample("DELETE", f"{path}/$ID", before=create),
    ]


def invalid_variants(sample: Sample) -> Iterator[Request]:
    """The same request with mistakes. Most are only found by the server that handles it."""
    method, target, body = sample[:3]
    if "$ID" in target:
        yield from ((method, target.replace("$ID", id), body) for id in (_UNKNOWN, "x"))
    if method == "GET":
        separator = "&" if "?" in target else "?"
        yield from ((method, f"{target}{separator}filter={text}", body) for text in ("((", "Nothing==1"))
    if isinstance(body, dict):
        for name in body:
            yield method, target, {key: value for key, value in body.items() if key != name}
            if isinstance(body[name], str):
                yield method, target, {**body, name: "*not valid* $N"}


SAMPLES = [
    # keys, sessions, transactions
    *_reads("kv/shop/a", "kv/shop/a?raw", "kv/?recurse", "kv/shop/?keys&separator=/", "kv/shop/a?consistent"),
    *_reads("kv/shop/none", status=404),
    *_reads("txconsul/kv?prefix=&limit=1", "txconsul/kv?prefix=shop/&values&reverse&after=shop/b"),
    *_reads("txconsul/kv/replication", "txconsul/kv/events?prefix=shop/&from=1&wait=1s"),
    *_reads("txconsul/members", "txconsul/members?wan"),
    *_reads("txconsul/kv/folder?prefix=shop/&limit=2", "txconsul/kv/search?prefix=shop/&value=1&name=a"),
    *_reads("txconsul/kv/history?key=shop/a&before=1", "txconsul/kv/deletions?prefix=shop/&before=1"),
    *_reads("txconsul/kv?limit=100000", "txconsul/kv/folder?limit=0", "txconsul/kv/history", status=400),
    *_reads("txconsul/history?limit=1"),
    *_reads("txconsul/history?kind=nothing", status=400),
    *_reads("txconsul/health/changes?service=web"),
    *_reads("txconsul/health/not-run?service=web"),
    *_reads("txconsul/health/failing", "txconsul/health/failing?service=web&limit=5"),
    *_reads("txconsul/kv/events?prefix=shop/&from=99999999&wait=1s", status=410),
    Sample("PUT", "txconsul/kv/shop/t?ttl=0s", "x", 400),
    Sample("PUT", "txconsul/kv/shop/t?ttl=-1s", "x", 400),
    Sample("PUT", "kv/shop/large", "x" * 500_000),
    *_reads("kv/shop/large"),
    Sample("PUT", "kv/shop/%FF%20", "x"),
    *_reads("kv/shop/%FF?keys"),
    Sample("PUT", "kv/shop/w?flags=5", "x"),
    Sample("PUT", "kv/shop/a?cas=1", "x"),
    Sample("PUT", "kv/shop/lock$N?acquire=$ID", before=_SESSION),
    Sample("DELETE", "kv/shop/w?recurse"),
    Sample("PUT", "txconsul/kv/shop/t?ttl=1h", "x"),
    Sample("PUT", "txconsul/kv/events?ttl=1h", "x", 403),
    Sample("PUT", "txconsul/kv/replication?ttl=1h", "x", 403),
    *(Sample("PUT", f"txconsul/kv/{name}?ttl=1h", "x", 403) for name in ("deletions", "folder", "history", "search")),
    Sample("PUT", "txconsul/kv/shop/t$N?cas=0&ttl_of=shop/a", "x"),
    Sample(*_SESSION),
    Sample("PUT", "session/destroy/$ID", before=_SESSION),
    Sample("PUT", "session/renew/$ID", before=_SESSION),
    Sample("GET", "session/info/$ID", before=_SESSION),
    *_reads("session/node/one", "session/list"),
    Sample("PUT", "txn", [{"KV": {"Verb": "get-tree", "Key": "shop/"}}]),
    Sample("PUT", "txn", [{"KV": {"Verb": "set", "Key": "shop/x", "Value": "eA==", "Flags": 2}}]),
    Sample("PUT", "txn", [{"KV": {"Verb": "check-index", "Key": "shop/a", "Index": 1}}], 409),
    Sample("PUT", "txn", [{"Service": {"Verb": "get", "Node": "one", "Service": {"ID": "web", "Service": "web"}}}]),
    # catalog and health
    Sample(*_registration("four", "web-other")),
    Sample("PUT", "catalog/deregister", {"Node": "four"}, before=_registration("four", "web-other")),
    Sample("PUT", "internal/service-virtual-ip", {"Service": "web", "ManualVIPs": ["192.0.2.9"]}),
    *_reads("catalog/datacenters", "coordinate/datacenters", scope=Scope.DATACENTER),
    *_reads(
        *("catalog/nodes", "catalog/nodes?node-meta=rack:two", "catalog/nodes?filter=Node==one"),
        *("catalog/nodes?near=one", "catalog/services", "catalog/services?node-meta=rack:two"),
        *("catalog/services?filter=NodeMeta.rack==two", "catalog/services?cached", "catalog/services?peer=east"),
        *("catalog/node/one", "catalog/node/one?filter=Port==80", "catalog/node/none", "catalog/node-services/one"),
        *("catalog/node-services/one?merge-central-config", "catalog/service/web", "catalog/service/web?tag=one"),
        *("catalog/service/web?cached", "catalog/connect/web?merge-central-config", "catalog/gateway-services/edge"),
        *("health/node/one", "health/checks/web", "health/checks/web?node-meta=rack:two", "health/state/critical"),
        *("health/service/web", "health/service/web?passing", "health/service/web?tag=two&node-meta=rack:two"),
        *("health/service/web?filter=Node.Node==two", "health/service/web?cached", "health/service/web?peer=east"),
        *("health/service/web?index=1", "health/connect/web", "health/ingress/web"),
        *("coordinate/nodes", "coordinate/node/one"),
    ),
    *_reads("coordinate/node/none", "internal/ui/node/none", "internal/federation-state/none", status=404),
    Sample("PUT", "coordinate/update", {"Node": "two", "Coord": {"Vec": [0.2] * 8, "Error": 1.5, "Height": 0.001}}),
    *_reads(
        *("internal/ui/nodes", "internal/ui/nodes?filter=Node==one", "internal/ui/node/one", "internal/ui/services"),
        *("internal/ui/services?filter=Service.Service==web", "internal/ui/catalog-overview"),
        *("internal/ui/gateway-services-nodes/edge", "internal/ui/gateway-intentions/edge"),
        *("internal/ui/service-topology/web?kind=", "internal/ui/exported-services?peer=east"),
    ),
    # prepared queries and events
    Sample(
        "GET",
        "query/$ID/execute",
        before=(
            "POST",
            "query",
            {"Name": "web-$N", "Token": "$LIMITED", "Service": {"Service": "web", "OnlyPassing": True}},
        ),
    ),
    *_reads("query", "query/web/execute", "query/web/execute?limit=1&near=one", "query/web/explain"),
    *_lifecycle(_QUERY, "query"),
    Sample("PATCH", "query/web", status=405),
    Sample("PUT", "event/fire/deploy?node=one&service=web&tag=a", "payload"),
    # the mesh
    Sample(*_config("service-router", "web", Routes=[{}]), status=500),
    Sample("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"LeafCertTTL": []}}, 500),
    *_reads("config/service-defaults", "config/service-defaults/web", "discovery-chain/web?compile-dc=dc1"),
    Sample(*_config("service-defaults", "web-new", Protocol="http")),
    Sample("PUT", "config?cas=1", _config("service-defaults", "web", Protocol="tcp")[2]),
    Sample("DELETE", "config/service-defaults/web-old", before=_config("service-defaults", "web-old")),
    Sample("DELETE", "config/service-defaults/web?cas=1"),
    Sample("POST", "txconsul/config/validate", _config("service-defaults", "web-new", Protocol="grpc")[2]),
    Sample("POST", "txconsul/config/validate", _config("service-router", "web", Routes=[{}])[2], 500),
    Sample("POST", "discovery-chain/web", {"OverrideProtocol": "http", "OverrideConnectTimeout": "3s"}),
    *_reads("connect/ca/roots", "connect/ca/roots?pem=true", "connect/ca/configuration"),
    Sample("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}),
    Sample("PUT", "connect/ca/distrust", {"RootID": "replaced"}, 400),
    _local("GET", "connect/ca/rotation"),  # each response has further answers of agents
    Sample("PUT", "connect/ca/rotation", status=None),
    *_reads("connect/intentions", "connect/intentions/match?by=destination&name=web", _exact("db")),
    *_reads("connect/intentions/check?source=db&destination=web"),
    Sample("PUT", _exact("new"), {"Action": "deny", "Description": "d"}),
    Sample("DELETE", _exact("old"), before=("PUT", _exact("old"), {"Action": "deny"})),
    Sample(
        "PUT",
        "connect/intentions/exact?source=far&destination=web-shared",
        {"Action": "deny"},
        400,
        before=_config(
            "service-intentions", "web-shared", Sources=[{"Name": "far", "Peer": "east", "Action": "allow"}]
        ),
    ),
    *_lifecycle(_INTENTION, "connect/intentions"),
    *_reads("internal/federation-states", "internal/federation-states/mesh-gateways", "internal/federation-state/dc1"),
    *_reads("exported-services", "imported-services", "peerings", "peering/east"),
    *_reads("agent/connect/ca/roots", scope=Scope.DATACENTER),
    Sample("POST", "peering/token", {"PeerName": "west$N", "Meta": {"a": "b"}}),
    Sample(
        "POST",
        "peering/establish",
        {"PeerName": "self", "PeeringToken": "$ID"},
        500,
        before=("POST", "peering/token", {"PeerName": "west"}),
    ),
    Sample("DELETE", "peering/old$N", before=("POST", "peering/token", {"PeerName": "old$N"})),
    Sample(
        "POST",
        "agent/connect/authorize",
        {"Target": "web", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/db"},
        scope=Scope.DATACENTER,
    ),
    Sample("POST", "txconsul/mesh/subscribe", {"Subscriptions": [{"Kind": "leaf", "Name": "web"}]}, None, Scope.AGENT),
    Sample("GET", "txconsul/mesh/calls?destination=web"),
    Sample("POST", "txconsul/mesh/calls?destination=web", {"DefaultPolicy": "deny"}),
    Sample("POST", "txconsul/mesh/report-calls", {"Service": "web", "ID": "web"}, scope=Scope.AGENT),
    # ACLs
    Sample("PUT", "acl/bootstrap", status=403, scope=Scope.DATACENTER),
    *_lifecycle(_TOKEN, "acl/token", {"Description": "new"}),
    Sample("PUT", "acl/token/$ID/clone", {"Description": "copy"}, before=_TOKEN),
    Sample("GET", "acl/token/$ID?expanded=true", before=_TOKEN),
    *_lifecycle(_POLICY, "acl/policy"),
    *_lifecycle(_ROLE, "acl/role"),
    *_lifecycle(_RULE, "acl/binding-rule"),
    Sample("PUT", "acl/auth-method", {"Name": "m-$N", **_METHOD}),
    Sample("PUT", "acl/auth-method/method", {"Description": "new", **_METHOD}),
    Sample("DELETE", "acl/auth-method/m-$N", before=("PUT", "acl/auth-method", {"Name": "m-$N", **_METHOD})),
    *_reads(
        *("acl/tokens", "acl/tokens?servicename=none", "acl/token/self", "acl/policies", "acl/roles"),
        *("acl/policy/name/global-management", "acl/role/name/role", "acl/binding-rules?authmethod=method"),
        *("acl/auth-methods", "acl/auth-method/method", "acl/replication", "acl/templated-policies"),
        "acl/templated-policy/name/builtin/dns",
    ),
    *_reads("acl/policy/name/none", "acl/role/name/none", "acl/auth-method/none", status=404),
    Sample("POST", "acl/templated-policy/preview/builtin/service", {"Name": "web"}),
    Sample("GET", "internal/rpc/methods", scope=Scope.DATACENTER),
    Sample("POST", "txconsul/acl/token-use", {"AccessorIDs": []}, scope=Scope.AGENT),
    Sample("POST", "internal/acl/authorize", [{"Resource": "key", "Segment": "shop/a", "Access": "write"}]),
    Sample("POST", "txconsul/acl/authorize-any", [{"Resource": "key", "Access": "write", "Segment": "shop/"}]),
    Sample("POST", "txconsul/acl/explain", {"Token": {"Policies": [{"ID": "00000000-0000-0000-0000-000000000001"}]}}),
    Sample("POST", "acl/login", {"AuthMethod": "method", "BearerToken": "$JWT", "Meta": {"a": "b"}}),
    Sample("POST", "acl/logout", status=403),
    Sample("POST", "acl/oidc/auth-url", {"AuthMethod": "method", "RedirectURI": "a:", "Meta": {"a": "b"}}, 500),
    Sample("POST", "acl/oidc/callback", {"AuthMethod": "method", "State": "s", "Code": "c", "ClientNonce": "n"}, 500),
    *_reads("internal/ui/oidc-auth-methods"),
    # operators
    *_reads("status/leader", "status/peers", "operator/raft/configuration", "operator/autopilot/configuration"),
    *_reads("operator/autopilot/health", "operator/autopilot/state", "operator/usage?global", "snapshot"),
    *_reads("operator/usage"),
    *_reads("operator/features", "operator/feature/consul-ai"),
    Sample("PUT", "operator/feature/consul-ai?cas=1", {"Enabled": True}),
    Sample("PUT", "operator/autopilot/configuration?cas=1", {"MaxTrailingLogs": 250}),
    Sample("DELETE", f"operator/raft/peer?id={_UNKNOWN}", status=500),
    Sample("POST", f"operator/raft/transfer-leader?id={_UNKNOWN}", status=500),
    Sample("DELETE", "operator/raft/peer?address=10.0.0.9:8300", status=500),
    Sample("PUT", "invitation", {"Role": "server"}, 400),
    Sample("DELETE", "operator/datacenter/none", status=400),
    Sample("GET", "invitations", status=400),
    Sample("GET", "operator/agents", status=400),
    Sample("DELETE", "operator/agent/none", status=400),
    Sample("GET", "operator/authority", status=400),
    Sample("PUT", "operator/authority/rotate", status=400),
    Sample("GET", "operator/secrets", status=400),
    Sample("PUT", "operator/secrets", {}, 400),
    Sample("DELETE", "invitation/none", status=400),
    Sample("PUT", "txconsul/datacenter/confirm-primary?dry-run&source=none", status=500),
    Sample("PUT", "snapshot", "not an archive", 500),
    *[Sample(method, "operator/keyring", {"Key": _KEY}, scope=Scope.DATACENTER) for method in ("POST", "PUT")],
    Sample("DELETE", "operator/keyring", {"Key": base64.b64encode(bytes(32)).decode()}, scope=Scope.DATACENTER),
    *_reads("operator/keyring?local-only=true"),
    *_reads("operator/keyring", scope=Scope.DATACENTER),
    *[Sample(method, "operator/keyring/rotation", status=400) for method in ("GET", "PUT")],
    # the agent itself
    *_reads(
        *("/", "/debug/pprof/", "agent/members", "agent/self", "agent/version", "agent/host", "agent/metrics"),
        *("agent/services", "agent/checks", "agent/service/web-local", "agent/health/service/id/web-local"),
        *("agent/health/service/name/web-local", "agent/connect/ca/leaf/web", "event/list"),
        *("txconsul/diagnosis", "txconsul/datacenters", "txconsul/timeline", "txconsul/requests?seconds=1"),
        scope=Scope.AGENT,
    ),
    _local("GET", "internal/ui/metrics-proxy/a", status=404),
    _local("PUT", "txconsul/verify-state"),  # each response has another index
    Sample("GET", "txconsul/promotion", status=500, scope=Scope.DATACENTER),  # this is the primary datacenter
    *[_local("GET", target, status=None) for target in ("agent/monitor", "agent/metrics/stream")],
    *[_local("PUT", target, status=None) for target in ("agent/leave", "agent/reload", "agent/join/10.0.0.1")],
    _local("PUT", "agent/force-leave/none", status=500),
    _local("PUT", "agent/token/dns", {"Token": ""}),
    _local("PUT", "agent/maintenance?enable=false"),
    _local("PUT", "agent/service/maintenance/web-local?enable=false"),
    _local("PUT", "agent/service/register", {"Name": "web-brief"}),
    _local("PUT", "agent/service/deregister/web-brief"),
    _local("PUT", "agent/check/register", {"Name": "brief", "TTL": "1h"}),
    *[_local("PUT", f"agent/check/{verb}/brief") for verb in ("warn", "fail", "pass")],
    _local("PUT", "agent/check/update/brief", {"Status": "passing"}),
    _local("PUT", "agent/check/deregister/brief"),
]
