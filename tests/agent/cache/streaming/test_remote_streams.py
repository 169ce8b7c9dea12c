"""Servers subscribe to the services of other datacenters. The watches are in dc2, and the service is in dc1."""

from msgspec.structs import replace

from tests import slow
from tests.agent.cache.streaming.watching import ACL, ALL_NODES, ROOT, WEB, StreamsTestCase, index_of, nodes
from tests.transports.mesh_gateway.datacenters import SECRET, FederationTestCase
from tests.transports.subscribing import assert_subscribes
from txconsul.agent.cache.streaming.health_streams import IDLE_SECONDS
from txconsul.agent.cache.streaming.remote_connections import RemoteConnections
from txconsul.api.rpc import subscribe_events
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.api.rpc.health_subscriptions import _Subscriber
from txconsul.rpc.router import Router

FILTERED = "x-consul-results-filtered-by-acls"
TWO_NODES = 'node "a" { policy = "read" } node "b" { policy = "read" } '


class RemoteTestCase(StreamsTestCase):
    """@ivar client: the agent with the watches; at first the server C{near}."""

    def federate(self, servers=1, **configuration):
        acl = {**ACL, "enable_token_replication": True, "tokens": {**ACL["tokens"], "replication": ROOT}}
        self.start(servers, ("dc1", "dc2"), **{"acl": acl, "primary_datacenter": "dc1", **configuration})
        self.client = self.near = self.cluster["dc2-server1"]
        self.subscriptions = self.count_calls(RemoteConnections, "subscribe")
        self.sent = self.count_calls(Forwarder, "send")

    def request(self, query, token=ROOT, path="service/web"):
        return super().request(f"dc=dc1&{query}", token, path)

    def queries(self):
        """Return the queries that have asked for instances."""
        return [call for call in self.sent if call[2] == "Health.ServiceNodes" and not call[3].options.filter]

    def announce(self, **parts):
        """Make the servers of other datacenters appear as another program."""
        add = Router.wan_changed
        self.patch(Router, "wan_changed", lambda router, server, *more: add(router, replace(server, **parts), *more))

    def assert_gets_change(self, waiting, seconds=2):
        self.register("c")
        self.assertEqual(nodes(self.cluster.result(waiting, seconds)), ["a", "b", "c"])


class PermissionChecks:
    """What holds with any program in the other datacenter."""

    def test_onlyEvents(self):
        """A change needs no query for instances and no new subscription, also after a long wait."""
        self.federate()
        waiting = self.watch()
        self.cluster.advance(2 * IDLE_SECONDS + 1)
        self.assert_gets_change(waiting)
        self.assertEqual((len(self.subscriptions), self.queries()), (1, []))

    def test_refusal(self):
        """
        A watch of a service's mesh instances in another datacenter gets 403 if its token may not read the service.
        """
        self.federate()
        self.assertEqual(self.get("index=1", self.token(ALL_NODES)["SecretID"], "connect/web").status, 403)

    def test_deletedToken(self):
        """A watch gets no change after its token was deleted."""
        self.federate()
        token = self.token(WEB + ALL_NODES)
        waiting = self.watch(token=token["SecretID"])
        self.put(f"acl/token/{token['AccessorID']}", method="DELETE")
        self.register("c")
        self.assertEqual(self.cluster.result(waiting, 2).status, 403)

    def test_hiddenInstance(self):
        """The header about results filtered by ACLs appears once there is an instance that the token may not read."""
        self.federate()
        secret = self.token(WEB + TWO_NODES)["SecretID"]
        self.assertNotIn(FILTERED, self.get("index=1", secret).headers)
        waiting = self.watch(token=secret)
        self.register("c")
        response = self.cluster.result(waiting, 2)
        self.assertEqual((nodes(response), response.headers[FILTERED]), (["a", "b"], "true"))

    def test_filter(self):
        """A filter expression selects among the instances of another datacenter."""
        self.federate()
        self.assertEqual(nodes(self.get("index=1&filter=Node.Node==b")), ["b"])


@slow
class TxconsulTests(PermissionChecks, RemoteTestCase):
    def test_sharedWithSubscribers(self):
        """A client agent's watch uses the same subscription as the server's own."""
        self.federate()
        own, self.client = self.watch(), self.cluster["dc2-client1"]
        waiting = self.watch()
        self.sent.clear()
        self.assert_gets_change(waiting)
        self.assertEqual((len(nodes(self.cluster.result(own))), len(self.subscriptions), self.queries()), (3, 1, []))

    def test_compressed(self):
        """An event is compressed between the datacenters, and not for the client agent."""
        self.federate()
        self.client = self.cluster["dc2-client1"]
        waiting, compressed = self.watch(), self.count_calls(subscribe_events, "compress")
        self.assert_gets_change(waiting)
        self.assertEqual(len(compressed), 1)

    def test_sameInstances(self):
        """Events give the same body as a blocking query, also for the untyped configuration of a proxy."""
        self.federate()
        config = {"whole": 5000, "large": 2**60 + 1, "part": 0.5, "none": None, "list": [{}, [], "", True]}
        proxy = {"DestinationServiceName": "db", "Config": config, "Upstreams": []}
        self.register("c", service={"Kind": "connect-proxy", "Proxy": proxy, "Meta": {}, "Tags": []})
        self.assertEqual(self.get("index=1").text, self.get("index=1&consistent").text)

    def test_fewerPermissions(self):
        """A client agent's cache loses what the token may no longer read, without a change of the service."""
        self.federate()
        self.client, token = self.cluster["dc2-client1"], self.token(WEB + ALL_NODES)
        self.assertEqual(nodes(self.get("cached", token["SecretID"])), ["a", "b"])
        self.change_rules(token, WEB + 'node "a" { policy = "read" }')
        self.cluster.advance(3)
        response = self.get("cached", token["SecretID"])
        self.assertEqual((nodes(response), response.headers[FILTERED]), (["a"], "true"))

    def test_policyOfOneDatacenter(self):
        """
        A policy that is limited to one datacenter grants access only if that is the service's datacenter, not the
        watcher's.
        """
        self.federate()
        for name, expected in (("dc1", ["a", "b"]), ("dc2", [])):
            self.put("acl/policy", {"Name": name, "Rules": WEB + ALL_NODES, "Datacenters": [name]})
            secret = self.put("acl/token", {"Policies": [{"Name": name}]}).json()["SecretID"]
            self.assertEqual(nodes(self.get("index=1", secret)), expected)

    def test_localToken(self):
        """A watch with a local token subscribes in the other datacenter as anonymous, and sees no instances."""
        self.federate()
        self.cluster.advance(10)
        local = {"Local": True, "Policies": [{"Name": "global-management"}]}
        token = self.near.ask("PUT", "/v1/acl/token", local, {"X-Consul-Token": ROOT}).json()
        self.assertEqual(nodes(self.get("index=1", token["SecretID"])), [])
        self.assertEqual([call[3] for call in self.subscriptions], ["anonymous"])

    def test_consistent(self):
        """A watch with C{consistent} gets a change without a subscription."""
        self.federate()
        self.assert_gets_change(self.watch("consistent"))
        self.assertEqual(self.subscriptions, [])

    def test_noStreamingThere(self):
        """
        If the other datacenter has streaming disabled, a watch still gets a change, and only one subscription is
        attempted.
        """
        self.federate(rpc={"enable_streaming": False})
        self.assert_gets_change(self.watch())
        self.assertEqual(len(self.subscriptions), 1)

    def test_restore(self):
        """A client agent's cache follows when the other datacenter goes back to a snapshot."""
        self.federate()
        self.client, snapshot = self.cluster["dc2-client1"], self.near.ask("GET", f"/v1/snapshot?dc=dc1&token={ROOT}")
        self.register("c")
        self.assertEqual(nodes(self.get("cached")), ["a", "b", "c"])
        self.put("snapshot", snapshot.body)
        self.cluster.advance(5)
        self.assertEqual(nodes(self.get("cached")), ["a", "b"])

    def test_restoreBetweenRequests(self):
        """A watch with an index that a restore has undone gets the state soon, from a new or an idle subscription."""
        self.federate()
        snapshot = self.near.ask("GET", f"/v1/snapshot?dc=dc1&token={ROOT}")
        self.register("c")
        lost = index_of(self.get(""))
        self.put("snapshot", snapshot.body)
        for _ in range(2):
            self.assertEqual(nodes(self.cluster.result(self.request(f"index={lost}"), 1.5)), ["a", "b"])

    def test_indexAhead(self):
        """Without a restore, a watch with an index that the subscription never had waits, and gets only the event."""
        self.federate()
        self.put("kv/other", "1")
        waiting = self.request(f"index={index_of(self.get('')) + 1}")
        self.sent.clear()
        self.cluster.advance(10)
        self.assertNoResult(waiting)
        self.assert_gets_change(waiting)
        self.assertEqual(self.queries(), [])

    def test_knownIndex(self):
        """A watch with the subscription's current index gets a change without sending a filtered health query."""
        self.federate()
        waiting = self.request(f"index={index_of(self.get(''))}")
        self.cluster.advance(1)
        self.assert_gets_change(waiting)
        self.assertEqual(
            [call for call in self.sent if call[2] == "Health.ServiceNodes" and call[3].options.filter], []
        )


@slow
class ConsulTests(PermissionChecks, RemoteTestCase):
    """The other datacenter sends no summaries, and does not refuse a subscription to proxies."""

    def setUp(self):
        self.announce(release=(0, 0, 0))
        self.ignore_fields("Digest", "Packed")

    def test_missingEvent(self):
        """A watch gets a change even if the other datacenter sends no event for it."""
        self.federate()
        waiting = self.watch()
        self.patch(_Subscriber, "send", lambda *_: iter(()))
        self.assert_gets_change(waiting)

    def test_olderVersion(self):
        """A watch gets a change without a subscription if the other datacenter runs Consul 1.20.1."""
        self.announce(build=(1, 20, 1))
        self.federate()
        self.assert_gets_change(self.watch())
        self.assertEqual(self.subscriptions, [])


@slow
class OutageTests(RemoteTestCase):
    def watch_at_follower(self):
        self.federate(3)
        router = self.near.agent.routing.router
        while (server := self.cluster[router.remote_server("dc1").short_name]).leads:
            router.failed(router.remote_server("dc1"))
        return self.watch(), server

    def test_silentServer(self):
        """
        If the subscribed server is paused, a watch gets a change within 4.2 seconds, without a query for instances.
        """
        waiting, server = self.watch_at_follower()
        server.pause(8)
        self.assert_gets_change(waiting, 4.2)
        self.assertEqual(self.queries(), [])
        self.cluster.advance(8)

    def test_serverWithoutLeader(self):
        """If the subscribed server is cut off from the other servers, a watch gets a change within 19 seconds."""
        waiting, server = self.watch_at_follower()
        self.cluster.part([server.name], {"server1", "server2", "server3"} - {server.name})
        self.assert_gets_change(waiting, 19)

    def test_silentDatacenter(self):
        """A watch fails with "no server responds" within about 11 seconds when the other datacenter is unreachable."""
        self.federate()
        waiting = self.watch()
        self.cluster.part(["server1"], ["dc2-server1"])
        self.assertIn("no server responds", self.cluster.result(waiting, 11.1).text)

    def test_shortPause(self):
        """The subscription stays while the only server is suspected for a moment."""
        self.federate()
        waiting = self.watch()
        self.cluster["server1"].pause(4.5)
        self.cluster.advance(6)
        self.assert_gets_change(waiting)
        self.assertEqual((len(self.subscriptions), self.queries()), (1, []))

    def test_slowLink(self):
        """
        On a slow link between the datacenters, a watch gets a change from its first subscription, without a query for
        instances.
        """
        self.federate()
        waiting = self.watch()
        self.cluster.wire.limit(["server1"], ["dc2-server1"], 1000, 3.0)
        self.cluster.advance(30)
        self.assert_gets_change(waiting, 4)
        self.assertEqual((len(self.subscriptions), self.queries()), (1, []))

    def test_forgottenConnection(self):
        """
        A watch gets a change within 6.5 seconds after the network has silently dropped the connection between the
        datacenters.
        """
        self.federate()
        waiting = self.watch()
        self.cluster.wire.forget(["dc2-server1"], ["server1"])
        self.assert_gets_change(waiting, 6.5)


@slow
class MeshGatewayTests(FederationTestCase):
    def test_throughGateways(self):
        """Datacenters that are federated through mesh gateways subscribe without any direct connection between them."""
        self.prepare(1)
        self.federate()
        self.until(lambda: self.can_write("dc2", "dc1"))
        assert_subscribes(self.cluster, self.server_of("dc2"), "dc1", SECRET)
        self.assertEqual(self.crossings, set())
