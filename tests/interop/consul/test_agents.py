"""
Consul's agents and ours in one datacenter.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import http.client
import json
import os
from itertools import count
from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.trial.unittest import TestCase

from tests.interop.consul.beside_consul import consul
from tests.real.process import DEADLINE_SECONDS, ESTABLISHED, Process, ProcessTestCase, environment
from tests.rpc.connections import no_tls
from txconsul.api.methods.all_methods import METHODS as DECLARED
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.api.rpc.methods import CALLED
from txconsul.door.door_context import NextHop
from txconsul.door.method_registry import Read
from txconsul.errors import InvalidRequest, NoLeader, NotFound, PermissionDenied, ServerUnreachable
from txconsul.net.direct import DirectNetwork
from txconsul.records.acl.builtin_policies import ANONYMOUS, MANAGEMENT
from txconsul.records.acl.objects import ACLRole, ACLServiceIdentity, ACLToken
from txconsul.records.acl.requests import (
    ACLPolicyDeleteRequest,
    ACLRoleDeleteRequest,
    ACLRoleSetRequest,
    ACLTokenDeleteRequest,
    ACLTokenSetRequest,
)
from txconsul.records.catalog.coordinates import CoordinateUpdateRequest
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest
from txconsul.records.mesh.intentions import (
    IntentionMatchEntry,
    IntentionQueryCheck,
    IntentionQueryMatch,
    IntentionQueryRequest,
)
from txconsul.records.operator.keyring import KeyringRequest
from txconsul.records.query import Context
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.router import Router
from txconsul.serf.coordinate import ORIGIN
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of

#: Loopback addresses of their own, where the usual ports are free; other runs have others.
_ADDRESSES = (f"127.{160 + os.getpid() // 256 % 32}.{os.getpid() % 256}.{number}" for number in count(1))
_MANAGER = Context(token="4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d")
#: Methods that Consul has by gRPC only, that its agents work out from other methods, or that only txconsul has.
_OURS = frozenset(
    {
        "ACL.AuthorizeAny",
        "ACL.CachedToken",
        "ACL.ServerTokenUse",
        "ACL.TokenUse",
        "ACL.OIDCAuthURL",
        "ACL.OIDCCallback",
        "ACL.OIDCMethodList",
        "Catalog.NameWithSuffix",
        "ACL.ListChanges",
        "Catalog.ReverseLookup",
        "ConfigEntry.ImportedServices",
        "ConfigEntry.ResolvedExportedServices",
        "ConfigEntry.Validate",
        "Health.Changes",
        "Health.Failing",
        "Health.NotRun",
        "Health.ReportStatus",
        "Health.ShareChecks",
        "History.List",
        "Intention.ObservedCalls",
        "Intention.ReportCalls",
        "Invitation.Create",
        "Invitation.Delete",
        "Invitation.List",
        "KVS.ApplyExpiring",
        "KVS.ApplyKeepingExpiry",
        "KVS.Events",
        "KVS.Folder",
        "KVS.History",
        "KVS.Page",
        "KVS.Replications",
        "KVS.Search",
        "Operator.AgentReport",
        "Operator.AuthorityStatus",
        *("ConnectCA.ConnectedProxies", "ConnectCA.Distrust", "ConnectCA.ReplaceKey", "ConnectCA.RotationProgress"),
        "Operator.ChangeGossipKeys",
        "Operator.CheckPromotion",
        "Operator.ConfirmSource",
        "Operator.FeatureGateGet",
        "Operator.FeatureGateSet",
        "Operator.Diagnose",
        "Operator.DismissServer",
        "Operator.CompareStates",
        "Operator.StateDigests",
        "Operator.ForgetDatacenter",
        "Operator.GossipKeyRotation",
        "Operator.ListAgents",
        "Operator.Members",
        "Operator.RemoveAgent",
        "Operator.ReplaceSecrets",
        "Operator.ReplicationState",
        "Operator.ReportPresence",
        "Operator.ReportProblems",
        "Operator.ReportTokenUse",
        "Operator.RotateAuthority",
        "Operator.RotateGossipKeys",
        "Operator.SecretReplacement",
        "Operator.ServerTimeline",
        "Operator.Timeline",
        "Operator.TransferLeader",
        "Status.Commit",
        "Status.Echo",
        "Status.Identity",
        "Status.Load",
        "Status.ReadIndex",
    }
) | {name for name in CALLED if name.startswith("Peering.")}
#: Methods that refuse a request which says nothing.
_NEED_MORE = {
    "ACL.AuthMethodDelete",
    "ACL.AuthMethodSet",
    "ACL.BindingRuleDelete",
    "ACL.BindingRuleRead",
    "ACL.BindingRuleSet",
    "ACL.BootstrapTokens",
    "ACL.Login",
    "ACL.Logout",
    "ACL.PolicyDelete",
    "ACL.PolicySet",
    "ACL.RoleSet",
    "ACL.TokenDelete",
    "ACL.TokenRead",
    "Catalog.Deregister",
    "Catalog.Register",
    "ConfigEntry.Get",
    "ConnectCA.Sign",
    "ConnectCA.SignIntermediate",
    "DiscoveryChain.Get",
    "FederationState.Apply",
    "Intention.Apply",
    "Intention.Get",
    "Internal.ExportedServicesForPeer",
    "KVS.Apply",
    "KVS.Get",
    "Operator.RaftRemovePeerByAddress",
    "Operator.RaftRemovePeerByID",
    "PreparedQuery.Apply",
    "PreparedQuery.Execute",
    "PreparedQuery.Explain",
    "PreparedQuery.Get",
    "Session.Apply",
}


class ClientAgentTests(ProcessTestCase):
    """A client agent of Consul's, whose only server is ours."""

    def setUp(self) -> None:
        """Start both, and wait until the client's node is in the catalog."""
        program = consul()
        super().setUp()
        ours = self.run_agent("-config-file", self.configuration(node_name="ours"))
        ours.wait_for(ESTABLISHED)
        self.address = next(_ADDRESSES)
        path = self.directory / "client.json"
        keys = {
            "node_name": "theirs",
            "bind_addr": self.address,
            "client_addr": self.address,
            "data_dir": str(self.directory / "theirs"),
            "retry_join": [self.bind_host],
            "retry_interval": "1s",
            "ports": {"dns": -1, "grpc": -1, "grpc_tls": -1},
        }
        path.write_text(json.dumps(keys))
        self.theirs = self.run_program(program, "agent", "-config-file", str(path))
        self.theirs.wait_for("Synced node info")

    def asked(self, method: str, path: str, body: Any = None) -> Any:
        """Return the client agent's answer. The status must be 200."""
        connection = http.client.HTTPConnection(self.address, 8500, timeout=DEADLINE_SECONDS)
        self.addCleanup(connection.close)
        connection.request(method, f"/v1/{path}", body if isinstance(body, bytes | None) else json.dumps(body))
        answer = connection.getresponse()
        data = answer.read()
        self.assertEqual(answer.status, 200, (path, data))
        return json.loads(data) if data.strip() else None

    def test_everything(self) -> None:
        """
        The HTTP API of Consul's client agent works with our server for keys, the catalog, health, sessions,
        transactions, prepared queries, operator and UI routes, and events.
        """
        asked = self.asked
        self.assertTrue(asked("PUT", "kv/a", b"1"))
        self.assertEqual(asked("GET", "kv/a")[0]["Value"], "MQ==")
        self.assertEqual(asked("GET", "kv/?keys"), ["a"])
        self.assertFalse(asked("PUT", "kv/a?cas=1", b"2"))
        self.assertTrue(asked("DELETE", "kv/a"))

        asked(
            "PUT", "agent/service/register", {"Name": "web", "Port": 80, "Check": {"TTL": "60s", "Status": "passing"}}
        )
        self.theirs.wait_for("Synced service")
        nodes = [one["Node"] for one in asked("GET", "catalog/nodes")]
        self.assertEqual(sorted(nodes), ["ours", "theirs"])
        self.assertEqual(asked("GET", "catalog/services"), {"consul": [], "web": []})
        self.assertEqual(asked("GET", "catalog/service/web")[0]["Node"], "theirs")
        self.assertEqual([*asked("GET", "catalog/node/theirs")["Services"]], ["web"])
        self.assertEqual(asked("GET", "catalog/node-services/theirs")["Services"][0]["Service"], "web")
        self.assertEqual(asked("GET", "health/service/web?passing")[0]["Service"]["Port"], 80)
        self.assertEqual({one["Status"] for one in asked("GET", "health/node/theirs")}, {"passing"})
        self.assertEqual(len(asked("GET", "health/state/any")), 3)
        self.assertEqual(asked("GET", "catalog/datacenters"), ["dc1"])

        session = asked("PUT", "session/create", {"TTL": "30s"})["ID"]
        self.assertTrue(asked("PUT", f"kv/lock?acquire={session}", b"me"))
        self.assertEqual(asked("PUT", f"session/renew/{session}")[0]["ID"], session)
        self.assertEqual(asked("GET", "session/node/theirs")[0]["ID"], session)
        self.assertTrue(asked("PUT", f"session/destroy/{session}"))

        found = asked("PUT", "txn", [{"KV": {"Verb": "set", "Key": "b", "Value": "MQ=="}}])
        self.assertEqual(found["Results"][0]["KV"]["Key"], "b")
        found = asked("PUT", "txn", [{"KV": {"Verb": "get", "Key": "b"}}])
        self.assertEqual(found["Results"][0]["KV"]["Value"], "MQ==")

        query = asked("POST", "query", {"Name": "q", "Service": {"Service": "web"}})["ID"]
        self.assertEqual(asked("GET", "query/q/execute")["Nodes"][0]["Node"]["Node"], "theirs")
        self.assertEqual(asked("GET", f"query/{query}")[0]["Name"], "q")

        self.assertEqual(asked("GET", "status/leader"), f"{self.bind_host}:8300")
        self.assertEqual(asked("GET", "operator/raft/configuration")["Servers"][0]["Node"], "ours")
        self.assertEqual(asked("GET", "operator/usage")["Usage"]["dc1"]["Nodes"], 2)
        self.comes(lambda: len(asked("GET", "operator/autopilot/state")["Servers"]), 1)
        names = [one["Name"] for one in asked("GET", "internal/ui/services")]
        self.assertEqual(names, ["consul", "web"])
        self.assertEqual(len(asked("GET", "internal/ui/nodes")), 2)
        self.assertEqual(asked("GET", "internal/ui/service-topology/web?kind=")["Protocol"], "tcp")
        self.assertEqual(asked("PUT", "event/fire/deploy", b"x")["Name"], "deploy")

    def test_waits(self) -> None:
        """A blocking query at Consul's client agent is answered after a write at our server."""
        self.asked("PUT", "kv/a", b"1")
        index = self.asked("GET", "kv/a")[0]["ModifyIndex"]
        connection = http.client.HTTPConnection(self.address, 8500, timeout=DEADLINE_SECONDS)
        self.addCleanup(connection.close)
        connection.request("GET", f"/v1/kv/a?index={index}&wait=60s")
        self.put("a", "2")
        self.assertEqual(json.loads(connection.getresponse().read())[0]["Value"], "Mg==")


class ServerTests(TestCase):
    """A server of Consul that gets the requests of our agents."""

    def setUp(self) -> Deferred[None]:
        """Start it, and wait until it leads."""
        program = consul()
        address = next(_ADDRESSES)
        access = f'acl {{ enabled = true, tokens {{ initial_management = "{_MANAGER.token}" }} }}'
        process = Process(
            [program, "agent", "-dev", "-node", "theirs", "-bind", address, "-client", address, "-hcl", access],
            cwd=".",
            env=environment(),
        )
        self.addCleanup(process.kill)
        pool = ConnectionPool(reactor, Dialer(DirectNetwork(reactor), no_tls))  # type: ignore[arg-type]
        self.addCleanup(pool.stop)
        router = Router("dc1", Random(1))
        tags = {"role": "consul", "dc": "dc1", "port": "8300", "vsn": "2", "id": "x", "build": "1.21.4:"}
        octets = bytes(map(int, address.split(".")))
        server = server_of(Member("theirs", octets, 8301, tags, MemberStatus.ALIVE, bytes(6)))
        assert server is not None
        router.lan_changed(server, True, 0.0)

        def peer_of(server: ServerParts) -> Peer:
            return Peer(server.short_name, server.address, server.datacenter)

        self.forwarder = Forwarder(pool, router, peer_of, leader_address=lambda: server.address)
        return Deferred.fromCoroutine(self._leads())

    def ask(self, method: str, request: Any) -> Deferred[Any]:
        """Ask as a client agent does."""
        return self.forwarder.send(NextHop.SERVER, method, request, _MANAGER)

    async def _leads(self) -> None:
        begun: float = reactor.seconds()  # type: ignore[attr-defined]
        while True:
            try:
                if (await self.ask("Catalog.ListNodes", DCSpecificRequest(datacenter="dc1"))).value:
                    return
            except ServerUnreachable, NoLeader, PermissionDenied:
                if reactor.seconds() - begun > DEADLINE_SECONDS:  # type: ignore[attr-defined]
                    raise
            await deferLater(reactor, 0.1)  # type: ignore[arg-type]

    def register(self) -> Deferred[None]:
        """A node with a service."""
        service = NodeService(id="web1", service="web", port=80, address="10.9.9.9", tags=("a",))
        request = RegisterRequest(datacenter="dc1", node="n", address="10.0.0.1", service=service)
        return self.ask("Catalog.Register", request)

    async def test_everyMethod(self) -> None:
        """Consul's server supports all methods that our agents use, and we can decode its answers."""
        service = NodeService(id="web1", service="web", port=80, address="10.9.9.9")
        await self.ask(
            "Catalog.Register", RegisterRequest(datacenter="dc1", node="n", address="10.0.0.1", service=service)
        )
        role = ACLRole(name="role", service_identities=(ACLServiceIdentity(service_name="web"),))
        role = await self.ask("ACL.RoleSet", ACLRoleSetRequest(datacenter="dc1", role=role))
        match = IntentionQueryMatch(type="source", entries=(IntentionMatchEntry(name="web"),))
        check = IntentionQueryCheck(source_name="web", destination_name="db", source_type="consul")
        examples: dict[type[Any], Any] = {
            NodeSpecificRequest: NodeSpecificRequest(datacenter="dc1", node="n"),
            ServiceSpecificRequest: ServiceSpecificRequest(datacenter="dc1", service_name="web"),
            IntentionUpstreamsRequest: IntentionUpstreamsRequest(datacenter="dc1", service_name="web"),
            # their server crashes without these fields
            CoordinateUpdateRequest: CoordinateUpdateRequest(datacenter="dc1", node="n", coord=ORIGIN),
            PreparedQueryRequest: PreparedQueryRequest(datacenter="dc1", op="create", query=PreparedQuery()),
            KeyringRequest: KeyringRequest(datacenter="dc1", operation="list"),
            CARequest: CARequest(datacenter="dc1", config=CAConfiguration(provider="consul")),
            ACLPolicyDeleteRequest: ACLPolicyDeleteRequest(datacenter="dc1", policy_id=MANAGEMENT),
            ACLRoleDeleteRequest: ACLRoleDeleteRequest(datacenter="dc1", role_id=role.id),
            ACLTokenDeleteRequest: ACLTokenDeleteRequest(datacenter="dc1", token_id=ANONYMOUS),
            ACLTokenSetRequest: ACLTokenSetRequest(datacenter="dc1", acl_token=ACLToken(accessor_id=ANONYMOUS)),
            IntentionQueryRequest: IntentionQueryRequest(datacenter="dc1", match=match, check=check),
        }
        refused = set()
        for name, row in CALLED.items():
            if name in _OURS:
                continue
            endpoint = DECLARED[name]
            request = examples.get(endpoint.request)
            if request is None:
                fields = {"datacenter": "dc1"} if hasattr(endpoint.request, "datacenter") else {}
                request = endpoint.request(**fields)
            try:
                answer = await self.ask(name, request)
            except (InvalidRequest, NotFound, PermissionDenied) as error:
                self.assertNotIn("rpc: can't find", str(error), (name, row.wire_name))
                refused.add(name)
                continue
            if isinstance(endpoint, Read):
                self.assertGreater(answer.index, 0, name)
        self.assertEqual(refused - _NEED_MORE, set())

    async def test_values(self) -> None:
        """Values that are written in our encoding are read unchanged."""
        entry = DirEntry(key=b"a", value=b"1", flags=7)
        self.assertIsNone(await self.ask("KVS.Apply", KVSRequest(datacenter="dc1", op="set", dir_ent=entry)))
        answer = await self.ask("KVS.Get", KeyRequest(datacenter="dc1", key=b"a"))
        self.assertEqual((answer.value.value, answer.value.flags, answer.known_leader), (b"1", 7, True))
        service = NodeService(id="web1", service="web", port=80, address="10.9.9.9", tags=("a",))
        await self.ask(
            "Catalog.Register", RegisterRequest(datacenter="dc1", node="n", address="10.0.0.1", service=service)
        )
        web = ServiceSpecificRequest(datacenter="dc1", service_name="web", service_tags=("a",))
        (found,) = (await self.ask("Health.ServiceNodes", web)).value
        self.assertEqual((found.node.node, found.service.port), ("n", 80))
        everything = DCSpecificRequest(datacenter="dc1")
        self.assertIn("web", (await self.ask("Catalog.ListServices", everything)).value)
        rows = (await self.ask("UI.Services", everything)).value
        self.assertEqual([row.record.name for row in rows], ["consul", "web"])
        node, services = (await self.ask("Catalog.NodeServices", NodeSpecificRequest(datacenter="dc1", node="n"))).value
        self.assertEqual((node.node, [*services]), ("n", ["web1"]))
