"""Rate limits, locality-aware routing, and the limits of a gateway, with real Envoys."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

from tests import long_search
from tests.mesh.harness import Address, MeshTestCase, examples, new_address
from tests.mesh.harness.messages import Request, Response

ZONE = {"Region": "eu-west-1", "Zone": "eu-west-1a"}


def responders(upstream: Address) -> set[bytes]:
    """The applications that respond to ten connections."""
    return {upstream.send().partition(b":")[0] for _ in range(10)}


class RateLimitTests(MeshTestCase):
    """C{web} calls C{billing}."""

    def test_routes(self) -> None:
        """
        With the manual's rate limits, too many requests for C{/login} get 429, however they spell its slash. Other
        paths pass, and requests that an intention denies do not use up the limit. A limit for the whole instance
        applies until it is removed.
        """
        self.cluster.write(*examples("traffic.md", "Rate limits").entries())
        only_get = [{"Action": "allow", "HTTP": {"Methods": ["GET"]}}]
        self.cluster.write(
            Kind="service-intentions", Name="billing", Sources=[{"Name": "web", "Permissions": only_get}]
        )
        billing = self.cluster.service("billing")
        upstream = self.cluster.service("web", upstreams=["billing"]).upstreams["billing"]
        billing.envoy.wait_for_config("route_1")
        self.assertEventually(lambda: upstream.get("/").status, 200)
        self.assertEqual({upstream.request("POST", "/login").status for _ in range(10)}, {403})
        self.assertEqual([upstream.get("/login").status for _ in range(3)], [200] * 3)
        self.assertEventually(lambda: 429 in [upstream.get("/login?a=1").status for _ in range(5)], True)
        self.assertEqual({upstream.get("/login/help").status for _ in range(20)}, {200})
        self.assertEqual(upstream.get("/reports/1").status, 200)
        refused = billing.envoy.stats(r"http_local_rate_limit\.rate_limited")
        self.assertEqual([name for name in refused if refused[name]], ["route_0.http_local_rate_limit.rate_limited"])
        self.assertEventually(lambda: upstream.get("/login").status, 200)

        for path in ("//login", "/%2Flogin?a=1", "//reports/1", "/reports%2f1"):
            self.assertEventually(lambda path=path: 429 in [upstream.get(path).status for _ in range(5)], True)

        entry = {"Kind": "service-defaults", "Name": "billing", "Protocol": "http"}
        self.cluster.write(**entry, RateLimits={"InstanceLevel": {"RequestsPerSecond": 1}})
        self.assertEventually(lambda: 429 in [upstream.get("/").status for _ in range(5)], True)
        self.cluster.write(**entry)
        self.assertEventually(lambda: {upstream.get("/").status for _ in range(20)}, {200})


@long_search
class LocalityTests(MeshTestCase):
    """The examples of docs/mesh/traffic.md."""

    def test_priorities(self) -> None:
        """
        Connections go to the caller's zone while one of its three instances is healthy, then to its region, then to
        another region. Traffic returns to the zone when that instance recovers.
        """
        page = examples("traffic.md", "Prefer near instances")
        self.cluster.write(*page.entries())
        self.cluster.allow("web", "db")
        places = {"zone": ZONE, "region": {**ZONE, "Zone": "eu-west-1b"}, "far": {**ZONE, "Region": "us-east-1"}}
        for id in ("down-1", "down-2"):
            self.cluster.service("db", ID=id, Locality=ZONE, envoy=False).set_health("critical")
        dbs = {id: self.cluster.service("db", ID=id, Locality=place) for id, place in places.items()}
        web = self.cluster.start_service(page.services()["web"])
        for id, db in dbs.items():
            self.assertEventually(lambda: responders(web.upstreams["db"]), {id.encode()})
            db.set_health("critical")
        dbs["far"].set_health("passing")
        dbs["zone"].set_health("passing")
        self.assertEventually(lambda: responders(web.upstreams["db"]), {b"zone"})

    def test_failoverOrder(self) -> None:
        """The failover targets are used in the order of their regions, which is the reverse of their list."""
        page = examples("traffic.md", "Order failover targets by region")
        self.cluster.write(*page.entries())
        self.cluster.allow("web", "*")
        regions = {"db-eu": "eu-west-1", "db-us": "us-east-1", "db-asia": "ap-south-1"}
        dbs = [self.cluster.service(name, Locality={"Region": region}) for name, region in regions.items()]
        upstream = self.cluster.service("web", upstreams=["db"], Locality=ZONE).upstreams["db"]
        for db in dbs:
            self.assertEventually(lambda: responders(upstream), {db.id.encode()})
            db.set_health("critical")


@long_search
class GatewayTests(MeshTestCase):
    """An ingress gateway before C{db}."""

    def test_concurrentRequests(self) -> None:
        """
        With C{MaxConcurrentRequests} of 1, an ingress gateway refuses a request while another is open. With
        C{ValidateClusters}, Envoy still accepts a new route to a service without instances.
        """
        db, address = self.cluster.service("db", "http"), new_address()
        self.cluster.allow("ingress-gateway", "db")
        self.cluster.write(Kind="mesh", ValidateClusters=True)
        service = {"Name": "db", "Hosts": ["*"], "MaxConcurrentRequests": 1}
        listener = {"Port": address.port, "Protocol": "http", "Services": [service]}
        self.cluster.write(Kind="ingress-gateway", Name="ingress-gateway", Listeners=[listener])
        gateway = self.cluster.gateway("ingress-gateway", Address=address.host)
        self.assertEventually(lambda: address.get().status, 200)
        released = Event()

        def respond(request: Request) -> Response:
            if request.path == "/slow":
                released.wait()
            return Response(200, {}, b"")

        db.application.respond = respond
        with ThreadPoolExecutor(1) as pool:
            try:
                slow = pool.submit(self.assertEventually, lambda: address.get("/slow").status, 200)
                self.assertEventually(lambda: db.application.requests[-1].path, "/slow")
                self.assertEventually(lambda: address.get().headers.get("x-envoy-overloaded"), "true")
            finally:
                released.set()
            slow.result()
        self.assertEventually(lambda: address.get().status, 200)

        route = {"Match": {"HTTP": {"PathPrefix": "/gone"}}, "Destination": {"Service": "gone"}}
        self.cluster.write(Kind="service-defaults", Name="gone", Protocol="http")
        self.cluster.write(Kind="service-router", Name="db", Routes=[route])
        self.assertEventually(lambda: address.get("/gone").body, b"no healthy upstream")
        gateway.envoy.wait_for_config('"validate_clusters": true')
