"""The topology and the routing draw as working only what works."""

from tests.browser.graphs import GraphTestCase
from tests.browser.scripts import GO, hanging
from tests.browser.shared_agents import VIEWER


def permission(action, prefix):
    return {"Action": action, "HTTP": {"PathPrefix": prefix}}


class EdgeTests(GraphTestCase):
    def fail_over(self, name, backup, envoy=False):
        """Register two services. The first one is critical, and fails over to the second."""
        self.service(name).set_health("critical")
        self.service(backup, envoy=envoy)
        self.write("service-resolver", name, Failover={"*": {"Targets": [{"Service": backup}]}})

    def gateway(self, protocol):
        """Register the API gateway C{edge} and the services C{old} and C{new}, and return the parents of a route."""
        self.shown.gateway("api-gateway", "edge", envoy=False)
        self.write("api-gateway", "edge", Listeners=[{"Name": "front", "Port": 8080, "Protocol": protocol}])
        for name in ("old", "new"):
            self.shown.service(name, protocol, envoy=False)
        self.shown.allow("edge", "*")
        return [{"Kind": "api-gateway", "Name": "edge"}]

    def test_outage(self):
        """Without a server, the topology keeps an old picture of what Envoy goes on doing, also after another page."""
        self.show(self.new_cluster(client=VIEWER))
        self.fail_over("db", "db-backup", envoy=True)
        self.fail_over("cache", "spare", envoy=True)
        for name in ("db", "db-backup", "cache"):
            self.shown.allow("web", name)
        upstreams = self.service("web", "db", "cache", envoy=True).upstreams

        def statuses():
            return [upstreams[name].get().status for name in ("db", "cache")]

        self.assertEventually(statuses, [200, 403])
        self.topology("web", "db: fails over", "db-backup: in use", "cache: fails over", "spare: denied")
        self.shown.server.process.kill()
        old = "db: was failing over", "db-backup: was in use", "cache: was failing over", "spare: was denied"
        self.leads_to(*old)
        self.click_at(".tabs a[href$=routing]")
        self.sees("The routing cannot be shown")
        self.click("Topology")
        self.leads_to(*old)
        self.browser.execute_script(GO, "dc1/routing-config/db")
        self.sees("The routing cannot be shown")
        self.browser.back()
        self.leads_to(*old)
        self.draws("partial", "unknown", "partial", "denied")
        self.assertNotIn("of 1 healthy", self.text())
        self.assertEqual(statuses(), [200, 403])

    def import_db(self):
        """Let C{web} call the service C{db} of a new peer, and return that peer."""
        peer = self.new_cluster("east", client=None)
        peer.service("db", envoy=False)
        peer.write(Kind="exported-services", Name="default", Services=[{"Name": "db", "Consumers": [{"Peer": "dc1"}]}])
        peer.gateway("mesh-gateway", envoy=False)
        self.shown.peer_with(peer)
        self.service("web", {"DestinationName": "db", "DestinationPeer": "east"})
        return peer

    def test_healthyPeer(self):
        """A healthy peer's edge says who decides. Its services have no status until the peering is read."""
        self.import_db()
        self.topology("web", "db: peer decides")
        self.says("Only east knows whether its intentions allow the calls.")
        self.run_first(hanging("/v1/peerings"))
        self.topology("web", "db: loading")
        for page in "dc1/services?filter=db", ":east/dc1/services/db/instances":
            self.open(page)
            self.says("not known db")
            self.assertNotIn("healthy", self.text().replace("Unhealthy", ""))

    def test_deadPeer(self):
        """The instances of a peer that is not connected have their last known health, on both pages."""
        peer = self.import_db()
        self.write("service-resolver", "alias", Redirect={"Service": "db", "Peer": "east"})
        self.open("dc1/services/web/topology")
        self.says("db of east 1 of 1 healthy")
        peer.server.process.kill()
        self.says("db of east 1 of 1 was passing. The peer east is not connected.")
        self.routing("alias", "db of east: redirect, was in use")
        self.draws("unknown")

    def test_unreachableDatacenter(self):
        """A call to a datacenter that cannot be reached is not drawn as working, and nor is its failover as idle."""
        self.service("web", {"DestinationName": "db", "Datacenter": "dc9"})
        self.shown.allow("web", "db")
        self.topology("web", "db: health unknown")
        self.draws("unknown")
        self.write("service-resolver", "pay", Failover={"*": {"Targets": [{"Datacenter": "dc9"}, {"Service": "web"}]}})
        self.routing("pay", "pay: fails over", "pay in dc9: health unknown", "web: unknown")

    def test_backup(self):
        """A failover target's own page says whether it gets the calls, and its origin's page that they fail over."""
        self.fail_over("db", "db-backup")
        self.service("web", "db")
        self.shown.allow("web", "*")
        self.topology("db-backup", "db-backup: in use")
        self.topology("db", "db: fails over")
        self.api("PUT", "/v1/agent/check/pass/service:db-sidecar-proxy")
        self.topology("db-backup", "db-backup: failover")

    def test_emptySubset(self):
        """Calls to a default subset without instances fail, on the pages of both ends."""
        self.service("db")
        self.service("web", "db")
        self.shown.allow("web", "db")
        self.write("service-resolver", "db", DefaultSubset="v2", Subsets={"v2": {"Filter": "Service.Meta.v == 2"}})
        self.topology("web", "db: failing")
        self.topology("db", "db: failing")
        self.says("subset v2 has no healthy instance")

    def test_gatewayWeight(self):
        """A service with the weight 0 in a gateway's route is not used, on the pages of both ends."""
        services = [{"Name": "old", "Weight": 0}, {"Name": "new", "Weight": 1}]
        self.write("http-route", "shop", Parents=self.gateway("http"), Rules=[{"Services": services}])
        self.topology("edge", "old: not used", "new: allowed")
        self.topology("old", "old: not used")

    def test_gatewayEqualRules(self):
        """A gateway's rule is never reached while an older route has the same hosts and conditions."""
        parents = self.gateway("http")
        everything = [{"Path": {"Match": "prefix", "Value": "/"}}]
        self.write("http-route", "shop", Parents=parents, Rules=[{"Services": [{"Name": "old"}]}])
        rules = [{"Matches": everything, "Services": [{"Name": "new"}]}]
        self.write("http-route", "beta", Parents=parents, Rules=rules)
        self.topology("edge", "old: allowed", "new: never reached")
        self.topology("new", "new: never reached")
        self.says("An earlier rule of the route shop gets its requests")
        self.write("http-route", "beta", Parents=parents, Rules=rules, Hostnames=["beta.example"])
        self.topology("edge", "old: allowed", "new: allowed")

    def test_gatewayConflict(self):
        """Two TCP routes of one listener conflict, on the pages of both ends."""
        parents = self.gateway("tcp")
        for name in ("old", "new"):
            self.write("tcp-route", name, Parents=parents, Services=[{"Name": name}])
        self.topology("edge", "old: conflict", "new: conflict")
        self.topology("old", "old: conflict")
        self.says("Listener front: TCP-based listeners currently only support binding a single route")

    def test_gatewayRouting(self):
        """A gateway has no tab Routing, and that address shows its instances."""
        self.shown.gateway("api-gateway", "edge", envoy=False)
        self.open("dc1/services/edge/routing")
        self.sees("Linked services", "2 checks passing")
        self.assertNotIn("Routing", self.text())

    def test_withoutCheck(self):
        """A gateway or a sidecar without a check of its own is not checked, although its node is healthy."""
        self.shown.gateway("api-gateway", "edge", envoy=False, Check=None)
        self.write("api-gateway", "edge", Listeners=[{"Name": "front", "Port": 8080, "Protocol": "http"}])
        self.open("dc1/services/edge/topology")
        self.says("1 instance, 1 not checked", "Not checked: it has no health check.")
        self.click("Instances")
        self.says("not checked edge")
        self.open("dc1/services")
        self.says("not checked edge 1 instance · API gateway")
        self.click("Overview")
        self.says("1 of 2 available 1 not checked")
        self.service("db")
        self.api("PUT", "/v1/agent/check/deregister/service:db-sidecar-proxy")
        self.service("web", "db")
        self.shown.allow("web", "db")
        self.topology("web", "db: not checked")

    def test_denyingPermissions(self):
        """Permissions that can allow no request deny the call, on the pages of both ends, and behind a redirect."""
        permissions = {
            "db": [permission("deny", "/admin")],
            "mail": [permission("deny", "/v1"), permission("allow", "/v1/send")],
            "pay": [permission("deny", "/v1/refund"), permission("allow", "/v1")],
        }
        for name, rules in permissions.items():
            self.service(name)
            self.write("service-intentions", name, Sources=[{"Name": "*", "Permissions": rules}])
        self.service("web", *permissions)
        self.topology("web", "db: denied", "mail: denied", "pay: partly allowed")
        self.topology("db", "db: denied")
        self.write("service-resolver", "alias", Redirect={"Service": "db"})
        self.service("cron", "alias")
        self.topology("cron", "db: denied")

    def test_unreachedRoutes(self):
        """A route is never reached if an earlier one matches all its requests."""
        prefixes = {"a": "/v1", "b": "/v1/users", "c": "/", "d": "/v2"}
        routes = [
            {"Match": {"HTTP": {"PathPrefix": path}}, "Destination": {"Service": to}} for to, path in prefixes.items()
        ]
        for name in prefixes:
            self.service(name)
        self.write("service-router", "api", Routes=routes)
        self.routing("api", "a", "b: never reached", "c", "d: never reached", "api: never reached")
        self.says("never reached: route 3 gets these requests")

    def test_splitWithoutWeight(self):
        """A split with the weight 0 is not used."""
        for name in ("old", "new"):
            self.service(name)
        self.write("service-splitter", "old", Splits=[{"Weight": 0}, {"Weight": 100, "Service": "new"}])
        self.routing("old", "the splitter of old", "old: 0%, not used", "new: 100%")

    def test_preparedQuery(self):
        """An upstream that is a prepared query leads to the service that it finds, and fails if it finds nothing."""
        self.service("db")
        self.service("cache")
        self.api("POST", "/v1/query", {"Name": "near", "Service": {"Service": "db"}})
        self.api("POST", "/v1/query", {"Name": "fast", "Service": {"Service": "cache", "Tags": ["ssd"]}})
        names = "near", "fast", "gone"
        self.service("web", *[{"DestinationType": "prepared_query", "DestinationName": name} for name in names])
        self.shown.allow("web", "*")
        self.topology("web", "db: allowed", "cache: failing", "gone: failing")
        self.says("db query near", "The query finds no healthy instance", "There is no such query")

    def test_upstreamAndFailover(self):
        """An upstream that is also the failover target of another one has one box."""
        self.fail_over("db", "db-backup")
        self.service("web", "db", "db-backup")
        self.shown.allow("web", "*")
        self.topology("web", "db: fails over", "db-backup: allowed")
        self.says("failover of db")
        self.topology("db-backup", "db-backup: allowed")
        self.says("also fails over from db")
