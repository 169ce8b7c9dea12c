"""The topology and the routing judge a call to another datacenter also by the mesh gateways on its way."""

from tests import long_search
from tests.browser.graphs import GraphTestCase
from tests.browser.shared_agents import VIEWER

LOCAL, REMOTE = {"Mode": "local"}, {"Mode": "remote"}


class MeshGatewayEdgeTests(GraphTestCase):
    def fail_over(self, envoy):
        """Let C{db} fail over to a new datacenter through the local gateway, and return that datacenter."""
        self.show(self.new_cluster(client=VIEWER))
        far = self.new_cluster("dc2", primary=self.shown, client=None)
        far.service("db", envoy=envoy)
        self.service("db").set_health("critical")
        self.shown.allow("web", "*")
        self.write("service-defaults", "db", Protocol="http", MeshGateway=LOCAL)
        self.write("service-resolver", "db", Failover={"*": {"Targets": [{"Datacenter": "dc2"}]}})
        return far

    def test_gateways(self):
        """Calls fail without a healthy gateway on their way. The caller's mode has priority over the service's."""
        far = self.fail_over(envoy=False)
        far.gateway("mesh-gateway", envoy=False)
        self.service("web", "db")
        self.topology("web", "db: failing", "db: failing")
        self.says("No mesh gateway in dc1 failover of db")
        self.topology("db", "db: failing")
        gateway = self.shown.gateway("mesh-gateway", "door", envoy=False)
        self.topology("web", "db: fails over", "db: in use")
        gateway.set_health("critical")
        self.routing("db", "db: failing", "db in dc2: failing")
        self.says("No healthy mesh gateway in dc1")
        self.shown.service("web", upstreams=["db"], proxy={"MeshGateway": REMOTE}, envoy=False)
        self.topology("web", "db: fails over", "db: in use")

    @long_search
    def test_envoys(self):
        """The topology agrees with calls through Envoys. These notice a failure only of the first gateway."""
        far = self.fail_over(envoy=True)
        self.service("spare", envoy=True)
        targets = [{"Datacenter": "dc2"}, {"Service": "spare"}]
        self.write("service-resolver", "db", Failover={"*": {"Targets": targets}})
        last = far.gateway("mesh-gateway")
        db = self.service("web", "db", envoy=True).upstreams["db"]

        def agrees(receiver, *edges):
            def call():
                before = len(far.applications[0].requests)
                status = db.get().status
                return None if status != 200 else "dc2" if len(far.applications[0].requests) > before else "spare"

            self.assertEventually(call, receiver)
            self.topology("web", *edges)

        def end(gateway):
            gateway.envoy.process.kill()
            gateway.set_health("critical")

        agrees("spare", "db: fails over", "db: fails over", "spare: in use")
        first = self.shown.gateway("mesh-gateway")
        agrees("dc2", "db: fails over", "db: in use")
        end(last)
        agrees(None, "db: fails over", "db: failing")
        self.says("No healthy mesh gateway in dc2")
        end(first)
        agrees("spare", "db: fails over", "db: fails over", "spare: in use")
        self.write("service-resolver", "db", Failover={"*": {"Targets": targets[:1]}})
        agrees(None, "db: failing", "db: failing")
