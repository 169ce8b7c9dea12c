"""A secondary datacenter that cannot check a token does not report that nothing is there."""

import json

from twisted.internet.protocol import Factory, Protocol

from tests import slow
from tests.agent.cluster.envoys import Stream
from tests.agent.cluster.secured import ask
from tests.agent.cluster.unchecked import ADDRESS, EMPTY, FOUND, UNCHECKED, UncheckedTestCase, outcome
from txconsul.api.rpc import remote_errors
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT
from txconsul.errors import InvalidRequest, TokenUnchecked

#: For each read of something that exists: its outcome by default, and with C{down_policy = "deny"}.
READS = {
    "health/service/web": (UNCHECKED, EMPTY),
    "health/service/web?passing&stale": (UNCHECKED, EMPTY),
    "health/service/web?consistent": (UNCHECKED, EMPTY),
    "health/service/web?cached": (UNCHECKED, EMPTY),
    "health/service/web?index=1&wait=1s": (UNCHECKED, EMPTY),
    "health/connect/web": (UNCHECKED, 403),
    "catalog/service/web": (UNCHECKED, EMPTY),
    "catalog/service/web?cached": (UNCHECKED, EMPTY),
    "catalog/connect/web": (UNCHECKED, EMPTY),
    "catalog/services": (UNCHECKED, EMPTY),
    "catalog/nodes": (UNCHECKED, EMPTY),
    "catalog/nodes?index=1&wait=1s": (UNCHECKED, EMPTY),
    "kv/folder/?recurse": (UNCHECKED, EMPTY),
    "kv/folder/?keys": (UNCHECKED, EMPTY),
    "txconsul/kv?prefix=folder/": (UNCHECKED, EMPTY),
    "txconsul/kv/folder?prefix=folder/": (UNCHECKED, EMPTY),
    "txconsul/kv/search?name=key": (UNCHECKED, EMPTY),
    "query/web/execute": (UNCHECKED, EMPTY),
    "query/web/execute?connect=true": (UNCHECKED, EMPTY),
    "web.service.consul": (UNCHECKED, EMPTY),
    "web.query.consul": (UNCHECKED, EMPTY),
    "host.node.consul": (UNCHECKED, EMPTY),
    "7.2.0.192.in-addr.arpa": (UNCHECKED, EMPTY),
    "catalog/node/host": (EMPTY, EMPTY),
    "catalog/node-services/host": (EMPTY, EMPTY),
    "kv/folder/key": (403, 403),
}
#: The same for reads that find nothing with any token.
EMPTY_READS = {
    "health/service/absent": (UNCHECKED, EMPTY),
    "health/service/web?peer=absent": (UNCHECKED, EMPTY),
    "kv/absent/?keys": (UNCHECKED, EMPTY),
    "absent.service.consul": (UNCHECKED, EMPTY),
    "absent.node.consul": (UNCHECKED, EMPTY),
    "absent.query.consul": (EMPTY, EMPTY),
    "health/node/host": (EMPTY, EMPTY),
    "health/checks/web": (EMPTY, EMPTY),
    "catalog/datacenters": (EMPTY, EMPTY),
}
CACHED = ("health/service/web?cached", "health/connect/web?cached", "catalog/services?cached", "web.service.consul")


class ReadTests(UncheckedTestCase):
    def assertOutcomes(self, expected):
        """The leader, a follower and a client agent all have these outcomes."""
        wrong = {
            (agent.name, target): found
            for agent in self.agents_of("dc2")
            for target, wanted in expected.items()
            if (found := self.read(agent, target)) != wanted
        }
        self.assertEqual(wrong, {})

    @slow
    def test_default(self):
        """Lists of instances, services, nodes and keys fail, whether or not anything exists. Other reads do not."""
        self.prepare(3)
        self.lose_tokens()
        self.assertOutcomes({target: row[0] for target, row in (READS | EMPTY_READS).items()})

    @slow
    def test_deny(self):
        """With the policy C{deny}, reads are empty or denied."""
        self.prepare(down_policy="deny")
        self.lose_tokens()
        self.assertOutcomes({target: row[1] for target, row in (READS | EMPTY_READS).items()})

    @slow
    def test_allow(self):
        """With the policy C{allow}, reads find everything."""
        self.prepare(down_policy="allow")
        self.lose_tokens()
        self.assertOutcomes(dict.fromkeys(READS, FOUND))

    @slow
    def test_knownToken(self):
        """A token that one server has cached reads everything at all agents while the primary refuses connections."""
        self.prepare(3)
        self.read(self.servers[0], "catalog/nodes")
        self.cluster.advance(1)
        self.primary.kill()
        self.assertEqual(ask(self.client, "PUT", "agent/service/register", {"Name": "app"}, self.secret).status, 200)
        self.assertOutcomes(dict.fromkeys(READS, FOUND))

    @slow
    def test_primaryReturns(self):
        """Reads find everything again when the primary is back."""
        self.prepare()
        self.lose_tokens()
        self.assertEqual(self.read(self.client, "health/service/web?cached"), UNCHECKED)
        self.primary.start()
        self.cluster.advance(90)
        self.assertOutcomes(dict.fromkeys(READS, FOUND))


class CacheTests(UncheckedTestCase):
    def cached_outcomes(self, *targets):
        """Return the outcomes at the client agent of reads that it has cached before the outage."""
        self.assertEqual({self.read(self.client, target) for target in targets}, {FOUND})
        self.lose_tokens()
        return [self.read(self.client, target) for target in targets]

    @slow
    def test_kept(self):
        """Cached responses and DNS answers stay in use."""
        self.prepare()
        self.assertEqual(set(self.cached_outcomes(*CACHED, "web.query.consul")), {FOUND})

    @slow
    def test_clientDenies(self):
        """A client agent with the policy C{deny} drops its cached responses, although the servers have the default."""
        self.prepare(configure=lambda: self.configure(self.client, down_policy="deny"))
        self.assertNotIn(FOUND, self.cached_outcomes(*CACHED))

    @slow
    def test_waitingQuery(self):
        """A blocking query that waits through the restart never returns an empty list."""
        self.prepare()
        index = ask(self.client, "GET", "health/service/web").headers["x-consul-index"]
        headers = {"X-Consul-Token": self.secret}
        waiting = self.client.request("GET", f"/v1/health/service/web?index={index}", b"", headers)
        self.cluster.advance(2)
        self.lose_tokens()
        self.assertEqual(outcome(self.cluster.result(waiting)), UNCHECKED)

    @slow
    def test_retries(self):
        """A watch of a cached response that retries at once makes the agent ask a server only every five seconds."""
        self.prepare()
        self.cached_outcomes("catalog/service/web?cached")
        started = self.cluster.clock.now
        for _ in range(3):
            self.assertEqual(self.read(self.client, "catalog/service/web?cached&index=1000000"), UNCHECKED)
        self.assertGreaterEqual(self.cluster.clock.now - started, 10)

    @slow
    def test_envoy(self):
        """An Envoy keeps the instances of its upstream."""
        self.prepare()
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "web", "LocalBindPort": 9000}]}}
        service = {"Name": "app", "Port": 80, "Connect": {"SidecarService": sidecar}}
        self.write(self.client, "PUT", "agent/service/register", service, self.secret)
        envoy = Stream(self, self.client, "app-sidecar-proxy", self.secret, self.client.node_name).envoy
        self.cluster.advance(5)
        self.assertIn(ADDRESS, str(envoy.has[ENDPOINT]))
        self.lose_tokens()
        self.assertIn(ADDRESS, str(envoy.has[ENDPOINT]))

    @slow
    def test_routes(self):
        """The discovery chain, which programs in the mesh need for their instances, stays unless a policy denies."""
        for denying, status in ((None, 200), ("dc2-client1", 403), ("dc2-server1", 403)):
            self.prepare(configure=lambda name=denying: name and self.configure(self.cluster[name], down_policy="deny"))
            self.assertEqual(ask(self.client, "GET", "discovery-chain/web?cached", secret=self.secret).status, 200)
            self.lose_tokens()
            self.assertEqual(ask(self.client, "GET", "discovery-chain/web?cached", secret=self.secret).status, status)


class Received(Protocol):
    text = ""

    def dataReceived(self, data):
        self.text += data.decode()


class SubscriptionTests(UncheckedTestCase):
    def subscribe(self):
        """Open a stream at the client agent with the subscriptions of a proxy."""
        names = {"leaf": "app", "intentions": "app", "discovery-chain": "web", "instances": "web"}
        body = json.dumps({"Subscriptions": [{"Kind": kind, "Name": name} for kind, name in names.items()]})
        stream, address = Received(), f"tcp:{self.client.address}:8500"
        self.cluster.result(self.cluster.client.connect(address, Factory.forProtocol(lambda: stream)))
        head = f"POST /v1/txconsul/mesh/subscribe?token={self.secret} HTTP/1.0\r\nContent-Length: {len(body)}"
        stream.transport.write(f"{head}\r\n\r\n{body}".encode())
        self.cluster.advance(30)
        self.assertEqual(stream.text.count('"Value"'), len(names), stream.text)
        return stream

    @slow
    def test_lastingError(self):
        """A program gets a lasting error and the cached value once, so that it does not log the error on and on."""
        self.prepare()
        stream = self.subscribe()
        self.lose_tokens()
        self.assertIn(TokenUnchecked.text, stream.text)
        stream.text = ""
        self.cluster.advance(30)
        self.assertEqual(stream.text.strip(), "")

    @slow
    def test_secondOutage(self):
        """A program gets the same error again after a value that a server has confirmed."""
        self.prepare()
        stream = self.subscribe()
        self.lose_tokens()
        self.primary.start()
        self.cluster.advance(60)
        self.write(self.primary, "PUT", "catalog/deregister", {"Datacenter": "dc2", "Node": "host"})
        self.cluster.advance(5)
        stream.text = ""
        self.lose_tokens()
        self.assertIn(f'{{"ID":3,"Error":"rpc error making call: {TokenUnchecked.text}"', stream.text)


class FailoverTests(UncheckedTestCase):
    @slow
    def test_failover(self):
        """A prepared query returns the instances of a datacenter that knows the token, and fails if there are none."""
        datacenters = ("dc1", "dc2", "dc3")
        self.prepare(1, datacenters, lambda: self.configure(self.cluster["dc3-server1"], enable_token_replication=True))
        self.register("dc3")
        queries = {
            "found": ("web", {"Datacenters": ["dc3"]}, FOUND),
            "absent": ("absent", {"Datacenters": ["dc3"]}, UNCHECKED),
            "here-last": ("absent", {"Datacenters": ["dc3", "dc2"], "SkipLocalDatacenter": True}, UNCHECKED),
            "only-there": ("absent", {"Datacenters": ["dc3"], "SkipLocalDatacenter": True}, EMPTY),
        }
        for name, (service, failover, _) in queries.items():
            query = {"Name": name, "Service": {"Service": service, "Failover": failover}}
            self.write(self.client, "POST", "query", query)
        self.lose_tokens()
        found = {name: self.read(self.client, f"query/{name}/execute") for name in queries}
        self.assertEqual(found, {name: row[2] for name, row in queries.items()})


class TextTests(UncheckedTestCase):
    def test_olderAgents(self):
        """An agent that does not know the error takes it for no other error."""
        known = {kind: texts for kind, texts in remote_errors._BEGINNINGS.items() if kind is not TokenUnchecked}
        self.patch(remote_errors, "_BEGINNINGS", known)
        self.assertIs(type(remote_errors.error_from_message(remote_errors.HOP + TokenUnchecked.text)), InvalidRequest)
