"""Client agents read the health of services from subscriptions."""

import gc
from hashlib import blake2s
from random import Random
from typing import Any

from msgspec.structs import replace

from tests import long_search, slow
from tests.agent.cache.streaming.watching import (
    ACL,
    ALL_NODES,
    ROOT,
    WEB,
    StreamsTestCase,
    backend,
    index_of,
    nodes,
    streams_of,
)
from txconsul.agent.cache.expected_watches import RETURN_SECONDS
from txconsul.agent.cache.streaming import health_streams, selection, subscription
from txconsul.agent.cache.streaming.connections import Connections
from txconsul.agent.cache.streaming.health_streams import IDLE_SECONDS
from txconsul.api.http import responses
from txconsul.api.rpc import service_versions, subscribe_events
from txconsul.api.rpc.service_versions import Version
from txconsul.net.grpc.channel import Channel, StreamingCall
from txconsul.net.grpc.server import ServerCall, _Connection


@slow
class ReadTests(StreamsTestCase):
    """What is streamed, and with what result."""

    def test_packed(self) -> None:
        """A subscription at a txconsul server asks for events in msgpack."""
        self.assertTrue(self.asks_for_msgpack())

    def test_notPackedAtConsul(self) -> None:
        """
        A subscription at a Consul server does not ask for msgpack, since Consul cannot forward such events from another
        datacenter.
        """
        choose = Connections.choose_server
        self.patch(Connections, "choose_server", lambda *arguments: replace(choose(*arguments), release=(0, 0, 0)))
        self.assertFalse(self.asks_for_msgpack())

    def asks_for_msgpack(self) -> bool:
        """Start a subscription, and return the field of its request."""
        self.start()
        calls: list[Any] = self.count_calls(subscribe_events, "decode_request")
        self.get("index=1")
        return bool(subscribe_events.decode_request(*calls[0]).Packed)

    def test_backend(self) -> None:
        """
        Blocking and cached health queries use streaming, unless they ask for consistency, sorting by distance or merged
        configuration. A response header names the backend that was used.
        """
        self.start()
        for query, expected in (
            ("index=1", "streaming"),
            ("cached", "streaming"),
            ("index=1&stale&passing", "streaming"),
            ("index=999999&wait=1s", "streaming"),
            ("", "blocking-query"),
            ("index=1&consistent", "blocking-query"),
            ("index=1&near=_agent", "blocking-query"),
            ("cached&merge-central-config", "blocking-query"),
        ):
            self.assertEqual(self.outcome(self.request(query)), (["a", "b"], expected), query)

    def test_disabled(self) -> None:
        """Blocking queries are used if the agent or the servers have streaming disabled."""
        for configuration in ({"use_streaming_backend": False}, {"rpc": {"enable_streaming": False}}):
            self.start(**configuration)  # type: ignore[arg-type]
            waiting = self.watch()
            self.register("c")
            self.assertEqual(self.outcome(waiting), (["a", "b", "c"], "blocking-query"))
            self.assertEqual(backend(self.get("cached")), "blocking-query")

    @slow
    def test_sameAsServer(self) -> None:
        """After any changes, each kind of query has the result and the index that the server has."""
        self.patch(selection, "CHANGES_MAX", 3)
        self.start()
        random = Random(1)
        queries = ["", "passing", "tag=X", "tag=x&tag=y&passing", "node-meta=rack:1", "filter=Service.Port==81"]
        proxy = {
            "DestinationServiceName": "web",
            "Config": {"z": 1, "a": [1.5, None, {"b": "c"}]},
            "Upstreams": [{"DestinationName": "db", "LocalBindPort": 9}],
        }
        for _ in range(40):
            node, id = random.choice(["a", "B", "c", "D"]), random.choice(["web", "Web2", "web3"])
            service = {"ID": id, "Port": random.choice([80, 81]), "Tags": random.sample("xyz", random.randrange(3))}
            if random.random() < 0.3:
                service |= {
                    "Service": "web-proxy",
                    "Kind": "connect-proxy",
                    "Proxy": proxy,
                    "Meta": {"b": "", "a": "1"},
                }
            if random.random() < 0.2:
                self.put("catalog/deregister", {"Node": node, "ServiceID": random.choice(["", id])})
            else:
                status = random.choice(["passing", "warning", "critical"])
                self.register(node, status, service, NodeMeta={"rack": random.choice("12")})
            self.cluster.advance(0.1)
            for query in random.sample(queries, 2):
                for path in ("service/web", "connect/web"):
                    target = f"{query}&index=1&wait=1s"
                    streamed = self.get(target, path=path)
                    expected = self.cluster["server1"].ask("GET", f"/v1/health/{path}?{target}")
                    self.assertEqual((streamed.json(), index_of(streamed)), (expected.json(), index_of(expected)))
                    self.assertEqual(backend(streamed), "streaming")

    def test_sharedWithCache(self) -> None:
        """A change is rendered once for watches and the cache."""
        self.start()
        waiting = [self.watch(), self.watch("cached")]
        rendered = self.count_calls(responses, "_converted_json")
        self.register("c")
        self.assertEqual([self.outcome(one)[0] for one in waiting], [["a", "b", "c"]] * 2)
        self.assertEqual(len(rendered), 1)

    def test_badFilter(self) -> None:
        """A filter that is not valid gets the server's error, and does not disturb other requests."""
        self.start()
        waiting = self.watch()
        response = self.get("index=1&filter=Nothing==1")
        expected = self.cluster["server1"].ask("GET", "/v1/health/service/web?index=1&filter=Nothing==1")
        self.assertEqual((response.status, response.text), (expected.status, expected.text))
        self.register("c")
        self.assertEqual(self.outcome(waiting), (["a", "b", "c"], "streaming"))

    def test_otherDatacenter(self) -> None:
        """Services of another datacenter are streamed; an unknown one gives the usual error."""
        self.start(datacenters=("dc1", "dc2"))
        self.register("x", Datacenter="dc2")
        waiting = self.watch("dc=dc2")
        self.register("y", Datacenter="dc2")
        self.assertEqual(self.outcome(waiting), (["x", "y"], "streaming"))
        self.assertIn("No path to datacenter", self.get("dc=dc9&index=1").text)

    def test_peer(self) -> None:
        """A query for a peer's service does not return the instances of the local service with the same name."""
        self.start()
        self.assertEqual(self.outcome(self.request("peer=other&cached")), ([], "streaming"))

    @slow
    def test_onlyChanges(self) -> None:
        """When one of 602 instances changes, only that instance is encoded and decoded, once for two watches."""
        self.start()
        for start in range(0, 600, 100):
            services = [{"ID": f"w{n}", "Service": "web", "Meta": {"a": "x" * 500}} for n in range(start, start + 100)]
            self.put("txn", [{"Service": {"Verb": "set", "Node": "a", "Service": one}} for one in services])
        waiting = [self.watch(), self.watch("passing")]
        encoded = self.count_calls(subscribe_events, "encode_update")
        decoded = self.count_calls(subscribe_events, "_unpack")
        self.register("b", "critical")
        self.assertEqual([len(self.outcome(one)[0]) for one in waiting], [602, 601])
        self.assertEqual((len(encoded), len(decoded)), (1, 1))


@slow
class LifetimeTests(StreamsTestCase):
    """When subscriptions start, move and end."""

    def test_shared(self) -> None:
        """All watchers of a service share one subscription, which ends some time after the last."""
        self.start()
        waiting = [self.watch(query) for query in ("", "", "passing", "tag=x")]
        self.assertEqual(self.gauge(self.cluster["server1"], "grpc.server.streams"), 1)
        self.cluster.advance(2 * IDLE_SECONDS)
        self.assertEqual(len(streams_of(self.client)), 1)
        waiting.pop().addErrback(lambda _: None).cancel()
        self.register("c")
        for one in waiting:
            self.assertEqual(self.outcome(one), (["a", "b", "c"], "streaming"))
        self.cluster.advance(2 * IDLE_SECONDS + 30)
        self.assertEqual((len(streams_of(self.client)), streams_of(self.client)._subscriptions.size), (0, 0))
        self.assertEqual(self.gauge(self.cluster["server1"], "grpc.server.connections"), 0)

    def test_noCycles(self) -> None:
        """Ended subscriptions are freed without the garbage collector, which skips old objects."""
        self.start()
        kinds = (
            subscription.Subscription,
            selection.Selection,
            Version,
            Channel,
            StreamingCall,
            ServerCall,
            _Connection,
        )
        gc.collect()
        gc.freeze()  # hides the objects of other tests
        self.addCleanup(gc.unfreeze)
        gc.disable()
        self.addCleanup(gc.enable)
        waiting = self.watch()
        self.register("c")
        self.outcome(waiting)
        self.cluster.advance(2 * IDLE_SECONDS + 40)
        self.assertEqual([type(one) for one in gc.get_objects() if type(one) in kinds], [])

    def test_limits(self) -> None:
        """
        At the limit for the number or the bytes of subscriptions, another service is read by blocking queries until the
        existing subscription is idle.
        """
        for name in ("SUBSCRIPTIONS_MAX", "BYTES_MAX"):
            patch = self.patch(health_streams, name, 1)
            self.start()
            self.client.agent.budget.change(1)
            waiting = self.watch()
            self.assertEqual(backend(self.get("index=1", path="service/consul")), "blocking-query")
            self.cluster.advance(2)
            self.register("c")
            self.assertEqual(self.outcome(waiting)[1], "streaming")
            self.get("index=1", path="service/consul")
            self.cluster.advance(2)
            self.assertEqual(backend(self.get("index=1", path="service/consul")), "streaming")
            patch.restore()

    def test_manySelections(self) -> None:
        """
        At the limit of distinct filters for one subscription, a watch with a further filter uses a blocking query.
        """
        self.patch(subscription, "SELECTIONS_MAX", 1)
        self.start()
        waiting = [self.watch(), self.watch("passing")]
        self.register("c")
        self.assertEqual([self.outcome(one)[1] for one in waiting], ["streaming", "blocking-query"])

    def test_idleSelections(self) -> None:
        """A subscription keeps the results for the newest filter and for at most C{IDLE_SELECTIONS_MAX} unused ones."""
        self.patch(subscription, "IDLE_SELECTIONS_MAX", 3)
        self.start()
        calls: list[Any] = self.count_calls(subscription.Subscription, "_group")
        for idle in range(6):
            self.get(f"tag={idle}&index=1")
            self.assertEqual(len(calls[0][0]._groups), 1 + min(idle, 3))

    @long_search
    def test_lostServer(self) -> None:
        """
        When the subscribed server dies, a waiting request keeps waiting and gets the next change from another server.
        Only the changed instance is decoded.
        """
        for silent in (False, True):
            self.start(3)
            waiting = self.watch()
            server = self.subscribed_server()
            decoded = self.count_calls(subscribe_events, "_unpack")
            server.kill(silent)
            self.cluster.advance(45)
            self.assertNoResult(waiting)
            self.register("c")
            self.assertEqual(self.outcome(waiting), (["a", "b", "c"], "streaming"))
            self.assertEqual(len(decoded), 1)

    def test_serverWithoutLeader(self) -> None:
        """A subscription leaves a server that is cut off from the others."""
        self.start(3)
        waiting = self.watch()
        server = self.subscribed_server()
        self.cluster.part([server.name], [other.name for other in self.cluster.servers if other is not server])
        self.cluster.advance(40)
        self.register("c")
        self.assertEqual(self.outcome(waiting), (["a", "b", "c"], "streaming"))
        self.cluster.mend()

    def test_otherDigest(self) -> None:
        """
        A waiting request keeps waiting when its subscription moves to a server that computes another digest for the
        same instances.
        """
        self.start(3)
        waiting = self.watch()
        self.patch(subscribe_events, "blake2b", blake2s)
        self.ignore_fields("Packed")
        self.subscribed_server().kill()
        self.cluster.advance(45)
        self.assertNoResult(waiting)

    def test_serverBehind(self) -> None:
        """A client does not get a lower index from a server that is behind."""
        self.start(3)
        while (server := (self.watch(), self.subscribed_server())[1]).leads:
            self.put("operator/raft/transfer-leader", method="POST")
            self.cluster.advance(5)
        self.cluster.part([server.name], [other.name for other in self.cluster.servers if other is not server])
        self.register("c")
        leader = self.cluster.leader()
        assert leader is not None
        index = index_of(leader.ask("GET", "/v1/health/service/web"))
        waiting = self.request(f"index={index}&wait=100ms")
        self.cluster.advance(1)
        self.cluster.mend()
        response = self.cluster.result(waiting)
        self.assertEqual((nodes(response), index_of(response)), (["a", "b", "c"], index))

    def test_restore(self) -> None:
        """Waiting requests get the restored instances, with their lower index."""
        self.start()
        archive, index = self.put("snapshot", method="GET").body, index_of(self.get("cached"))
        self.register("c")
        waiting = self.watch()
        self.put("snapshot", archive)
        self.assertEqual(self.outcome(waiting), (["a", "b"], "streaming"))
        self.cluster.advance(1)
        cached = self.get("cached")
        self.assertEqual((nodes(cached), index_of(cached)), (["a", "b"], index))
        waiting = self.watch()
        self.register("d")
        self.assertEqual(self.outcome(waiting), (["a", "b", "d"], "streaming"))

    def test_restoreWhileBehind(self) -> None:
        """The cache loses an undone change that it got from a query, while the agent was too busy for the event."""
        self.start(max_query_time="20s")
        archive = self.put("snapshot", method="GET").body
        self.get("cached")
        self.cluster.advance(1)
        busy = self.patch(subscription.Subscription, "_start_work", lambda _: None)
        self.register("c")
        self.cluster.advance(25)
        self.assertEqual(nodes(self.get("cached")), ["a", "b", "c"])
        busy.restore()
        self.put("snapshot", archive)
        self.cluster.advance(3)
        self.assertEqual(nodes(self.get("cached")), ["a", "b"])

    def test_noServer(self) -> None:
        """Without a server, the cache responds with a growing age, and blocking queries fail."""
        self.start()
        self.get("cached")
        self.cluster["server1"].kill()
        self.cluster.advance(120)
        cached = self.get("cached")
        self.assertEqual(nodes(cached), ["a", "b"])
        self.assertGreater(int(cached.headers["age"]), 30)
        self.assertEqual(self.get("index=1&wait=1s").status, 500)
        self.assertEqual(self.get("cached", path="service/other").status, 503)
        self.cluster["server1"].start()
        self.cluster.advance(200)
        self.register("c")
        cached = self.get("cached&index=" + str(index_of(cached)))
        self.assertEqual((nodes(cached), cached.headers.get("age", "0")), (["a", "b", "c"], "0"))
        self.assertEqual(backend(cached), "streaming")

    def test_renewal(self) -> None:
        """
        After C{RENEWAL_SECONDS}, a subscription in use moves away from a server that the router has marked as failed.
        """
        self.patch(subscription, "RENEWAL_SECONDS", 10.0)
        self.start(3)
        self.get("index=1")
        server = self.subscribed_server()
        assert self.client.agent is not None
        router = self.client.agent.routing.router
        router.failed(next(known for known in router.locals() if known.name == server.name))
        self.assertEqual(self.outcome(self.request("index=1")), (["a", "b"], "streaming"))
        self.assertIsNot(self.subscribed_server(), server)


@slow
class PermissionTests(StreamsTestCase):
    """A token gets what it may read now."""

    def setUp(self) -> None:
        self.start(acl=ACL)

    def view(self, query: str, token: dict[str, Any]) -> tuple[list[str], bool]:
        response = self.get(query, token["SecretID"])
        self.assertEqual(backend(response), "streaming")
        return nodes(response), "x-consul-results-filtered-by-acls" in response.headers

    def test_changedPolicy(self) -> None:
        """Instances and the header for filtered results follow the policy, although the index stays."""
        token = self.token(WEB + ALL_NODES)
        for rules, expected in (
            (WEB + ALL_NODES, (["a", "b"], False)),
            (WEB + 'node "b" { policy = "read" }', (["b"], True)),
            (ALL_NODES, ([], True)),
            (WEB + 'node "a" { policy = "read" } node "b" { policy = "read" }', (["a", "b"], False)),
        ):
            self.change_rules(token, rules)
            self.cluster.advance(0.1)
            self.assertEqual([self.view(query, token) for query in ("index=1", "cached")], [expected] * 2)
        self.register("c")
        self.cluster.advance(0.1)
        self.assertEqual([self.view(query, token) for query in ("index=1", "cached")], [(["a", "b"], True)] * 2)

    def test_waitingForCache(self) -> None:
        """
        A cached blocking query, as proxies use, returns an empty list when its token loses the permission to read the
        nodes.
        """
        token = self.token(WEB + ALL_NODES)
        waiting = self.watch("cached", token["SecretID"])
        self.change_rules(token, WEB)
        self.assertEqual(self.outcome(waiting), ([], "streaming"))

    def test_tokensShareEncoding(self) -> None:
        """A change is encoded once for all tokens, and each gets its part."""
        tokens = [self.token(WEB + f'node_prefix "{prefix}" {{ policy = "read" }}') for prefix in ("", "a", "c")]
        waiting = [self.watch(token=token["SecretID"]) for token in tokens]
        encoded = self.count_calls(subscribe_events, "encode_update")
        self.register("c")
        self.assertEqual([self.outcome(one)[0] for one in waiting], [["a", "b", "c"], ["a"], ["c"]])
        self.assertEqual(len(encoded), 1)

    def test_anonymous(self) -> None:
        """The anonymous token gets an empty list, without the header that says that ACLs have filtered the results."""
        self.assertEqual(self.view("index=1", {"SecretID": ""}), ([], False))

    def test_deletedToken(self) -> None:
        """Waiting, new and cached requests are refused when the token is deleted, or has expired."""
        deleted, expiring = self.token(WEB + ALL_NODES), self.token(ALL_NODES + WEB, ExpirationTTL="1m")
        for token, end in (
            (deleted, lambda: self.put(f"acl/token/{deleted['AccessorID']}", method="DELETE")),
            (expiring, lambda: self.cluster.advance(60)),
        ):
            self.view("cached", token)
            waiting = self.watch(token=token["SecretID"])
            end()
            self.assertEqual(self.cluster.result(waiting, 1).status, 403)
            self.cluster.advance(0.1)
            self.assertEqual([self.get(query, token["SecretID"]).status for query in ("index=1", "cached")], [403] * 2)

    def test_mesh(self) -> None:
        """
        A query for a service's mesh instances gets 403 without read permission for the service, and lists a proxy only
        with read permission for that proxy too.
        """
        proxy = {"Service": "web-proxy", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "web"}}
        self.register("a", service=proxy)
        proxies = 'service "web-proxy" { policy = "read" } '
        secrets = [self.token(rules + ALL_NODES)["SecretID"] for rules in (proxies, WEB, WEB + proxies)]
        refused, hidden, allowed = [self.get("index=1", secret, "connect/web") for secret in secrets]
        self.assertEqual((refused.status, nodes(hidden), nodes(allowed)), (403, [], ["a"]))

    def test_splitChange(self) -> None:
        """
        A watch gets all 20 instances of one transaction in one response, although they arrive in several messages.
        """
        self.patch(service_versions, "BATCH_BYTES", 400)
        self.patch(subscription, "INBOX_BYTES_MAX", 1)
        waiting = self.watch("filter=Service.Port==81")
        services = [{"ID": f"x{number}", "Service": "web", "Port": 81} for number in range(20)]
        self.put("txn", [{"Service": {"Verb": "set", "Node": "a", "Service": one}} for one in services])
        self.assertEqual(self.outcome(waiting), (["a"] * 20, "streaming"))

    def test_unknownToken(self) -> None:
        """An unknown token is refused before the server reads the service."""
        encoded = self.count_calls(subscribe_events, "encode_update")
        self.assertEqual((self.get("index=1", ROOT.replace("7", "8")).status, encoded), (403, []))


@slow
class RestoredIndexTests(StreamsTestCase):
    """The restore happened between two requests of a watch, and other clients have seen it."""

    def setUp(self) -> None:
        self.start()
        archive = self.put("snapshot", method="GET").body
        self.register("c")
        self.old_index = index_of(self.get("cached"))
        self.put("snapshot", archive)
        self.cluster.advance(1)
        self.index = index_of(self.get("index=1"))

    def test_oldIndex(self) -> None:
        """A request with the old index gets the restored instances soon, but not at once."""
        for mode in ("", "stale", "cached"):
            waiting = self.request(f"{mode}&index={self.old_index}")
            self.cluster.advance(0.5)
            self.assertNoResult(waiting)
            self.assertEqual(self.outcome(waiting)[0], ["a", "b"])

    def test_otherIndexes(self) -> None:
        """Requests with the present index, or with one that the service never had, wait as usual."""
        indexes = (self.index, self.old_index + 1)
        waiting = [self.request(f"{mode}&index={index}") for mode in ("", "cached") for index in indexes]
        self.cluster.advance(10)
        for one in waiting:
            self.assertNoResult(one)


@slow
class ExpectedWatchesTests(StreamsTestCase):
    """A client agent in whose budget no subscription fits."""

    def respond(self, query: str = "", max_bytes: int = 1000) -> int:
        """Let a watch get a change, and return its next index."""
        self.start(cache={"max_bytes": max_bytes})
        waiting = self.watch(query)
        self.register("c")
        return index_of(self.cluster.result(waiting, 2))

    def count_after(self, seconds: float) -> int:
        self.cluster.advance(seconds)
        return len(streams_of(self.client))

    def test_limitedTime(self) -> None:
        """
        After a response, a subscription that exceeds the cache's budget stays for C{RETURN_SECONDS}, also if the watch
        uses the agent cache.
        """
        for query in ("", "cached"):
            self.respond(query)
            self.assertEqual([self.count_after(RETURN_SECONDS - 1), self.count_after(2)], [1, 0])

    def test_anyResponse(self) -> None:
        """
        Each response keeps the subscription for another C{RETURN_SECONDS}, whether it is sent at once or at the end of
        the wait.
        """
        for query in ("", "cached"):
            index = self.respond(query)
            self.cluster.advance(5)
            for sent in (index - 1, index):
                self.get(f"{query}&index={sent}&wait=1s")
                self.assertEqual(self.count_after(RETURN_SECONDS - 1), 1)

    def test_evictedEntry(self) -> None:
        """The subscription does not end with an entry of the agent cache that has shared it."""
        self.respond(max_bytes=1_000_000)
        self.get("cached")
        self.client.agent.budget.change(1000)
        self.assertEqual((self.count_after(1), len(self.client.agent.cache)), (1, 0))

    def test_singleRead(self) -> None:
        """No subscription is kept after a request that does not have the index of an earlier response."""
        self.start(cache={"max_bytes": 1000})
        for query in ("index=1", "cached"):
            self.get(query)
            self.assertEqual(self.count_after(1), 0)

    def test_cachesOff(self) -> None:
        """No subscription is kept after a response if C{cache.max_bytes} is 0."""
        self.respond(max_bytes=0)
        self.assertEqual(self.count_after(1), 0)

    def test_limitOfAll(self) -> None:
        """No subscription is kept after a response if the subscriptions exceed C{BYTES_MAX}."""
        self.patch(health_streams, "BYTES_MAX", 1)
        self.respond()
        self.assertEqual(self.count_after(1), 0)
