"""Every other metric of the table: something happens in running agents, and the value changes."""

from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol

from tests import slow
from tests.agent.monitoring.changing import MetricsTestCase, changes
from tests.providers.mock_openid import CONFIG, REDIRECT, RULE, MockOpenID
from txconsul.api.methods.all_methods import METHODS
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest, PartitionSpecificRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.testing.cache_disk import CacheDisk

ROOT = "11111111-2222-3333-4444-555555555555"
WEB = {"Name": "web", "Port": 80, "Tags": ["a"], "Connect": {"SidecarService": {}}}


class StartTests(MetricsTestCase):
    """What changes when a server starts."""

    @changes(
        "leader.barrier raft.barrier raft.state.follower raft.peers autopilot.healthy fsm.ca fsm.system_metadata",
        "fsm.other members.servers memberlist.node.instances state.nodes",
        "raft.commitNumLogs raft.leader.dispatchNumLogs",
    )
    def test_started(self) -> None:
        """Starting a single server, which becomes the leader, changes each metric that C{@changes} lists."""
        self.begin(1)


@slow
class RequestTests(MetricsTestCase):
    """A server and a client agent with a service."""

    def setUp(self) -> None:
        """The service is registered."""
        self.begin(1, 1, dns_config={"use_cache": True})
        self.ask("PUT", "agent/service/register", WEB)
        self.cluster.advance(1)

    def refused(self, method: str, path: str, agent: str) -> None:
        """A request that is answered with an error."""
        self.assertGreaterEqual(self.cluster[agent].ask(method, f"/v1/{path}").status, 400)

    @changes(
        "catalog.register catalog.deregister fsm.deregister client.api.success.*",
        "client.api.catalog_connect_service_nodes client.api.catalog_datacenters client.api.catalog_deregister",
        "client.api.catalog_gateway_services client.api.catalog_node_service_list client.api.catalog_node_services",
        "client.api.catalog_nodes client.api.catalog_register client.api.catalog_service_nodes",
        "client.api.catalog_services client.api.error.catalog_service_nodes client.rpc.error.*",
    )
    def test_catalog(self) -> None:
        """
        Requests to the catalog's routes, including one that fails, change each request counter that C{@changes} lists.
        """
        self.ask("PUT", "catalog/register", {"Node": "other", "Address": "10.0.0.9"})
        self.ask("PUT", "catalog/deregister", {"Node": "other"})
        for path in ("connect/web", "datacenters", "gateway-services/web", "node-services/server1", "node/server1"):
            self.ask("GET", f"catalog/{path}")
        for path in ("nodes", "service/web", "services"):
            self.ask("GET", f"catalog/{path}")
        self.refused("GET", "catalog/service/web?dc=nosuch", "server1")

    @changes(
        "catalog.service.query catalog.service.query-tags catalog.service.not-found",
        "catalog.connect.query catalog.connect.query-tags catalog.connect.not-found",
        "health.service.query health.service.query-tags health.service.not-found",
        "health.connect.query health.connect.query-tags health.connect.not-found",
        "health.ingress.query health.ingress.not-found",
    )
    def test_services(self) -> None:
        """
        Catalog and health queries for a service, for a tag and for an unknown service change each metric that
        C{@changes} lists.
        """
        for name in ("web", "web?tag=a", "nosuch"):
            for kind in ("catalog/service", "catalog/connect", "health/service", "health/connect", "health/ingress"):
                self.ask("GET", f"{kind}/{name}")

    @changes("txn.apply txn.read fsm.txn session.renew prepared-query.apply fsm.prepared-query fsm.autopilot")
    def test_operations(self) -> None:
        """
        Transactions, a session renewal, a prepared query and an autopilot setting change the metrics that C{@changes}
        lists. A transaction that only reads counts in C{txn.read}, and not in C{txn.apply}.
        """
        self.ask("PUT", "txn", [{"KV": {"Verb": "set", "Key": "a", "Value": "YQ=="}}])
        reads = self.value("txn.read")
        self.ask("PUT", "txn", [{"KV": {"Verb": "get", "Key": "a"}}])
        self.assertEqual((self.value("txn.read"), self.value("txn.apply")), (reads + 1, 1))
        session = self.ask("PUT", "session/create", {"TTL": "60s"}).json()["ID"]
        self.ask("PUT", f"session/renew/{session}")
        self.ask("POST", "query", {"Name": "q", "Service": {"Service": "web"}})
        self.ask("PUT", "operator/autopilot/configuration", {"CleanupDeadServers": False})

    @slow
    @changes("leader.reapTombstones fsm.tombstone")
    def test_tombstones(self) -> None:
        """
        The metrics for removing tombstones, the records of deleted keys, change within 1,000 seconds after a key is
        deleted.
        """
        self.ask("PUT", "kv/a", b"1")
        self.ask("DELETE", "kv/a")
        self.cluster.advance(1000)

    @changes("rpc.queries_blocking")
    def test_blocking(self) -> None:
        """
        C{rpc.queries_blocking} is one higher while a blocking query waits, and returns to its former value afterwards.
        """
        before = self.value("rpc.queries_blocking")
        waiting = self.cluster["server1"].request("GET", "/v1/kv/a?index=999999&wait=60s")
        self.cluster.advance(1)
        self.assertEqual(self.value("rpc.queries_blocking"), before + 1)
        self.cluster.result(waiting)
        self.assertEqual(self.value("rpc.queries_blocking"), before)

    @changes("requests.failed")
    def test_failed_requests(self) -> None:
        """C{requests.failed} counts a request for an unknown datacenter, but not a malformed request."""
        before = self.value("requests.failed")
        for path in ("kv/a?dc=nowhere", "kv/a?wait=soon"):
            self.cluster["server1"].ask("GET", f"/v1/{path}")
        self.assertEqual(self.value("requests.failed"), before + 1)

    @changes("requests.overload")
    def test_overload(self) -> None:
        """A busy leader with too many pending writes refuses another with 503, which changes C{requests.overload}."""
        self.patch(self.cluster["server1"].agent.server.context.load, "is_busy", lambda datacenter: True)
        self.cluster["server1"].agent.server.door._writes.pending_bytes += 1 << 30
        self.assertEqual(self.cluster["server1"].ask("PUT", "/v1/kv/a").status, 503)

    @changes("rpc.request rpc.request_error rpc.accept_conn")
    def test_rpc(self) -> None:
        """
        A new client agent's requests change the server's RPC metrics, and invalid bytes on the server port count once
        in C{rpc.request_error}.
        """
        self.cluster.add(server=False).start()
        self.cluster.advance(2)
        self.ask("GET", "catalog/nodes", agent="client2")
        place = f"tcp:{self.cluster['server1'].address}:8300"
        connection = self.cluster.result(self.cluster.client.connect(place, Factory.forProtocol(Protocol)))
        connection.transport.write(bytes([FirstByte.RPC]) + b"\xc1" * 10)
        self.cluster.advance(1)
        self.assertEqual(self.value("rpc.request_error"), 1)

    @changes(
        "cache.catalog-datacenters.* cache.catalog-list-services.* cache.catalog-services.* cache.entries_count",
        "cache.compiled-discovery-chain.* cache.connect-ca-root.* cache.health-services.* cache.intention-match.*",
        "cache.prepared-query.* cache.fetch_success",
    )
    def test_cache(self) -> None:
        """
        Cached reads of the catalog, health, prepared queries and the mesh at a client agent change the cache metrics
        that C{@changes} lists.
        """
        self.ask("POST", "query", {"Name": "q", "Service": {"Service": "web"}})
        for path in ("datacenters", "services", "service/web", "node-services/server1"):
            self.ask("GET", f"catalog/{path}?cached", agent="client1")
        for path in ("discovery-chain/web", "health/service/web", "query/q/execute"):
            self.ask("GET", f"{path}?cached", agent="client1")
        self.ask("GET", "agent/connect/ca/roots", agent="client1")
        asked = {"Target": "web", "ClientCertURI": "spiffe://x/ns/default/dc/dc1/svc/api", "ClientCertSerial": "1"}
        self.ask("POST", "agent/connect/authorize", asked, agent="client1")

    @changes("cache.bytes cache.evictions cache.hits cache.max_bytes")
    def test_cacheBudget(self) -> None:
        """
        A repeated cached read, followed by a lower size limit, changes the cache's metrics for hits, size, limit and
        evictions.
        """
        for _ in range(2):
            self.ask("GET", "catalog/services?cached", agent="client1")
        self.cluster["client1"].agent.budget.change(1000)

    @changes("cache.kept-keys.*")
    def test_keptKeys(self) -> None:
        """A read with C{?kept} changes its metrics at a client agent that has a disk."""
        client = self.cluster["client1"]
        client.kill()
        client.cache_disk = CacheDisk()
        client.start()
        self.cluster.advance(1)
        self.ask("PUT", "kv/colour", b"blue")
        self.ask("GET", "kv/colour?kept", agent="client1")

    @changes("cache.stored.age cache.stored.bytes cache.stored.in_use cache.stored.items cache.stored.written_bytes")
    def test_storedData(self) -> None:
        """
        The C{cache.stored.*} metrics change when a client agent stores the CA's roots and uses them after a restart
        without servers.
        """
        client = self.cluster["client1"]
        client.kill()
        client.cache_disk = CacheDisk()
        for _ in range(2):
            client.start()
            self.cluster.advance(1)
            self.ask("GET", "agent/connect/ca/roots", agent="client1")
            self.cluster.advance(1)
            self.readings()
            for agent in self.cluster.agents.values():
                agent.kill()

    @changes(
        "cache.intention-upstreams.* cache.intention-upstreams-destination.*",
        "cache.peered-upstreams.* cache.service-gateways.*",
    )
    def test_cacheOfTransparentProxies(self) -> None:
        """Each cached query that a transparent proxy makes changes its own cache metrics at a client agent."""
        common: dict[str, Any] = {"datacenter": "dc1", "options": QueryOptions(use_cache=True)}
        for method, request in (
            ("IntentionUpstreams", IntentionUpstreamsRequest(service_name="web", **common)),
            ("IntentionUpstreamsDestination", IntentionUpstreamsRequest(service_name="web", **common)),
            ("PeeredUpstreams", PartitionSpecificRequest(**common)),
            (
                "ServiceGateways",
                ServiceSpecificRequest(service_name="db", service_kind="terminating-gateway", **common),
            ),
        ):
            self.cluster.result(self.cluster["client1"].agent.cache.call(f"Internal.{method}", request, Context()))

    @changes(
        "cache.config-entry.* cache.config-entries.* cache.resolved-service-config.* cache.gateway-services.*",
        "cache.federation-state-list-mesh-gateways.* cache.exported-peered-services.*",
        "cache.peer-trust-bundle.* cache.trust-bundles.* cache.peers.* cache.service-dump.* cache.virtual-ip.*",
    )
    def test_cacheOfProxies(self) -> None:
        """
        Cached queries for config entries, gateways, peers and virtual IPs each change their own cache metrics at a
        client agent.
        """
        for method, fields in (
            ("ConfigEntry.Get", {"kind": "mesh", "name": "mesh"}),
            ("ConfigEntry.List", {"kind": "mesh"}),
            ("ConfigEntry.ResolveServiceConfig", {"name": "web"}),
            ("Catalog.GatewayServices", {"service_name": "ingress"}),
            ("Catalog.VirtualIPForService", {"service_name": "web"}),
            ("FederationState.ListMeshGateways", {}),
            ("Internal.ExportedPeeredServices", {}),
            ("Internal.ServiceDump", {}),
            ("Peering.TrustBundleRead", {"name": "other"}),
            ("Peering.TrustBundleListByService", {"service_name": "web"}),
            ("Peering.List", {}),
        ):
            request = METHODS[method].request(datacenter="dc1", options=QueryOptions(use_cache=True), **fields)
            self.cluster.result(self.cluster["client1"].agent.cache.call(method, request, Context()))

    @changes("dns.query dns.domain_query dns.ptr_query cache.node-services.*")
    def test_dns(self) -> None:
        """
        A DNS query for a node's name and a reverse query for an address change the DNS metrics that C{@changes} lists.
        """
        asking = DatagramProtocol()
        self.successResultOf(self.cluster.client.datagrams("udp:0:interface=0.0.0.0", asking))
        for labels, kind in (("server1.node.consul", 1), ("1.0.0.10.in-addr.arpa", 12)):
            name = b"".join([bytes([len(label)]) + label.encode() for label in labels.split(".")])
            packet = b"\1\2\1\0\0\1\0\0\0\0\0\0" + name + bytes([0, 0, kind, 0, 1])
            asking.transport.write(packet, (self.cluster["server1"].address, 8600))  # type: ignore[union-attr]
        self.cluster.advance(1)


class CallTests(MetricsTestCase):
    """The duration of all calls."""

    @changes("rpc.server.call")
    def test_called(self) -> None:
        """
        When C{prefix_filter} enables it, C{rpc.server.call} has a separate series for each RPC method, and for calls
        that failed.
        """
        telemetry = {"prometheus_retention_time": "1m", "prefix_filter": ["+consul.rpc.server.call"]}
        self.begin(1, telemetry=telemetry)
        read = {"request_type": "read", "rpc_type": "net/rpc", "leader": "true"}
        self.ask("GET", "catalog/nodes")
        self.assertEqual(self.value("rpc.server.call", method="Catalog.ListNodes", errored="false", **read), 1)
        self.ask("PUT", "kv/a", b"1")
        write = {**read, "request_type": "write"}
        self.assertEqual(self.value("rpc.server.call", method="KVS.Apply", errored="false", **write), 1)
        session = "00000000-0000-0000-0000-000000000000"
        self.assertEqual(self.cluster["server1"].ask("PUT", f"/v1/kv/a?acquire={session}").status, 500)
        self.assertEqual(self.value("rpc.server.call", method="KVS.Apply", errored="true", **write), 1)

    def test_notWanted(self) -> None:
        """By default, the agent has no C{rpc.server.call} metric, even after a request."""
        self.begin(1)
        self.ask("GET", "catalog/nodes")
        self.assertNotIn("rpc.server.call", {name for _, name, _ in self.readings()})


@slow
class GossipTests(MetricsTestCase):
    """Members come, go and send."""

    def setUp(self) -> None:
        """There are four client agents."""
        self.begin(1, 4)

    @changes(
        "serf.member.join serf.msgs.sent members.clients memberlist.msg.alive memberlist.gossip memberlist.probeNode",
        "memberlist.pushPullNode memberlist.size.local memberlist.size.remote memberlist.tcp.accept",
        "memberlist.tcp.connect memberlist.tcp.sent memberlist.udp.received memberlist.udp.sent",
        "memberlist.queue.broadcasts serf.queue.Event serf.queue.Intent serf.queue.Query",
        "fsm.coordinate.batch-update serf.events serf.events.*",
    )
    def test_joined(self) -> None:
        """A new agent's join and a user event change each gossip metric that C{@changes} lists."""
        self.cluster.add(server=False).start()
        self.cluster.advance(31)
        self.ask("PUT", "event/fire/deploy")
        self.cluster.advance(1)

    @slow
    @changes(
        "serf.member.failed serf.member.flap memberlist.msg.suspect memberlist.msg.dead memberlist.health.score",
        "memberlist.degraded.probe memberlist.degraded.timeout",
    )
    def test_failed(self) -> None:
        """
        Cutting a client agent off for 30 seconds and reconnecting it changes the gossip metrics for suspected, failed
        and flapping members.
        """
        self.cluster.part(["client1"], ["server1", "client2", "client3", "client4"])
        for _ in range(30):
            self.cluster.advance(1)
            self.readings()
        self.cluster.mend()
        self.cluster.advance(25)

    @changes("serf.member.left serf.member.update")
    def test_left(self) -> None:
        """
        A change of one agent's tags changes C{serf.member.update}, and another agent's leave changes
        C{serf.member.left}.
        """
        agent = self.cluster["client1"].agent
        assert agent is not None
        lan = agent.pools.lan
        lan.do(lambda node, now: node.change_tags({**node.tags, "new": "1"}, now))
        self.cluster.advance(5)
        self.ask("PUT", "agent/leave", agent="client2")
        self.cluster.advance(5)


@slow
class SnapshotTests(MetricsTestCase):
    """Servers that keep a short log."""

    @changes("raft.rpc.installSnapshot raft.rpc.requestVote rpc.raft_handoff autopilot.failure_tolerance")
    def test_installed(self) -> None:
        """
        A server that joins after the leader has shortened its log receives one snapshot, which
        C{raft.rpc.installSnapshot} counts.
        """
        self.begin(3, raft_snapshot_threshold=10, raft_snapshot_interval="1s", raft_trailing_logs=1)
        for number in range(50):
            self.ask("PUT", f"kv/{number}", b"1")
        self.cluster.advance(5)
        self.cluster.add(server=True).start()
        self.cluster.advance(10)
        self.assertEqual(self.value("raft.rpc.installSnapshot", "server4"), 1)


@slow
class DatacenterTests(MetricsTestCase):
    """Two datacenters."""

    @changes(
        "rpc.cross-dc prepared-query.execute prepared-query.execute_remote prepared-query.explain",
        "leader.replication.*.index leader.replication.*.status",
    )
    def test_federated(self) -> None:
        """
        Forwarded requests, a prepared query's failover and replication between two datacenters change the metrics that
        C{@changes} lists.
        """
        self.begin(1, datacenters=("dc1", "dc2"), primary_datacenter="dc1")
        self.cluster.advance(5)
        self.ask("PUT", "config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
        self.ask("PUT", "agent/service/register", WEB)
        self.cluster.advance(30)
        self.ask("GET", "catalog/nodes?dc=dc1", agent="dc2-server1")
        self.assertEqual(self.value("rpc.cross-dc", "dc2-server1", datacenter="dc1") >= 1, True)
        query = {"Name": "q", "Service": {"Service": "web", "Failover": {"Datacenters": ["dc1"]}}}
        self.ask("POST", "query", query, agent="dc2-server1")
        self.ask("GET", "query/q/explain", agent="dc2-server1")
        self.assertEqual(len(self.ask("GET", "query/q/execute", agent="dc2-server1").json()["Nodes"]), 1)

    @changes("rpc.suspected_servers")
    def test_silent(self) -> None:
        """After a request to an unreachable datacenter fails, C{rpc.suspected_servers} is 1 for that datacenter."""
        self.begin(1, datacenters=("dc1", "dc2"), primary_datacenter="dc1")
        self.cluster.advance(5)
        self.cluster.part(["server1"], ["dc2-server1"])
        self.assertEqual(self.cluster["server1"].ask("GET", "/v1/catalog/nodes?dc=dc2").status, 500)
        self.assertEqual(self.value("rpc.suspected_servers", "server1", datacenter="dc2"), 1)

    @changes(
        "peering.healthy peering.exported_services",
        "grpc.client.connection.count grpc.client.connections grpc.client.request.count",
    )
    def test_peers(self) -> None:
        """
        A server that dials a cluster peer reports one gRPC client connection and two requests, and no connection after
        the peering is deleted.
        """
        self.begin(1, datacenters=("dc1", "dc2"))
        self.cluster.advance(5)
        token = self.ask("POST", "peering/token", {"PeerName": "two"}).json()["PeeringToken"]
        self.ask("POST", "peering/establish", {"PeerName": "one", "PeeringToken": token}, agent="dc2-server1")
        exported = {"Name": "web", "Consumers": [{"Peer": "two"}]}
        self.ask("PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": [exported]})
        self.ask("PUT", "agent/service/register", WEB)
        self.cluster.advance(5)
        client = {"server_type": "external"}
        self.assertEqual(self.value("grpc.client.connections", "dc2-server1", **client), 1)
        self.assertEqual(self.value("grpc.client.request.count", "dc2-server1", **client), 2)
        self.ask("DELETE", "peering/one", agent="dc2-server1")
        self.cluster.advance(5)
        self.assertEqual(self.value("grpc.client.connections", "dc2-server1", **client), 0)


@slow
class AccessTests(MetricsTestCase):
    """A server with access control."""

    @changes("acl.token.bootstrap")
    def test_bootstrap(self) -> None:
        """Bootstrapping the ACL system changes C{acl.token.bootstrap}."""
        self.begin(1, acl={"enabled": True, "default_policy": "deny"})
        self.ask("PUT", "acl/bootstrap")

    @changes("acl.oidc.callback")
    def test_oidc(self) -> None:
        """A completed OIDC login changes C{acl.oidc.callback}."""
        self.begin(1, acl={"enabled": True, "tokens": {"initial_management": ROOT, "default": ROOT}})
        provider = MockOpenID(self.cluster)
        self.ask("PUT", "acl/auth-method", {"Name": "sso", "Type": "oidc", "Config": CONFIG})
        self.ask("PUT", "acl/binding-rule", RULE)
        url = self.ask("POST", "acl/oidc/auth-url", {"AuthMethod": "sso", "RedirectURI": REDIRECT}).json()["AuthURL"]
        self.ask("POST", "acl/oidc/callback", {"AuthMethod": "sso", **provider.authorize(url)})

    @changes(
        "acl.policy.* acl.role.* acl.bindingrule.* acl.authmethod.* acl.token.clone acl.token.delete",
        "acl.login acl.logout fsm.acl.policy fsm.acl.role fsm.acl.bindingrule fsm.acl.authmethod",
    )
    def test_login(self) -> None:
        """
        A login with a JWT and a logout count once in C{acl.login} and C{acl.logout}. Writing ACL objects, and cloning
        and deleting a token, change the other metrics that C{@changes} lists.
        """
        self.begin(1, acl={"enabled": True, "tokens": {"initial_management": ROOT, "default": ROOT}})
        key = ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        method: dict[str, Any] = {"Name": "m", "Type": "jwt", "Config": {"JWTValidationPubKeys": [public]}}
        self.ask("PUT", "acl/policy", {"Name": "p"})
        self.ask("PUT", "acl/role", {"Name": "r", "Policies": [{"Name": "p"}]})
        self.ask("PUT", "acl/auth-method", method)
        self.ask("PUT", "acl/binding-rule", {"AuthMethod": "m", "BindType": "role", "BindName": "r"})
        shown = jwt.encode({"nbf": 1, "exp": 1 << 40}, key, "ES256")
        made = self.ask("POST", "acl/login", {"AuthMethod": "m", "BearerToken": shown}).json()
        self.ask("POST", "acl/logout", headers={"X-Consul-Token": made["SecretID"]})
        self.assertEqual((self.value("acl.login"), self.value("acl.logout")), (1, 1))
        token = self.ask("PUT", "acl/token", {}).json()["AccessorID"]
        self.ask("PUT", f"acl/token/{token}/clone", {})
        self.ask("DELETE", f"acl/token/{token}")
