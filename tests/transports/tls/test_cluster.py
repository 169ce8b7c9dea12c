"""Whole agents that gossip over TLS, in memory."""

from base64 import b64encode
from typing import Any

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import BEHIND, CLIENT, FOREIGN_SERVER, SERVER, VERIFIED
from tests.net.tls.issued import STRANGER
from tests.transports.subscribing import assert_subscribes
from tests.transports.tls.hosts import LoggingTestCase
from txconsul.net.memory import Conditions
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC, MemoryAgent

ALIVE, FAILED = 1, 4
KEY = b64encode(bytes(32)).decode()


class ClusterTests(LoggingTestCase):
    def create(self, servers: int, clients: int, lan: str = "tls", **arguments: Any) -> MemoryCluster:
        """Create a cluster whose agents have certificate files."""
        self.cluster = cluster = MemoryCluster(servers, clients, **arguments)
        for agent in cluster.agents.values():
            is_foreign = agent.configuration["datacenter"] != "dc1"
            certificate = FOREIGN_SERVER if is_foreign else SERVER if agent.configuration["server"] else CLIENT
            agent.configuration["tls"] = {"internal_rpc": {**self.files(certificate), **VERIFIED}}
            agent.configuration["transports"] = {"lan": lan}
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - cluster.clock.now
        return cluster

    def states(self, agent: MemoryAgent) -> dict[str, int]:
        """Return the members that an agent knows."""
        return {member["Name"]: member["Status"] for member in agent.ask("GET", "/v1/agent/members").json()}

    def assert_healthy(self) -> None:
        """Every agent has all others as alive, and every probe gets a direct response."""
        self.events.clear()
        self.cluster.advance(15)
        for agent in self.cluster.agents.values():
            self.assertEqual(self.states(agent), dict.fromkeys(self.cluster.agents, ALIVE))
            self.assertEqual(agent.agent.pools.lan.core.swim.unanswered, {})
        self.assertEqual(self.logged("refused") + self.logged("Suspecting"), [])

    def test_failure(self) -> None:
        """
        Agents that gossip over TLS all see each other as alive, and detect a silently killed agent within 15 seconds.
        """
        cluster = self.create(1, 3).start()
        cluster.advance(5)
        self.assert_healthy()
        cluster["client3"].kill(silent=True)
        cluster.until(lambda: self.states(cluster["client1"])["client3"] == FAILED, 15)

    @slow
    def test_handshakesInProbes(self) -> None:
        """If most probes need two handshakes, nobody is suspected, and round trips are measured without them."""
        cluster = self.create(1, 13, "tls max_connections=8", conditions=Conditions(delay=0.02)).start()
        cluster.advance(5)
        vivaldi, round_trips = cluster["client1"].agent.pools.lan.core.vivaldi, []
        self.patch(type(vivaldi), "update", lambda _, name, position, rtt: round_trips.append(rtt / 1e9))
        cluster.advance(15)
        self.assertEqual(self.logged("Suspecting") + self.logged("not to packets"), [])
        self.assertGreater(len(round_trips), 180)
        self.assertApproximates(sum(round_trips) / len(round_trips), 0.05, 0.01)

    def test_onlyStreams(self) -> None:
        """If a member's packets over TLS are lost, the log says that it responds to streams but not to packets."""
        cluster = self.create(1, 1).start()
        cluster.advance(5)
        self.patch(cluster["client1"].agent.pools.lan._protocol, "datagramReceived", lambda *_: None)
        cluster.advance(5)
        self.assertTrue(self.logged("Member responds to streams but not to packets"))

    def join_error(self, joining: MemoryAgent, other: MemoryAgent) -> str:
        """Return why a join fails."""
        self.events.clear()
        response = joining.ask("PUT", f"/v1/agent/join/{other.address}")
        self.assertEqual(response.status, 500)
        return response.text

    def test_incompatible(self) -> None:
        """Both sides say that their transports differ, whichever joins, with a gossip key or without."""
        for keys in ({}, {"encrypt": KEY}):
            cluster = self.create(1, 1, configuration={"retry_join": [], **keys})
            server, client = cluster["server1"], cluster["client1"]
            client.configuration["transports"] = {"lan": "direct"}
            cluster.start()
            for joining, other in ((server, client), (client, server)):
                self.assertIn("incompatible transports", self.join_error(joining, other))
                self.assertTrue(self.logged("is refused: incompatible transports"))

    def test_wrongCertificate(self) -> None:
        """The result of a join tells that a certificate was refused, by either side."""
        cluster = self.create(1, 1, configuration={"retry_join": []})
        server, client = cluster["server1"], cluster["client1"]
        client.configuration["tls"] = {"internal_rpc": self.files(STRANGER)}
        cluster.start()
        self.assertIn("certificate signed by unknown authority", self.join_error(server, client))
        self.assertIn("remote error: tls: unknown ca", self.join_error(client, server))

    @slow
    def test_change(self) -> None:
        """Rolling restarts change a cluster from C{direct} to C{tls} and back. Nobody else is suspected."""
        cluster = self.create(1, 2, "direct", configuration={"encrypt": KEY, "leave_on_terminate": False}).start()
        cluster["server1"].configuration["retry_join"] = ["client1"]
        steps = ["tls accept_plaintext=true send_plaintext=true", "tls accept_plaintext=true"]
        for lan in [*steps, "tls", *reversed(steps), "direct"]:
            for agent in cluster.agents.values():
                cluster.result(agent.stop())
                agent.configuration["transports"] = {"lan": lan}
                agent.start()
                cluster.advance(3)
                self.assertEqual([line for line in self.logged("Suspecting") if agent.name not in line], [])
                self.assert_healthy()

    def test_allowedNetworks(self) -> None:
        """An agent outside C{serf_lan_allowed_cidrs} does not become a member."""
        cluster = self.create(1, 2)
        cluster["server1"].configuration["serf_lan_allowed_cidrs"] = ["10.0.0.0/24", "10.0.1.1/32"]
        cluster.start().advance(10)
        self.assertEqual(self.states(cluster["server1"]), {"server1": ALIVE, "client1": ALIVE})

    def test_wan(self) -> None:
        """
        Two datacenters with the transport C{tls} on the links C{wan} and C{rpc} forward writes and subscriptions,
        without suspicions or refusals.
        """
        cluster = self.create(1, 0, datacenters=("dc1", "dc2"))
        for server in cluster.servers:
            server.configuration["transports"] = {"wan": "tls", "rpc": "tls"}
        cluster.start().advance(20)
        self.assertEqual(cluster["server1"].ask("PUT", "/v1/kv/a?dc=dc2", "1").text, "true")
        assert_subscribes(cluster, cluster["server1"], "dc2")
        self.assertEqual(self.logged("Suspecting") + self.logged("refused"), [])

    @slow
    def test_autoEncrypt(self) -> None:
        """Agents with files and with C{auto_encrypt} accept each other, also after the mesh's root has changed."""
        cluster = self.create(1, 3)
        cluster["server1"].configuration["auto_encrypt"] = {"allow_tls": True}
        for name in ("client1", "client2"):
            cluster[name].configuration["tls"] = {"internal_rpc": {**self.files(), "verify_outgoing": True}}
            cluster[name].configuration["auto_encrypt"] = {"tls": True}
        cluster.start().advance(20)
        self.assert_healthy()
        config = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}, "ForceWithoutCrossSigning": True}
        self.assertEqual(cluster["server1"].ask("PUT", "/v1/connect/ca/configuration", config).status, 200)
        cluster["client1"].kill()
        cluster["client1"].start()
        cluster.advance(10)
        self.assert_healthy()

    @slow
    def test_meshRootsOnlyWithAutoEncrypt(self) -> None:
        """A client agent trusts the mesh's CA only while a server allows C{auto_encrypt}."""
        cluster = self.create(1, 1).start()
        server, tls = cluster["server1"], cluster["client1"].agent.tls
        server.configuration["retry_join"] = ["client1"]
        for is_allowed in (False, True, False):
            server.kill()
            server.configuration["auto_encrypt"] = {"allow_tls": is_allowed}
            server.start()
            cluster.advance(30)
            self.assertEqual(bool(tls._agents_mesh), is_allowed)
