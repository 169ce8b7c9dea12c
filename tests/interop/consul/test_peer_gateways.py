"""
A real Consul cluster as the peer, with Envoys on both sides. Servers and services connect through mesh gateways.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import os
from collections.abc import Sequence
from unittest import SkipTest

from tests.mesh.harness import Cluster, MeshTestCase
from tests.mesh.peering_steps import connections, export, intend, open_connections, upstream
from tests.real.process import COMMAND


class PeerGatewayTests(MeshTestCase):
    """Each cluster exports a TCP service with a redirect and an HTTP service with a router, and uses the other's."""

    def setUp(self) -> None:
        program = os.environ.get("TXCONSUL_TEST_CONSUL")
        if not program:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
        self.consul = [program]

    def start(self, datacenter: str, server: Sequence[str], client: Sequence[str]) -> Cluster:
        """Start a cluster with these programs."""
        return self.new_cluster(datacenter, program=server, client_program=client)

    def check(self, acceptor: Cluster, dialer: Cluster) -> None:
        gateways = [cluster.gateway("mesh-gateway") for cluster in (acceptor, dialer)]
        for cluster in (acceptor, dialer):
            cluster.write(Kind="mesh", Peering={"PeerThroughMeshGateways": True})
        for gateway in gateways:
            gateway.envoy.wait_for_config("mesh_gateway_local_peering_server")
        acceptor.peer_with(dialer)
        self.assertEventually(lambda: [open_connections(gateway) for gateway in gateways], [1, 1])
        pairs = ((acceptor, dialer), (dialer, acceptor))
        for cluster, other in pairs:
            cluster.service("api", "http", envoy=False)
            cluster.service("reports", "http", ID=f"reports-{cluster.datacenter}")
            route = {"Match": {"HTTP": {"PathPrefix": "/reports"}}, "Destination": {"Service": "reports"}}
            cluster.write(Kind="service-router", Name="api", Routes=[route])
            cluster.service("db", envoy=False)  # Consul's gateways need an instance with the exported name
            cluster.service("store", ID=f"store-{cluster.datacenter}")
            cluster.write(Kind="service-resolver", Name="db", Redirect={"Service": "store"})
            export(cluster, other, "api", "db")
            intend(cluster, "*", other, "allow")
        for (cluster, other), gateway in zip(pairs, gateways, strict=True):
            ports = cluster.service("web", upstreams=[upstream("api", other), upstream("db", other, "local")]).upstreams
            self.assertEventually(lambda: ports["api"].get("/reports").application, f"reports-{other.datacenter}")  # noqa: B023
            self.assertEventually(ports["db"].send, f"store-{other.datacenter}: hello".encode())
            self.assertGreater(connections(gateway, "mesh_gateway_local"), 0)
            intend(other, "*", cluster, "allow", source="shop")
            self.assertEventually(lambda: (ports["api"].get("/reports").status, ports["db"].send()), (403, b""))  # noqa: B023

    def test_weDial(self) -> None:
        """Peering through mesh gateways works when our cluster dials Consul's."""
        self.check(self.start("theirs", self.consul, self.consul), self.start("ours", COMMAND, COMMAND))

    def test_theyDial(self) -> None:
        """Peering through mesh gateways works when Consul's cluster dials ours."""
        self.check(self.start("ours", COMMAND, COMMAND), self.start("theirs", self.consul, self.consul))

    def test_mixedClusters(self) -> None:
        """
        Peering through mesh gateways works between a Consul server with our client agent and our server with Consul's
        client agent.
        """
        self.check(self.start("one", self.consul, COMMAND), self.start("two", COMMAND, self.consul))

    def test_failover(self) -> None:
        """Our proxy fails over to a local service when the service that a Consul peer exports becomes critical."""
        ours, theirs = self.start("ours", COMMAND, COMMAND), self.start("theirs", self.consul, self.consul)
        ours.peer_with(theirs)
        theirs.gateway("mesh-gateway")
        db = theirs.service("db")
        export(theirs, ours, "db")
        intend(theirs, "db", ours, "allow")
        targets = [{"Peer": "theirs"}, {"Service": "spare"}]
        ours.write(Kind="service-resolver", Name="db", Failover={"*": {"Targets": targets}})
        ours.service("spare")
        ours.allow("web", "spare")
        port = ours.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(port.send, b"db: hello")
        db.set_health("critical")
        self.assertEventually(port.send, b"spare: hello")
