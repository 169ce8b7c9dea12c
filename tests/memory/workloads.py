"""Workloads for the HTTP API. Each creates objects with new names, uses them, and deletes them."""

import base64
from hashlib import sha256

from tests.agent.grpc_services.messages import AUTH_METHOD, BINDING_RULE, bearer_token
from tests.memory.churn import Churn
from tests.providers import mock_openid

UNKNOWN = "00000000-1111-4111-8111-000000000000"
#: A node of the catalog, with a service and a check.
NODE = {
    "Node": "node-$",
    "Address": "192.0.2.1",
    "NodeMeta": {"rack-$": "$"},
    "Service": {"Service": "web-$", "Port": 80, "Tags": ["tag-$"], "Meta": {"$": "$"}},
    "Check": {"CheckID": "check-$", "Name": "$", "Status": "passing", "ServiceID": "web-$"},
}


def keys(churn: Churn) -> None:
    """Write keys, also with a time to live and in transactions."""
    churn.wait("kv/$/a", "kv/$/?recurse", "kv/$/?keys&stale", "txconsul/kv?prefix=$/")
    churn.follow("txconsul/kv/events?prefix=$/&wait=10m")
    churn.ok("PUT", "kv/$/a?flags=1", "$")
    churn.ok("PUT", "kv/$/a?cas=1", "$")
    churn.ok("PUT", "txconsul/kv/$/b/long?ttl=1h", "$")
    churn.ok("PUT", "txconsul/kv/brief-$?ttl=10s", "$")
    for name in ("events", "deletions", "folder", "history", "search", "replication"):
        churn.ok("PUT", f"txconsul/kv/{name}?ttl=10s", "$")
    churn.ok("PUT", "txn", [{"KV": {"Verb": "set", "Key": "$/c", "Value": "eA=="}}])
    churn.fails("PUT", "txn", [{"KV": {"Verb": "set", "Key": "$/d"}}, {"KV": {"Verb": "get", "Key": "$/none"}}])
    churn.read("kv/$/a", "kv/$/?recurse&consistent", "txconsul/kv/folder?prefix=$/", "txconsul/kv/history?key=$/a")
    churn.read("txconsul/kv/search?prefix=$/&value=$")
    churn.ok("DELETE", "kv/$/a")
    churn.ok("DELETE", "kv/$/?recurse")
    churn.read("txconsul/kv/deletions?prefix=$/")
    churn.read("txconsul/history?kind=key&prefix=$/&content=true", "txconsul/history?content=true&limit=5")


def sessions(churn: Churn) -> None:
    """Hold locks with sessions that are destroyed, that expire, and that lose their node."""
    churn.ok("PUT", "catalog/register", NODE)
    session = {"Node": "node-$", "NodeChecks": ["check-$"], "Name": "$", "Behavior": "delete"}
    ids = [churn.ok("PUT", "session/create", {**session, "TTL": ttl})["ID"] for ttl in ("1h", "1m")]
    ids.append(churn.ok("PUT", "session/create", {"TTL": "10s", "Behavior": "delete"})["ID"])
    churn.wait(f"session/info/{ids[0]}", "session/node/node-$")
    for id in ids:
        churn.ok("PUT", f"kv/lock-{id}?acquire={id}")
    churn.ok("PUT", f"session/renew/{ids[0]}")
    churn.ok("PUT", f"session/destroy/{ids[0]}")
    churn.fails("PUT", f"session/renew/{ids[0]}")
    churn.ok("PUT", "catalog/deregister", {"Node": "node-$"})


def catalog(churn: Churn) -> None:
    """Register a node with a service, a proxy and a coordinate, and read them in each way."""
    proxy = {"DestinationServiceName": "web-$", "Upstreams": [{"DestinationName": "db-$", "LocalBindPort": 9}]}
    churn.wait("health/service/web-$", "health/service/web-$?cached&passing", "health/connect/web-$?near=_agent")
    churn.wait("catalog/service/web-$?cached", "catalog/node/node-$", "health/checks/web-$?filter=Name==$")
    churn.ok("PUT", "catalog/register", NODE)
    service = {"Kind": "connect-proxy", "Service": "web-$-proxy", "Port": 1, "Proxy": proxy}
    churn.ok("PUT", "catalog/register", {**NODE, "Service": service, "Check": None})
    churn.ok("PUT", "catalog/register", {**NODE, "Check": {**NODE["Check"], "Status": "critical"}})
    churn.ok("PUT", "coordinate/update", {"Node": "node-$", "Coord": {"Vec": [0.1] * 8, "Error": 1.5, "Height": 0.1}})
    churn.ok("PUT", "internal/service-virtual-ip", {"Service": "web-$", "ManualVIPs": ["192.0.2.9"]})
    churn.read("health/service/web-$?tag=tag-$&near=node-$", "catalog/nodes?node-meta=rack-$:$")
    churn.read("catalog/node-services/node-$?merge-central-config", "internal/ui/service-topology/web-$?kind=")
    churn.read("txconsul/health/changes?service=web-$", "txconsul/health/failing?service=web-$")
    churn.ok("PUT", "catalog/deregister", {"Node": "node-$", "ServiceID": "web-$"})
    churn.ok("PUT", "catalog/deregister", {"Node": "node-$"})


def local_services(churn: Churn) -> None:
    """Register a service with a sidecar at the agent, and a check of each kind that runs no program."""
    silent, own = "192.0.2.1:80", churn.agent.address
    checks = [
        {"TTL": "1h", "DeregisterCriticalServiceAfter": "1h"},
        {"AliasService": "web-$"},
        {"AliasNode": "node-$", "AliasService": "web-$"},
        {"HTTP": f"http://{own}:8500/v1/status/leader?$", "Interval": "1s"},
        *({kind: f"{own}:{port}", "Interval": "1s"} for kind in ("TCP", "UDP") for port in (1, 8600)),
        *({kind: f"{own}:{port}", "Interval": "1s"} for kind in ("GRPC", "H2PING") for port in (1, 8502)),
        *({kind: silent, "Interval": "1s", "Timeout": "100ms"} for kind in ("TCP", "GRPC")),
        *({"HTTP": url, "Interval": "1s"} for url in (f"http://{silent}/$", f"https://{own}:8500/$", "http://$.test")),
    ]
    service = {"Name": "web-$", "Port": 80, "Checks": checks, "Connect": {"SidecarService": {}}}
    churn.ok("PUT", "agent/service/register", service)
    churn.ok("PUT", "agent/check/register", {"Name": "check-$", "TTL": "1h"})
    for verb in ("pass", "warn", "fail"):
        churn.ok("PUT", f"agent/check/{verb}/check-$?note=$")
    churn.ok("PUT", "agent/check/update/check-$", {"Status": "passing", "Output": "$"})
    churn.ok("PUT", "agent/service/maintenance/web-$?enable=true&reason=$")
    churn.ok("PUT", "agent/maintenance?enable=true&reason=$")
    same = f"agent/service/web-$?hash={churn.ok('GET', 'agent/service/web-$')['ContentHash']}"
    churn.follow(same, f"{same}&wait=5ms")
    churn.cluster.advance(1.2)
    churn.ok("PUT", "agent/maintenance?enable=false")
    churn.ok("PUT", "agent/check/deregister/check-$")
    churn.ok("PUT", "agent/service/deregister/web-$")


def queries(churn: Churn) -> None:
    """Execute a prepared query and a template."""
    template = {"Type": "name_prefix_match", "Regexp": "^t-$-(.+)"}
    failover = {"Datacenters": ["dc-$"]}
    plain = churn.ok("POST", "query", {"Name": "q-$", "Service": {"Service": "consul"}})["ID"]
    other = churn.ok("POST", "query", {"Name": "t-$", "Template": template, "Service": {"Service": "${match(1)}"}})[
        "ID"
    ]
    churn.read("query/q-$/execute?cached", "query/t-$-web/execute", "query/t-$-db/explain")
    churn.ok("PUT", f"query/{plain}", {"Name": "r-$", "Service": {"Service": "web-$", "Failover": failover}})
    churn.read("query/r-$/execute")
    churn.fails("POST", "query", {"Name": "u-$", "Template": template, "Service": {"Service": "${$("}})
    for id in (plain, other):
        churn.ok("DELETE", f"query/{id}")


def events(churn: Churn) -> None:
    """Fire a user event."""
    churn.wait("event/list?name=$")
    churn.ok("PUT", "event/fire/$?service=web-$", "$")


def tokens(churn: Churn) -> None:
    """Use a token with a policy and a role, a copy of it, and one that expires."""
    policy = {"Name": "$", "Rules": 'key_prefix "$" { policy = "write" } service "$" { policy = "write" }'}
    role = {"Name": "$", "Policies": [{"Name": "$"}], "NodeIdentities": [{"NodeName": "$", "Datacenter": "dc1"}]}
    body = {"Roles": [{"Name": "$"}], "ServiceIdentities": [{"ServiceName": "web-$"}]}
    policy_id, role_id = churn.ok("PUT", "acl/policy", policy)["ID"], churn.ok("PUT", "acl/role", role)["ID"]
    token, brief = (churn.ok("PUT", "acl/token", {**body, "ExpirationTTL": ttl}) for ttl in ("10h", "1m"))
    accessor, secret = token["AccessorID"], token["SecretID"]
    copy = churn.ok("PUT", f"acl/token/{accessor}/clone", {})
    churn.wait("kv/$", "health/service/$", "catalog/services?cached", token=secret)
    churn.read("acl/token/self", "health/service/$?cached", token=brief["SecretID"])
    churn.ok("PUT", "agent/token/dns", {"Token": secret})
    churn.ok("POST", "internal/acl/authorize", [{"Resource": "key", "Segment": "$", "Access": "read"}], token=secret)
    churn.ok("POST", "txconsul/acl/authorize-any", [{"Resource": "key", "Segment": "$", "Access": "read"}])
    churn.ok("POST", "txconsul/acl/explain", {"Token": {"Roles": [{"ID": role_id}]}})
    churn.ok("POST", "txconsul/acl/token-use", {"AccessorIDs": [accessor]})
    churn.ok("POST", "acl/templated-policy/preview/builtin/service", {"Name": "$"})
    churn.ok("PUT", f"acl/policy/{policy_id}", {**policy, "Rules": 'key "$" { policy = "read" }'})
    churn.ok("PUT", f"acl/role/{role_id}", {**role, "Description": "$"})
    churn.ok("PUT", f"acl/token/{accessor}", {**body, "Description": "$"})
    churn.fails("PUT", "kv/$", token=secret)
    churn.fails("PUT", "acl/policy", {"Name": "bad-$", "Rules": "$ {"})
    churn.ok("PUT", "agent/token/dns", {"Token": churn.root})
    for target in (f"token/{accessor}", f"token/{copy['AccessorID']}", f"role/{role_id}", f"policy/{policy_id}"):
        churn.ok("DELETE", f"acl/{target}")
    churn.fails("GET", "kv/$?consistent", token=secret)


def logins(churn: Churn) -> None:
    """Log in with an auth method whose claim has a new name."""
    config = {**AUTH_METHOD["Config"], "ListClaimMappings": {"$": "$"}}
    method, rule = {**AUTH_METHOD, "Name": "$", "Config": config}, {**BINDING_RULE, "AuthMethod": "$"}
    churn.ok("PUT", "acl/auth-method", method)
    id = churn.ok("PUT", "acl/binding-rule", rule)["ID"]
    login = {"AuthMethod": "$", "BearerToken": bearer_token(churn.name)}
    churn.ok("POST", "acl/logout", token=churn.ok("POST", "acl/login", login, token="")["SecretID"])
    churn.ok("PUT", "acl/auth-method/$", {**method, "Description": "$"})
    churn.ok("PUT", f"acl/binding-rule/{id}", {**rule, "Selector": "value.name == $"})
    churn.ok("POST", "acl/login", login, token="")
    churn.fails("POST", "acl/login", {**login, "BearerToken": "$"}, token="")
    churn.ok("DELETE", f"acl/binding-rule/{id}")
    churn.ok("DELETE", "acl/auth-method/$")


def browser_logins(churn: Churn) -> None:
    """Log in with OIDC, and leave another login unfinished."""
    provider = mock_openid.MockOpenID(churn.cluster)
    churn.later(churn.cluster.wire.hosts["provider"].kill)
    churn.ok("PUT", "acl/auth-method", {"Name": "sso-$", "Type": "oidc", "Config": mock_openid.CONFIG})
    churn.ok("PUT", "acl/binding-rule", {**mock_openid.RULE, "AuthMethod": "sso-$"})
    both = {"AuthMethod": "sso-$", "ClientNonce": "$"}
    for _ in range(2):
        url = churn.ok("POST", "acl/oidc/auth-url", {**both, "RedirectURI": mock_openid.REDIRECT}, token="")["AuthURL"]
    callback = {**both, **provider.authorize(url)}
    churn.ok("POST", "acl/oidc/callback", callback, token="")
    churn.fails("POST", "acl/oidc/callback", callback, token="")
    churn.ok("DELETE", "acl/auth-method/sso-$")


def operators(churn: Churn) -> None:
    """Change the settings that operators have, add a gossip key, save a snapshot, and read the streams."""
    churn.follow("agent/monitor?loglevel=debug", "agent/metrics/stream", "txconsul/requests?seconds=60", "snapshot")
    key = {"Key": base64.b64encode(sha256(churn.name.encode()).digest()).decode()}
    first = {"Key": churn.agent.configuration["encrypt"]}
    for method, body in (("POST", key), ("PUT", first), ("DELETE", key)):
        churn.ok(method, "operator/keyring", body)
    churn.ok("PUT", "operator/autopilot/configuration", {"MaxTrailingLogs": 250 + churn.rounds})
    churn.ok("PUT", "operator/feature/consul-ai", {"Enabled": churn.rounds % 2 == 0})
    churn.ok("PUT", "agent/reload")
    churn.fails("PUT", "agent/join/$.test")
    churn.fails("PUT", "snapshot", "$")
    churn.read("snapshot", "txconsul/diagnosis")


WORKLOADS = [keys, sessions, catalog, local_services, queries, events, tokens, logins, operators]
