"""Proxies without an agent: servers configure them from the catalog, and spread them among themselves."""

import gc
from collections import Counter
from typing import Any

from twisted.logger import formatEvent, globalLogPublisher

from tests import slow
from tests.agent.cluster.envoys import Stream, hosts
from tests.agent.grpc_services.calling import ROOT, GRPCTestCase
from tests.agent.grpc_services.messages import WATCH_ROOTS, WATCH_SERVERS, registration
from txconsul.agent.grpc_services.broadcast import _Subscriber
from txconsul.connect.proxies.envoy_protobuf import LISTENER, ROUTE, SECRET
from txconsul.features.envoy.dataplane.catalog_registration import CatalogRegistration
from txconsul.features.envoy.dataplane.leader_contact import CONTACT_SECONDS_MAX
from txconsul.net.grpc.server import StatusCode
from txconsul.testing import MemoryAgent


@slow
class ConfigurationTests(GRPCTestCase):
    """C{web} with the upstream C{api}."""

    def register(self, **proxy: Any) -> None:
        """Register the proxy of C{web}."""
        upstreams = [{"DestinationName": "api", "LocalBindPort": 9000}]
        self.http("PUT", "catalog/register", registration("web", Upstreams=upstreams, **proxy))

    def test_changes(self) -> None:
        """
        A follower sends Envoy the listeners, endpoints and certificate of a proxy in the catalog. Envoy gets updates
        when the proxy's registration or a config entry changes, and none when an unrelated service is registered.
        """
        self.start(clients=0)
        self.register()
        self.http("PUT", "catalog/register", registration("api", "10.9.0.2"))
        envoy = Stream(self, self.follower, "web-1-proxy", self.token_for("web")["SecretID"]).envoy
        self.cluster.advance(3)
        self.assertEqual([*envoy.has[LISTENER]], ["public_listener:10.9.0.1:20000", "api:127.0.0.1:9000"])
        self.assertEqual(hosts(envoy), ["10.9.0.2"])
        self.assertIn("BEGIN CERTIFICATE", str(envoy.has[SECRET]["leaf"]))
        envoy.received.clear()
        self.http("PUT", "catalog/register", registration("other"))
        self.cluster.advance(1)
        self.assertEqual(envoy.received, [])
        self.register(Config={"bind_port": 20001})
        self.cluster.advance(1)
        self.assertIn("public_listener:10.9.0.1:20001", envoy.has[LISTENER])
        self.http("PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})
        self.cluster.advance(1)
        self.assertIn("http_connection_manager", str(envoy.has[LISTENER]["public_listener:10.9.0.1:20001"]))
        self.assertEqual([*envoy.has[ROUTE]], ["api"])

    def test_localityOfNode(self) -> None:
        """
        A proxy without a locality of its own is sent the upstream instance in its node's zone, also after that zone
        changes.
        """
        self.start(1, 0)
        self.register()
        self.http(
            "PUT", "config", {"Kind": "service-resolver", "Name": "api", "PrioritizeByLocality": {"Mode": "failover"}}
        )
        for zone, address in (("a", "10.9.0.2"), ("b", "10.9.0.3")):
            place = {"Node": zone, "ID": "", "Locality": {"Region": "r", "Zone": zone}}
            self.http("PUT", "catalog/register", registration("api", address) | place)
        envoy = Stream(self, self.leader, "web-1-proxy").envoy
        for zone, nearest in (("a", "10.9.0.2"), ("b", "10.9.0.3")):
            self.http(
                "PUT",
                "catalog/register",
                {"Node": "pods", "Address": "10.9.0.1", "Locality": {"Region": "r", "Zone": zone}},
            )
            self.cluster.advance(3)
            self.assertEqual(hosts(envoy), [nearest])

    def test_registeredLater(self) -> None:
        """
        An Envoy that connects before its proxy is registered waits, which is logged, and is served after the
        registration. After the proxy is deregistered, a new intention still updates Envoy's listeners.
        """
        self.start(1, 0)
        lines: list[str] = []
        globalLogPublisher.addObserver(note := lambda event: lines.append(formatEvent(event)))
        self.addCleanup(globalLogPublisher.removeObserver, note)
        stream = Stream(self, self.leader, "web-1-proxy")
        self.cluster.advance(3)
        self.assertIn('Envoy waits proxy=web-1-proxy: its proxy is not in the catalog of node "pods"', lines)
        self.register()
        self.cluster.advance(3)
        self.assertTrue(stream.is_served)
        self.http("PUT", "catalog/deregister", {"Node": "pods"})
        self.cluster.advance(1)
        stream.envoy.received.clear()
        self.http("PUT", "connect/intentions/exact?source=api&destination=web", {"Action": "allow"})
        self.cluster.advance(1)
        self.assertEqual(stream.envoy.received, [LISTENER])

    @slow
    def test_permissions(self) -> None:
        """
        An Envoy stream whose token may not write the proxy's service ends with C{PERMISSION_DENIED} and gets nothing. A
        stream that is being served ends with that status when its token is deleted.
        """
        self.start(clients=0)
        self.register()
        token = self.token_for("web")
        secrets = ("", self.token_for("api")["SecretID"], token["SecretID"])
        *others, own = [Stream(self, self.follower, "web-1-proxy", secret) for secret in secrets]
        self.cluster.advance(3)
        self.assertEqual([(one.status, one.envoy.received) for one in others], [(StatusCode.PERMISSION_DENIED, [])] * 2)
        self.assertTrue(own.is_served)
        self.http("DELETE", f"acl/token/{token['AccessorID']}")
        self.cluster.advance(6)
        self.assertEqual(own.status, StatusCode.PERMISSION_DENIED)

    def test_ownState(self) -> None:
        """
        A follower serves an Envoy stream without any blocking query at the leader. After the stream ends, the follower
        keeps only the one blocking query for the CA's roots.
        """
        self.start(clients=0)
        self.register()
        follower, leader = self.follower.agent, self.leader.agent
        assert follower is not None and leader is not None
        stream = Stream(self, self.follower, "web-1-proxy", self.token_for("web")["SecretID"])
        self.cluster.advance(3)
        self.assertEqual((stream.is_served, leader.context.blocking), (True, 0))
        stream.call.ended.cancel()
        self.cluster.advance(1)
        self.assertEqual(follower.context.blocking, 1)  # the roots, for all leaf certificates

    def test_localProxies(self) -> None:
        """
        A server and a client agent both serve proxies that are registered with them, but a client agent does not serve
        a proxy that is only in the catalog.
        """
        self.start(1)
        self.register()
        service = {"Name": "local", "Port": 80, "Connect": {"SidecarService": {}}}
        self.cluster["client1"].ask("PUT", "/v1/agent/service/register", service, {"X-Consul-Token": ROOT})
        self.http("PUT", "agent/service/register", service)
        streams = [
            Stream(self, self.leader, "local-sidecar-proxy", node="server1"),
            Stream(self, self.cluster["client1"], "local-sidecar-proxy"),
            Stream(self, self.cluster["client1"], "web-1-proxy"),
        ]
        self.cluster.advance(3)
        self.assertEqual([stream.is_served for stream in streams], [True, True, False])

    @slow
    def test_freed(self) -> None:
        """The objects of ended streams are freed, although the cycle collector has frozen them."""

        def count() -> int:
            return sum(type(instance) in (CatalogRegistration, _Subscriber) for instance in gc.get_objects())

        self.start(1, 0)
        self.register()
        self.addCleanup(gc.enable)
        gc.disable()
        before = count()
        stream = Stream(self, self.leader, "web-1-proxy")
        calls = [self.open(self.leader, method, ROOT) for method in (WATCH_ROOTS, WATCH_SERVERS)]
        self.cluster.advance(3)
        self.assertEqual(count(), before + 3)
        gc.freeze()
        self.addCleanup(gc.unfreeze)
        stream.call.ended.cancel()
        for call in calls:
            call.call.cancel()
        self.cluster.advance(3)
        gc.collect()
        gc.unfreeze()
        self.assertEqual(count(), before)


@slow
class OutdatedServerTests(GRPCTestCase):
    """A server whose state is old sends proxies to another one."""

    def setUp(self) -> None:
        self.start(clients=0)
        self.http("PUT", "catalog/register", registration("web"))
        self.cluster.advance(60)

    def cut_off(self, server: MemoryAgent) -> None:
        """Separate a server from the others."""
        self.cluster.part([server.name], [other.name for other in self.cluster.servers if other is not server])

    def check_cut_off(self, server: MemoryAgent) -> None:
        """Streams outlast an election. Then they end, also without a registration, and new ones get nothing."""
        streams = [Stream(self, server, id) for id in ("web-1-proxy", "unknown")]
        self.cluster.advance(3)
        self.cut_off(server)
        self.cluster.advance(CONTACT_SECONDS_MAX - 5)
        self.assertEqual((streams[0].is_served, streams[1].status), (True, None))
        self.cluster.advance(15)
        streams.append(Stream(self, server, "web-1-proxy"))
        self.cluster.advance(3)
        self.assertEqual([stream.status for stream in streams], [StatusCode.RESOURCE_EXHAUSTED] * 3)
        self.assertEqual(streams[-1].envoy.received, [])
        self.cluster.mend()
        self.cluster.advance(60)
        stream = Stream(self, server, "web-1-proxy")
        self.cluster.advance(3)
        self.assertTrue(stream.is_served)

    def test_follower(self) -> None:
        """
        A follower that is cut off from the other servers ends its Envoy streams with C{RESOURCE_EXHAUSTED} after about
        C{CONTACT_SECONDS_MAX}. New streams are refused until the network is repaired.
        """
        self.check_cut_off(self.follower)

    def test_leader(self) -> None:
        """
        A leader that is cut off from the other servers keeps its Envoy streams at first, and then ends them with
        C{RESOURCE_EXHAUSTED}. New streams are refused until the network is repaired.
        """
        self.check_cut_off(self.leader)

    def test_restarted(self) -> None:
        """
        A restarted server that cannot reach the others ends a new Envoy stream at once with C{RESOURCE_EXHAUSTED}, and
        sends it nothing.
        """
        server = self.follower
        server.kill()
        self.cut_off(server)
        server.start()
        self.cluster.advance(3)
        stream = Stream(self, server, "web-1-proxy")
        self.cluster.advance(1)
        self.assertEqual((stream.status, stream.envoy.received), (StatusCode.RESOURCE_EXHAUSTED, []))


@slow
class SpreadingTests(GRPCTestCase):
    """Twelve proxies. Each of three servers accepts five, and each of two seven."""

    def begin(self, servers: int = 3, **more: Any) -> None:
        """Start the servers, and register the proxies."""
        self.start(servers, 0, telemetry={"prometheus_retention_time": "1m", "disable_hostname": True}, **more)
        self.ids = [f"web{number}-1-proxy" for number in range(12)]
        for number in range(12):
            self.http("PUT", "catalog/register", registration(f"web{number}"))
        self.cluster.advance(1)

    def connect(self, agent: MemoryAgent, ids: list[str], seconds: float = 3) -> list[Stream]:
        """Connect proxies to a server."""
        streams = [Stream(self, agent, id) for id in ids]
        self.cluster.advance(seconds)
        return streams

    def outcomes(self, streams: list[Stream]) -> dict[object, int]:
        """How many streams are served, and how many have ended with each status."""
        return dict(Counter("served" if stream.is_served else stream.status for stream in streams))

    def metric(self, agent: MemoryAgent, name: str) -> float:
        """The value of a metric of the xDS server."""
        assert agent.agent is not None
        metrics = agent.agent.context.introspection.exposed_metrics()
        return next(metric.value for metric in metrics if metric.name == f"consul.xds.server.{name}")

    @slow
    def test_refused(self) -> None:
        """
        One of three servers serves five of twelve Envoy streams, and refuses the rest with C{RESOURCE_EXHAUSTED}. When
        a served stream ends, the server accepts one more.
        """
        self.begin()
        streams = self.connect(self.follower, self.ids)
        self.assertEqual(self.outcomes(streams), {"served": 5, StatusCode.RESOURCE_EXHAUSTED: 7})
        self.assertEqual([stream.envoy.received for stream in streams if stream.status], [[]] * 7)
        self.assertEqual(self.metric(self.follower, "idealStreamsMax"), 5)
        next(stream for stream in streams if stream.is_served).call.ended.cancel()
        self.cluster.advance(1)
        streams = self.connect(self.follower, self.ids[-2:])
        self.assertEqual(self.outcomes(streams), {"served": 1, StatusCode.RESOURCE_EXHAUSTED: 1})

    def test_notCounted(self) -> None:
        """
        Envoy streams without permission, or whose proxy is not or no longer registered, do not count toward a server's
        limit of streams.
        """
        self.begin()
        for id in self.ids:
            Stream(self, self.leader, id, secret="")
            Stream(self, self.leader, f"unknown-{id}")
        self.cluster.advance(1)
        self.assertEqual(self.outcomes(self.connect(self.leader, self.ids[:5])), {"served": 5})
        for id in self.ids[:2]:
            self.http("PUT", "catalog/deregister", {"Node": "pods", "ServiceID": id})
        self.cluster.advance(1)  # the share of ten proxies is four
        streams = self.connect(self.leader, self.ids[5:7])
        self.assertEqual(self.outcomes(streams), {"served": 1, StatusCode.RESOURCE_EXHAUSTED: 1})

    def check_failure(self, *, silent: bool) -> None:
        """The proxies of a failed server are accepted before gossip has noticed the failure, and are not drained."""
        self.begin()
        self.follower.kill(silent)
        streams = self.connect(self.leader, self.ids[:7], seconds=2.9)
        self.assertEqual(self.metric(self.leader, "idealStreamsMax"), 5)
        self.assertEqual(self.outcomes(streams), {"served": 7})
        self.cluster.advance(60)
        self.assertEqual((self.outcomes(streams), self.metric(self.leader, "idealStreamsMax")), ({"served": 7}, 7))

    @slow
    def test_processKilled(self) -> None:
        """
        When another server's process is killed, the leader at once accepts seven Envoy streams instead of five, and
        keeps them after gossip has noticed the failure.
        """
        self.check_failure(silent=False)

    @slow
    def test_powerLost(self) -> None:
        """
        When another server loses power and does not respond, the leader accepts seven Envoy streams instead of five,
        and keeps them after gossip has noticed the failure.
        """
        self.check_failure(silent=True)

    def test_otherOutdated(self) -> None:
        """
        The leader accepts seven Envoy streams instead of five if another server responds, but has had no contact with a
        leader for too long to serve proxies.
        """
        self.begin()
        assert self.follower.agent is not None
        self.patch(self.follower.agent.server.consensus, "last_contact", lambda: CONTACT_SECONDS_MAX + 1)
        self.assertEqual(self.outcomes(self.connect(self.leader, self.ids[:7])), {"served": 7})

    @slow
    def test_drained(self) -> None:
        """
        When two servers join a single server that has 16 Envoy streams, that server ends one stream each second until
        five are left, and counts the 11 in C{streamDrained}.
        """
        self.begin(1)
        server = self.leader
        streams = self.connect(server, [*self.ids, *self.ids[:4]])
        self.assertEqual(self.outcomes(streams), {"served": 16})  # there is no other server
        for _ in range(2):
            self.cluster.add().start()
        served = []
        for _ in range(40):
            self.cluster.advance(1)
            served.append(self.outcomes(streams)["served"])
        self.assertEqual(sorted(set(served) - {16}), [*range(5, 16)])
        self.assertEqual(self.outcomes(streams), {"served": 5, StatusCode.RESOURCE_EXHAUSTED: 11})
        self.assertEqual(self.metric(server, "streamDrained"), 11)

    @slow
    def test_disabled(self) -> None:
        """
        With C{enable_xds_load_balancing} off, one server serves all twelve Envoy streams and reports a limit of 0.
        """
        self.begin(performance={"enable_xds_load_balancing": False})
        self.assertEqual(self.outcomes(self.connect(self.leader, self.ids, seconds=20)), {"served": 12})
        self.assertEqual(self.metric(self.leader, "idealStreamsMax"), 0)
