"""The table of the manual's procedures that a cluster in memory can run."""

from base64 import b64encode
from functools import cache, partial

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.agent.cluster.secured import ROOT, acl, ask
from tests.procedures.orders import Procedure, Step
from txconsul.testing import MemoryCluster

SECRET = "22222222-2222-4222-8222-222222222222"
FAST_ELECTIONS = {"performance": {"raft_multiplier": 1}}
NO_POLICY = 'No such ACL policy with name "{}"'
NAME_IN_USE = "already exists"
SECRET_IN_USE = "SecretID is already in use"
OLD_KEY, NEW_KEY = (b64encode(letter * 32).decode() for letter in (b"o", b"n"))
SIGNER = ec.generate_private_key(ec.SECP256R1())
#: An expiry time of JWTs, in the year 2100.
NEVER = 4102444800


def send(name, path, body=b"", *, method="PUT", at="server1", secret=ROOT, **refusals):
    """Return a step that is one request."""
    headers = {"X-Consul-Token": secret}
    return Step(name, lambda cluster: cluster[at].request(method, f"/v1/{path}", body, headers), **refusals)


def write_entry(kind, name, too_early="", **fields):
    """Return a step that writes a config entry."""
    return send(f"{kind} {name}", "config", {"Kind": kind, "Name": name, **fields}, too_early=too_early)


def create_token(policy, rules):
    """Return the steps that create a policy, and the token L{SECRET} with it."""
    token = {"SecretID": SECRET, "Policies": [{"Name": policy}]}
    return [
        send("policy", "acl/policy", {"Name": policy, "Rules": rules}, repeated=NAME_IN_USE),
        send("token", "acl/token", token, too_early=NO_POLICY.format(policy), repeated=SECRET_IN_USE),
    ]


def read(cluster, path, at="server1", secret=ROOT):
    """Return the JSON at a path; None if the request fails."""
    response = ask(cluster[at], "GET", path, secret=secret)
    return response.json() if response.status == 200 else None


def with_key(cluster):
    """Start a cluster, and store a key that no procedure may lose or reveal."""
    cluster.start()
    cluster.until(lambda: ask(cluster["server1"], "PUT", "kv/private", b"1").status == 200)
    return cluster


def with_acls(clients=0, **keys):
    """Return a running cluster with one server, ACLs and the key of L{with_key}."""
    return with_key(MemoryCluster(1, clients, configuration={"acl": acl(), **FAST_ELECTIONS, **keys}))


def keeps_key(cluster):
    """Return whether the key of L{with_key} is stored, and neither the anonymous token nor L{SECRET} can read it."""
    return [bool(read(cluster, "kv/private", secret=secret)) for secret in (ROOT, "", SECRET)] == [True, False, False]


# ---- acl.md: switch ACLs on ----


def before_bootstrap():
    keys = {"acl": acl(tokens={}), **FAST_ELECTIONS}
    cluster = MemoryCluster(1, 1, configuration=keys).start()
    cluster.advance(5)
    return cluster


def client_tags(cluster):
    """Return the tagged addresses of the client's node, which only an agent with a token can register."""
    node = (read(cluster, "catalog/node/client1") or {}).get("Node") or {}
    return "lan" in (node.get("TaggedAddresses") or {})


_POLICY, _TOKEN = create_token("agent", 'node "client1" { policy = "write" }')
_NO_BOOTSTRAP = "ACL system must be bootstrapped"
ACLS = Procedure(
    before_bootstrap,
    [
        send("bootstrap", "acl/bootstrap", {"BootstrapSecret": ROOT}, secret="", repeated="no longer allowed"),
        _POLICY._replace(too_early=_NO_BOOTSTRAP),
        _TOKEN,
        send("agent token", "agent/token/agent", {"Token": SECRET}, at="client1"),
    ],
    client_tags,
    True,
    lambda cluster: ask(cluster["client1"], "PUT", "kv/a", secret="").status == 403,
)


# ---- datacenters.md: add a secondary ----

INTENTION = "connect/intentions/exact?source=shop&destination=db"


def separate_datacenters():
    keys = {"primary_datacenter": "dc1", "acl": acl(enable_token_replication=True), "retry_join_wan": []}
    cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration=keys | FAST_ELECTIONS)
    cluster["dc2-server1"].configuration["acl"] = keys["acl"] | {"tokens": {"agent": ROOT, "agent_recovery": "local"}}
    return with_key(cluster)


def is_ready_without_intention(cluster):
    """Return whether C{check-promotion} calls the secondary ready although it lacks the primary's intention."""
    is_ready = (read(cluster, "txconsul/promotion", "dc2-server1") or {}).get("Ready")
    return is_ready and read(cluster, INTENTION) and not read(cluster, INTENTION, "dc2-server1")


SECONDARY = Procedure(
    separate_datacenters,
    [
        send("intention", INTENTION, {"Action": "deny"}),
        *create_token(
            "replication", 'acl = "write" operator = "write" service_prefix "" { policy = "read" intentions = "read" }'
        ),
        send("join", "agent/join/server1?wan=1", at="dc2-server1", secret="local"),
        send("replication token", "agent/token/replication", {"Token": SECRET}, at="dc2-server1", secret="local"),
    ],
    lambda cluster: [
        (read(cluster, INTENTION, "dc2-server1") or {}).get("Action"),
        (read(cluster, "txconsul/promotion", "dc2-server1") or {}).get("Ready"),
    ],
    ["deny", True],
    lambda cluster: keeps_key(cluster) and not is_ready_without_intention(cluster),
)


# ---- backups.md: restore onto new servers ----


@cache
def snapshot():
    """Return the snapshot of a lost cluster."""
    cluster = with_acls()
    archive = ask(cluster["server1"], "GET", "snapshot").body
    cluster.stop()
    return archive


def first_new_server():
    cluster = MemoryCluster(3, seed=2, configuration={"acl": acl(), **FAST_ELECTIONS})
    cluster["server1"].start()
    cluster.advance(1)
    return cluster


def start_server(name, cluster):
    if cluster[name].is_up:
        cluster.result(cluster[name].stop())
    cluster[name].start()


def restore(cluster):
    return cluster["server1"].request("PUT", "/v1/snapshot", snapshot(), {"X-Consul-Token": ROOT})


RESTORE = Procedure(
    first_new_server,
    [
        *[Step(f"start of {name}", partial(start_server, name)) for name in ("server2", "server3")],
        Step("restore", restore, too_early="No cluster leader"),
    ],
    lambda cluster: [bool(read(cluster, "kv/private?stale", server.name)) for server in cluster.servers],
    [True] * 3,
    lambda cluster: not read(cluster, "kv/private?stale", secret=""),
)


# ---- an API gateway with a route ----


def route_conditions(cluster):
    route = read(cluster, "config/http-route/shop") or {}
    return sorted(
        (one["Type"], one["Status"], one["Reason"]) for one in route.get("Status", {}).get("Conditions") or ()
    )


API_GATEWAY = Procedure(
    with_acls,
    [
        write_entry("api-gateway", "edge", Listeners=[{"Name": "web", "Port": 80, "Protocol": "http"}]),
        write_entry("service-defaults", "cart", Protocol="http"),
        write_entry("service-defaults", "shop", Protocol="http"),
        write_entry(
            "http-route",
            "shop",
            Parents=[{"Name": "edge"}],
            Rules=[
                {"Matches": [{"Path": {"Match": "prefix", "Value": "/cart"}}], "Services": [{"Name": "cart"}]},
                {"Services": [{"Name": "shop"}]},
            ],
        ),
    ],
    route_conditions,
    [("Accepted", "True", "Accepted"), ("Bound", "True", "Bound")],
    keeps_key,
)


# ---- intentions that ask for a JWT ----

_PERMISSION = {"Action": "allow", "HTTP": {"PathPrefix": "/"}, "JWT": {"Providers": [{"Name": "okta"}]}}
JWT_INTENTION = Procedure(
    with_acls,
    [
        write_entry("jwt-provider", "okta", JSONWebKeySet={"Local": {"JWKS": b64encode(b'{"keys":[]}').decode()}}),
        write_entry("service-defaults", "db", Protocol="http"),
        write_entry(
            "service-intentions",
            "db",
            too_early='"db" has protocol "tcp"',
            Sources=[{"Name": "shop", "Permissions": [_PERMISSION]}],
        ),
    ],
    lambda cluster: (read(cluster, INTENTION) or {}).get("Permissions"),
    [_PERMISSION],
    lambda cluster: read(cluster, "connect/intentions/check?source=shop&destination=db") == {"Allowed": False},
)


# ---- acl.md: log in with a JWT ----


def login_roles(cluster, team="shop"):
    """Log in as a member of a team, and return the names of the token's roles; None if that is refused."""
    body = {"AuthMethod": "ci", "BearerToken": jwt.encode({"team": team, "iat": 1, "exp": NEVER}, SIGNER, "ES256")}
    response = ask(cluster["server1"], "POST", "acl/login", body, secret="")
    return sorted({role["Name"] for role in response.json()["Roles"]}) if response.status == 200 else None


_JWT_CONFIG = {
    "JWTValidationPubKeys": [
        SIGNER.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    ],
    "JWTSupportedAlgs": ["ES256"],
}
_METHOD = {"Name": "ci", "Type": "jwt", "Config": _JWT_CONFIG}
LOGIN = Procedure(
    with_acls,
    [
        send("role", "acl/role", {"Name": "deploy"}, repeated=NAME_IN_USE),
        send("method", "acl/auth-method", _METHOD),
        send(
            "claim mapping",
            "acl/auth-method/ci",
            _METHOD | {"Config": _JWT_CONFIG | {"ClaimMappings": {"team": "team"}}},
        ),
        send(
            "rule",
            "acl/binding-rule",
            {"AuthMethod": "ci", "BindType": "role", "BindName": "deploy", "Selector": "value.team != guests"},
        ),
    ],
    login_roles,
    ["deploy"],
    lambda cluster: keeps_key(cluster) and login_roles(cluster, "guests") is None,
)


# ---- tls.md: change the gossip key ----

GOSSIP_KEY = Procedure(
    partial(with_acls, 2, encrypt=OLD_KEY),
    [
        send("install", "operator/keyring", {"Key": NEW_KEY}, method="POST"),
        send("use", "operator/keyring", {"Key": NEW_KEY}, too_early="not in the keyring"),
        send("remove", "operator/keyring", {"Key": OLD_KEY}, method="DELETE", too_early="primary key"),
    ],
    lambda cluster: [(ring["Keys"], ring["PrimaryKeys"]) for ring in read(cluster, "operator/keyring") or ()],
    [({NEW_KEY: 3}, {NEW_KEY: 3})],
    lambda cluster: {member["Status"] for member in read(cluster, "agent/members")} == {1},
)
