"""
Every method checks permissions: without them, it refuses, or returns nothing.

All names in the state and in the agent contain C{hush}. A new method needs its row here, or a reason why it needs no
permission.
"""

import dataclasses
from random import Random
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests.door.guarded import Guarded, an_id
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.permissions import Permissions
from txconsul.api.methods.all_methods import METHODS
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.peering_token import encode_token
from txconsul.door.method_registry import AgentResponse, Write
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import PermissionDenied, TxconsulError
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.requests import BY_ACCESSOR, ACLTokenGetRequest, LargeRequest
from txconsul.records.agent import (
    CheckDefinition,
    LocalRequest,
    MaintenanceRequest,
    RegisterCheckRequest,
    RegisterServiceRequest,
    TokenRequest,
    UpdateCheckRequest,
)
from txconsul.records.catalog.check_status import CheckStatusRequest
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch, CoordinateUpdateRequest
from txconsul.records.catalog.dns_lookups import NameSuffixRequest, ReverseLookupRequest
from txconsul.records.catalog.external_checks import ShareRequest
from txconsul.records.catalog.failing import FailingRequest
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.prepared_queries import (
    PreparedQuery,
    PreparedQueryExecuteRemoteRequest,
    PreparedQueryExecuteRequest,
    PreparedQueryRequest,
    PreparedQuerySpecificRequest,
    ServiceQuery,
)
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceDefinition
from txconsul.records.command import Command
from txconsul.records.config_entry.exported_services import (
    ExportedService,
    ExportedServicesConfigEntry,
    ServiceConsumer,
)
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryListAllRequest, ConfigEntryQuery, ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.event import EventFireRequest, UserEvent
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.records.kv.browsing import KeyFolderRequest, KeyHistoryRequest, KeySearchRequest
from txconsul.records.kv.keys import (
    DirEntry,
    ExpiringWriteRequest,
    KeepExpiryRequest,
    KeyListRequest,
    KeyPageRequest,
    KeyRequest,
    KVSRequest,
)
from txconsul.records.kv.replication import KeyReplicationStatus
from txconsul.records.kv.sessions import Session, SessionRequest, SessionSpecificRequest
from txconsul.records.mesh.calls import ObservedCallsRequest
from txconsul.records.mesh.certificate_requests import LeafRequest
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest
from txconsul.records.mesh.intentions import (
    ConnectAuthorizeRequest,
    Intention,
    IntentionMatchEntry,
    IntentionQueryCheck,
    IntentionQueryExact,
    IntentionQueryMatch,
    IntentionQueryRequest,
    IntentionRequest,
)
from txconsul.records.mesh.subscriptions import MeshSubscribeRequest, MeshSubscription
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.operator.keyring import KeyringRequest
from txconsul.records.operator.metadata_keys import INTENTION_FORMAT_KEY
from txconsul.records.peering import (
    Peering,
    PeeringEstablishRequest,
    PeeringGenerateTokenRequest,
    PeeringQuery,
    PeeringToken,
    PeeringTrustBundle,
    PeeringTrustBundleWriteRequest,
    PeeringWriteRequest,
    TrustBundleListByServiceRequest,
)
from txconsul.records.query import Context, QueryOptions
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnOp, TxnReadRequest, TxnRequest, TxnSessionOp
from txconsul.serf.coordinate import ORIGIN
from txconsul.state.mesh.intentions import FORMAT_OF_ENTRIES

SERVICE = NodeService(id="hush-1", service="hush", port=80)
PROXY = NodeService(
    id="hush-2",
    service="hush-proxy",
    kind="connect-proxy",
    port=81,
    proxy=ConnectProxyConfig(destination_service_name="hush"),
)
CHECK = HealthCheck(
    check_id="hush-check",
    name="hush-check",
    node="hush-node",
    status="passing",
    service_id="hush-1",
    service_name="hush",
)
SESSION = "22222222-0000-0000-0000-000000000001"
QUERY = PreparedQuery(
    id="22222222-0000-0000-0000-000000000002", name="hush-query", service=ServiceQuery(service="hush")
)
INTENTION = Intention(source_name="hush-client", destination_name="hush", action="allow")
DEFAULTS = ServiceConfigEntry(kind="service-defaults", name="hush", protocol="http")

SHARED = ExportedServicesConfigEntry(
    name="default", services=(ExportedService(name="hush", consumers=(ServiceConsumer(peer_name="hush-peer"),)),)
)
_TOKEN = encode_token(PeeringToken(server_addresses=("10.0.0.9:8503",), peer_id="x"))
_NODE = NodeSpecificRequest(datacenter="dc1", node="hush-node")
_OF_SERVICE = ServiceSpecificRequest(datacenter="dc1", service_name="hush")
_ONE_SESSION = SessionSpecificRequest(datacenter="dc1", session_id=SESSION)
_RUN_QUERY = PreparedQueryExecuteRequest(datacenter="dc1", query_id_or_name="hush-query")
_LOCAL = LocalRequest(id="hush-1")

#: What is asked; of others, a request that says nothing.
REQUESTS: dict[str, Any] = {
    "ACL.TokenRead": ACLTokenGetRequest(datacenter="dc1", token_id=an_id(7), token_id_type=BY_ACCESSOR),
    "Agent.ConnectAuthorize": ConnectAuthorizeRequest(
        target="hush", client_cert_uri="spiffe://11111111.consul/ns/default/dc/dc1/svc/hush-client"
    ),
    "Agent.MeshSubscribe": MeshSubscribeRequest(subscriptions=(MeshSubscription(kind="leaf", name="hush"),)),
    "Intention.ObservedCalls": ObservedCallsRequest(datacenter="dc1", destination="hush"),
    "ConnectCA.Leaf": LeafRequest(service="hush"),
    "Agent.DeregisterCheck": LocalRequest(id="hush-check"),
    "Agent.DeregisterService": _LOCAL,
    "Agent.Maintenance": MaintenanceRequest(service_id="hush-1"),
    "Agent.RegisterCheck": RegisterCheckRequest(definition=CheckDefinition(name="other")),
    "Agent.RegisterService": RegisterServiceRequest(definition=ServiceDefinition(name="other")),
    "Agent.Service": _LOCAL,
    "Agent.ServiceHealth": _LOCAL,
    "Agent.ServicesHealth": LocalRequest(id="hush"),
    "Agent.AuthorizeLarge": LargeRequest(),
    "Agent.Token": TokenRequest(name="default"),
    "Agent.UpdateCheck": UpdateCheckRequest(check_id="hush-check", status="passing"),
    "Catalog.Deregister": DeregisterRequest(datacenter="dc1", node="hush-node"),
    "Catalog.NameWithSuffix": NameSuffixRequest(datacenter="dc1", kind="node", suffix="example"),
    "Catalog.NodeServiceList": _NODE,
    "Catalog.NodeServices": _NODE,
    "Catalog.Register": RegisterRequest(datacenter="dc1", node="new", address="10.0.0.2"),
    "Catalog.ReverseLookup": ReverseLookupRequest(datacenter="dc1", address="10.0.0.1"),
    "Catalog.ServiceNodes": _OF_SERVICE,
    "ConfigEntry.Apply": ConfigEntryRequest(datacenter="dc1", entry=DEFAULTS),
    "ConfigEntry.Delete": ConfigEntryRequest(datacenter="dc1", entry=DEFAULTS),
    "ConfigEntry.Get": ConfigEntryQuery(datacenter="dc1", kind="service-defaults", name="hush"),
    "ConfigEntry.List": ConfigEntryQuery(datacenter="dc1", kind="service-defaults"),
    "ConfigEntry.Validate": ConfigEntryRequest(datacenter="dc1", entry=DEFAULTS),
    "ConfigEntry.ListAll": ConfigEntryListAllRequest(datacenter="dc1"),
    "Coordinate.Node": _NODE,
    "Coordinate.Update": CoordinateUpdateRequest(datacenter="dc1", node="hush-node", coord=ORIGIN),
    "DiscoveryChain.Get": DiscoveryChainRequest(datacenter="dc1", name="hush"),
    "Health.ChecksInState": ChecksInStateRequest(datacenter="dc1", state="any"),
    "Health.Changes": FailingRequest(datacenter="dc1", node="hush-node"),
    "Health.NodeChecks": _NODE,
    "Health.NotRun": FailingRequest(datacenter="dc1", node="hush-node"),
    "Health.ReportStatus": CheckStatusRequest(datacenter="dc1", node="hush-node", status="passing"),
    "Health.ShareChecks": ShareRequest(datacenter="dc1", node="hush-node"),
    "Health.ServiceChecks": _OF_SERVICE,
    "Health.ServiceNodes": _OF_SERVICE,
    "Intention.Apply": IntentionRequest(datacenter="dc1", op="upsert", intention=INTENTION),
    "Intention.Check": IntentionQueryRequest(
        check=IntentionQueryCheck(source_name="hush-client", destination_name="hush", source_type="consul")
    ),
    "Intention.Get": IntentionQueryRequest(
        exact=IntentionQueryExact(source_name="hush-client", destination_name="hush")
    ),
    "Intention.Match": IntentionQueryRequest(
        match=IntentionQueryMatch(entries=(IntentionMatchEntry(name="hush"),), type="destination")
    ),
    "Internal.ExportedServicesForPeer": DCSpecificRequest(datacenter="dc1", peer_name="hush-peer"),
    "Internal.EventFire": EventFireRequest(datacenter="dc1", name="hush-event"),
    "Internal.GatewayServiceDump": _OF_SERVICE,
    "Internal.IntentionUpstreams": IntentionUpstreamsRequest(datacenter="dc1", service_name="hush-client"),
    "Internal.IntentionUpstreamsDestination": IntentionUpstreamsRequest(datacenter="dc1", service_name="hush-client"),
    "Internal.KeyringOperation": KeyringRequest(datacenter="dc1", operation="list"),
    "Internal.ServiceGateways": replace(_OF_SERVICE, service_kind="terminating-gateway"),
    "Internal.ServiceTopology": _OF_SERVICE,
    "KVS.Apply": KVSRequest(datacenter="dc1", op="set", dir_ent=DirEntry(key=b"other", value=b"")),
    "KVS.ApplyExpiring": ExpiringWriteRequest(
        datacenter="dc1", ttl=1, write=KVSRequest(op="set", dir_ent=DirEntry(key=b"other"))
    ),
    "KVS.ApplyKeepingExpiry": KeepExpiryRequest(
        datacenter="dc1", source=b"other", write=KVSRequest(op="cas", dir_ent=DirEntry(key=b"other"))
    ),
    "KVS.Events": KeyRequest(datacenter="dc1", options=QueryOptions(min_query_index=5)),
    "KVS.Folder": KeyFolderRequest(datacenter="dc1", limit=100),
    "KVS.Get": KeyRequest(datacenter="dc1", key=b"hush/key"),
    "KVS.History": KeyHistoryRequest(datacenter="dc1", key=b"hush/key"),
    "KVS.List": KeyRequest(datacenter="dc1", key=b"hush/"),
    "KVS.ListKeys": KeyListRequest(datacenter="dc1", prefix=b""),
    "KVS.Page": KeyPageRequest(datacenter="dc1", limit=100),
    "KVS.Search": KeySearchRequest(datacenter="dc1"),
    "Peering.Delete": PeeringQuery(name="hush-peer"),
    "Peering.Establish": PeeringEstablishRequest(peer_name="other", peering_token=_TOKEN),
    "Peering.GenerateToken": PeeringGenerateTokenRequest(peer_name="other"),
    "Peering.TrustBundleListByService": TrustBundleListByServiceRequest(service_name="hush"),
    "Peering.TrustBundleRead": PeeringQuery(name="hush-peer"),
    "PreparedQuery.Apply": PreparedQueryRequest(datacenter="dc1", op="update", query=QUERY),
    "PreparedQuery.Execute": _RUN_QUERY,
    "PreparedQuery.ExecuteRemote": PreparedQueryExecuteRemoteRequest(datacenter="dc1", query=QUERY),
    "PreparedQuery.Explain": _RUN_QUERY,
    "PreparedQuery.Get": PreparedQuerySpecificRequest(datacenter="dc1", query_id=QUERY.id),
    "Session.Apply": SessionRequest(datacenter="dc1", op="destroy", session=Session(id=SESSION)),
    "Session.Get": _ONE_SESSION,
    "Session.NodeSessions": _NODE,
    "Session.Renew": _ONE_SESSION,
    "Txn.Apply": TxnRequest(
        datacenter="dc1",
        ops=(
            TxnOp(kv=TxnKVOp(verb="set", dir_ent=DirEntry(key=b"other"))),
            TxnOp(check=TxnCheckOp(verb="set", check=CHECK)),
            TxnOp(session=TxnSessionOp(verb="delete", session=Session(id=SESSION))),
        ),
    ),
    "Txn.Read": TxnReadRequest(
        datacenter="dc1", ops=(TxnOp(kv=TxnKVOp(verb="get-tree", dir_ent=DirEntry(key=b"hush"))),)
    ),
    "UI.Node": _NODE,
    "UI.Topology": _OF_SERVICE,
}

#: Whom anybody may ask, and why.
FREE = {
    "ACL.Authorize": "it says what the asker may do",
    "ACL.AuthorizeAny": "it says what the asker may do",
    "ACL.AuthorizeHere": "it says what the asker may do",
    "ACL.BootstrapTokens": "it makes the first token, once",
    "ACL.CachedToken": "it shows what the asker's own token stands for",
    "ACL.Login": "who logs in has no token yet",
    "ACL.Logout": "who shows a token may give it back",
    "ACL.OIDCAuthURL": "it begins a login, and stores nothing",
    "ACL.OIDCCallback": "it finishes a login, for which the provider's code is the credential",
    "ACL.OIDCMethodList": "the login page needs the names of these auth methods",
    "ACL.PolicyResolve": "it shows what the asker's own token stands for",
    "ACL.ReplicationStatus": "it contains only the state of the replication, for monitoring",
    "ACL.RoleResolve": "it shows what the asker's own token stands for",
    "Agent.Version": "every client may know the version of its server",
    "AutoEncrypt.Sign": "it asks ConnectCA.Sign with the asker's token",
    "Catalog.ListDatacenters": "the names of datacenters are in DNS",
    "ConnectCA.Roots": "the public root certificates",
    "Coordinate.ListDatacenters": "every server has it from gossip",
    "Event.Fire": "it asks Internal.EventFire with the asker's token",
    "Operator.ReplicationState": "as ACL.ReplicationStatus; it has no names of users' data",
    "Operator.CheckPromotion": "it checks the token itself, without waiting for the primary; see test_check_promotion",
    "Operator.Diagnose": "it checks the token itself, without waiting for a failed server; see test_doctor_outages",
    "Operator.Timeline": "it asks Operator.ServerTimeline with the asker's token",
    "Operator.Usage": "it asks Operator.UsageHere with the asker's token",
    "Peering.ExchangeSecret": "the secret of a token is all the right that it takes",
    "Status.Identity": "servers ask each other for their node IDs, which gossip has too",
    "Status.Leader": "clients have to find servers before they have a token",
    "Status.Peers": "the same",
    "Status.Ping": "it says nothing",
    "Status.RaftStats": "servers ask each other how far they are",
    "Status.ReadIndex": "the same; the follower checks the tokens of its reads",
    "Status.Load": "agents ask whether a server is busy, which its response times show too",
    "Status.Echo": "it returns only the caller's own text",
    "Status.Commit": "it changes no state, shows only an index, and all callers share one barrier",
    "UI.Versions": "it is asked by this agent alone, to complete what may be seen",
}


class _Running:
    """An agent that runs a service with a check, and holds an event."""

    node = "hush-node"

    def __init__(self) -> None:
        local = LocalState(0.0, False, Random(1))
        local.add_service(SERVICE)
        local.add_check(CHECK)
        self.permissions = Permissions(self.node, local, lambda id: None, {})

    def services(self) -> dict[str, NodeService]:
        """One service."""
        return {SERVICE.id: SERVICE}

    def service(self, id: str) -> NodeService | None:
        """That service."""
        return self.services().get(id)

    def checks(self) -> dict[str, HealthCheck]:
        """One check."""
        return {CHECK.check_id: CHECK}

    def checks_of(self, service_id: str) -> list[HealthCheck]:
        """That check, if it belongs to this service."""
        return [CHECK] if CHECK.service_id == service_id else []

    def recent(self, name: str = "") -> list[UserEvent]:
        """One event."""
        return [UserEvent(id=SESSION, name="hush-event")]

    def changed(self, *asked: object) -> None:
        """Accept any change."""

    set = changed


class _Signing:
    """A certificate authority that gets a request for a service's certificate."""

    async def parse_request(self, csr: str) -> Any:
        """The subject of the certificate."""
        return type("Wanted", (), {"id": ServiceID("11111111.consul", "dc1", "hush")})


class _Showing:
    """Peerings without a running state."""

    def with_stream_status(self, peering: Peering) -> Peering:
        """Return the peering unchanged."""
        return peering


def text_of(answer: Any) -> str:
    """Return the whole answer as text."""
    while isinstance(answer, ReadResponse | AgentResponse):
        answer = answer.value
    if isinstance(answer, list):
        return repr([getattr(one, "record", one) for one in answer])
    return repr(answer)


class RightsTests(SynchronousTestCase):
    """A server with data, and requests without permissions."""

    def setUp(self) -> None:
        """Fill the state."""
        self.served = served = Guarded()
        served.keep_events()
        entries = SystemMetadataEntry(key=INTENTION_FORMAT_KEY, value=FORMAT_OF_ENTRIES)
        served.write(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entries))
        for part in (SERVICE, PROXY):
            served.write(
                Command.REGISTER,
                RegisterRequest(datacenter="dc1", node="hush-node", address="10.0.0.1", service=part),
            )
        served.write(
            Command.REGISTER,
            RegisterRequest(datacenter="dc1", node="hush-node", address="10.0.0.1", check=CHECK),
        )
        definition = HealthCheckDefinition(tcp="10.0.0.1:1")
        failing = HealthCheck(check_id="hush-disk", node="hush-node", status="warning", definition=definition)
        served.write(
            Command.REGISTER, RegisterRequest(datacenter="dc1", node="hush-node", address="10.0.0.1", check=failing)
        )
        served.store.check_history.add(("hush-node", "hush-disk"), failing, 1)
        served.write(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=b"hush/key", value=b"v")))
        served.write(Command.SESSION, SessionRequest(op="create", session=Session(id=SESSION, node="hush-node")))
        peering = Peering(id=an_id(9), name="hush-peer")
        served.write(Command.PEERING_WRITE, PeeringWriteRequest(peering=peering))
        bundle = PeeringTrustBundle(peer_name="hush-peer", trust_domain="x.consul")
        served.write(Command.PEERING_TRUST_BUNDLE_WRITE, PeeringTrustBundleWriteRequest(peering_trust_bundle=bundle))
        batch = CoordinateBatch(updates=(Coordinate(coord=ORIGIN, node="hush-node"),))
        served.write(Command.COORDINATE_BATCH_UPDATE, batch)
        served.write(Command.PREPARED_QUERY, PreparedQueryRequest(op="create", query=QUERY))
        source = SourceIntention(name="hush-client", action="allow", precedence=9, type="consul")
        for entry in (
            DEFAULTS,
            SHARED,
            ServiceIntentionsConfigEntry(kind="service-intentions", name="hush", sources=(source,)),
        ):
            served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        served.policy(7, BUILTIN_POLICIES[MANAGEMENT].rules)
        served.token("all", 7, policies=(7,))
        served.token("nothing", 8)
        around: Any = _Running()
        served.context.agent = dataclasses.replace(served.context.agent, services=around, events=around, tokens=around)
        served.context.authority = _Signing()  # type: ignore[assignment]
        served.context.peering = _Showing()  # type: ignore[assignment]
        served.context.own_name = "hush-node"
        served.context.key_replications = lambda: [KeyReplicationStatus(prefix="a", destination="hush/")]
        served.context.introspection.members = lambda wan=False: [{"Name": "hush-node"}]  # type: ignore[method-assign]

    def ask(self, method: str, token: str) -> Any:
        """An answer, or the error."""
        request = REQUESTS.get(method) or METHODS[method].request()
        try:
            answer = self.served.door.call(method, request, Context(token=token))
        except TxconsulError as error:
            return error
        if isinstance(answer, Deferred):
            results: list[Any] = []
            answer.addBoth(results.append)
            self.served.clock.advance(0)  # long reads go on in the next turns
            answer = results[0] if results else None
        return answer.value if isinstance(answer, Failure) else answer

    def test_nobody(self) -> None:
        """
        For a token without permissions, each method outside C{FREE} is denied or returns none of the stored names,
        which all contain C{hush}. No method proposes a write.
        """
        before = len(self.served.consensus.proposed)
        for method in sorted(METHODS.keys() - FREE.keys()):
            answer = self.ask(method, "nothing")
            if isinstance(answer, PermissionDenied):
                continue
            self.assertFalse(isinstance(answer, Exception), f"{method}: {answer}")
            if method == "Txn.Apply":
                self.assertEqual([one.what[:17] for one in answer.errors], ["Permission denied"] * 3)
                continue
            self.assertFalse(isinstance(METHODS[method], Write), method)
            if method.startswith("PreparedQuery.Execute"):
                self.assertEqual(answer.value.nodes, (), method)
            else:
                self.assertNotIn("hush", text_of(answer), method)
        self.assertEqual(len(self.served.consensus.proposed), before)

    def test_somebody(self) -> None:
        """
        With all permissions, each read outside C{FREE} and C{_WITHOUT_WORDS} returns stored names, so its empty result
        for a token without permissions is due to ACLs.
        """
        for method, endpoint in sorted(METHODS.items()):
            if method in FREE or isinstance(endpoint, Write) or method.startswith(_WITHOUT_WORDS):
                continue
            answer = self.ask(method, "all")
            self.assertFalse(isinstance(answer, Exception), f"{method}: {answer}")
            hint = f"give {method} a request in REQUESTS that returns data named hush, or add it to _WITHOUT_WORDS"
            self.assertIn("hush", text_of(answer), hint)

    def test_unknown(self) -> None:
        """Each method outside C{FREE} raises C{PermissionDenied} for a token that does not exist."""
        for method in sorted(METHODS.keys() - FREE.keys()):
            self.assertIsInstance(self.ask(method, "unknown"), PermissionDenied, method)

    def test_reasons(self) -> None:
        """C{FREE} and C{REQUESTS} name only methods that exist, and each method that checks no token is in C{FREE}."""
        self.assertEqual(FREE.keys() - METHODS.keys(), set())
        self.assertEqual({name for name, one in METHODS.items() if not one.checks_token} - FREE.keys(), set())
        self.assertEqual(REQUESTS.keys() - METHODS.keys(), set())


#: Methods that write, or return nothing with a name used here, or need a complete agent.
_WITHOUT_WORDS = (
    "Health.ReportStatus",
    "Health.ShareChecks",
    "ACL.",
    *("Agent.MeshSubscribe", "Peering.Delete"),
    *("Agent.ConnectAuthorize", "Agent.D", "Agent.E", "Agent.F", "Agent.H", "Agent.J", "Agent.L", "Agent.Ma"),
    *("Agent.AuthorizeLarge", "Invitation.", "Operator.ForgetDatacenter", "Peering.Establish", "Peering.GenerateToken"),
    *("Agent.Metrics", "Agent.Mo", "Agent.P", "Agent.R", "Agent.Self", "Agent.T", "Agent.U", "Catalog.GatewayServices"),
    *(
        "Catalog.NameWithSuffix",
        "Catalog.VirtualIP",
        "ConfigEntry.ImportedServices",
        "ConfigEntry.Resolve",
        "ConfigEntry.Validate",
        "ConnectCA.",
        "Coordinate.Update",
        "DiscoveryChain.",
        "FederationState.",
        "Intention.Check",
        "Intention.ObservedCalls",
        "Intention.ReportCalls",
    ),
    *(
        "Internal.CatalogO",
        "Internal.EventFire",
        "Internal.Gateway",
        "Internal.IntentionUpstreamsDestination",
        "Internal.Keyring",
        "Internal.PeeredUpstreams",
        "Internal.ServiceGateways",
        "Internal.ServiceTo",
    ),
    *("Operator.", "Snapshot.", "UI.MayReadMetrics", "UI.Topology"),
)
