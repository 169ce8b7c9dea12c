"""Who calls whom: the topology with routing, other datacenters and gateways, in a browser."""

from tests import long_search
from tests.browser.meshes import MeshBrowserTestCase
from tests.browser.scripts import hanging

#: The text of each neighbour's box, on one line.
BOXES = """
const boxes = document.querySelectorAll(`.graph .box[data-box^=${arguments[0]}]:not(.none)`);
return [...boxes].map((box) => box.innerText.replace(/\\s+/g, " ").trim());
"""


class CallTests(MeshBrowserTestCase):
    def allow(self, source, destination, action="allow"):
        self.write("service-intentions", destination, Sources=[{"Name": source, "Action": action}])

    def topology(self, name, side, *boxes):
        """Open a service's topology, and wait for exactly these boxes on one side."""
        self.open(f"dc1/services/{name}/topology")
        self.comes(lambda: self.browser.execute_script(BOXES, side), [*boxes])

    def test_routing(self):
        """Verdict and health are those of the services that get the requests, and each of them lists the caller."""
        self.instance("shop", "cart")
        self.instance("cart")
        self.instance("cart-v2")
        self.instance("cart-v2", node="n2", status="critical")
        self.allow("shop", "cart")
        self.write("service-splitter", "cart", Splits=[{"Weight": 0}, {"Weight": 100, "Service": "cart-v2"}])
        self.topology("shop", "Upstreams", "cart-v2 Intentions Routing 1 of 2 healthy called as cart")
        self.says("Leads to cart-v2: denied.")
        self.is_accessible()
        self.click("Routing of cart")
        self.says("Splitter")
        self.topology(
            "cart-v2",
            "Downstreams",
            "shop Intentions Routing 1 of 1 healthy calls it as cart Leads to cart-v2: denied.",
        )
        self.topology(
            "cart", "Downstreams", "shop Intention Routing 1 of 1 healthy uses cart-v2 Leads to cart: not used."
        )

        self.allow("shop", "cart", "deny")
        self.allow("shop", "cart-v2")
        self.api("DELETE", "/v1/config/service-splitter/cart")
        route = {"Match": {"HTTP": {"PathPrefix": "/new"}}, "Destination": {"Service": "cart-v2"}}
        self.write("service-router", "cart", Routes=[route])
        self.open("dc1/services/shop/topology")
        self.says("Leads to cart: denied. Leads to cart-v2: allowed.")

    def test_unreadableName(self):
        """A name that the token may not read is not revealed, and a call to it gets no verdict."""
        self.instance("shop", "cart")
        self.instance("new")
        self.allow("shop", "cart")
        self.write("service-resolver", "cart", Redirect={"Service": "new"})
        self.become_reader('node_prefix "" { policy = "read" } service "cart" { policy = "deny" }')
        self.topology("new", "Downstreams", "shop Intentions 1 of 1 healthy Leads to new: denied.")
        self.open("dc1/services/shop/topology")
        self.says("Leads to cart: unknown.", "Its routing is not known.")

    def test_loading(self):
        """An upstream whose routing is still being read is not called unknown."""
        self.instance("shop", "cart")
        self.run_first(hanging("/discovery-chain/cart"))
        self.open("dc1/services/shop/topology")
        self.says("Leads to cart: loading.")
        self.assertNotIn("routing is not known", self.text())

    @long_search
    def test_failover(self):
        """A failover target is an upstream while it gets the requests, and its own intentions count."""
        self.instance("shop", "cart")
        self.instance("cart")
        self.instance("spare")
        self.allow("shop", "cart")
        self.write("service-resolver", "cart", Failover={"*": {"Targets": [{"Service": "spare"}]}})
        self.topology("shop", "Upstreams", "cart Intention 1 of 1 healthy")
        self.instance("cart", status="critical")
        self.open("dc1/services/shop/topology")
        self.says("Leads to cart: fails over. Leads to spare: denied.", "failover of cart")
        self.allow("shop", "spare")
        self.open("dc1/services/spare/topology")
        self.says("fails over from cart Leads to spare: in use.")

    @long_search
    def test_otherDatacenter(self):
        """An upstream elsewhere can be denied. The health and default policy of a silent datacenter are not known."""
        self.instance("shop", *[{"DestinationName": name, "Datacenter": "dc2"} for name in ("db", "pay", "zip")])
        self.allow("shop", "db")
        self.allow("*", "pay", "deny")
        self.open("dc1/services/shop/topology")
        self.says("Leads to db: health unknown.", "Leads to pay: denied.", "Leads to zip: unknown.")
        self.click("Intention from shop to db")
        self.sees("shop → db")

    @long_search
    def test_gateways(self):
        """A gateway lists each of its services and their instances once, also an API gateway."""
        self.instance("db")
        self.gateway("in", "ingress-gateway")
        listeners = [{"Port": port, "Protocol": "http", "Services": [{"Name": "db"}]} for port in (80, 81)]
        self.write("ingress-gateway", "in", Listeners=listeners)
        self.open("dc1/services/in/services")
        self.says("1 instance db.ingress.dc1.consul:80 db.ingress.dc1.consul:81")

        self.gateway("edge", "api-gateway")
        self.write("api-gateway", "edge", Listeners=[{"Name": "web", "Port": 80, "Protocol": "http"}])
        self.write("service-resolver", "alias", Redirect={"Service": "db"})
        rules = [{"Services": [{"Name": "db"}, {"Name": "alias"}]}]
        self.write("http-route", "r", Parents=[{"Kind": "api-gateway", "Name": "edge"}], Rules=rules)
        self.open("dc1/services/edge/services")
        self.comes(lambda: sorted(self.rows()), ["alias", "db"])
        self.topology("edge", "Upstreams", "db Intentions Routing 1 of 1 healthy called as alias")
