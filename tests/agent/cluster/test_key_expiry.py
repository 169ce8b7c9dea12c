"""Keys that expire, in a group of servers with a client agent."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul import CONSUL_VERSION
from txconsul.testing import MemoryCluster

FAST = {"performance": {"raft_multiplier": 1}}
ROUTE = "/v1/txconsul/kv"


@slow
class KeyExpiryTests(SynchronousTestCase):
    """Three servers and a client agent."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=3, clients=1, configuration=FAST).start()
        self.client = self.cluster.clients[0]
        self.cluster.until(lambda: self.client.ask("GET", "/v1/status/leader").status == 200)

    def put(self, target: str, value: str = "v") -> str:
        """Write a key through the client agent, and return the answer."""
        return self.client.ask("PUT", target, value).text

    def lives(self, key: str) -> bool:
        """Whether a key exists."""
        return self.client.ask("GET", f"/v1/kv/{key}").status == 200

    def assertEndsAt(self, key: str, seconds: float) -> None:
        """The key exists until a moment of the cluster's clock, and is gone a second later."""
        self.cluster.advance(seconds - self.cluster.clock.now - 0.1)
        self.assertTrue(self.lives(key))
        self.cluster.advance(seconds - self.cluster.clock.now + 1.0)
        self.assertFalse(self.lives(key))

    def test_expires(self) -> None:
        """A key is deleted when its time is up; writes set the time anew, or remove it."""
        began = self.cluster.clock.now
        self.assertEqual(self.put(f"{ROUTE}/a?ttl=10s"), "true")
        self.put(f"{ROUTE}/renewed?ttl=10s")
        self.put(f"{ROUTE}/kept?ttl=10s")
        self.put(f"{ROUTE}/txconsul?ttl=5s&flags=3", "x")
        self.cluster.advance(3.0)
        self.put(f"{ROUTE}/renewed?ttl=20s")
        self.put("/v1/kv/kept")
        self.assertEndsAt("a", began + 10.0)
        self.assertEndsAt("renewed", began + 23.0)
        self.assertTrue(self.lives("kept"))

    def test_newLeader(self) -> None:
        """The next leader, or the same servers after a restart, delete keys at their time."""
        began = self.cluster.clock.now
        self.put(f"{ROUTE}/a?ttl=30s")
        self.put(f"{ROUTE}/b?ttl=60s")
        leader = self.cluster.leader()
        assert leader is not None
        leader.kill()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        leader.start()
        self.assertEndsAt("a", began + 30.0)
        for server in self.cluster.servers:
            server.kill()
            server.start()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        self.assertEndsAt("b", began + 60.0)

    def test_restored(self) -> None:
        """A restored snapshot has the times of expiry; what has expired meanwhile is deleted."""
        began = self.cluster.clock.now
        self.put(f"{ROUTE}/a?ttl=10s")
        self.put(f"{ROUTE}/b?ttl=60s")
        archive = self.client.ask("GET", "/v1/snapshot").body
        self.cluster.advance(20.0)
        self.assertEqual(self.client.ask("PUT", "/v1/snapshot", archive).status, 200)
        self.cluster.advance(1.0)
        self.assertFalse(self.lives("a"))
        self.assertEndsAt("b", began + 60.0)

    def test_withConsul(self) -> None:
        """Keys cannot get a time of expiry while a server is Consul. Those that have one are still deleted."""
        self.put(f"{ROUTE}/before?ttl=60s")
        guest = self.cluster.servers[0]
        self.cluster.advance(10.0)
        guest.build = f"{CONSUL_VERSION}:75d14e0c"
        guest.kill()
        guest.start()
        self.cluster.advance(20.0)
        answer = self.client.ask("PUT", f"{ROUTE}/a?ttl=10s", "v")
        self.assertEqual(answer.status, 500)
        self.assertIn("Keys can expire only while all servers of the datacenter run txconsul", answer.text)
        self.assertIn(f"{guest.address}:8300", answer.text)
        self.assertFalse(self.lives("a"))
        self.cluster.advance(31.0)
        self.assertFalse(self.lives("before"))

    def test_refused(self) -> None:
        """A missing or wrong duration is named in the error."""
        for query, text in (
            ("", "Missing ttl"),
            ("?ttl=", "Invalid ttl"),
            ("?ttl=30", "Invalid ttl"),
            ("?ttl=soon", "Invalid ttl"),
            ("?ttl=-1s", "Invalid ttl"),
            ("?ttl=0s", "Invalid ttl"),
            ("?ttl=1s&cas=1&acquire=x", "Conflicting flags"),
        ):
            answer = self.client.ask("PUT", f"{ROUTE}/a{query}", "v")
            self.assertEqual(answer.status, 400, query)
            self.assertIn(text, answer.text)
        self.assertEqual(self.client.ask("PUT", f"{ROUTE}/?ttl=1s", "v").text, "Missing key name")
