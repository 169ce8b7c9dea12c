"""Client agents, which keep no state, beside three servers on a network in memory."""

from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

SERVICE = {"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}


class ClientTests(SynchronousTestCase):
    """One client agent, and the servers that it finds by gossip."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=3, clients=1).start()
        (self.client,) = self.cluster.clients
        self.cluster.until(lambda: self.client.ask("GET", "/v1/status/leader").json() != "", 30)

    def test_asks(self) -> None:
        """
        A key written through a client agent can be read at every server and at the client. A missing key gives status
        404, and an unknown datacenter 500.
        """
        self.assertEqual(self.client.ask("PUT", "/v1/kv/a", "one").text, "true")
        for server in self.cluster.servers:
            self.assertEqual(server.ask("GET", "/v1/kv/a?raw").text, "one")
        self.assertEqual(self.client.ask("GET", "/v1/kv/a?raw&consistent").text, "one")
        self.assertEqual(self.client.ask("GET", "/v1/kv/b").status, 404)
        self.assertEqual(self.client.ask("GET", "/v1/kv/a?dc=mars").status, 500)

    def test_waits(self) -> None:
        """A blocking query at a client is answered when the value changes on a server."""
        self.client.ask("PUT", "/v1/kv/a", "one")
        index = self.client.ask("GET", "/v1/kv/a").headers["x-consul-index"]
        waiting = self.client.request("GET", f"/v1/kv/a?raw&index={index}&wait=60s")
        self.cluster.advance(5.0)
        self.assertNoResult(waiting)
        self.cluster.servers[0].ask("PUT", "/v1/kv/a", "two")
        self.cluster.advance(1.0)
        self.assertEqual(self.successResultOf(waiting).text, "two")

    @slow
    def test_registered(self) -> None:
        """
        A service registered at a client agent appears in the catalog, and is no longer passing after the client fails.
        """
        self.assertEqual(self.client.ask("PUT", "/v1/agent/service/register", SERVICE).status, 200)
        self.cluster.advance(5.0)
        (found,) = self.cluster.servers[0].ask("GET", "/v1/health/service/web?passing").json()
        self.assertEqual(found["Node"]["Node"], self.client.name)
        self.assertEqual({one["CheckID"] for one in found["Checks"]}, {"serfHealth", "service:web"})
        self.client.kill(silent=True)
        self.cluster.advance(60.0)
        self.assertEqual(self.cluster.servers[0].ask("GET", "/v1/health/service/web?passing").json(), [])

    def test_serverComesBack(self) -> None:
        """A client's only server leaves and returns. The client finds it again."""
        cluster = MemoryCluster(servers=1, clients=1).start()
        (server,), (client,) = cluster.servers, cluster.clients
        cluster.until(lambda: client.ask("GET", "/v1/kv/a").status == 404, 30)
        server.ask("PUT", "/v1/agent/leave")
        cluster.until(lambda: not server.is_up, 30)
        server.start()
        cluster.until(lambda: client.ask("GET", "/v1/kv/a").status == 404, 60)

    def test_leaves(self) -> None:
        """When a client agent leaves, it stops and its node is removed from the catalog."""
        self.client.ask("PUT", "/v1/agent/leave")
        self.cluster.advance(30.0)
        self.assertFalse(self.client.is_up)
        nodes = {one["Node"] for one in self.cluster.servers[0].ask("GET", "/v1/catalog/nodes").json()}
        self.assertEqual(nodes, {one.name for one in self.cluster.servers})

    def test_serverLost(self) -> None:
        """If a server fails, the client uses another one, also if the leader failed."""
        self.client.ask("PUT", "/v1/kv/a", "one")
        leader = next(one for one in self.cluster.servers if one.leads)
        leader.kill()
        self.cluster.advance(30.0)
        self.assertEqual(self.client.ask("GET", "/v1/kv/a?raw").text, "one")
        self.assertEqual(self.client.ask("PUT", "/v1/kv/a", "two").text, "true")

    def test_alone(self) -> None:
        """Without a server, requests fail with an error. The agent still lists its own services."""
        self.client.ask("PUT", "/v1/agent/service/register", SERVICE)
        for server in self.cluster.servers:
            server.kill()
        self.cluster.advance(120.0)
        self.assertEqual(self.client.ask("GET", "/v1/kv/a").status, 500)
        self.assertEqual(list(self.client.ask("GET", "/v1/agent/services").json()), ["web"])

    def test_justStarted(self) -> None:
        """
        A request at a client agent that has just started waits until a server is found. If there is none, that request
        fails after some seconds, and later ones fail at once.
        """
        self.client.kill()
        self.client.start()
        early = self.client.request("GET", "/v1/kv/a")
        self.cluster.advance(3.0)
        self.assertEqual(self.successResultOf(early).status, 404)
        for server in self.cluster.servers:
            server.kill()
        self.client.kill()
        self.client.start()
        early = self.client.request("GET", "/v1/kv/a")
        self.cluster.advance(5.0)
        self.assertNoResult(early)
        self.cluster.advance(5.0)
        late = self.client.request("GET", "/v1/kv/a")
        self.cluster.advance(0.1)
        for found in (early, late):
            self.assertIn("No known Consul servers", self.successResultOf(found).text)

    def test_noServer(self) -> None:
        """A client agent has no server object."""
        assert self.client.agent is not None
        with self.assertRaises(AssertionError):
            self.client.agent.server  # noqa: B018  # it is looked at


class LimitTests(SynchronousTestCase):
    """Servers with a limit of two requests per second, and a client agent that sends more."""

    @slow
    def test_tooOften(self) -> None:
        """
        Refused stale reads are retried on all servers for a while. Writes over the leader's limit are refused at once.
        """
        limits = {"request_limits": {"mode": "enforcing", "read_rate": 2, "write_rate": 2}}
        configuration = {"limits": limits, "disable_coordinates": True}  # their updates count as writes
        cluster = MemoryCluster(servers=3, clients=1, configuration=configuration).start()
        (client,) = cluster.clients
        cluster.advance(20.0)

        def statuses(method: str, target: str) -> Counter[int]:
            cluster.advance(30.0)
            router = client.agent.routing.router
            while (first := router.servers_of("dc1")[0]).name != cluster.leader().name:
                router.failed(first)  # what a follower refuses is tried again later
            waiting = [client.request(method, target, b"x" if method == "PUT" else b"") for _ in range(120)]
            return Counter(cluster.result(one).status for one in waiting)

        written, read = statuses("PUT", "/v1/kv/a"), statuses("GET", "/v1/kv/a?stale")
        self.assertEqual(written, {200: 16, 503: 104})
        self.assertGreater(read[200], 3 * 16)
        self.assertEqual(set(read), {200, 429})
        self.assertEqual(statuses("GET", "/v1/operator/raft/configuration"), {200: 120})
