"""The exact permissions that each method needs, and what it leaves out of its response without them."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from tests.door.guarded import an_id
from tests.net.http_server.controlled import Controlled
from txconsul.acl.resource_types import NAMED as NAMED_TYPES
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.catalog import query_execution
from txconsul.api.methods.mesh import config_entries
from txconsul.connect import envoy_validation
from txconsul.connect.ca.spiffe import AgentID, GatewayID, ServiceID
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NoLeader, NotYetUpgraded, PermissionDenied
from txconsul.records.catalog.nodes import Node, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest, ServiceQuery
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.codec.json import from_json
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import IntentionPermission
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.event import UserEvent
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.mesh.intentions import (
    Intention,
    IntentionMatchEntry,
    IntentionQueryCheck,
    IntentionQueryExact,
    IntentionQueryMatch,
)
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.operator.metadata_keys import INTENTION_FORMAT_KEY
from txconsul.records.peering import Peering, PeeringTerminateByIDRequest, PeeringWriteRequest
from txconsul.records.query import ITSELF, Context
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnNodeOp, TxnOp, TxnServiceOp, TxnSessionOp
from txconsul.state.mesh.intentions import FORMAT_OF_ENTRIES

#: By a permission: the methods that need it for any request. The agent's name is C{a}.
ALWAYS = {
    "agent:read:a": "Agent.Self Agent.Metrics Agent.ExposedMetrics Agent.MetricsStream Agent.Monitor",
    "agent:write:a": "Agent.Join Agent.Leave Agent.Token Agent.Reload",
    "acl:read": """
        ACL.Explain ACL.TokenUse ACL.ServerTokenUse ACL.TokenList ACL.TemplatedPolicyPreview ACL.RoleList
        ACL.AuthMethodList ACL.BindingRuleRead Operator.ListAgents Operator.AuthorityStatus Invitation.List
        Operator.SecretReplacement""",
    "acl:write": """
        ACL.TokenSet ACL.TokenClone ACL.TokenDelete ACL.PolicySet ACL.PolicyDelete ACL.RoleSet ACL.AuthMethodSet
        ACL.BindingRuleSet Tombstone.Reap SystemMetadata.Apply Snapshot.Save Snapshot.Restore Operator.RemoveAgent
        Operator.RotateAuthority Operator.ForgetDatacenter Invitation.Create Invitation.Delete
        Operator.ReplaceSecrets""",
    "operator:read": """
        Agent.Host Agent.Profile Agent.RPCMethods FederationState.Get FederationState.List Internal.CatalogOverview
        Operator.RaftGetConfiguration Operator.ServerHealth Operator.AutopilotState Operator.UsageHere
        Operator.AutopilotGetConfiguration Operator.AgentReport Operator.RequestCounts Operator.FeatureGateGet
        Operator.ServerTimeline""",
    "operator:write": """
        Agent.ForceLeave ConnectCA.ConfigurationGet ConnectCA.ConfigurationSet ConnectCA.SignIntermediate
        ConnectCA.ReplaceKey ConnectCA.Distrust ConnectCA.RotationProgress ConnectCA.ConnectedProxies
        FederationState.Apply Operator.RaftRemovePeerByAddress Operator.RaftRemovePeerByID Operator.TransferLeader
        Operator.AutopilotSetConfiguration Operator.DismissServer Operator.FeatureGateSet Operator.ConfirmSource
        Operator.CompareStates Operator.StateDigests""",
    "keyring:read": "Operator.GossipKeyRotation",
    "keyring:write": "Operator.RotateGossipKeys Operator.ChangeGossipKeys",
    "mesh:read": "ConfigEntry.ResolvedExportedServices ConfigEntry.ImportedServices",
    "mesh:write": "Internal.AssignManualServiceVIPs",
    "peering:read": "Peering.Stored Peering.List",
    "peering:write": "Peering.Delete",
}
#: The same for methods that need it for the name in one field of the request, which is C{x}.
NAMED = {
    ("service:read:x", "name"): "ConfigEntry.ResolveServiceConfig DiscoveryChain.Get",
    ("service:read:x", "service_name"): """
        Catalog.VirtualIPForService Catalog.GatewayServices Internal.GatewayServiceDump Internal.GatewayIntentions
        Internal.ServiceTopology""",
    ("service:write:x", "service_name"): "Peering.TrustBundleListByService",
    ("service:write:x", "service"): "ConnectCA.Leaf Agent.ProgramCalls",
    ("intention:read:x", "destination"): "Intention.ObservedCalls",
    ("node:read:x", "node"): "Coordinate.Node",
    ("node:write:x", "node"): """
        Health.ReportStatus Health.ShareChecks Operator.ReportProblems Operator.ReportPresence Intention.ReportCalls""",
    ("event:write:x", "name"): "Internal.EventFire",
}
INTENTIONS_IN_ENTRIES = SystemMetadataEntry(key=INTENTION_FORMAT_KEY, value=FORMAT_OF_ENTRIES)
SERVICE = NodeService(id="id", service="s", port=1)
CHECK = HealthCheck(node="n", check_id="c", name="c", status="critical")
PROXY = replace(SERVICE, kind="connect-proxy", proxy=ConnectProxyConfig(destination_service_name="s"))
CUSTOMIZED = replace(PROXY, proxy=replace(PROXY.proxy, config={"envoy_tracing_json": "{}"}))


def entry_of(kind, **fields):
    """Return the config entry with these fields of its JSON. By default its name is C{s}."""
    return from_json(KINDS[kind], {"Kind": kind, "Name": "s", **fields})


class _MethodTestCase(EndpointTestCase):
    def needs(self, permissions, method, /, **fields):
        """Assert the permissions of a request, and return its result."""
        return self.assertNeeds(permissions, lambda authorizer: self.call(method, authorizer, **fields))

    def assertLacks(self, permission, method, granted="", /, **fields):
        """Assert that a request is refused for one permission."""
        resource, verb, *name = permission.split(":")
        cause = f"lacks permission '{resource}:{verb}'" + (f' on "{name[0]}"' if name else "")
        self.assertRefused(cause, self.call, method, permitted(granted), **fields)

    def register(self, node="n", **fields):
        self.served.write(Command.REGISTER, RegisterRequest(node=node, address="a", **fields))


class SimpleTests(_MethodTestCase):
    """Methods that begin with their check."""

    def test_always(self):
        """Each method in C{ALWAYS} refuses a token without permissions, and its error names the missing permission."""
        self.server.own_name = "a"
        for permission, methods in ALWAYS.items():
            for method in methods.split():
                self.assertLacks(permission, method)
        self.assertLacks("acl:write", "Operator.ConfirmSource", "operator:write")

    def test_named(self):
        """
        Each method in C{NAMED} refuses a token without permissions, and its error names the missing permission with the
        name from the request.
        """
        for (permission, field), methods in NAMED.items():
            for method in methods.split():
                self.assertLacks(permission, method, **{field: "x"})
        self.assertLacks(
            "service:read:x", "Internal.ServiceGateways", service_name="x", service_kind="terminating-gateway"
        )

    def test_keyring(self):
        """
        Listing gossip keys needs C{keyring:read}, changing the key in use needs C{keyring:write}, and an unknown
        operation is refused.
        """
        self.assertLacks("keyring:read", "Internal.KeyringOperation", operation="list")
        self.assertLacks("keyring:write", "Internal.KeyringOperation", operation="use")
        self.assertRefused("Invalid keyring operation", self.call, "Internal.KeyringOperation", operation="other")

    def test_metrics(self):
        """C{UI.MayReadMetrics} needs the permissions to read all nodes and all services."""
        self.needs("node_prefix:read: service_prefix:read:", "UI.MayReadMetrics")
        self.call("UI.MayReadMetrics")

    def test_requests(self):
        """Even with all permissions, a negative C{limit} and a snapshot restore with C{allow_stale} are refused."""
        self.server.agent = Mock()
        for method in ("Health.Changes", "Health.NotRun", "Health.Failing", "Operator.ServerTimeline"):
            self.assertRefused("limit: expected", self.call, method, limit=-1)
        self.assertRefused("stale not allowed", self.call, "Snapshot.Restore", allow_stale=True)
        self.server.snapshots = Mock()
        self.call("Snapshot.Restore")


class SecuredTests(_MethodTestCase):
    """The methods of secured clusters."""

    def test_notSecured(self):
        """
        The methods for the cluster's authority and for rotating gossip keys are refused unless the cluster was started
        with C{-secure}. C{ChangeGossipKeys} accepts the operation C{use}, but not C{list}.
        """
        methods = ("Operator.AuthorityStatus", "Operator.RotateGossipKeys")
        for method in methods:
            self.assertRefused("started with -secure", self.call, method)
        self.server.secure = Mock(
            gossip_keys=Mock(rotate=AsyncMock(), change=AsyncMock(return_value=()), progress=list)
        )
        for method in methods:
            self.call(method)
        self.call("Operator.ChangeGossipKeys", operation="use")
        self.assertRefused("Invalid keyring operation", self.call, "Operator.ChangeGossipKeys", operation="list")

    def test_toPrimary(self):
        """
        In a secured secondary datacenter, requests to invite or forget a datacenter go to the primary, unless they are
        addressed elsewhere. An invitation for a server stays local, and forgetting the primary is refused.
        """
        invite, forget = METHODS["Invitation.Create"], METHODS["Operator.ForgetDatacenter"]
        for secure, primary, addressed, expected in (
            (object(), "dc0", "", "dc0"),
            (object(), "dc0", "dc3", "dc3"),
            (object(), "", "dc1", "dc1"),
            (None, "dc0", "", ""),
        ):
            self.server.secure, self.server.primary = secure, primary
            for method, fields in ((invite, {"role": "datacenter"}), (forget, {"name": "dc2"})):
                request = method.request(datacenter=addressed, **fields)
                self.assertEqual(method.redirect(request, self.server).datacenter, expected)
        self.server.secure = object()
        self.assertEqual(invite.redirect(invite.request(role="server"), self.server).datacenter, "")
        self.assertRefused("is the primary datacenter", forget.redirect, forget.request(name="dc0"), self.server)

    def test_routes(self):
        """
        The HTTP routes that delete an agent, a datacenter or an invitation refuse a missing name, and the authority's
        rotation refuses C{distrust=false}. Valid requests get as far as the check for a secured cluster.
        """
        api = Controlled()
        for method, target, cause in (
            ("DELETE", "operator/agent/", "Missing node name"),
            ("DELETE", "operator/datacenter/", "Missing datacenter name"),
            ("DELETE", "invitation/", "Missing invitation ID"),
            ("PUT", "operator/authority/rotate?distrust=false", "takes no value, or true"),
        ):
            self.assertIn(cause, api.say(method, f"/v1/{target}")[1])
            valid = target.removesuffix("=false") if method == "PUT" else f"{target}a"
            self.assertIn("started with -secure", api.say(method, f"/v1/{valid}")[1])
        self.assertIn("started with -secure", api.say("PUT", "/v1/operator/authority/rotate")[1])


class CertificateTests(_MethodTestCase):
    """The mesh's authority."""

    def test_identities(self):
        """
        C{ConnectCA.Sign} needs C{service:write} for a service's certificate, C{node:write} for an agent's,
        C{mesh:write} for a gateway's, and C{acl:write} for any other.
        """
        for id, permission in (
            (ServiceID("host", "dc1", "s"), "service:write:s"),
            (AgentID("host", "dc1", "n"), "node:write:n"),
            (GatewayID("host", "dc1"), "mesh:write"),
            (object(), "acl:write"),
        ):
            self.server.authority = Mock(parse_request=AsyncMock(return_value=SimpleNamespace(id=id)), sign=succeed)
            self.needs(permission, "ConnectCA.Sign")

    def test_refused(self):
        """
        Signing is refused for a request without a subject, for an agent while C{auto_encrypt} is off or the datacenter
        is another one, and for an intermediate CA outside the primary datacenter.
        """
        self.assertRefused("URI must be either", self.call, "ConnectCA.Leaf")
        self.assertRefused("must be enabled", self.call, "AutoEncrypt.Sign", datacenter="dc1")
        self.server.agent, self.server.ask = Mock(), lambda *call: ReadResponse(1, None)
        self.call("AutoEncrypt.Sign", datacenter="dc1")
        self.assertRefused("mismatched datacenter", self.call, "AutoEncrypt.Sign", datacenter="dc2")
        self.server.primary = "dc0"
        self.assertRefused("primary", self.call, "ConnectCA.SignIntermediate")

    def test_notInitialized(self):
        """
        Reading the CA's roots or configuration is refused until both are stored. Reading the configuration is also
        refused while the CA is being reconfigured.
        """
        tables, self.server.authority = self.store.tables, SimpleNamespace(is_configuring=False)
        roots = {"a": CARoot(id="a"), "b": CARoot(id="b", active=True)}
        tables.ca_roots.rows.update(roots)
        self.assertRefused("not finished initializing", self.call, "ConnectCA.Roots")
        tables.ca_config.rows[""] = CAConfiguration()
        self.assertEqual(self.call("ConnectCA.Roots").active_root_id, "b")
        self.call("ConnectCA.ConfigurationGet")
        self.server.authority.is_configuring = True
        self.assertRefused("not finished initializing", self.call, "ConnectCA.ConfigurationGet")
        self.server.authority.is_configuring = False
        tables.ca_roots.rows.clear()
        for method in ("ConnectCA.Roots", "ConnectCA.ConfigurationGet"):
            self.assertRefused("not finished initializing", self.call, method)


class CatalogTests(_MethodTestCase):
    """The node C{n} has the service C{s} and a failing check."""

    def setUp(self):
        super().setUp()
        self.register(service=SERVICE, check=CHECK, node_meta={"k": "v"})

    def test_register(self):
        """
        C{Catalog.Register} needs write permission for each node and service that it changes, and C{mesh:write} to add
        Envoy's own JSON but not to keep it. If both the node and the service are denied, the error names the service.
        """
        same = {"node": "n", "address": "a", "node_meta": {"k": "v"}}
        self.needs(
            "service:write:s service:write:new", "Catalog.Register", service=replace(SERVICE, service="new"), **same
        )
        self.needs("node:write:n", "Catalog.Register", node="n", address="b")
        self.needs("node:write:n", "Catalog.Register", check=CHECK, **same)
        self.needs("service:write:s mesh:write", "Catalog.Register", service=CUSTOMIZED, **same)
        self.assertLacks("service:write:s", "Catalog.Register", node="new", address="a", service=SERVICE)
        self.register(service=CUSTOMIZED, node_meta={"k": "v"})
        self.needs("service:write:s", "Catalog.Register", service=CUSTOMIZED, **same)

    def test_deregister(self):
        """Deregistering a service instance, or a check of that instance, needs write permission for the service."""
        self.register(check=replace(CHECK, check_id="of s", service_id="id"))
        self.needs("service:write:s", "Catalog.Deregister", node="n", service_id="id")
        self.needs("service:write:s", "Catalog.Deregister", node="n", check_id="of s")

    def test_transactions(self):
        """
        Each transaction operation on a node, service, check, session or key needs exactly the permissions listed with
        it.
        """
        self.register("old", id=an_id(1))
        session = Session(id=an_id(2), node="n")
        self.served.write(Command.SESSION, SessionRequest(op="create", session=session))
        renamed, node = replace(SERVICE, service="new"), Node(node="n", id=an_id(1), address="a")

        def apply(op, authorizer):
            errors = getattr(getattr(self.call("Txn.Apply", authorizer, ops=(op,)), "value", None), "errors", None)
            if errors:
                raise PermissionDenied(errors[0].what)

        for permissions, one in (
            ("node:write:n", TxnOp(node=TxnNodeOp(verb="delete", node=node))),
            ("node:write:n node:write:old", TxnOp(node=TxnNodeOp(verb="set", node=node))),
            (
                "service:write:s service:write:new",
                TxnOp(service=TxnServiceOp(verb="delete", node="n", service=renamed)),
            ),
            ("service:write:s service:write:new", TxnOp(service=TxnServiceOp(verb="set", node="n", service=renamed))),
            ("service:write:s mesh:write", TxnOp(service=TxnServiceOp(verb="set", node="n", service=CUSTOMIZED))),
            ("service:write:s", TxnOp(service=TxnServiceOp(verb="delete", node="n", service=CUSTOMIZED))),
            ("node:write:n", TxnOp(check=TxnCheckOp(verb="set", check=CHECK))),
            ("session:write:n", TxnOp(session=TxnSessionOp(verb="delete", session=session))),
            ("", TxnOp(session=TxnSessionOp(verb="delete", session=Session(id=an_id(3))))),
            ("key_prefix:write:k", TxnOp(kv=TxnKVOp(verb="delete-tree", dir_ent=DirEntry(key=b"k")))),
            ("key:write:k", TxnOp(kv=TxnKVOp(verb="set", dir_ent=DirEntry(key=b"k")))),
            ("key:write:k", TxnOp(kv=TxnKVOp(verb="check-not-exists", dir_ent=DirEntry(key=b"k")))),
            ("key:read:k", TxnOp(kv=TxnKVOp(verb="check-index", dir_ent=DirEntry(key=b"k")))),
        ):
            self.assertNeeds(permissions, partial(apply, one))

    def test_sessions(self):
        """
        Creating a session needs C{session:write} for its node, and an unknown operation is refused. Reading a session
        that does not exist returns an empty list, even without permissions.
        """
        self.needs("session:write:n", "Session.Apply", op="create", session=Session(node="n"))
        self.assertRefused(
            "Invalid session operation", self.call, "Session.Apply", op="other", session=Session(node="n")
        )
        self.assertEqual(self.call("Session.Get", permitted(), session_id=an_id(1)), [])

    def test_reads(self):
        """An instance is shown only if its service and its node are readable, however many others are."""
        self.register("other", service=replace(SERVICE, service="other"))
        self.register(check=replace(CHECK, check_id="of s", service_id="id"))
        for method, fields in (
            ("Catalog.ListServices", {}),
            ("Catalog.NodeServices", {"node": "n"}),
            ("Catalog.ServiceNodes", {"service_name": "s"}),
            ("Health.ServiceNodes", {"service_name": "s"}),
            ("Health.Failing", {"service": "s", "limit": 9}),
            ("UI.Nodes", {}),
            ("UI.Node", {"node": "n"}),
            ("UI.Services", {}),
        ):
            for permissions, is_shown in (
                ("node:read:n service:read:s", True),
                ("node_prefix:read: service:read:s", True),
                ("node_prefix:read:", False),
                ("service_prefix:read:", False),
            ):
                value = self.call(method, permitted(permissions), **fields)
                rows = [getattr(row, "record", row) for row in value] if isinstance(value, list) else value
                self.assertEqual("'s'" in repr(rows), is_shown, (method, permissions))
        self.assertIsNone(self.call("UI.Node", permitted(), node="absent"))

    def test_proxies(self):
        """
        A token that may read a proxy but not the service behind it does not get the proxy by that service's name: the
        catalog's list is empty and the health read is denied. Plain reads of the service are empty and marked as
        filtered.
        """
        self.register(service=replace(PROXY, id="p", service="p"))
        own, fields = permitted("node:read:n service:read:p"), {"service_name": "s", "connect": True}
        self.assertEqual(self.call("Catalog.ServiceNodes", own, **fields), [])
        self.assertRaises(PermissionDenied, self.call, "Health.ServiceNodes", own, **fields)
        self.assertRaises(PermissionDenied, self.call, "Health.ServiceNodes", own, service_name="s", ingress=True)
        for method in ("Catalog.ServiceNodes", "Health.ServiceNodes"):
            self.assertEqual((self.call(method, own, service_name="s"), own.filtered), ([], True))
            own.filtered = False

    def test_filters(self):
        """
        A response says that ACLs have hidden rows even if its filter expression would have left them out. Filter
        expressions also apply for a token with all permissions.
        """
        options = replace(METHODS["UI.Services"].request().options, filter='Meta.k == "other"')
        token = permitted()
        self.assertEqual((self.call("Catalog.ListNodes", token, options=options), token.filtered), ([], True))
        for method, field in (("Catalog.ListServices", "ServiceName"), ("UI.Services", "Service.Service")):
            self.assertFalse(self.call(method, options=replace(options, filter=f'{field} == "other"')))


class KeyTests(_MethodTestCase):
    """The state has the keys C{a} and C{b}."""

    def setUp(self):
        super().setUp()
        self.served.keep_events()
        for key in (b"a", b"b"):
            self.served.write(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=key)))

    def test_lists(self):
        """With C{enable_key_list_policy}, each method that lists keys refuses a token that has only C{key:read}."""
        token = permitted("key_prefix:read:")
        token.key_lists = True
        for method in ("KVS.List", "KVS.ListKeys", "KVS.Page", "KVS.Events"):
            self.assertRefused("'key:list'", self.call, method, token)
        self.assertRefused("'key:list'", self.call, "KVS.Folder", token, limit=1)

    def test_listsInTransactions(self):
        """
        With C{enable_key_list_policy}, a transaction's C{get-tree} needs C{key:list}, while C{get} needs only
        C{key:read}.
        """
        for verb, permission, keys in (("get-tree", "read", []), ("get-tree", "list", [b"a"]), ("get", "read", [b"a"])):
            token = permitted(f"key_prefix:{permission}:")
            token.key_lists = True
            ops = (TxnOp(kv=TxnKVOp(verb=verb, dir_ent=DirEntry(key=b"a"))),)
            response = self.call("Txn.Read", token, ops=ops)[0]
            self.assertEqual([result.kv.key for result in response.results or ()], keys)
            self.assertEqual("key:list" in repr(response.errors), not keys)

    def test_listRevoked(self):
        """
        A waiting C{KVS.Events} request is refused when the next event comes, if C{key:list} has become necessary
        meanwhile and its token lacks it.
        """
        token = permitted("key_prefix:read:")
        self.server.token_resolver = SimpleNamespace(authorizer=lambda secret: token)
        method = METHODS["KVS.Events"]
        options = replace(method.request().options, min_query_index=self.served.consensus.last_index)
        waiting = method.function(self.server, method.request(options=options), token)
        token.key_lists = True
        self.served.write(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=b"c")))
        self.assertRefused("'key:list'", lambda: waiting)

    def test_filtered(self):
        """C{KVS.Folder} marks its response as filtered by ACLs only if the token may not read one of the keys."""
        for permissions, is_filtered in (("key:read:a", True), ("key:read:a key:read:b", False)):
            token = permitted(permissions)
            self.call("KVS.Folder", token, limit=9)
            self.assertEqual(token.filtered, is_filtered)

    def test_expiry(self):
        """
        Writing a key with an expiry time is refused while a server is too old for that. Keeping another key's expiry
        needs read permission for that key, and is refused with an old server only if that key expires.
        """
        write = KVSRequest(op="cas", dir_ent=DirEntry(key=b"c"))
        self.leader.expiry = SimpleNamespace(other_servers=lambda: ["old"], after_renewals=lambda source: 0)
        self.assertRaises(NotYetUpgraded, self.call, "KVS.ApplyExpiring", write=write, ttl=1)
        self.needs("key:write:c key:read:a", "KVS.ApplyKeepingExpiry", write=write, source=b"a")
        self.leader.expiry.after_renewals = lambda source: 1
        self.assertRaises(NotYetUpgraded, self.call, "KVS.ApplyKeepingExpiry", write=write, source=b"a")

    def test_verbs(self):
        """
        C{delete-tree} is refused to a token that may write only the key with that exact name, and C{check-not-exists}
        is refused to a token that may only read the key.
        """
        self.assertLacks("key:write:a", "KVS.Apply", "key:write:a", op="delete-tree", dir_ent=DirEntry(key=b"a"))
        op = TxnOp(kv=TxnKVOp(verb="check-not-exists", dir_ent=DirEntry(key=b"a")))
        self.assertIn("'key:write'", self.call("Txn.Read", permitted("key:read:a"), ops=(op,))[0].errors[0].what)

    def test_deletions(self):
        """C{KVS.History} with C{deletions} lists only the deleted keys that have the requested prefix."""
        for key in (b"a", b"b"):
            self.served.write(Command.KVS, KVSRequest(op="delete", dir_ent=DirEntry(key=key)))
        self.assertEqual(repr(self.call("KVS.History", key=b"a", deletions=True)).count("delete"), 1)

    def test_transactions(self):
        """A transaction returns only the results that may be read."""
        for verb in ("get", "get-tree"):
            ops = [TxnOp(kv=TxnKVOp(verb=verb, dir_ent=DirEntry(key=key))) for key in (b"a", b"b")]
            results = self.call("Txn.Read", permitted("key:read:a"), ops=tuple(ops))[0].results
            self.assertEqual([result.kv.key for result in results], [b"a"])


class QueryTests(_MethodTestCase):
    """Prepared queries with tokens: one with a name, a template, and one with neither."""

    def setUp(self):
        super().setUp()
        self.plain = PreparedQuery(id=an_id(1), token="secret", service=ServiceQuery(service="s"))
        self.named = replace(self.plain, id=an_id(2), name="q")
        self.template = replace(
            self.plain, id=an_id(3), template=replace(self.plain.template, type="name_prefix_match")
        )
        for query in (self.plain, self.named, self.template):
            self.served.write(Command.PREPARED_QUERY, PreparedQueryRequest(op="create", query=query))

    def test_write(self):
        """Renaming a prepared query needs C{query:write} for both the old and the new name."""
        self.needs(
            "query:write:q query:write:new", "PreparedQuery.Apply", op="update", query=replace(self.named, name="new")
        )

    def test_read(self):
        """
        Anybody who knows its ID can read a prepared query without a name, while a named query or a template needs
        C{query:read}. Listing or explaining a nameless query is denied to a mere reader, and a query's token is shown
        only with C{acl:write}.
        """
        for permissions, query, token in (
            ("", self.plain, "<hidden>"),
            ("query:read:q", self.named, "<hidden>"),
            ("acl:write", self.named, "secret"),
        ):
            self.assertEqual(self.call("PreparedQuery.Get", permitted(permissions), query_id=query.id)[0].token, token)
        for query in (self.named, self.template):
            self.assertRaises(PermissionDenied, self.call, "PreparedQuery.Get", permitted(), query_id=query.id)
        reader = permitted("query_prefix:read:")
        self.assertEqual(
            [len(self.call("PreparedQuery.List", one)) for one in (reader, permitted("acl:write"))], [2, 3]
        )
        self.assertRaises(PermissionDenied, self.call, "PreparedQuery.Explain", reader, query_id_or_name=self.plain.id)
        self.served.write(
            Command.PREPARED_QUERY, PreparedQueryRequest(op="update", query=replace(self.plain, token=""))
        )
        self.assertEqual(self.call("PreparedQuery.Get", reader, query_id=self.plain.id)[0].token, "")

    def test_failover(self):
        """
        A prepared query's failover target is run locally only if it names this datacenter and the query has
        C{skip_local_datacenter}. Otherwise the target's datacenter is called.
        """
        self.patch(query_execution, "_execute_here", lambda *arguments: "here")
        self.patch(query_execution, "_call_datacenter", AsyncMock(return_value="called"))
        own = self.server.status.datacenter
        for skips, datacenter, expected in ((True, own, "here"), (True, "other", "called"), (False, own, "called")):
            service = ServiceQuery()
            service = replace(service, failover=replace(service.failover, skip_local_datacenter=skips))
            target = SimpleNamespace(peer="", datacenter=datacenter)
            executing = query_execution._execute_at(
                self.server, None, PreparedQuery(service=service), ALLOW_ALL, target, []
            )
            self.assertEqual(self.outcome(executing), expected)


class EntryTests(_MethodTestCase):
    """Config entries."""

    ENTRY = ServiceConfigEntry(kind="service-defaults", name="s")

    def test_spelling(self):
        """Writing or deleting the config entry C{s} while C{S} is stored needs write permission for both spellings."""
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=replace(self.ENTRY, name="S")))
        for method in ("ConfigEntry.Apply", "ConfigEntry.Delete"):
            self.needs("service:write:s service:write:S", method, entry=self.ENTRY)

    def test_otherServices(self):
        """
        Writing or deleting a resolver that redirects to another service also needs read permission for that service.
        """
        redirect = entry_of("service-resolver", Redirect={"Service": "other"})
        for method in ("ConfigEntry.Apply", "ConfigEntry.Delete"):
            self.needs("service:write:s service:read:other", method, entry=redirect)

    def test_customizations(self):
        """Envoy's own JSON needs C{mesh:write}."""
        entry = entry_of("service-defaults", UpstreamConfig={"Defaults": {"EnvoyClusterJSON": "{}"}})
        self.needs("service:write:s mesh:write", "ConfigEntry.Apply", entry=entry)

    def test_limits(self):
        """
        A config entry is refused when its kind has reached the maximum number of entries, or when it has a field that
        some server is too old to know.
        """
        self.patch(config_entries, "ADDRESS_ENTRIES_MAX", 0)
        entry = config_entries.RateLimitIPConfigEntry(name="a", mode="enforcing")
        self.assertRefused("there can be at most", self.call, "ConfigEntry.Apply", entry=entry)
        self.leader.servers_before = lambda release: ["old"]
        entry = entry_of("service-defaults", RateLimits={})
        self.assertRaises(NotYetUpgraded, self.call, "ConfigEntry.Apply", entry=entry)

    def test_read(self):
        """
        Reading C{service-defaults} needs C{service:read} for that name, and C{proxy-defaults} needs no permission. A
        C{jwt-provider} is readable with write permission for any service, and refused without permissions.
        """
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=self.ENTRY))
        self.needs("service:read:s", "ConfigEntry.Get", kind="service-defaults", name="s")
        self.assertEqual(len(self.call("ConfigEntry.List", permitted("service:read:s"), kind="service-defaults")), 1)
        self.needs("", "ConfigEntry.Get", kind="proxy-defaults", name="global")
        for token in (permitted("service:write:other"), ALLOW_ALL):
            self.call("ConfigEntry.Get", token, kind="jwt-provider", name="a")
        self.assertLacks("mesh:read", "ConfigEntry.Get", kind="jwt-provider", name="a")
        self.assertLacks("service:read:s", "ConfigEntry.Get", "service:write:other", kind="service-defaults", name="s")

    def test_readerOfAllNames(self):
        """
        A token that may read all names of each resource type still does not list the config entries and intentions for
        which it lacks, or is denied, a further permission.
        """
        self.served.write(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=INTENTIONS_IN_ENTRIES))
        for entry in (
            entry_of("inline-certificate", PrivateKey="secret"),
            entry_of("control-plane-request-limit"),
            entry_of("service-intentions", Sources=[{"Name": "s", "Action": "allow"}]),
        ):
            self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        names = " ".join(f"{resource}_prefix:read:" for resource in NAMED_TYPES)
        others = f"{names} operator:read keyring:read"
        for permissions, method, fields in (
            (f"{others} mesh:deny", "ConfigEntry.List", {"kind": "inline-certificate"}),
            (names, "ConfigEntry.ListAll", {"kinds": ("inline-certificate", "control-plane-request-limit")}),
            (f"{others} intention:deny:s", "Intention.List", {}),
        ):
            self.assertEqual(self.call(method, permitted(permissions), **fields), [], method)
            self.assertTrue(self.call(method, permitted(others), **fields))

    def test_beforeValidation(self):
        """An entry's own permission is checked first, before the services that it names."""
        entry = entry_of("service-resolver", Redirect={"Service": "other"})
        self.assertLacks("service:write:s", "ConfigEntry.Apply", entry=entry)
        self.assertRefused(
            "'mesh:write'", self.call, "ConfigEntry.Apply", permitted(), entry=entry_of("mesh", Name="mesh")
        )


class IntentionTests(_MethodTestCase):
    """Intentions from C{a} to C{b}."""

    INTENTION = Intention(source_name="a", destination_name="b", action="allow")

    def setUp(self):
        super().setUp()
        self.served.write(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=INTENTIONS_IN_ENTRIES))

    def test_write(self):
        """
        Creating, updating and deleting an intention each need C{intention:write} for its destination, even if the
        request has only the intention's ID.
        """
        command = self.needs("intention:write:b", "Intention.Apply", op="create", intention=self.INTENTION)
        self.served.write(Command.INTENTION, command)
        id = command.mutation.value.legacy_id
        for op, intention in (
            ("update", replace(self.INTENTION, id=id)),
            ("delete", Intention(id=id)),
            ("delete", self.INTENTION),
        ):
            self.needs("intention:write:b", "Intention.Apply", op=op, intention=intention)

    def test_read(self):
        """
        An intention is readable with permission for its source or for its destination. Permission for a local service
        does not reveal the intention whose source is a peer's service with that name.
        """
        sources = [{"Name": "a", "Action": "allow", "Peer": peer} for peer in ("", "p")]
        entry = entry_of("service-intentions", Name="b", Sources=sources)
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry.normalize()))
        for name, count in (("a", 1), ("b", 2), ("c", 0)):
            self.assertEqual(len(self.call("Intention.List", permitted(f"intention:read:{name}"))), count)
        exact = IntentionQueryExact(source_name="a", destination_name="b")
        self.call("Intention.Get", permitted("intention:read:a"), exact=exact)
        self.assertRaises(PermissionDenied, self.call, "Intention.Get", permitted(), exact=exact)
        self.assertRefused("Intention not found", self.call, "Intention.Get")

    def test_questions(self):
        """
        C{Intention.Match} and C{Intention.Check} need read permission for the service that they ask about, if they name
        one. Both, and C{Intention.Get}, refuse a namespace as an Enterprise feature.
        """
        exact = IntentionQueryExact(source_name="a", destination_name="b")
        pair = IntentionQueryCheck(source_name="a", destination_name="b", source_type="consul")

        def match(**fields):
            return IntentionQueryMatch(entries=(IntentionMatchEntry(**fields),), type="destination")

        self.needs("intention:read:b", "Intention.Match", match=match(name="b"))
        self.needs("", "Intention.Match", match=match())
        self.needs("service:read:b", "Intention.Check", check=pair)
        self.needs("", "Intention.Check", check=replace(pair, destination_name=""))
        self.assertRefused("Enterprise", self.call, "Intention.Match", match=match(namespace="other"))
        for field in ({"source_ns": "other"}, {"destination_ns": "other"}):
            self.assertRefused("Enterprise", self.call, "Intention.Get", exact=replace(exact, **field))
            self.assertRefused("Enterprise", self.call, "Intention.Check", check=replace(pair, **field))

    def test_decisions(self):
        """
        A connection is authorized by its matching intention, or else by the default intention policy, or else by the
        default policy of ACLs. An intention with HTTP permissions authorizes no connection. Asking needs
        C{service:write} for the target.
        """
        pair = IntentionQueryCheck(source_name="a", destination_name="b", source_type="consul")
        fields = {"target": "b", "client_cert_uri": "spiffe://a.consul/ns/default/dc/dc1/svc/a"}
        self.assertLacks("service:write:b", "Agent.ConnectAuthorize", **fields)
        for matches, policy, default, allowed in (
            ([], "", True, True),
            ([], "", False, False),
            ([], "deny", True, False),
            ([], "allow", False, True),
            ([self.INTENTION], "deny", False, True),
            ([replace(self.INTENTION, action="deny")], "allow", True, False),
            ([replace(self.INTENTION, permissions=(IntentionPermission(),))], "allow", True, False),
        ):
            token = permitted("service:write:b", default)
            self.server.agent = SimpleNamespace(intention_policy=policy, cache=None, call_authorized=Mock())
            self.server.ask = Mock(return_value=succeed(ReadResponse(1, [matches])))
            self.assertEqual(self.call("Agent.ConnectAuthorize", token, **fields).authorized, allowed)
            if not matches:
                self.assertEqual(self.call("Intention.Check", token, check=pair).allowed, allowed)

    def test_changedDuringValidation(self):
        """
        An intention for C{b} is denied if an entry for C{B}, which the token may not write, is stored while the
        intention's HTTP permissions are being validated.
        """

        def validate(permissions):
            yield
            stored = entry_of("service-intentions", Name="B", Sources=[{"Name": "a", "Action": "allow"}])
            self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=stored))

        self.patch(envoy_validation, "validate_permissions", validate)
        intention = replace(self.INTENTION, action="", permissions=(IntentionPermission(action="allow"),))
        token = permitted("intention:write:b")
        self.call("Intention.Apply", token, op="upsert", intention=self.INTENTION)
        self.assertRaises(PermissionDenied, self.call, "Intention.Apply", token, op="upsert", intention=intention)

    def test_topology(self):
        """
        A service's topology shows upstreams only if intentions allow by default and the token may read those upstreams.
        """
        for name in "ab":
            proxy = ConnectProxyConfig(destination_service_name=name, mode="transparent")
            self.register(name, service=NodeService(id=name, service=name))
            self.register(name, service=NodeService(id="p", service=f"{name}-proxy", kind="connect-proxy", proxy=proxy))
        for permissions, default, policy, count in (
            ("node_prefix:read: service_prefix:read:", False, "allow", 2),
            ("", True, "", 2),
            ("", True, "deny", 0),
            ("service:read:a", False, "allow", 0),
        ):
            token = permitted(permissions, default)
            found = self.call("Internal.ServiceTopology", token, service_name="a", intention_policy=policy)
            self.assertEqual(len(found.upstreams or ()), count, (permissions, policy))


class AgentTests(_MethodTestCase):
    """What an agent has itself: members, events and checks, each with the names C{a} and C{b}."""

    def setUp(self):
        super().setUp()
        members = [{"Name": name, "Addr": "", "Port": 1, "Status": 1, "Tags": {}} for name in "ab"]
        self.server.agent = Mock(introspection=Mock(members=lambda *_, **wan: members), services=Mock(), events=Mock())
        self.server.agent.services.checks.return_value = {name: HealthCheck(node=name) for name in "ab"}
        self.server.agent.events.recent.return_value = [UserEvent(id=an_id(1), name=name) for name in "ab"]

    def test_filtered(self):
        """An agent's lists of members, checks and events contain only the rows that the token may read."""
        token = permitted("node:read:a event:read:a")
        self.assertEqual([member["Name"] for member in self.call("Agent.Members", token).value], ["a"])
        self.assertEqual(list(self.call("Agent.Checks", token).value), ["a"])
        self.assertEqual([event.name for event in self.call("Event.List", token)], ["a"])

    def test_fire(self):
        """
        C{Event.Fire} passes on the server's error instead of sending the event itself when ACLs are on or a server has
        refused. With ACLs, a denial is reduced to "Permission denied".
        """
        self.server.agent.events.new_id.return_value = an_id(1)
        resolver = self.server.token_resolver
        for self.server.token_resolver, error, text in (
            (resolver, NoLeader(), NoLeader.text),
            (None, InvalidRequest("Permission denied: other"), "Permission denied: other"),
            (resolver, PermissionDenied("Permission denied: details"), "Permission denied"),
            (resolver, PermissionDenied("ACL not found"), "ACL not found"),
        ):
            self.server.ask = Mock(side_effect=error)
            self.assertEqual(
                str(self.assertRaises(type(error), self.call, "Event.Fire", event=UserEvent(name="a"))), text
            )


class PeerTests(_MethodTestCase):
    """The service C{s} is exported to the peer C{p}."""

    def setUp(self):
        super().setUp()
        self.peering = Peering(id=an_id(1), name="p")
        self.served.write(Command.PEERING_WRITE, PeeringWriteRequest(peering=self.peering))
        self.register(service=replace(PROXY, service="proxy"))
        entry = entry_of("exported-services", Name="default", Services=[{"Name": "s", "Consumers": [{"Peer": "p"}]}])
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))

    def test_read(self):
        """
        A peer's trust bundle can be read with write permission for one service, or with read permission for all. A
        token that may read an exported service sees it in the list for that peer.
        """
        self.call("Peering.TrustBundleRead", permitted("service:write:s"), name="p")
        self.needs("service_prefix:read:", "Peering.TrustBundleRead", name="p")
        self.assertEqual(
            len(self.call("Internal.ExportedServicesForPeer", permitted("service:read:s"), peer_name="p")), 1
        )

    def test_terminated(self):
        """Nothing is exported to a peer that has ended the peering."""
        self.assertEqual([*self.call("Internal.ExportedPeeredServices")], ["p"])
        self.served.write(Command.PEERING_TERMINATE_BY_ID, PeeringTerminateByIDRequest(id=self.peering.id))
        self.assertEqual(self.call("Internal.ExportedPeeredServices"), {})

    def test_list(self):
        """The stored peerings are read with the caller's token, or by the agent itself if it has none."""
        self.server.ask, self.server.peering = Mock(return_value=Deferred()), Mock()
        method = METHODS["Peering.List"]
        for token, context in ((permitted("peering:read"), Context(token="secret")), (ALLOW_ALL, ITSELF)):
            method.function(self.server, method.request(), token)
            self.assertEqual(self.server.ask.call_args.args[2], context)


class BatchReadTests(EndpointTestCase):
    def test_missing(self):
        """A read of several policies leaves out those that do not exist."""
        found = self.call("ACL.PolicyBatchRead", policy_ids=(an_id(1), an_id(99)))
        self.assertEqual([policy.name for policy in found], ["p1"])
