"""WAN federation through mesh gateways, with whole agents in memory."""

import gc
from base64 import b64encode
from typing import Any

from twisted.internet.defer import fail, succeed
from zope.interface import implementer

from tests import long_search, slow
from tests.agent.cluster.gossip_files import keep_gossip_files
from tests.agent.cluster.job_statuses import statuses
from tests.net.live_objects import count
from tests.transports.mesh_gateway.datacenters import GATEWAY_PORT, FederationTestCase
from txconsul.agent.server import native_tls
from txconsul.agent.server.gateway_federation import GatewayFederation
from txconsul.interfaces import IAddressProvider
from txconsul.transports.mesh_gateway import dialing, packets


@slow
class ThreeServersTests(FederationTestCase):
    """Two datacenters of three servers and a client agent. No test may send anything directly between them."""

    def setUp(self) -> None:
        super().setUp()
        self.prepare(clients=1)
        for agent in self.cluster.agents.values():
            agent.configuration["encrypt"] = b64encode(bytes(32)).decode()
        self.federate()

    def tearDown(self) -> None:
        self.assertEqual(self.crossings, set())

    def test_requests(self) -> None:
        """Calls, snapshots, replication and the keyring's queries work, and no member is suspected."""
        for source, target in (("dc2-client1", "dc1"), ("client1", "dc2")):
            agent = self.cluster[source]
            self.ask(agent, "PUT", f"kv/key?dc={target}", source)
            self.assertEqual(self.ask(self.server_of(target), "GET", "kv/key?raw").body, source.encode())
            self.assertEqual(self.request(agent, "GET", f"kv/key?dc={target}", token="").status, 403)
        there = self.cluster["dc2-client1"]
        token = self.ask(there, "PUT", "acl/token", {"Description": "new"}).json()
        self.until(lambda: self.request(there, "GET", f"acl/token/{token['AccessorID']}?stale").status == 200, 10)

        archive = self.ask(there, "GET", "snapshot?dc=dc1").body
        self.ask(there, "PUT", "kv/key?dc=dc1", "later")
        self.ask(there, "PUT", "snapshot?dc=dc1", archive)
        self.assertEqual(self.ask(there, "GET", "kv/key?dc=dc1&raw").body, b"dc2-client1")

        self.cluster.advance(60)
        self.events.clear()
        # A query spreads by gossip, and one in forty lacks a member's response.
        tries = (self.request(there, "GET", "operator/keyring?relay-factor=1") for _ in range(3))
        (wan,) = [ring for ring in next(one for one in tries if one.status == 200).json() if ring["WAN"]]
        self.assertEqual(list(wan["Keys"].values()), [6])
        self.cluster.advance(200)
        self.assertEqual(self.logged("gossip"), [])
        self.assertIn("dc2-server1.server.dc2.consul", self.gateways["dc1-gateway1"].names)
        self.assertIn("server1.server.dc1.consul", self.gateways["dc2-gateway1"].names)
        self.assertEqual(self.logged("The WAN link has no TLS"), [])

    def test_doctor(self) -> None:
        """The doctor measures the links through the gateways, and says that it cannot see their loss."""
        said = self.ask(self.cluster["client1"], "GET", "txconsul/diagnosis").json()
        links = [link for report in said["Examination"]["Reports"] for link in report["Links"] if link["Datacenter"]]
        self.assertEqual([(link["LargeMessage"], link["RoundTrip"] > 0) for link in links], [("returns", True)] * 3)
        self.assertIn("packet loss to dc2-server1.dc2", str(said["NotChecked"]))

    def test_leadersLostAndRestart(self) -> None:
        """Both datacenters lose their leaders, which are seen as failed and come back. Then all servers restart."""
        leaders = [self.cluster.leader(datacenter) for datacenter in ("dc1", "dc2")]
        for leader in leaders:
            assert leader is not None
            leader.kill()
        self.until(lambda: self.can_write("dc1", "dc2") and self.can_write("dc2", "dc1"), 60)
        self.until_all_alive()
        self.cluster.start()
        self.until_all_alive()
        for server in self.cluster.servers:
            server.kill()
        self.cluster.start()
        self.until(lambda: self.can_write("dc1", "dc2") and self.can_write("dc2", "dc1"), 60)
        self.until_all_alive()

    @long_search
    def test_gatewayLostSilently(self) -> None:
        """
        If each datacenter loses one of its two gateways without a connection reset, all servers stay alive, and writes
        still work in both directions.
        """
        for datacenter in ("dc1", "dc2"):
            self.add_gateway(datacenter, 2)
        self.cluster.advance(60)
        for datacenter in ("dc1", "dc2"):
            self.kill_gateway(f"{datacenter}-gateway1", silent=True)
        for _ in range(120):
            self.cluster.advance(1)
            self.assertTrue(self.are_all_alive())
        self.events.clear()
        self.cluster.advance(100)
        self.assertEqual(self.logged("Suspecting") + self.logged("not to packets"), [])
        self.assertTrue(self.can_write("dc1", "dc2") and self.can_write("dc2", "dc1"))


@implementer(IAddressProvider)
class Cloud:
    """Has the addresses that a test gives it."""

    name = "cloud"

    def __init__(self) -> None:
        self.found: list[str] | None = []

    def addresses(self, settings: Any, network: Any) -> Any:
        """See L{IAddressProvider}."""
        return fail(OSError("the API is down")) if self.found is None else succeed(self.found)


@slow
class SingleServerTests(FederationTestCase):
    """Datacenters of one server."""

    def setUp(self) -> None:
        super().setUp()
        self.prepare(servers=1)
        self.primary, self.secondary = self.cluster.servers

    def test_beforeOwnGateway(self) -> None:
        """A new datacenter reaches the primary through that one's gateway. The way back needs a gateway of its own."""
        self.cluster.start()
        self.cluster.advance(5)
        self.assertTrue(self.logged("lookup dc1-gateway1: no such host"))
        self.add_gateway("dc1")
        self.until(lambda: self.can_write("dc2", "dc1"), 60)
        refusal = self.request(self.primary, "GET", "kv/key?dc=dc2")
        self.assertIn(
            b"no mesh gateway leads to dc2-server1.server.dc2.consul: tcp 10.9.1.1:8443: closed", refusal.body
        )
        self.add_gateway("dc2")
        self.until(lambda: self.can_write("dc1", "dc2"), 10)

    @slow
    def test_primaryRestarts(self) -> None:
        """
        A restarted primary reaches the secondary as soon as it has loaded its gateways, although the secondary has
        noticed nothing.
        """
        keep_gossip_files(self, self.primary)
        self.federate()
        self.cluster.advance(5)
        self.primary.kill()
        self.primary.start()
        self.until_all_alive(5)
        self.assertTrue(self.can_write("dc1", "dc2"))

    def test_sameAddress(self) -> None:
        """Servers of different datacenters may have the same address."""
        self.secondary.configuration["advertise_addr_wan"] = self.primary.address
        self.federate()
        self.cluster.advance(30)
        self.events.clear()
        self.cluster.advance(120)
        self.assertEqual(self.logged("gossip"), [])
        for source, target, server in (("dc1", "dc2", self.secondary), ("dc2", "dc1", self.primary)):
            self.assertTrue(self.can_write(source, target))
            self.assertEqual(self.ask(server, "GET", "kv/?keys").json(), [f"from/{source}"])

    def test_order(self) -> None:
        """
        A server prefers its own datacenter's healthy gateways that are marked for WAN federation. To reach the primary
        datacenter, it then tries the WAN addresses of that one's gateways, and last C{primary_gateways}.
        """
        self.federate()
        self.register_gateway("dc2", "critical", "10.8.0.1", "critical")
        self.register_gateway("dc2", "for-services", "10.8.0.2", Meta={})
        tagged = {"wan": {"Address": "198.51.100.1", "Port": 443}}
        self.register_gateway("dc1", "dc1-gateway1", "10.9.1.1", "warning", TaggedAddresses=tagged)
        self.cluster.advance(5)
        own, primary = ("10.9.2.1", GATEWAY_PORT), ("10.9.1.1", GATEWAY_PORT)
        gateways_to = self.secondary.agent._cluster.gateways_to  # type: ignore[union-attr]
        self.assertEqual(gateways_to("dc1"), [own, ("198.51.100.1", 443), ("dc1-gateway1", GATEWAY_PORT)])
        self.assertEqual(gateways_to("dc3"), [own])
        self.assertEqual(self.primary.agent._cluster.gateways_to("dc2"), [primary])  # type: ignore[union-attr]

    def test_ownGatewayLost(self) -> None:
        """Without its own gateway, a secondary datacenter uses those in the primary's federation state."""
        self.federate()
        self.add_gateway("dc1", 2)
        self.cluster.advance(5)
        self.kill_gateway("dc1-gateway1")
        self.kill_gateway("dc2-gateway1")
        self.until(lambda: self.can_write("dc2", "dc1"), 5)

    @slow
    def test_staleState(self) -> None:
        """
        If the primary's only known gateway is gone, a secondary datacenter finds the new one through the address
        provider in C{primary_gateways}. A later failure of the provider is logged, and writes still work.
        """
        cloud = Cloud()
        self.cluster.plugins = (cloud,)
        self.secondary.configuration |= {"primary_gateways": ["provider=cloud"], "primary_gateways_interval": "7s"}
        cloud.found = ["10.9.1.1"]
        self.federate()
        self.cluster.advance(5)
        self.kill_gateway("dc1-gateway1", silent=True)
        self.gateways["dc2-gateway1"].route = lambda name: ("10.9.1.1", GATEWAY_PORT)
        self.add_gateway("dc1", 2)
        self.assertFalse(self.can_write("dc2", "dc1"))
        cloud.found = [f"10.9.1.2:{GATEWAY_PORT}"]
        self.cluster.advance(7)
        self.assertTrue(self.logged("Mesh gateways of the primary datacenter: 10.9.1.2:8443"))
        cloud.found = None
        self.until(lambda: b"10.9.1.2" in self.ask(self.secondary, "GET", "internal/federation-states?stale").body, 90)
        self.until(
            lambda: self.logged("primary_gateways entry=provider=cloud: discover-cloud: the address provider"), 8
        )
        self.assertTrue(self.logged("the API is down"))
        self.cluster.advance(15)
        job = statuses(self.secondary)["primary_gateways", "entry 1"]
        self.assertEqual((job.is_failing, "API" in job.last_error), (True, False))
        self.assertTrue(self.can_write("dc2", "dc1"))

    def test_withoutPrimaryGateways(self) -> None:
        """
        A secondary server without C{primary_gateways} logs a hint to that setting, and stops once C{retry_max_wan} is
        exhausted.
        """
        self.secondary.configuration |= {"primary_gateways": [], "retry_max_wan": 1}
        self.cluster.start()
        self.cluster.advance(40)
        self.assertTrue(self.logged("no mesh gateway of dc1 is known: check primary_gateways"))
        self.assertIn("max join WAN retry exhausted", str(self.secondary.failure))

    def test_joinRefused(self) -> None:
        """A WAN join by an address is refused if datacenters federate through mesh gateways."""
        self.cluster.start()
        response = self.request(self.primary, "PUT", f"agent/join/{self.secondary.address}?wan=1")
        self.assertEqual(
            (response.status, response.body),
            (500, b"WAN join is disabled when wan federation via mesh gateways is enabled"),
        )

    def test_certificateWithoutNode(self) -> None:
        """
        If a server's certificate lacks its node name, the other datacenter cannot write to it, and both sides log the
        missing name.
        """
        self.give_certificate(self.primary, ["server.dc1.consul"])
        self.cluster.start()
        self.add_gateway("dc1")
        self.assertTrue(self.logged("not valid for server1.server.dc1.consul: other datacenters cannot reach it"))
        self.until(lambda: self.logged("x509: certificate is not valid for server1.server.dc1.consul"), 60)
        self.assertFalse(self.can_write("dc2", "dc1"))

    @slow
    def test_changeFromDirect(self) -> None:
        """The datacenters change to gateways one after the other, and reach each other meanwhile."""
        through_gateways = [dict(server.configuration) for server in self.cluster.servers]
        for server in self.cluster.servers:
            server.configuration |= {"connect": {}, "primary_gateways": [], "retry_join_wan": ["server1"]}
        self.federate()
        for server, configuration in zip(self.cluster.servers, through_gateways, strict=True):
            server.kill()
            server.configuration = configuration
            self.cluster.start()
            self.until(lambda: self.can_write("dc1", "dc2") and self.can_write("dc2", "dc1"), 150)
            self.cluster.advance(10)
            self.events.clear()
            self.crossings.clear()
            self.cluster.advance(30)
            self.assertEqual(self.logged("Suspecting") + self.logged("not to packets"), [])
        self.assertEqual(self.crossings, set())

    @slow
    def test_noCycles(self) -> None:
        """Connections that have ended are freed without the cycle collector."""
        kinds = (
            dialing._Dialing,
            dialing._Attempt,
            packets._SendingProtocol,
            packets.PacketReceiver,
            native_tls._Handshake,
        )
        gc.collect()
        before = {kind: count(kind) for kind in kinds}
        self.federate()
        self.addCleanup(gc.enable)
        gc.disable()
        self.cluster.advance(100)
        self.patch(GatewayFederation, "gateways_to", lambda federation, datacenter: [])
        for name in list(self.gateways):
            self.kill_gateway(name)
        self.cluster.advance(30)
        self.assertEqual({kind: count(kind) for kind in kinds}, before)


@slow
class TopologyTests(FederationTestCase):
    """Other datacenters, and other places for gateways."""

    def test_betweenSecondaries(self) -> None:
        """Secondary datacenters reach each other without the primary's gateway."""
        self.prepare(servers=1, datacenters=("dc1", "dc2", "dc3"))
        self.federate()
        self.kill_gateway("dc1-gateway1")
        self.until(lambda: self.can_write("dc2", "dc3") and self.can_write("dc3", "dc2"), 5)
        self.assertEqual(self.crossings, set())

    @slow
    def test_gatewayBesideLeader(self) -> None:
        """
        A write from another datacenter succeeds if it reaches a follower through a gateway that has the leader's
        address.
        """
        self.prepare()
        self.federate()
        leader, gateway = self.cluster.leader("dc1"), self.gateways["dc1-gateway1"]
        assert leader is not None
        self.kill_gateway("dc1-gateway1")
        gateway.network = self.cluster.wire.hosts[leader.name]
        self.gateways["dc1-gateway1"] = gateway
        self.successResultOf(gateway.network.listen(f"tcp:{GATEWAY_PORT}", gateway.factory))
        self.gateways["dc2-gateway1"].route = lambda name: (leader.address, GATEWAY_PORT)
        self.cluster.advance(1)
        follower = self.server_of("dc1")
        router = self.server_of("dc2").agent.routing.router  # type: ignore[union-attr]
        while router.remote_server("dc1").name != f"{follower.name}.dc1":
            router.failed(router.remote_server("dc1"))
        self.assertTrue(self.can_write("dc2", "dc1"))
