"""Checks that go through a real Envoy."""

from tests.mesh.harness import Address, MeshTestCase, Request, Response, examples
from tests.mesh.harness.application import echo
from tests.mesh.harness.messages import GRPC, grpc_frame

SERVING = Response(200, {"content-type": GRPC}, grpc_frame(b"\x08\x01"), {"grpc-status": "0"})


class ExposedCheckTests(MeshTestCase):
    """C{expose { checks = true }}."""

    def test_checks(self) -> None:
        """
        With the manual's example, an HTTP check and a gRPC check pass through Envoy, which exposes no other path on the
        HTTP check's port. Deregistering the gRPC check removes its listener.
        """
        agent, definition = self.cluster.agent, examples("envoy.md", "Exposed checks").services()["web"]
        web = self.cluster.start_service({**definition, "Check": None, "Checks": None})
        application, envoy = web.application, web.envoy
        assert application is not None
        assert envoy is not None

        def respond(request: Request) -> Response:
            if "x-request-id" not in request.headers:  # Envoy adds it
                return Response(403)
            return SERVING if request.path == "/grpc.health.v1.Health/Check" else echo(request)

        application.respond = respond
        url = (definition.get("Checks") or [definition["Check"]])[0]["HTTP"].replace(
            "localhost:8000", str(application.address)
        )
        for name, target in (("HTTP", url), ("GRPC", str(application.address))):
            agent.call(
                "PUT", "/v1/agent/check/register", {"Name": name, "ServiceID": "web", "Interval": "1s", name: target}
            )
            self.assertEventually(lambda name=name: agent.call("GET", "/v1/agent/checks")[name]["Status"], "passing")
        checks = agent.call("GET", "/v1/agent/checks")
        http, grpc = (Address(web.address.host, checks[name]["ExposedPort"]) for name in ("HTTP", "GRPC"))
        self.assertEqual([http.get(path).status for path in ("/health", "/other")], [200, 404])
        self.assertIn(grpc, envoy.listeners().values())
        agent.call("PUT", "/v1/agent/check/deregister/GRPC")
        self.assertEventually(lambda: grpc in envoy.listeners().values(), False)
