"""What a client agent does at once when its servers change, and would otherwise do only after a long pause."""

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, ask
from txconsul.agent.cache.streaming.health_streams import HealthStreams
from txconsul.agent.local import antientropy
from txconsul.api.rpc import health_subscriptions
from txconsul.basics.backoff import Backoff
from txconsul.door.retries import Retry

WEB = {"Node": "n", "Address": "10.9.9.9", "Service": {"Service": "web"}}


@slow
class SubscriptionTests(LoggingTestCase):
    def subscribe(self):
        """Let a client agent follow a service. Return the server that it uses for that, and the others."""
        self.client = self.start(3, 1, performance={"raft_multiplier": 1})["client1"]
        index = ask(self.client, "GET", "health/service/web?index=1&wait=1ms").headers["x-consul-index"]
        self.changed = self.client.request("GET", f"/v1/health/service/web?index={index}")
        self.cluster.advance(0.1)
        (streams,) = (one for one in self.client.agent if isinstance(one, HealthStreams))
        (used,) = streams.servers_in_use()
        return self.cluster[used.name], [one for one in self.cluster.servers if one.name != used.name]

    def register(self, servers):
        """Change the service when one of these servers leads."""
        self.cluster.until(lambda: any(one.leads for one in servers), 30)
        self.assertEqual(ask(servers[0], "PUT", "catalog/register", WEB).status, 200)

    def test_failedServer(self):
        """A subscription moves as soon as gossip reports that its server has failed."""
        used, others = self.subscribe()
        used.kill(silent=True)
        self.register(others)
        self.cluster.until(lambda: len(self.client.agent.routing.router.locals()) == 2, 30)
        self.assertEqual(len(self.cluster.result(self.changed, 2).json()), 1)

    def test_serverWithoutLeader(self):
        """
        A client agent's health subscription still gets a change when its server is cut off from the leader, but keeps
        responding and does not end the subscription, as Consul's servers do.
        """
        self.patch(health_subscriptions, "LEADERLESS_SECONDS", 3600.0)
        used, others = self.subscribe()
        self.patch(self.client.agent.routing._monitor, "servers_in_use", list)  # no other request waits there
        self.cluster.part([used.name], [one.name for one in others])
        self.register(others)
        self.assertEqual(len(self.cluster.result(self.changed, 40).json()), 1)


@slow
class ClosedPortTests(LoggingTestCase):
    """Gossip knows nothing of this outage."""

    def close_port(self, **configuration):
        cluster = self.start(1, 1, disable_coordinates=True, **configuration)
        server = cluster["server1"]
        cluster.wire.block("client1", "server1", "TCP", 8300)
        server.kill()
        server.start()
        cluster.advance(10)
        return cluster, server, cluster["client1"]

    def test_heldRequest(self):
        """
        A request that would pause 300 seconds before its next attempt is answered within ten seconds after the server's
        port opens again.
        """
        self.patch(Retry, "pause", lambda *_: 300.0)
        cluster, _, client = self.close_port(performance={"rpc_hold_timeout": "10m"})
        request = client.request("GET", "/v1/kv/a")
        cluster.advance(30)
        cluster.mend()
        self.assertEqual(cluster.result(request, 10).status, 404)

    def test_catalog(self):
        """
        A service whose registration in the catalog has failed gets there within ten seconds after the server's port
        opens again, although the pause before a retry is 600 seconds.
        """
        self.patch(antientropy, "RETRY", Backoff(600.0, 600.0))
        cluster, server, client = self.close_port()
        client.agent.delegate.door.on_long_pause = lambda: None  # a held request would also report the outage
        ask(client, "PUT", "agent/service/register", {"Name": "web"})
        cluster.until(lambda: self.lines("Cannot update the catalog"), 60)
        cluster.advance(10)
        cluster.mend()
        cluster.advance(10)
        self.assertEqual(len(ask(server, "GET", "catalog/service/web").json()), 1)
