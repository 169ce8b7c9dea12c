"""A server whose disk is full or hangs, while the others go on."""

from random import Random

from twisted.internet.defer import gatherResults
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.storage.held_worker import HeldWorker
from txconsul.testing import MemoryCluster


def fill(server):
    """Let the log refuse entries."""
    server.disk.full = True


def hang(server):
    """Let a sync of the log take a minute."""
    server.disk.sync_seconds = lambda: 60.0


@slow
class FrozenFollowerTests(SynchronousTestCase):
    """Three servers, and a client agent that uses a follower."""

    def setUp(self):
        self.cluster = cluster = MemoryCluster(servers=3, clients=1).start()
        cluster.advance(15)
        self.leader, self.client = cluster.leader(), cluster.clients[0]
        self.follower = next(one for one in cluster.servers if one is not self.leader)
        self.router = self.client.agent.context.forwarder._router
        self.router._local.servers.sort(key=lambda server: server.name != self.follower.name)
        self.router._skipped.clear()
        self.move(1)
        cluster.advance(1)

    def move(self, port):
        """Give the service another port."""
        body = {"Node": "n", "Address": "10.9.9.9", "Service": {"Service": "db", "Port": port}}
        self.assertEqual(self.leader.ask("PUT", "/v1/catalog/register", body).status, 200)

    def read(self, agent, query):
        """Return the port of the service, and the age of the response in seconds."""
        response = agent.ask("GET", f"/v1/health/service/db?{query}")
        return response.json()[0]["Service"]["Port"], int(response.headers["x-consul-lastcontact"]) / 1000

    def test_age(self):
        """
        While a follower cannot apply entries, C{X-Consul-LastContact} of its stale reads grows from the first missed
        write, and a read with C{max_stale} returns current data. The age falls back after the repair.
        """
        consensus = self.follower.agent.context.consensus
        receive = consensus.receive

        def lose_appends(server):
            consensus.receive = lambda sender, message: message.is_heartbeat and receive(sender, message)

        for fault in (fill, hang, lose_appends, lambda server: consensus._applier.pause()):
            fault(self.follower)
            for number in range(1, 4):
                self.move(1 + number)
                self.cluster.advance(4)
                port, age = self.read(self.follower, "stale")
                self.assertEqual(port, 1)
                self.assertLess(abs(age - 4 * number), 1.1, f"{fault.__name__}: {age} s")
                self.assertEqual(self.read(self.follower, "max_stale=2s"), (1 + number, 0))
            self.follower.disk.full, self.follower.disk.sync_seconds, consensus.receive = False, float, receive
            consensus._applier.resume()
            self.move(1)
            self.cluster.advance(55)
            self.assertLess(self.read(self.follower, "stale")[1], 1.1)

    def test_waitingReads(self):
        """
        When a follower's disk hangs, blocking and cached queries at a client agent that uses it still get a change
        within 22 seconds. Autopilot still reports the group as healthy.
        """
        index = self.client.ask("GET", "/v1/health/service/db").headers["x-consul-index"]
        paths = [f"/v1/{kind}/service/db?{mode}" for kind in ("health", "catalog") for mode in ("", "stale", "cached")]
        waiting = [self.client.request("GET", f"{path}&index={index}") for path in paths]
        self.cluster.advance(1)
        hang(self.follower)
        self.move(4242)
        for response in self.cluster.result(gatherResults(waiting), 22):
            self.assertIn("4242", response.text)
        self.assertEqual(self.read(self.client, "cached")[0], 4242)
        self.assertTrue(self.leader.ask("GET", "/v1/operator/autopilot/health").json()["Healthy"])

    def test_oldResponse(self):
        """
        After one outdated response from a follower with a full disk, the client agent uses another server, and a later
        rebalance does not return to that follower.
        """
        self.client.agent.context.forwarder._on_old_response.__self__.stop()
        fill(self.follower)
        self.move(2)
        self.cluster.advance(11)
        self.assertEqual(self.read(self.client, "stale")[0], 1)
        self.patch(self.router, "_random", Random(1))
        self.router._random.shuffle = lambda servers: servers.sort(key=lambda one: one.name != self.follower.name)
        for seconds in (1, 130):
            self.cluster.advance(seconds)
            self.assertEqual(self.read(self.client, "stale")[0], 2)

    def test_equallySlow(self):
        """No follower is frozen while each sync of each server takes 4 to 16 s."""
        rng, servers = Random(1), self.cluster.servers
        for server in servers:
            server.disk.sync_seconds = lambda: rng.uniform(4, 16)
        oldest = 0.0
        for _ in range(100):
            self.leader.request("PUT", "/v1/kv/key", "value").addErrback(lambda _: None)
            self.cluster.advance(1)
            for server in servers:
                self.assertFalse(server.agent.context.consensus.is_frozen())
                oldest = max(oldest, server.agent.context.consensus.state_age())
        self.assertGreater(oldest, 5)

    def test_waitingWrites(self):
        """Writes that are in no log go to the next leader once, although the former one cannot store the new term."""
        hang(self.leader)
        self.leader.agent.context.consensus._durability._vote_worker = HeldWorker()
        self.leader.request("PUT", "/v1/kv/first", "value")
        self.cluster.advance(1)
        agents = (*self.cluster.servers, self.client)
        writes = gatherResults([agent.request("PUT", f"/v1/kv/{agent.name}?cas=0", "value") for agent in agents])
        self.assertEqual([response.text for response in self.cluster.result(writes, 15)], ["true"] * 4)
        self.assertEqual(self.leader.ask("GET", f"/v1/kv/{self.client.name}?raw").text, "value")
