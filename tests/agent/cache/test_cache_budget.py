"""The budget of an agent's caches, in clusters."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.tokens.proxy_tokens import PROXY_SOURCE
from txconsul.api.methods.catalog.reads import health_service_nodes
from txconsul.basics.sized_cache import CLIENT_BYTES, SERVER_BYTES, SERVER_BYTES_PER_INSTANCE
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.testing import MemoryCluster

ROOT = "10000000-0000-4000-8000-000000000001"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}}
SMALL = 150_000
ROOTS = "/v1/agent/connect/ca/roots"


@slow
class BudgetTests(SynchronousTestCase):
    """A server and a client agent, with ACLs."""

    def start(self, streams=True, **cache) -> None:
        configuration = {"acl": ACL, "cache": cache, "use_streaming_backend": streams}
        self.cluster = MemoryCluster(clients=1, configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]
        self.register("a")

    def register(self, node) -> None:
        body = {"Node": node, "Address": "10.1.0.1", "Service": {"Service": "web"}}
        self.assertEqual(self.server.ask("PUT", "/v1/catalog/register", body).status, 200)

    def flood(self, agent) -> None:
        for number in range(15):
            agent.ask("GET", f"/v1/catalog/service/web?cached&tag={number}")
            agent.ask("GET", f"/v1/health/service/s{number}?cached")
            agent.ask("GET", f"/v1/health/service/t{number}?index=1&wait=1s")
            agent.ask("GET", f"{ROOTS}?filter=x{number}")
        self.cluster.advance(1)

    def names(self, agent):
        """The caches that have entries."""
        return {cache.name for cache in agent.agent.budget.caches if len(cache)}

    def register_proxy(self) -> None:
        proxy = {"Name": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "api"}}
        self.client.ask("PUT", "/v1/agent/service/register", proxy)
        self.client.agent._requests.proxy_tokens.add("p", ROOT)

    def read_as_proxy(self, name="web", index=0):
        options = QueryOptions(use_cache=True, min_query_index=index)
        request = ServiceSpecificRequest(datacenter="dc1", service_name=name, options=options)
        return self.client.agent.cache.call(
            health_service_nodes.name, request, Context(token=ROOT, source=PROXY_SOURCE)
        )

    def test_defaults(self) -> None:
        """
        By default, a client agent's cache limit is C{CLIENT_BYTES}, and a server's is C{SERVER_BYTES} plus an amount
        for each service instance.
        """
        self.start()
        instances = len(self.server.agent.server.store.tables.services.rows)
        self.assertEqual(self.client.agent.budget.limit, CLIENT_BYTES)
        self.assertEqual(self.server.agent.budget.limit, SERVER_BYTES + instances * SERVER_BYTES_PER_INSTANCE)

    def test_reload(self) -> None:
        """
        A reload with C{cache.max_bytes} of 0 empties all caches except that of ACL tokens, and the next cached read is
        a miss.
        """
        self.start()
        for agent in (self.client, self.server):
            agent.ask("GET", "/v1/health/service/web?cached")
            agent.configuration = {**agent.configuration, "cache": {"max_bytes": 0}}
            self.assertEqual(agent.ask("PUT", "/v1/agent/reload").status, 200)
            self.cluster.advance(1)
            self.assertEqual(self.names(agent) - {"acl_tokens"}, set())
            self.assertEqual(agent.ask("GET", "/v1/health/service/web?cached").headers["x-cache"], "MISS")

    def test_flood(self) -> None:
        """Varied reads stay within the budget, and the queries of evicted entries end at the server."""
        self.start(max_bytes=SMALL)
        for agent in (self.client, self.server):
            self.flood(agent)
            budget = agent.agent.budget
            self.assertEqual(budget.limit, SMALL)
            self.assertIn(budget.size, range(SMALL // 2, SMALL))
            self.assertEqual(budget.size, sum(cache.size for cache in budget.caches))
        self.assertLess(self.server.agent.context.blocking, 50)

    def test_smallEntriesOfLargeSubscriptions(self) -> None:
        """
        Cache entries with small filtered results are evicted to stay within the budget, because each keeps a large
        subscription alive.
        """
        self.start(max_bytes=2_000_000)
        for number in range(12):
            self.client.ask("GET", f"/v1/health/service/s{number}?cached&filter=Node.Node+matches+x")
        self.cluster.advance(1)
        self.assertLessEqual(self.client.agent.budget.size, 2_000_000)
        self.assertIn(len(self.client.agent.cache), range(1, 5))

    def test_off(self) -> None:
        """Without caches, cached and blocking queries work, and leave nothing behind."""
        self.start(max_bytes=0)
        for count, agent in enumerate((self.client, self.server), 1):
            for path in ("health/service/web?cached", "catalog/service/web?cached", "health/service/web?stale"):
                for _ in range(2):
                    response = agent.ask("GET", f"/v1/{path}")
                    self.assertEqual(len(response.json()), count)
                    self.assertEqual(response.headers.get("x-cache"), "MISS" if "cached" in path else None)
            index = response.headers["x-consul-index"]
            waiting = [agent.request("GET", f"/v1/health/service/web?index={index}{more}") for more in ("", "&cached")]
            self.cluster.advance(5)
            for one in waiting:
                self.assertNoResult(one)
            self.register(f"n{count}")
            self.assertEqual([len(self.cluster.result(one, 5).json()) for one in waiting], [count + 1] * 2)
        self.cluster.advance(1)
        self.assertEqual((self.names(self.client), self.names(self.server)), ({"acl_tokens"}, set()))

    def test_neverEvicted(self) -> None:
        """Roots, certificates and the data of a registered proxy outlast a flood, until the proxy is deregistered."""
        self.start(max_bytes=SMALL)
        self.register_proxy()
        self.cluster.result(self.read_as_proxy())
        leaf = self.client.ask("GET", "/v1/agent/connect/ca/leaf/api").json()
        self.flood(self.client)
        self.client.agent.budget.change(0)
        self.server.kill()
        self.assertEqual(len(self.read_as_proxy().value), 1)
        self.assertEqual(self.client.ask("GET", ROOTS).headers["x-cache"], "HIT")
        self.assertEqual(self.client.ask("GET", "/v1/agent/connect/ca/leaf/api").json(), leaf)
        self.assertEqual(len(self.client.agent.cache), 3)  # with the proxy's defaults
        self.client.ask("PUT", "/v1/agent/service/deregister/p")
        self.client.agent.budget.trim()
        self.assertEqual(len(self.client.agent.cache), 1)

    def test_besideProxy(self) -> None:
        """A proxy whose data exceeds the budget evicts nothing else, whichever caches have that data."""
        for streams, is_registered in ((True, True), (False, True), (True, False)):
            self.start(streams, max_bytes=SMALL)
            if is_registered:
                self.register_proxy()
            self.client.ask("GET", "/v1/health/service/web?cached")
            for number in range(50):
                self.read_as_proxy(f"s{number}", index=0 if is_registered else 1000)
            self.cluster.advance(1)
            self.assertGreater(self.client.agent.budget.size, 2 * SMALL)
            self.assertEqual([cache.name for cache in self.client.agent.budget.caches if cache.evictions], [])
            self.server.kill()
            self.cluster.advance(1)
            self.assertEqual(self.client.ask("GET", "/v1/health/service/web?cached").headers["x-cache"], "HIT")

    def test_proxyEnds(self) -> None:
        """
        The caches shrink back to their limit, and no entry stays pinned, after a proxy is deregistered and its queries
        have ended.
        """
        self.start(max_bytes=SMALL)
        self.register_proxy()
        reads = [self.read_as_proxy(f"s{number}", index=number % 2 * 1000) for number in range(20)]
        self.cluster.advance(1)
        self.client.ask("PUT", "/v1/agent/service/deregister/p")
        for read in reads:
            read.addErrback(lambda _: None).cancel()
        self.cluster.advance(1)
        budget = self.client.agent.budget
        self.assertLessEqual(budget.size, SMALL)
        self.assertEqual([cache.name for cache in budget.caches if cache._pins], [])

    def test_policiesOfToken(self) -> None:
        """
        With caching off, a client agent still applies all of a token's policies, including a denying one from a role.
        """
        self.start(max_bytes=0)
        for name, rules in (
            ("all", 'agent_prefix "" { policy = "read" }'),
            ("no", 'agent "client1" { policy = "deny" }'),
        ):
            self.server.ask("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules})
        self.server.ask("PUT", "/v1/acl/role", {"Name": "no", "Policies": [{"Name": "no"}]})
        for roles, status in (([], 200), ([{"Name": "no"}], 403)):
            token = self.server.ask("PUT", "/v1/acl/token", {"Policies": [{"Name": "all"}], "Roles": roles}).json()
            headers = {"X-Consul-Token": token["SecretID"]}
            self.assertEqual(self.client.ask("GET", "/v1/agent/self", headers=headers).status, status)
