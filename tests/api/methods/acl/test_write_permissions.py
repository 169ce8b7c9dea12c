"""A token needs write permission for every row that its request changes: random writes, compared with a model."""

import json
from collections import Counter
from random import Random
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests import planted_error, seeds, slow
from tests.api.methods.write_model import Caller, Permission, State, changed, violations
from tests.api.methods.write_samples import FIELDS, KEYS, NODES, PEER, QUERIES, SERVICES, Samples
from tests.providers.sample_plugins import Believing
from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.method_registry import Read, Rule, Write
from txconsul.door.pending_writes import PendingWrites
from txconsul.errors import PermissionDenied, TxconsulError
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import IGNORABLE, Command
from txconsul.records.health import HealthCheck
from txconsul.records.query import Context
from txconsul.records.txn import TxnRequest
from txconsul.state.commands import encode_command
from txconsul.testing import MemoryCluster

ROOT = "00000000-aaaa-4aaa-8aaa-000000000001"
AGENT = "server1"

#: Methods without samples that count as writes or run on the agent, and why.
NOT_SAMPLED = {
    "they only read": (
        "Agent.MeshSubscribe",
        *("ACL.TemplatedPolicies", "ACL.TemplatedPolicyPreview", "Agent.Checks", "Agent.ConnectAuthorize"),
        *("Agent.ExposedMetrics", "Agent.Host", "Agent.Members", "Agent.Metrics", "Agent.MetricsStream"),
        *("Agent.Monitor", "Agent.Profile", "Agent.Self", "Agent.Service", "Agent.ServiceHealth", "Agent.Services"),
        *("Agent.ServicesHealth", "Agent.Version", "Event.List", "Operator.Diagnose", "Operator.RequestCounts"),
        *("ACL.AuthorizeHere", "ACL.Explain", "Agent.AuthorizeLarge", "UI.MayReadMetrics", "UI.Versions"),
        "Operator.CheckPromotion",
        "Operator.CompareStates",
        "Operator.Timeline",
        "Agent.RPCMethods",
    ),
    "they change the agent, gossip or Raft itself, with one permission that test_rights checks": (
        *("Agent.ForceLeave", "Agent.Join", "Agent.Leave", "Agent.Reload", "Agent.Token", "Event.Fire"),
        *("Internal.EventFire", "Operator.RaftRemovePeerByAddress", "Operator.RaftRemovePeerByID"),
        *("Operator.TransferLeader", "Snapshot.Restore"),
    ),
    "it changes only the leader's memory, with permissions that test_sharing checks": ("Health.ShareChecks",),
    "they only add observed calls; see tests/features/calls": ("Agent.ProgramCalls", "Intention.ReportCalls"),
    "it sets a feature gate, with a permission that test_feature_gates checks": ("Operator.FeatureGateSet",),
    "it lets replication continue, with permissions that test_replication_sources checks": ("Operator.ConfirmSource",),
    "it needs acl:write; see tests/agent/secure/test_datacenters": ("Operator.ForgetDatacenter",),
    "they change only invitations, with acl:write; see tests/leader/secure": ("Invitation.Create", "Invitation.Delete"),
    "they change only gossip keys, with keyring:write; see tests/leader/secure": (
        *("Operator.ChangeGossipKeys", "Operator.RotateGossipKeys"),
    ),
    "they change agents and their authority, with acl:write; see tests/agent/secure": (
        *("Operator.RemoveAgent", "Operator.ReplaceSecrets", "Operator.RotateAuthority"),
    ),
    "they change only the mesh's roots and keys, with operator:write; see test_lockout": (
        *("ConnectCA.ReplaceKey", "ConnectCA.Distrust"),
    ),
    "it needs the agent's own token; see tests/leader/secure/test_name_takeover": ("Operator.ReportPresence",),
    "they issue certificates, and only count serial numbers": (
        *("AutoEncrypt.Sign", "ConnectCA.Leaf", "ConnectCA.Sign", "ConnectCA.SignIntermediate"),
    ),
    "it needs a provider's code instead of a token; see tests/providers/test_oidc": ("ACL.OIDCCallback",),
    "a peer calls it with a secret instead of a token": ("Peering.ExchangeSecret",),
}
#: Sampled methods that change no row here.
UNCHANGING = {"ACL.BootstrapTokens", "Session.Renew", "Tombstone.Reap", "Txn.Read"}
#: Methods with many ways to reach the rows of others, and how much more often they are called.
WEIGHTS = {
    "Catalog.Register": 40,
    "Txn.Apply": 40,
    "Catalog.Deregister": 10,
    "Health.ReportStatus": 8,
    "Session.Apply": 8,
    "KVS.Apply": 4,
    "PreparedQuery.Apply": 8,
    "Intention.Apply": 8,
    "ConfigEntry.Apply": 8,
    "ConfigEntry.Delete": 3,
    **{name: 4 for name in FIELDS if name.startswith(("Agent.", "Coordinate."))},
    "Agent.RegisterService": 10,
}
#: What the leader and anti-entropy propose by themselves while a request waits.
BACKGROUND = {Command.REGISTER, Command.DEREGISTER, Command.COORDINATE_BATCH_UPDATE, Command.FEDERATION_STATE}

PERMISSIONS: list[Permission] = [
    *[(resource, name) for resource in ("node", "session") for name in (*NODES, AGENT)],
    *[(resource, name) for resource in ("service", "intention") for name in SERVICES],
    *[("key", name) for name in KEYS],
    *[("query", name) for name in QUERIES],
    *[(resource, "") for resource in ("acl", "operator", "mesh", "peering")],
]


def rules_of(permissions: frozenset[Permission]) -> str:
    """A policy that may read everything, and write exactly this."""

    def access(resource: str, name: str = "") -> str:
        return "write" if (resource, name) in permissions else "read"

    rules: dict[str, Any] = {resource: access(resource) for resource, name in PERMISSIONS if not name}
    for resource, name in PERMISSIONS:
        if name and resource != "intention":
            rules.setdefault(resource, {})[name] = {"policy": access(resource, name)}
    for name in SERVICES:
        rules["service"][name]["intentions"] = access("intention", name)
    if {("key", "k"), ("key", "k/a")} <= permissions:
        rules["key_prefix"] = {"k": {"policy": "write"}}
    return json.dumps(rules)


class Datacenter:
    """
    One server with ACLs. Each log entry of a request is compared with the model when it is applied.

    @ivar problems: the changes without permission.
    @ivar effective: how often each method has changed something.
    """

    def __init__(self, test: SynchronousTestCase, seed: int) -> None:
        self.rng = Random(seed)
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
        configuration = {"acl": acl, "connect": {"enabled": True}, "ports": {"grpc_tls": 8503}}
        self.cluster = MemoryCluster(seed=seed, configuration=configuration).start()
        test.addCleanup(self.cluster.stop)
        self.cluster.advance(5)
        agent: Any = self.cluster[AGENT].agent
        self.server, self.local = agent.server, agent.context.agent.services
        self.problems: list[str] = []
        self.effective: Counter[str] = Counter()
        self._calling: Caller | None = None
        self._waiting: Caller | None = None
        self._callers: dict[int, tuple[object, Caller]] = {}
        self._submit, self._apply = self.server.consensus.submit, self.server.machine.apply
        self.server.consensus.submit, self.server.machine.apply = self._submitting, self._applying
        agent.context.acl.methods = Believing()
        agent.context.leader.positions = self
        self.put("acl/auth-method", {"Name": "login", "Type": "word"})
        self.put("acl/binding-rule", {"AuthMethod": "login", "BindType": "service", "BindName": "unused"})
        self.tokens = {"": frozenset[Permission](), ROOT: frozenset(PERMISSIONS)}

    def put(self, path: str, body: Any) -> Any:
        """Write with the management token."""
        response = self.cluster[AGENT].ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        assert response.status == 200, response.body
        return json.loads(response.body)

    def add_token(self, permissions: frozenset[Permission]) -> str:
        """Create a token. @return: its secret."""
        policy = self.put("acl/policy", {"Name": f"p{len(self.tokens)}", "Rules": rules_of(permissions)})
        secret: str = self.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]
        self.tokens[secret] = permissions
        return secret

    def import_from_peer(self) -> None:
        """Store rows as the leader does for a cluster peer."""
        for node in NODES[1:]:
            service = NodeService(id="a", service="web", peer_name=PEER)
            check = HealthCheck(node=node, check_id="c", peer_name=PEER)
            request = RegisterRequest(node=node, address="10.9.1.1", peer_name=PEER, service=service, check=check)
            self.cluster.result(self.server.consensus.propose(encode_command(Command.REGISTER, request), request))

    def take(self, coordinate: Coordinate) -> None:
        """Write a coordinate at once, instead of in a batch with those of other callers."""
        batch = CoordinateBatch(updates=(coordinate,))
        self.server.consensus.propose(encode_command(Command.COORDINATE_BATCH_UPDATE, batch, ignorable=True), batch)

    def state(self) -> State:
        """The replicated rows."""
        tables = self.server.store.tables
        state = {(table.name, key): row for table in tables.all() for key, row in table.rows.items()}
        for imported in tables.imported.values():
            for table in (imported.nodes, imported.services, imported.checks):
                state |= {(f"imported {table.name}", key): row for key, row in table.rows.items()}
        return state

    def local_state(self) -> State:
        """The agent's services and checks, and those that the leader has on its node."""
        state: State = {
            ("agent-services", "Consul"): NodeService(service="consul"),
            ("agent-checks", "SerfHealth"): HealthCheck(node=AGENT),
        }
        for id, service in self.local.services().items():  # without what servers and config entries add later
            proxy = type(service.proxy)(destination_service_name=service.proxy.destination_service_name)
            state["agent-services", id] = replace(service, tagged_addresses=None, proxy=proxy)
        return state | {("agent-checks", id): check for id, check in self.local.checks().items()}

    def _submitting(self, data: bytes, record: object, waiter: Any) -> None:
        if self._calling is not None:
            self._callers[id(record)] = record, self._calling
        self._submit(data, record, waiter)

    def _caller_of(self, command: int, record: object) -> Caller | None:
        """The request that proposed a command. Server methods may do that later, but only one runs at a time."""
        if id(record) in self._callers:
            return self._callers.pop(id(record))[1]
        if self._waiting is None or command in BACKGROUND:
            return None
        updates_checks = isinstance(record, TxnRequest) and all(op.check for op in record.ops or ())
        if updates_checks and self._waiting.method not in ("Txn.Apply", "Catalog.Register", "Health.ReportStatus"):
            return None  # the leader and anti-entropy also do this by themselves
        is_peering = Command(command).name.startswith("PEERING")
        return self._waiting if is_peering == self._waiting.method.startswith("Peering.") else None

    def _applying(self, index: int, data: bytes, record: object) -> object:
        caller = self._caller_of(data[0] & ~IGNORABLE, record)
        if caller is None:
            return self._apply(index, data, record)
        before = self.state()
        result = self._apply(index, data, record)
        self._compare(caller, before, self.state())
        return result

    def _compare(self, caller: Caller, before: State, after: State) -> None:
        self.effective[caller.method] += bool(changed(before, after))
        self.problems += [f"{problem}\nby {caller}" for problem in violations(caller, before, after)]

    def send(self, method: str, request: Any, secret: str) -> Deferred[Any]:
        """Start a request, without advancing the time."""
        if hasattr(request, "token"):
            request = replace(request, token=secret)
        self._calling = Caller(method, request, secret, self.tokens.get(secret, frozenset()))
        if not isinstance(METHODS[method], Write):
            self._waiting = self._calling
        try:
            return maybeDeferred(self.server.door.call, method, request, Context(token=secret))
        finally:
            self._calling = None

    def step(self) -> None:
        """Send one random request, or several that are pending at the same time."""
        rng, methods = self.rng, sorted(FIELDS)
        (method,) = rng.choices(methods, [WEIGHTS.get(name, 1) for name in methods])
        is_write = isinstance(METHODS[method], Write)
        before = self.state()
        samples, local_before = Samples(rng, before), self.local_state()
        results: list[Any] = []
        count = rng.choice((1, 2, 4)) if is_write else 1
        for _ in range(count):
            secret = rng.choice([ROOT, *self.tokens])
            if method == "ACL.Logout":
                secret = rng.choice([secret, *[row.secret_id for row in samples.rows("acl-tokens") if row.auth_method]])
            self.send(method, samples.request(method), "" if method == "ACL.Login" else secret).addBoth(results.append)
            if method.startswith(("Catalog.", "Txn.A")):
                method = rng.choice(("Catalog.Register", "Catalog.Deregister", "Txn.Apply"))
            elif method.startswith(("ConfigEntry.", "Intention.")):
                method = rng.choice(("ConfigEntry.Apply", "Intention.Apply"))
        if self.state() != before:
            self.problems.append(f"{method} changed the state without Raft")
        for _ in range(10):  # the establishment of a peering takes longer, and is left running
            self.cluster.advance(0.01)
            if len(results) == count:
                break
        if method.startswith("Agent.") and self._waiting is not None:
            self._compare(self._waiting, local_before, self.local_state())
        self._waiting = None
        for result in results:
            if isinstance(result, Failure) and not result.check(TxconsulError):
                result.raiseException()


def search(test: SynchronousTestCase, seed: int, steps: int) -> Datacenter:
    """Send random requests until one changes a row without permission."""
    datacenter = Datacenter(test, seed)
    datacenter.import_from_peer()
    for share in (0.3, 0.5, 0.6, 0.7, 0.8, 0.9):
        datacenter.add_token(frozenset(item for item in PERMISSIONS if datacenter.rng.random() < share))
    for _ in range(steps):
        datacenter.step()
        if datacenter.problems:
            break
    return datacenter


class RandomWriteTests(SynchronousTestCase):
    """Random requests by random tokens."""

    def test_everyMethod(self) -> None:
        """Every method that may change something has samples, or a reason why it has none."""
        methods = {
            name
            for name, method in METHODS.items()
            if method.writes or (method.rule is Rule.AGENT and not isinstance(method, Read))
        }
        excused = {name for names in NOT_SAMPLED.values() for name in names}
        self.assertEqual(methods - FIELDS.keys(), excused)
        self.assertEqual([name for name in excused if isinstance(METHODS[name], Write)], [])

    @slow
    def test_permissions(self) -> None:
        """
        Random requests with random tokens change no row without write permission for it. Each sampled method, except
        those in C{UNCHANGING}, changes some row during the search.
        """
        effective: Counter[str] = Counter()
        for seed in seeds("write-permissions", 9):
            datacenter = search(self, seed, 1500)
            if datacenter.problems:
                self.fail(f"seed {seed}: {datacenter.problems[0]}")
            effective += datacenter.effective
        self.assertEqual(FIELDS.keys() - effective.keys(), UNCHANGING)

    @planted_error
    def test_findsFaults(self) -> None:
        """The random search finds a write without permission when any one of seven permission checks is disabled."""
        faults: list[tuple[type, str, Any]] = [
            (WritePermissions, "_node_names", lambda self, name: [name]),
            (PendingWrites, "names_with_id", lambda *_: []),
            (PendingWrites, "_index", lambda *_: None),
            *[
                (WritePermissions, f"require_{what}", lambda *_: None)
                for what in ("stored_service", "stored_check", "stored_query", "config_entry")
            ],
        ]
        for owner, name, fault in faults:
            patch = self.patch(owner, name, fault)
            self.assertTrue(any(search(self, seed, 1500).problems for seed in range(20)), name)
            patch.restore()


class TransactionTests(SynchronousTestCase):
    """What a token for the service C{web} can do in transactions, on a node with the service C{db}."""

    def setUp(self) -> None:
        """The node and the token."""
        self.datacenter = Datacenter(self, 1)
        self.datacenter.put("catalog/register", {"Node": "n1", "Address": "10.9.0.1", "Service": {"Service": "db"}})
        self.web = self.datacenter.add_token(frozenset({("service", "web")}))

    def denied(self, *operations: Any, secret: str) -> list[int]:
        """The positions of the operations that are denied."""
        response = self.datacenter.cluster[AGENT].ask("PUT", "/v1/txn", [*operations], {"X-Consul-Token": secret})
        errors = json.loads(response.body)["Errors"] or ()
        self.assertEqual([error for error in errors if not error["What"].startswith("Permission denied")], [])
        return [error["OpIndex"] for error in errors]

    def test_otherName(self) -> None:
        """
        A transaction cannot delete the instance of C{db} by giving its ID with another service name, whether that is
        the token's own service or C{consul}.
        """
        for name, secret in (("consul", ""), ("web", self.web)):
            delete = {"Service": {"Verb": "delete", "Node": "n1", "Service": {"ID": "DB", "Service": name}}}
            self.assertEqual(self.denied(delete, secret=secret), [0])

    def test_checkOfNewService(self) -> None:
        """
        A transaction may add a check to the service that it has just registered. A check for the instance of C{db} is
        denied, although it claims the service name C{web}.
        """
        service = {"Service": {"Verb": "set", "Node": "n1", "Service": {"Service": "web"}}}
        for id, name, denied in (("web", "", []), ("db", "web", [1])):
            check = {"Node": "n1", "CheckID": id, "ServiceID": id, "ServiceName": name}
            self.assertEqual(self.denied(service, {"Check": {"Verb": "set", "Check": check}}, secret=self.web), denied)

    def test_unknownPeer(self) -> None:
        """A transaction that reads a node of an unknown peer fails with 409, and creates no tables for that peer."""
        get = {"Node": {"Verb": "get", "Node": {"Node": "n1", "PeerName": "unknown"}}}
        self.assertEqual(self.datacenter.cluster[AGENT].ask("PUT", "/v1/txn", [get]).status, 409)
        self.assertEqual(self.datacenter.server.store.tables.imported, {})


class PendingWriteTests(SynchronousTestCase):
    """A write that is sent while an earlier one is not applied yet."""

    def setUp(self) -> None:
        """A node, and a token for the service C{web}."""
        self.datacenter = Datacenter(self, 1)
        self.datacenter.put("catalog/register", {"Node": "n1", "Address": "10.9.0.1"})
        self.web = self.datacenter.add_token(frozenset({("service", "web")}))

    def register(self, name: str, id: str, secret: str) -> Deferred[Any]:
        """Register a service on the node."""
        service = NodeService(id=id, service=name)
        request = RegisterRequest(datacenter="dc1", node="n1", skip_node_update=True, service=service)
        return self.datacenter.send("Catalog.Register", request, secret)

    def test_sameID(self) -> None:
        """
        A token for C{web} cannot take the ID of a C{db} instance whose registration is pending, even after that request
        was cancelled. Registering another ID succeeds.
        """
        first = self.register("db", "a", ROOT)
        first.cancel()
        self.failureResultOf(first)
        self.failureResultOf(self.register("web", "A", self.web), PermissionDenied)
        self.datacenter.cluster.result(self.register("web", "b", self.web))
        self.assertEqual(self.datacenter.server.store.catalog.service("n1", "a").service, "db")

    def test_forgotten(self) -> None:
        """
        A token for C{web} may use the ID of a C{db} instance once that has been registered and deregistered again.
        """
        self.datacenter.cluster.result(self.register("db", "a", ROOT))
        self.datacenter.put("catalog/deregister", {"Node": "n1", "ServiceID": "a"})
        self.datacenter.cluster.result(self.register("web", "a", self.web))

    def test_deletedNode(self) -> None:
        """A token for a service does not create a node again that is being deleted."""
        deleted = self.datacenter.send("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node="n1"), ROOT)
        self.failureResultOf(self.register("web", "a", self.web), PermissionDenied)
        self.datacenter.cluster.result(deleted)
