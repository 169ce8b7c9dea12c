"""
A client agent calls the methods that Consul's agent calls. Similar methods of Consul's servers differ in their
permissions, which no test with our own servers shows.

Source: the HTTP handlers, DNS server, cache types and local state of Consul 1.21.4.
"""

import json
from base64 import b64encode
from collections import defaultdict
from typing import Any

from tests import slow
from tests.agent.cluster.envoys import Stream
from tests.agent.grpc_services.calling import ROOT, GRPCTestCase
from tests.agent.grpc_services.messages import AUTH_METHOD, QUERY, UDP, bearer_token
from tests.api.dns.asking import question
from tests.api.http.asking import settings
from tests.api.http.route_samples import AGENT_DATA, DATA, SAMPLES, Request, Sample
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.api.rpc.methods import CALLED

#: Consul's methods, by the route after C{/v1/} or another part of the agent. Other routes call none.
CONSUL = """
acl/auth-method ACL.AuthMethodSet
acl/auth-method/ ACL.AuthMethodRead ACL.AuthMethodSet ACL.AuthMethodDelete
acl/auth-methods ACL.AuthMethodList
acl/binding-rule ACL.BindingRuleSet
acl/binding-rule/ ACL.BindingRuleRead ACL.BindingRuleSet ACL.BindingRuleDelete
acl/binding-rules ACL.BindingRuleList
acl/bootstrap ACL.BootstrapTokens
acl/login ACL.Login
acl/logout ACL.Logout
acl/policies ACL.PolicyList
acl/policy ACL.PolicySet
acl/policy/ ACL.PolicyRead ACL.PolicySet ACL.PolicyDelete
acl/policy/name/ ACL.PolicyRead
acl/replication ACL.ReplicationStatus
acl/role ACL.RoleSet
acl/role/ ACL.RoleRead ACL.RoleSet ACL.RoleDelete
acl/role/name/ ACL.RoleRead
acl/roles ACL.RoleList
acl/token ACL.TokenSet
acl/token/ ACL.TokenRead ACL.TokenSet ACL.TokenDelete ACL.TokenClone
acl/token/self ACL.TokenRead
acl/tokens ACL.TokenList
agent/connect/authorize Intention.Match
agent/connect/ca/leaf/ ConnectCA.Sign
agent/connect/ca/roots ConnectCA.Roots
catalog/connect/ Catalog.ServiceNodes
catalog/datacenters Catalog.ListDatacenters
catalog/deregister Catalog.Deregister
catalog/gateway-services/ Catalog.GatewayServices
catalog/node-services/ Catalog.NodeServiceList
catalog/node/ Catalog.NodeServices
catalog/nodes Catalog.ListNodes
catalog/register Catalog.Register
catalog/service/ Catalog.ServiceNodes
catalog/services Catalog.ListServices
config ConfigEntry.Apply
config/ ConfigEntry.Get ConfigEntry.List ConfigEntry.Delete
connect/ca/configuration ConnectCA.ConfigurationGet ConnectCA.ConfigurationSet
connect/ca/roots ConnectCA.Roots
connect/intentions Intention.List Intention.Apply
connect/intentions/ Intention.Get Intention.Apply
connect/intentions/check Intention.Check
connect/intentions/exact Intention.Get Intention.Apply
connect/intentions/match Intention.Match
coordinate/datacenters Coordinate.ListDatacenters
coordinate/node/ Coordinate.Node
coordinate/nodes Coordinate.ListNodes
coordinate/update Coordinate.Update
discovery-chain/ DiscoveryChain.Get
event/fire/ Internal.EventFire
exported-services GetResolvedExportedServices
health/checks/ Health.ServiceChecks
health/connect/ Health.ServiceNodes
health/ingress/ Health.ServiceNodes
health/node/ Health.NodeChecks
health/service/ Health.ServiceNodes
health/state/ Health.ChecksInState
internal/federation-state/ FederationState.Get
internal/federation-states FederationState.List
internal/federation-states/mesh-gateways FederationState.ListMeshGateways
internal/service-virtual-ip Internal.AssignManualServiceVIPs
internal/ui/catalog-overview Internal.CatalogOverview
internal/ui/exported-services Internal.ExportedServicesForPeer
internal/ui/gateway-intentions/ Internal.GatewayIntentions
internal/ui/gateway-services-nodes/ Internal.GatewayServiceDump
internal/ui/node/ Internal.NodeInfo
internal/ui/nodes Internal.NodeDump
internal/ui/service-topology/ Internal.ServiceTopology
internal/ui/services Internal.ServiceDump
kv/ KVS.Get KVS.List KVS.ListKeys KVS.Apply
operator/autopilot/configuration Operator.AutopilotGetConfiguration Operator.AutopilotSetConfiguration
operator/autopilot/health Operator.ServerHealth
operator/autopilot/state Operator.AutopilotState
operator/keyring Internal.KeyringOperation
operator/raft/configuration Operator.RaftGetConfiguration
operator/raft/peer Operator.RaftRemovePeerByID Operator.RaftRemovePeerByAddress
operator/raft/transfer-leader TransferLeader
operator/feature/ Operator.FeatureGateGet Operator.FeatureGateSet
operator/features Operator.FeatureGateGet
operator/usage Operator.Usage
peering/ PeeringRead PeeringDelete
peering/establish Establish
peering/token GenerateToken
peerings PeeringList
query PreparedQuery.List PreparedQuery.Apply
query/ PreparedQuery.Get PreparedQuery.Apply PreparedQuery.Execute PreparedQuery.Explain
session/create Session.Apply
session/destroy/ Session.Apply
session/info/ Session.Get
session/list Session.List
session/node/ Session.NodeSessions
session/renew/ Session.Renew
status/leader Status.Leader
status/peers Status.Peers
txn Txn.Read Txn.Apply
anti-entropy Catalog.NodeServiceList Health.NodeChecks Catalog.Register Catalog.Deregister
alias-check Health.NodeChecks Catalog.NodeServices
dns:web.service.consul:A Health.ServiceNodes
dns:web.connect.consul:A Health.ServiceNodes
dns:web.ingress.consul:A Health.ServiceNodes
dns:web.virtual.consul:A Catalog.VirtualIPForService
dns:web.query.consul:A PreparedQuery.Execute
dns:one.node.consul:A Catalog.NodeServices
dns:consul:NS Health.ServiceNodes
dns:9.2.0.192.in-addr.arpa:PTR Catalog.ListNodes Catalog.ServiceNodes
proxies ConnectCA.Roots ConnectCA.Sign ConfigEntry.Get ConfigEntry.List ConfigEntry.ResolveServiceConfig
proxies DiscoveryChain.Get Health.ServiceNodes Intention.Match PreparedQuery.Execute Catalog.GatewayServices
proxies Catalog.ServiceList Catalog.ListDatacenters Internal.ServiceDump FederationState.ListMeshGateways
proxies Internal.IntentionUpstreams Internal.IntentionUpstreamsDestination Internal.ServiceGateways
proxies Internal.PeeredUpstreams Internal.ExportedPeeredServices PeeringList TrustBundleRead TrustBundleListByService
"""
_GRPC = "Our servers get it by RPC. Consul's get their gRPC method, see api/rpc/grpc_calls.py"
#: The part, the methods that are not called, those that are called instead, and the reason.
DIFFERENCES = [
    ("exported-services", "GetResolvedExportedServices", "ConfigEntry.ResolvedExportedServices", _GRPC),
    ("imported-services", "", "ConfigEntry.ImportedServices", "Consul 1.21 does not have the route"),
    ("operator/raft/transfer-leader", "TransferLeader", "Operator.TransferLeader", _GRPC),
    ("peering/", "PeeringRead PeeringDelete", "Peering.List Peering.Delete", _GRPC),
    ("peering/establish", "Establish", "Peering.Establish", _GRPC),
    ("peering/token", "GenerateToken", "Peering.GenerateToken", _GRPC),
    ("peerings", "PeeringList", "Peering.List", _GRPC),
    ("operator/keyring/rotation", "", "Operator.GossipKeyRotation Operator.RotateGossipKeys", "only txconsul has it"),
    ("connect/ca/rotation", "", "ConnectCA.RotationProgress", "only txconsul has it"),
    ("connect/ca/distrust", "", "ConnectCA.Distrust", "only txconsul has it"),
    ("acl/oidc/auth-url", "", "ACL.OIDCAuthURL", "Only Consul Enterprise has this route"),
    ("acl/oidc/callback", "", "ACL.OIDCCallback", "Only Consul Enterprise has this route"),
    ("internal/ui/oidc-auth-methods", "", "ACL.OIDCMethodList", "Only Consul Enterprise has this route"),
    ("invitation", "", "Invitation.Create", "Consul has no invitations"),
    ("invitation/", "", "Invitation.Delete", "Consul has no invitations"),
    ("operator/datacenter/", "", "Operator.ForgetDatacenter", "Consul has no invitations"),
    ("operator/agents", "", "Operator.ListAgents", "Consul has no records of agents"),
    ("operator/agent/", "", "Operator.RemoveAgent", "Consul has no records of agents"),
    ("operator/authority", "", "Operator.AuthorityStatus", "Consul has no authority for agents"),
    ("operator/authority/rotate", "", "Operator.RotateAuthority", "Consul has no authority for agents"),
    ("operator/secrets", "", "Operator.SecretReplacement Operator.ReplaceSecrets", "Consul has no records of agents"),
    ("invitations", "", "Invitation.List", "Consul has no invitations"),
    ("snapshot", "", "Snapshot.Save Snapshot.Restore", "These are the names of Consul's protocol for snapshots"),
    ("config/", "", "ConfigEntry.ListAll", "Only its reply can have several kinds. It has the permissions of List"),
    (
        "dns:9.2.0.192.in-addr.arpa:PTR",
        "Catalog.ListNodes Catalog.ServiceNodes",
        "Catalog.ReverseLookup",
        "It does not read the whole catalog. Servers without it get Consul's methods",
    ),
    (
        "proxies",
        "PeeringList TrustBundleRead TrustBundleListByService",
        "Peering.List Peering.TrustBundleRead Peering.TrustBundleListByService",
        _GRPC,
    ),
    (
        "proxies",
        "Catalog.ServiceList",
        "Catalog.ListServices",
        "It also needs node:read, like the query for the instances of each name that follows",
    ),
]


def expected(*parts: str) -> dict[str, set[str]]:
    """The methods of these parts; without any, those of the routes."""
    methods: dict[str, set[str]] = defaultdict(set)
    for part, *names in map(str.split, CONSUL.strip().splitlines()):
        methods[part].update(names)
    for part, theirs, ours, _ in DIFFERENCES:
        assert methods[part] >= {*theirs.split()}
        methods[part] = methods[part] - {*theirs.split()} | {*ours.split()}
    is_route = {part: not part.startswith(("dns:", "proxies", "anti-entropy", "alias-check")) for part in methods}
    return {part: names for part, names in methods.items() if (part.startswith(parts) if parts else is_route[part])}


@slow
class CalledMethodTests(GRPCTestCase):
    """@ivar calls: of the client agent, with their tokens and sources. Blocking queries are left out."""

    def setUp(self) -> None:
        self.calls: list[tuple[str, str, str]] = []
        send = Forwarder.send

        def record(forwarder: Forwarder, where: Any, method: str, request: Any, context: Any) -> Any:
            if not getattr(getattr(request, "options", None), "min_query_index", 0):
                name = CALLED[method].wire_name if method in CALLED else method
                self.calls.append((name, context.token, context.source))
            return send(forwarder, where, method, request, context)

        self.patch(Forwarder, "send", record)
        acl = {"token_ttl": "24h", "policy_ttl": "24h"}
        self.start(
            1,
            1,
            use_streaming_backend=False,
            acl=acl,
            encrypt=b64encode(bytes(range(32))).decode(),
            ports={"grpc": 8502, "dns": 8600},
        )
        self.agent = self.cluster["client1"]
        self.secret = self.http("PUT", "acl/token", {"Policies": [{"Name": "global-management"}]})["SecretID"]
        key = json.dumps(AUTH_METHOD["Config"]["JWTValidationPubKeys"][0])[1:-1]
        self.variables = {"$PUBLIC_KEY": key, "$JWT": bearer_token("a"), "$LIMITED": self.secret}
        for request in (*DATA, *AGENT_DATA):
            self.send(request)
        self.cluster.advance(1)

    def send(self, request: Request) -> Any:
        method, target, body = request
        if isinstance(body, dict | list):
            body = json.dumps(body)
        for name, value in self.variables.items():
            target, body = target.replace(name, value), body and body.replace(name, value)
        return self.agent.ask(method, f"/v1/{target}", body, {"X-Consul-Token": self.secret})

    def called(self) -> set[str]:
        """The methods since the last time, except those of the agent's own work."""
        calls, self.calls = self.calls, []
        return {
            name
            for name, token, source in calls
            if source != "anti-entropy" and (name, token) != ("Coordinate.Update", ROOT)
        }

    def test_routes(self) -> None:
        """
        For each HTTP route, a client agent calls the same server methods as Consul's agent, apart from C{DIFFERENCES}.
        """
        api, found = APIDispatcher(None, settings(), ROUTES_WITH_ACL), defaultdict(set)
        for number, sample in enumerate([*SAMPLES, Sample("GET", "config/")]):
            if sample.status is None or sample.target.startswith(("/", "txconsul/")):
                continue
            self.variables["$N"] = str(number)
            created = sample.before and self.send(sample.before).json()
            if isinstance(created, dict):
                self.variables["$ID"] = (
                    created.get("ID") or created.get("AccessorID") or created.get("PeeringToken", "")
                )
            self.called()
            self.send(sample[:3])
            for name in self.called():
                found[api.path_of(f"/v1/{sample.target}".encode()).removeprefix("/v1/")].add(name)
        wanted = expected()
        self.assertEqual({part: found[part] for part in {*found, *wanted} if found[part] != wanted.get(part)}, {})

    def test_localState(self) -> None:
        """For anti-entropy and for alias checks, a client agent calls the same server methods as Consul's agent."""
        self.send(("PUT", "agent/service/deregister/web-local", b""))
        found = {"anti-entropy": {name for name, _, source in self.calls if source == "anti-entropy"}}
        self.called()
        self.send(("PUT", "agent/check/register", {"Name": "alias", "AliasNode": "one", "AliasService": "none"}))
        self.cluster.advance(1)
        self.assertEqual({**found, "alias-check": self.called()}, expected("anti-entropy", "alias-check"))

    def test_dns(self) -> None:
        """
        For each kind of DNS query, a client agent calls the same server methods as Consul's agent, apart from
        C{DIFFERENCES}.
        """
        self.called()
        for part, methods in expected("dns:").items():
            self.call(self.agent, QUERY, self.secret, msg=question(*part.split(":")[1:]), protocol=UDP)
            self.assertEqual(self.called(), methods, part)

    def test_proxies(self) -> None:
        """
        To configure proxies and gateways, a client agent calls the same server methods as Consul's agent, apart from
        C{DIFFERENCES}.
        """
        for kind, name, fields in (
            ("service-defaults", "outside", {"Destination": {"Addresses": ["192.0.2.7"], "Port": 80}}),
            ("service-resolver", "far", {"Redirect": {"Service": "db", "Peer": "east"}}),
            ("service-intentions", "outside", {"Sources": [{"Name": "web", "Action": "allow"}]}),
            ("terminating-gateway", "terminating-gateway", {"Services": [{"Name": "outside"}, {"Name": "db"}]}),
            ("ingress-gateway", "ingress-gateway", {"Listeners": [{"Port": 80, "Services": [{"Name": "db"}]}]}),
        ):
            self.http("PUT", "config", {"Kind": kind, "Name": name, **fields})
        self.http("PUT", "config", {"Kind": "mesh", "Peering": {"PeerThroughMeshGateways": True}})
        upstreams = [
            {"DestinationName": "db", "LocalBindPort": 1},
            {"DestinationName": "web", "DestinationType": "prepared_query", "LocalBindPort": 2},
            {"DestinationName": "db", "DestinationPeer": "east", "LocalBindPort": 3},
            {"DestinationName": "far", "LocalBindPort": 4, "MeshGateway": {"Mode": "local"}},
        ]
        proxy = {"DestinationServiceName": "web", "Mode": "transparent", "Upstreams": upstreams}
        self.called()
        for kind in ("connect-proxy", "mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway"):
            fields = {"Proxy": proxy} if kind == "connect-proxy" else {}
            self.send(("PUT", "agent/service/register", {"Kind": kind, "Name": kind, "Port": 9, **fields}))
            Stream(self, self.agent, kind, self.secret, node="client1")
        self.cluster.advance(5)
        self.assertEqual(self.called(), expected("proxies")["proxies"])
