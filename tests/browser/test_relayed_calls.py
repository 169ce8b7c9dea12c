"""The topology judges a call to a datacenter that only dials out by the link between the servers."""

from tests.browser.graphs import GraphTestCase
from tests.browser.shared_agents import VIEWER


class RelayedEdgeTests(GraphTestCase):
    def test_brokenLink(self):
        """A call to such a datacenter needs no mesh gateway in any mode, and fails while its link is broken."""
        self.show(self.new_cluster(client=VIEWER))
        site = self.new_cluster("dc2", primary=self.shown, server={"dial_out": True}, client=None)
        site.service("db", envoy=False)
        self.shown.allow("web", "*")
        self.write("service-defaults", "db", MeshGateway={"Mode": "local"})
        self.write("service-resolver", "db", Redirect={"Datacenter": "dc2"})
        self.service("web", "db")
        self.topology("web", "db: allowed")
        site.server.process.kill()
        self.leads_to("db: failing")
        self.says("The link to dc2 is broken")
