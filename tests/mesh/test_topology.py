"""The topology's verdicts are what Envoy does."""

from tests.mesh.harness import MeshTestCase


class TopologyTests(MeshTestCase):
    def test_redirect(self):
        """After a redirect, the intention of its target decides, and the target's topology says so."""
        cluster = self.cluster
        cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        cluster.service("cart-v2")
        cluster.write(Kind="service-resolver", Name="cart", Redirect={"Service": "cart-v2"})
        upstream = cluster.service("shop", upstreams=["cart"]).upstreams["cart"]
        for allowed, denied, status in (("cart", "cart-v2", 403), ("cart-v2", "cart", 200)):
            cluster.allow("shop", allowed)
            cluster.deny("shop", denied)
            self.assertEventually(lambda: upstream.get().status, status)
            [shop] = cluster.agent.call("GET", "/v1/internal/ui/service-topology/cart-v2?kind=")["Downstreams"]
            self.assertEqual((shop["CalledAs"], shop["Intention"]["Allowed"]), (["cart"], status == 200))
