"""Real traffic with passive health checks: docs/mesh/envoy.md."""

from tests import long_search
from tests.mesh.harness import MeshTestCase, Response, examples, new_address


@long_search
class GatewayFailureTests(MeshTestCase):
    """C{ConsecutiveGatewayFailure} at the proxies that call C{db}."""

    def test_ejected(self) -> None:
        """
        A sidecar with central settings, a sidecar with its own C{Config} and an ingress gateway each keep using an
        instance after eight responses with 500, and stop using it after two with 502.
        """
        db = self.cluster.service("db", "http").application
        [entry] = examples("envoy.md", "Passive health checks").entries()
        check = {
            "consecutive_gateway_failure": 2,
            "enforcing_consecutive_gateway_failure": 100,
            "consecutive_5xx": 1000,
            "max_failures": 1,
            "max_ejection_percent": 100,
        }
        for name in ("web", "own", "in"):
            self.cluster.allow(name, "db")
        gateway = self.cluster.gateway("ingress-gateway", "in", envoy=False)
        ingress = new_address(gateway.address.host)
        listener = {"Port": ingress.port, "Protocol": "http", "Services": [{"Name": "db", "Hosts": ["*"]}]}
        self.cluster.write(entry)
        self.cluster.write(
            Kind="ingress-gateway", Name="in", Listeners=[listener], Defaults={"PassiveHealthCheck": check}
        )
        gateway.start_envoy()
        web = self.cluster.service("web", upstreams=["db"])
        own = self.cluster.service(
            "own", upstreams=[{"DestinationName": "db", "Config": {"passive_health_check": check}}]
        )
        callers = [web.upstreams["db"], own.upstreams["db"], ingress]
        for caller in callers:
            self.assertEventually(lambda caller=caller: caller.get().application, "db")
        for caller in callers:
            db.respond = lambda request: Response(500)
            self.assertEqual({caller.get().status for _ in range(8)}, {500})
            db.respond = lambda request: Response(502)
            self.assertEqual([caller.get().status for _ in range(2)], [502, 502])
            db.respond = lambda request: Response(200)
            self.assertEventually(lambda caller=caller: caller.get().body, b"no healthy upstream")
