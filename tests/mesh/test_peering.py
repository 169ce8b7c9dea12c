"""Traffic through the mesh gateways of peered clusters and of other datacenters."""

from tests import long_search
from tests.mesh.harness import MeshTestCase, examples
from tests.mesh.peering_steps import connections, export, intend, open_connections, upstream

PAGE = "../peering.md"
XFCC = "x-forwarded-client-cert"


class PeeringTests(MeshTestCase):
    """C{dc3} exports services to C{dc1}."""

    def test_page(self) -> None:
        """
        With the manual's examples, two clusters peer and exchange requests through their mesh gateways, and the router
        applies. The service sees the original caller in C{x-forwarded-client-cert}, and forging that header evades no
        intention.
        """
        west, east = self.cluster, self.peer
        gateways = [cluster.gateway("mesh-gateway") for cluster in (west, east)]
        for cluster in (west, east):
            cluster.write(*examples(PAGE, "Connect servers through mesh gateways").entries())
        gateways[1].envoy.wait_for_config("mesh_gateway_local_peering_server")
        east.peer_with(west)
        self.assertEventually(lambda: [open_connections(gateway) for gateway in gateways], [1, 1])

        east.write(*examples(PAGE, "In the exporting cluster").replace('"west"', '"dc1"').entries())
        db, _ = east.service("db"), east.service("reports")
        web = west.start_service(
            examples(PAGE, "In the importing cluster").replace('"east"', '"dc3"').services()["web"]
        )
        port = web.upstreams["db"]
        self.assertEventually(lambda: [port.get(path).application for path in ("/", "/reports/1")], ["db", "reports"])
        self.assertGreater(connections(gateways[0], "mesh_gateway_local"), 0)
        caller = db.application.requests[-1].headers[XFCC]
        self.assertRegex(caller, r"/dc/dc1/svc/web,By=.*URI=spiffe://[^/]+/gateway/mesh/dc/dc3$")

        # The header counts only from the gateway, which replaces what the caller has sent.
        inside = east.service("inside", upstreams=["db"]).upstreams["db"]
        forged = {XFCC: caller.partition(",")[0]}
        self.assertEventually(lambda: inside.get("/", forged).status, 403)
        intend(east, "*", west, "allow", source="shop")
        self.assertEventually(lambda: port.get("/").status, 403)
        self.assertEqual(port.get("/", {XFCC: forged[XFCC].replace("/svc/web", "/svc/shop")}).status, 403)

    @long_search
    def test_resolvers(self) -> None:
        """
        TCP connections fail over to a peer, where the peer's own redirect and subset choose the instance. When that
        instance becomes critical, they go to the next failover target.
        """
        west, east = self.cluster, self.peer
        west.peer_with(east)
        east.gateway("mesh-gateway")
        subsets = {"live": {"Filter": "Service.Meta.version == live"}}
        east.write(Kind="service-resolver", Name="store", DefaultSubset="live", Subsets=subsets)
        east.write(Kind="service-resolver", Name="db", Redirect={"Service": "store"})
        live = east.service("store", ID="live", Meta={"version": "live"})
        east.service("store", ID="trial", Meta={"version": "trial"}, envoy=False)
        export(east, west, "db")
        intend(east, "store", west, "allow")
        west.write(
            *examples(PAGE, "Fail over to a peer").replace('"east" }', '"dc3" }, { Service = "spare" }').entries()
        )
        west.service("spare")
        west.allow("web", "spare")
        web = west.service("web", upstreams=["db"])
        self.assertEventually(lambda: {web.upstreams["db"].send() for _ in range(4)}, {b"live: hello"})
        live.set_health("critical")
        self.assertEventually(lambda: len(web.envoy.instances("failover-target~1~")), 0)
        self.assertEventually(web.upstreams["db"].send, b"spare: hello")

    def test_defaultAllow(self) -> None:
        """
        In a cluster that allows by default, an intention denies a peer's calls to a gRPC service and to HTTP and TCP
        services behind a terminating gateway. The mesh is set to hide C{x-forwarded-client-cert} from the applications.
        """
        west = self.cluster
        east = self.new_cluster("dc4", server={"default_intention_policy": "allow"}, client=None)
        west.peer_with(east)
        east.write(Kind="mesh", HTTP={"SanitizeXForwardedClientCert": True})
        east.write(Kind="service-defaults", Name="outside", Protocol="http")
        east.write(
            Kind="terminating-gateway", Name="terminating-gateway", Services=[{"Name": "outside"}, {"Name": "plain"}]
        )
        east.external_service("plain")
        outside, db = east.external_service("outside"), east.service("db", "grpc")
        east.gateway("mesh-gateway")
        east.gateway("terminating-gateway")
        export(east, west, "db", "outside", "plain")
        ports = west.service("web", upstreams=[upstream(name, east) for name in ("db", "outside", "plain")]).upstreams

        def results() -> tuple[int | None, int, bytes]:
            return ports["db"].grpc("/shop.Db/Get").grpc_status, ports["outside"].get("/").status, ports["plain"].send()

        self.assertEventually(results, (0, 200, b"plain: hello"))
        self.assertEqual([XFCC in one.requests[-1].headers for one in (db.application, outside)], [False, False])
        intend(east, "*", west, "deny")
        self.assertEventually(results, (7, 403, b""))

    def test_withdrawal(self) -> None:
        """A gateway keeps its route to the peer of a deleted peering, until that peer has lost its imports."""
        west, east = self.cluster, self.peer
        outbound, inbound = [cluster.gateway("mesh-gateway") for cluster in (west, east)]
        for cluster in (west, east):
            cluster.write(Kind="mesh", Peering={"PeerThroughMeshGateways": True})
        inbound.envoy.wait_for_config("mesh_gateway_local_peering_server")
        east.peer_with(west)
        west.service("db", envoy=False)
        export(west, east, "db")

        def imports_and_routes() -> tuple[int, bool]:
            imports = east.agent.call("GET", "/v1/health/service/db?peer=dc1")
            # The withdrawal of an earlier test's peering can keep a route to another gateway of the same peer.
            config, (host, port) = str(outbound.envoy.config()), inbound.address
            has_route = "mesh_gateway_remote_peering_servers" in config and f"'{host}', 'port_value': {port}" in config
            return len(imports), has_route

        self.assertEventually(imports_and_routes, (1, True))
        inbound.envoy.process.kill()
        west.agent.call("DELETE", "/v1/peering/dc3")
        self.assertEventuallyIn("Peer dc3 (deleted) through the mesh gateway", lambda: west.server.log)
        self.assertEqual(imports_and_routes(), (1, True))
        inbound.start_envoy()
        self.assertEventually(imports_and_routes, (0, False))

    def test_permissions(self) -> None:
        """
        A mesh gateway whose token lacks C{mesh:write} and C{peering:read} is configured for an exported TCP service but
        not for an HTTP service. The agent's log names both permissions.
        """
        west, east = self.cluster, self.peer
        east.peer_with(west)
        gateway = east.gateway("mesh-gateway", envoy=False)
        east.write(Kind="mesh", Peering={"PeerThroughMeshGateways": True})
        east.service("db", envoy=False)
        east.service("api", "http", envoy=False)
        export(east, west, "api", "db")
        envoy = gateway.start_envoy(token=east.token("mesh-gateway"))
        envoy.wait_for_config("db.default.default.dc1.external")
        for permission in ("mesh:write", "peering:read"):
            self.assertEventuallyIn(permission, lambda: east.agent.log)
        self.assertNotIn("api.default.default.dc1.external", str(envoy.config()))


@long_search
class DatacenterTests(MeshTestCase):
    def test_healthBehindGateway(self) -> None:
        """An upstream fails over while the instances behind a healthy gateway are critical."""
        near, far = self.cluster, self.secondary
        near.write(Kind="service-resolver", Name="db", Failover={"*": {"Datacenters": ["dc1"]}})
        near.allow("web", "db")
        near.service("db", ID="near")
        db, gateway = far.service("db", ID="far"), far.gateway("mesh-gateway")
        target = {"DestinationName": "db", "Datacenter": "dc2", "MeshGateway": {"Mode": "remote"}}
        web = near.service("web", upstreams=[target])
        self.assertEventually(web.upstreams["db"].send, b"far: hello")
        self.assertEqual(web.envoy.instances("failover-target~0~"), {gateway.address})
        db.set_health("critical")
        self.assertEventually(lambda: web.envoy.instances("failover-target~0~"), set())
        self.assertEventually(web.upstreams["db"].send, b"near: hello")
        db.set_health("passing")
        self.assertEventually(web.upstreams["db"].send, b"far: hello")
