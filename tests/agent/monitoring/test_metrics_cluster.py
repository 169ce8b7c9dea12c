"""Metrics of running agents: each test causes an event, and sees the value change."""

from math import isnan
from typing import Any

from twisted.internet.protocol import Factory

from tests import slow
from tests.agent.cluster.envoys import PATH, Calling
from tests.agent.monitoring.changing import MetricsTestCase, changes
from tests.counting import LineCounter
from txconsul.errors import CallLost
from txconsul.net.grpc.client import SingleCall

TOKEN = "11111111-2222-3333-4444-555555555555"
DISK = {"Name": "disk", "Status": "critical"}


@slow
class SingleServerTests(MetricsTestCase):
    """One server."""

    def setUp(self) -> None:
        """It leads."""
        self.begin(1)

    def raises(self, name: str, cause: Any, by: float = 1, **labels: str) -> None:
        """Assert that C{cause} raises a value by at least C{by}."""
        before = self.value(name, **labels)
        cause()
        self.assertGreaterEqual(self.value(name, **labels), before + by, name)

    @changes(
        "raft.fsm.apply raft.fsm.enqueue raft.apply raft.commitTime raft.commit_index raft.applied_index",
        "raft.last_index raft.leader.dispatchLog kvs.apply fsm.kvs state.kv_entries api.http client.rpc",
    )
    def test_apply(self) -> None:
        """
        A key/value write raises C{raft.fsm.apply} and C{raft.fsm.enqueue}, and is counted as one dispatched and
        committed log entry.
        """
        self.raises("raft.fsm.apply", lambda: self.ask("PUT", "kv/a", b"1"))
        self.assertEqual((self.value("raft.commitNumLogs"), self.value("raft.leader.dispatchNumLogs")), (1, 1))
        self.raises("raft.fsm.enqueue", lambda: self.ask("PUT", "kv/a", b"2"))

    @changes("raft.leader.oldestLogAge")
    def test_logAge(self) -> None:
        """C{raft.leader.oldestLogAge} grows by 5,000 milliseconds in five seconds."""
        before = self.value("raft.leader.oldestLogAge")
        self.assertLess(before, 10_000)
        self.cluster.advance(5)
        self.assertLess(abs(self.value("raft.leader.oldestLogAge") - before - 5000), 1)

    @changes("leader.reconcile leader.reconcileMember")
    def test_reconciled(self) -> None:
        """C{leader.reconcile} and C{leader.reconcileMember} each grow within 61 seconds."""
        self.assertGreaterEqual(self.value("leader.reconcile"), 1)
        self.raises("leader.reconcile", lambda: self.cluster.advance(61))
        self.raises("leader.reconcileMember", lambda: self.cluster.advance(61))

    @changes("raft.thread.main.saturation raft.thread.fsm.saturation")
    def test_saturation(self) -> None:
        """The saturation metrics of Raft get a sample every second."""
        self.raises("raft.thread.main.saturation", lambda: self.cluster.advance(3), 2)
        self.raises("raft.thread.fsm.saturation", lambda: self.cluster.advance(3), 2)

    @changes("rpc.consistentRead raft.verify_leader rpc.query")
    def test_consistentReads(self) -> None:
        """
        A consistent read raises C{rpc.consistentRead} and C{raft.verify_leader}. An ordinary read does not raise
        C{raft.verify_leader}.
        """
        self.raises("rpc.consistentRead", lambda: self.ask("GET", "kv/?keys&consistent", agent="server1"))
        self.raises("raft.verify_leader", lambda: self.ask("GET", "kv/?keys&consistent"))
        before = self.value("raft.verify_leader")
        self.ask("GET", "kv/?keys")
        self.assertEqual(self.value("raft.verify_leader"), before)

    @changes("raft.fsm.snapshot raft.snapshot.create raft.snapshot.persist raft.snapshot.takeSnapshot fsm.persist")
    def test_snapshots(self) -> None:
        """Saving a snapshot is counted once in the Raft metric for each of its four steps."""
        self.ask("GET", "snapshot")
        for name in ("fsm.snapshot", "snapshot.create", "snapshot.persist", "snapshot.takeSnapshot"):
            self.assertEqual(self.value(f"raft.{name}"), 1, name)

    @changes("raft.fsm.restore raft.restore raft.restoreUserSnapshot")
    def test_restore(self) -> None:
        """Restoring a snapshot is counted in C{raft.fsm.restore}, C{raft.restore} and C{raft.restoreUserSnapshot}."""
        archive = self.ask("GET", "snapshot").body
        self.raises("raft.fsm.restore", lambda: self.ask("PUT", "snapshot", archive))
        self.assertEqual((self.value("raft.restore"), self.value("raft.restoreUserSnapshot")), (1, 1))

    @changes("session.apply fsm.session session_ttl.active session_ttl.invalidate")
    def test_sessions(self) -> None:
        """A session with a TTL is counted in C{session_ttl.active}, and its expiry raises C{session_ttl.invalidate}."""
        self.ask("PUT", "session/create", {"TTL": "10s"})
        self.assertEqual(self.value("session_ttl.active"), 1)
        self.raises("session_ttl.invalidate", lambda: self.cluster.advance(30))

    @changes(
        "config_entry.apply state.config_entries state.connect_instances state.peerings",
        "state.service_instances state.services fsm.register",
    )
    def test_state(self) -> None:
        """The C{state.*} gauges count new config entries and mesh instances by kind, and new peerings."""
        dc = {"datacenter": "dc1"}
        self.assertEqual(self.value("state.config_entries", **dc, kind="service-defaults"), 0)
        self.ask("PUT", "config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
        self.assertEqual(self.value("state.config_entries", **dc, kind="service-defaults"), 1)
        self.ask("PUT", "agent/service/register", {"Name": "db", "Port": 1, "Connect": {"Native": True}})
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 2, "Connect": {"SidecarService": {}}})
        self.ask("PUT", "agent/service/register", {"Name": "mesh", "Port": 3, "Kind": "mesh-gateway"})
        self.cluster.advance(2)
        for kind in ("connect-native", "connect-proxy", "mesh-gateway"):
            self.assertEqual(self.value("state.connect_instances", **dc, kind=kind), 1, kind)
        self.assertEqual(self.value("state.peerings", **dc), 0)
        self.ask("POST", "peering/token", {"PeerName": "other"})
        self.assertEqual(self.value("state.peerings", **dc), 1)

    @changes("health.failed_agents health.failed_services")
    def test_health(self) -> None:
        """A service counts as failed if an instance is critical and none gets requests. Maintenance does not count."""

        def counts_after(node: str, id: str, status: str, service: str = "") -> tuple[float, ...]:
            check = {"CheckID": id, "Name": id, "Status": status, "ServiceID": service}
            instance = {"Service": {"Service": service}} if service else {}
            self.ask("PUT", "catalog/register", {"Node": node, "Address": "10.0.0.9", "Check": check, **instance})
            self.cluster.advance(6)
            self.readings()
            self.cluster.advance(0.1)
            return tuple([self.value(f"health.failed_{kind}", datacenter="dc1") for kind in ("agents", "services")])

        self.assertEqual(counts_after("a", "_service_maintenance:web", "critical", "web"), (0, 0))
        self.assertEqual(counts_after("b", "http", "warning", "web"), (0, 0))
        self.assertEqual(counts_after("b", "http", "critical", "web"), (0, 1))
        self.assertEqual(counts_after("b", "serfHealth", "critical"), (1, 1))
        self.assertEqual(counts_after("b", "_node_maintenance", "critical"), (0, 0))

    def test_stateInConstantTime(self) -> None:
        """Reading the metrics executes fewer than 100 additional lines with 100 failing services than with one."""
        self.readings()
        counters = LineCounter(), LineCounter()
        for count, counter in zip((1, 100), counters, strict=True):
            for number in range(count):
                service = {"Service": f"web{number}"}
                self.ask("PUT", "catalog/register", {"Node": "n", "Address": "10.0.0.9", "Service": service})
            self.ask("PUT", "catalog/register", {"Node": "n", "Address": "10.0.0.9", "Check": DISK})
            self.cluster.advance(6)
            with counter.counting():
                self.readings()
        self.assertLess(counters[1].lines - counters[0].lines, 100)

    @changes("mesh.active-root-ca.expiry mesh.active-signing-ca.expiry")
    def test_authority(self) -> None:
        """
        The expiry gauges of the mesh's root and signing certificates start at about ten years and count down in
        seconds.
        """
        for name in ("mesh.active-root-ca.expiry", "mesh.active-signing-ca.expiry"):
            before = self.value(name)
            self.assertLess(abs(before / 86400 - 3650), 2)
            self.cluster.advance(100)
            self.assertLess(abs(self.value(name) - (before - 100)), 1)

    def test_rotatedAuthority(self) -> None:
        """
        After a rotation of the CA, the signing certificate's expiry gauge shows the new root's ten years, not the week
        of its cross-signed certificate.
        """
        config = {"PrivateKeyType": "ec", "PrivateKeyBits": 384}
        self.ask("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": config})
        self.assertLess(abs(self.value("mesh.active-signing-ca.expiry") / 86400 - 3650), 2)

    @changes("fsm.ca.leaf fsm.intention intention.apply")
    def test_operations(self) -> None:
        """
        C{fsm.ca}, C{fsm.intention} and C{fsm.ca.leaf} count the CA's setup, a new intention and a new certificate, each
        with its C{op} label.
        """
        self.assertEqual(self.value("fsm.ca", op="set-roots-config"), 1)
        self.assertEqual(self.value("fsm.intention"), 0)
        self.ask("PUT", "connect/intentions/exact?source=a&destination=b", {"Action": "deny"})
        self.assertEqual(self.value("fsm.intention", op="upsert"), 1)
        self.ask("GET", "agent/connect/ca/leaf/web")
        self.assertEqual(self.value("fsm.ca.leaf", op="increment-index"), 1)

    def test_idleSeries(self) -> None:
        """
        The Prometheus series that name a queried service or a user event disappear after five idle minutes, and
        C{catalog.service.query} then reads 0.
        """
        self.ask("GET", "catalog/service/oneoff")
        self.ask("PUT", "event/fire/oneoff")
        for seconds, lines in ((1, 3), (300, 0)):
            self.cluster.advance(seconds)
            page = self.cluster["server1"].agent.context.metrics.prometheus_metrics()
            self.assertEqual(sum("oneoff" in f"{one.name} {one.labels}" for one in page), lines)
        self.assertEqual(self.value("catalog.service.query"), 0)


class EnvoyTests(MetricsTestCase):
    """A server with a port for Envoy."""

    @changes(
        "xds.server.streams xds.server.streamStart xds.server.streamsUnauthenticated",
        "grpc.server.connection.count grpc.server.connections grpc.server.request.count",
        "grpc.server.stream.count grpc.server.streams",
    )
    def test_streams(self) -> None:
        """
        The xDS and gRPC gauges show one connection and stream while an Envoy is connected, and 0 after it disconnects.
        The matching counters count it once.
        """
        self.begin(1, ports={"grpc": 8502, "serf_wan": -1})
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}})
        external = {"server_type": "external"}
        self.assertEqual(self.value("xds.server.streams", version="v3"), 0)
        self.assertEqual(self.value("grpc.server.request.count", **external), 0)
        call = SingleCall(PATH, "agent", Calling("web-sidecar-proxy").begin)
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        self.cluster.client.connect(f"tcp:{self.cluster['server1'].address}:8502", factory)
        self.cluster.advance(3)
        open_ones = [
            ("xds.server.streams", {"version": "v3"}),
            ("xds.server.streamsUnauthenticated", {}),
            ("grpc.server.connections", external),
            ("grpc.server.streams", external),
        ]
        for name, labels in open_ones:
            self.assertEqual(self.value(name, **labels), 1, name)
        self.assertEqual(self.value("xds.server.streamStart"), 1)
        for name in ("connection", "request", "stream"):
            self.assertEqual(self.value(f"grpc.server.{name}.count", **external), 1, name)
        transport: Any = call.transport
        transport.abortConnection()
        self.cluster.advance(1)
        self.failureResultOf(call.ended, CallLost)
        for name, labels in open_ones:
            self.assertEqual(self.value(name, **labels), 0, name)


@slow
class AccessTests(MetricsTestCase):
    """A server and a client with ACLs."""

    def setUp(self) -> None:
        """There is a management token."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": TOKEN, "agent": TOKEN}}
        self.begin(1, 1, acl=acl)
        self.header = {"X-Consul-Token": TOKEN}

    @changes("acl.token.upsert acl.apply fsm.acl.token acl.ResolveToken acl.token.cache_miss acl.token.cache_hit")
    def test_tokens(self) -> None:
        """
        Creating and using a token raises the server's ACL metrics. Three requests with it at a client agent count as
        one cache miss and at least two hits.
        """
        made = self.ask("PUT", "acl/token", {"Description": "x"}, headers=self.header).json()
        self.assertEqual(self.value("acl.token.upsert"), 1)
        self.assertGreaterEqual(self.value("acl.apply"), 1)
        self.assertGreaterEqual(self.value("fsm.acl.token", op="upsert"), 1)
        before = self.value("acl.ResolveToken")
        token = {"X-Consul-Token": made["SecretID"]}
        self.ask("GET", "catalog/nodes", headers=token)
        self.assertEqual(self.value("acl.ResolveToken"), before + 1)
        misses, hits = (self.value(f"acl.token.cache_{what}", "client1") for what in ("miss", "hit"))
        for _ in range(3):
            self.ask("GET", "agent/services", agent="client1", headers=token)
        self.assertEqual(self.value("acl.token.cache_miss", "client1"), misses + 1)
        self.assertGreaterEqual(self.value("acl.token.cache_hit", "client1"), hits + 2)

    @changes("acl.blocked.*")
    def test_blocked(self) -> None:
        """
        C{acl.blocked.service.registration} grows when the agent cannot restore a service in the catalog because its
        token has lost its permissions.
        """
        rules = {"ServiceIdentities": [{"ServiceName": "web"}]}
        made = self.ask("PUT", "acl/token", rules, headers=self.header).json()
        token = {"X-Consul-Token": made["SecretID"]}
        self.ask("PUT", "agent/service/register", {"Name": "web"}, headers=token)
        self.cluster.advance(2)
        self.assertEqual(self.value("acl.blocked.service.registration"), 0)
        self.ask("PUT", f"acl/token/{made['AccessorID']}", {"Description": "no rights"}, headers=self.header)
        missing = {"Node": "server1", "ServiceID": "web"}
        self.ask("PUT", "catalog/deregister", missing, headers=self.header)
        self.cluster.advance(150)  # the agent compares its services with the catalog every minute or two
        self.assertGreaterEqual(self.value("acl.blocked.service.registration"), 1)


@slow
class ClusterTests(MetricsTestCase):
    """Three servers and a client."""

    def setUp(self) -> None:
        """One server leads."""
        self.begin(3, 1)
        leader = self.cluster.leader()
        assert leader is not None
        self.leader = leader.name
        self.follower = next(name for name in ("server1", "server2") if name != self.leader)

    @changes("raft.leader.lastContact")
    def test_contact(self) -> None:
        """The leader samples its contact with both followers every second."""
        before = self.value("raft.leader.lastContact", self.leader)
        self.cluster.advance(3)
        self.assertGreaterEqual(self.value("raft.leader.lastContact", self.leader), before + 4)
        self.assertEqual(self.value("raft.leader.lastContact", self.follower), 0)
        self.assertEqual(self.value("raft.peers", self.follower), 3)

    def test_slowFollower(self) -> None:
        """
        The leader's C{follower_delays} stay below 50 ms between ordinary heartbeats, exceed 1.5 seconds while a
        follower is paused, and then fall again.
        """
        consensus = self.cluster[self.leader].agent.server.consensus

        def longest(seconds: int) -> float:
            delays = []
            for _ in range(20 * seconds):
                self.cluster.advance(0.05)
                delays += consensus.follower_delays()
            return max(delays)

        self.assertLess(longest(5), 0.05)
        self.cluster[self.follower].pause(2.9)
        self.assertGreater(longest(3), 1.5)
        self.cluster.advance(2)
        self.assertLess(longest(5), 0.05)

    @changes("raft.rpc.appendEntries raft.rpc.appendEntries.processLogs raft.rpc.appendEntries.storeLogs")
    def test_requests(self) -> None:
        """
        A write raises a follower's C{raft.rpc.appendEntries} metrics, and the first election was counted in
        C{raft.rpc.requestVote}.
        """
        before = self.value("raft.rpc.appendEntries", self.follower)
        self.ask("PUT", "kv/a", b"1", self.leader)
        self.assertGreater(self.value("raft.rpc.appendEntries", self.follower), before)
        self.cluster.advance(1)  # followers learn only now what is committed
        self.assertGreaterEqual(self.value("rpc.raft_handoff", self.follower), 1)
        for name in ("processLogs", "storeLogs"):
            self.assertGreaterEqual(self.value(f"raft.rpc.appendEntries.{name}", self.follower), 1, name)
        votes = [self.value("raft.rpc.requestVote", f"server{number}") for number in (1, 2, 3)]
        self.assertGreaterEqual(sum(votes), 1)

    @changes(
        "raft.replication.appendEntries.logs raft.replication.appendEntries.rpc raft.replication.heartbeat",
        "raft.rpc.processHeartbeat",
    )
    def test_replication(self) -> None:
        """
        The leader counts the log entries and heartbeats that it sends to a follower under that follower's ID, and the
        follower counts the heartbeats that it processes. A follower reports no C{oldestLogAge}.
        """
        follower = self.cluster[self.follower].agent
        assert follower is not None
        peer = {"peer_id": follower.delegate.server.consensus.id}
        self.cluster.advance(5)  # the agents register themselves
        before = self.value("raft.replication.appendEntries.logs", self.leader, **peer)
        self.ask("PUT", "kv/a", b"1", self.leader)
        self.cluster.advance(1)
        self.assertEqual(self.value("raft.replication.appendEntries.logs", self.leader, **peer), before + 1)
        self.assertGreaterEqual(self.value("raft.replication.appendEntries.rpc", self.leader, **peer), 1)
        beats = self.value("raft.replication.heartbeat", self.leader, **peer)
        processed = self.value("raft.rpc.processHeartbeat", self.follower)
        self.cluster.advance(5)
        self.assertGreater(self.value("raft.replication.heartbeat", self.leader, **peer), beats)
        self.assertGreater(self.value("raft.rpc.processHeartbeat", self.follower), processed)
        self.assertTrue(isnan(self.value("raft.leader.oldestLogAge", self.follower)))

    @changes("raft.transition.heartbeat_timeout raft.state.candidate raft.state.leader server.isLeader")
    def test_newLeader(self) -> None:
        """
        When the leader dies, C{raft.transition.heartbeat_timeout} grows at the followers. A follower has no value for
        C{autopilot.healthy}.
        """
        self.assertTrue(isnan(self.value("autopilot.healthy", self.follower)))
        others = [f"server{number}" for number in (1, 2, 3) if f"server{number}" != self.leader]
        before = sum(self.value("raft.transition.heartbeat_timeout", name) for name in others)
        self.cluster[self.leader].kill()
        self.cluster.advance(30)
        self.assertGreater(sum(self.value("raft.transition.heartbeat_timeout", name) for name in others), before)

    @changes("client.rpc.failed")
    def test_failedCalls(self) -> None:
        """A client counts requests that no server answers."""
        before = self.value("client.rpc.failed", "client1")
        for number in (1, 2, 3):
            self.cluster[f"server{number}"].kill()
        self.cluster["client1"].request("GET", "/v1/catalog/nodes").addErrback(lambda _: None)
        self.cluster.advance(20)
        self.assertGreater(self.value("client.rpc.failed", "client1"), before)
