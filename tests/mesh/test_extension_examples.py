"""
The effect of each example in the manual's page on extensions, and of errors in scripts, with real Envoys and an agent
without extras. Only the addresses and paths of an example are replaced.
"""

import json
import socket
import sys
from collections.abc import Callable
from typing import Any
from uuid import uuid4

from tests import long_search
from tests.mesh import agent_without_extras
from tests.mesh.harness import Application, MeshTestCase, Response, Service, examples
from tests.mesh.harness.cluster import Cluster
from tests.mesh.harness.messages import GRPC, grpc_frame
from tests.mesh.harness.pages import Examples
from tests.mesh.wasm_module import MODULE
from txconsul.records.config_entry.envoy.called_headers import _ACCEPTED

PAGE = "extensions.md"
#: The headings of the sections whose example has a test.
TESTED: set[str] = set()


def with_example(heading: str) -> Callable[[Callable[[Any, Examples], None]], Callable[[Any], None]]:
    """Return a decorator that gives a test the only example of a section."""
    TESTED.add(heading)

    def decorate(test: Callable[[Any, Examples], None]) -> Callable[[Any], None]:
        def run(self: Any) -> None:
            test(self, examples(PAGE, heading))

        run.__doc__ = test.__doc__
        return run

    return decorate


def start_services(cluster: Cluster) -> tuple[Service, Service]:
    """Start C{web}, and its upstream C{db}."""
    cluster.allow("web", "db")
    db = cluster.service("db", "http")
    return cluster.service("web", upstreams=["db"]), db


class SharedServicesTestCase(MeshTestCase):
    """All tests share C{web} and C{db}. Each one replaces the extensions of C{db}."""

    def setUp(self) -> None:
        program = (sys.executable, "-P", agent_without_extras.__file__)
        web, self.db = self.shared_setup(start_services, client=None, program=program)
        self.mesh, self.upstream = web.cluster, web.upstreams["db"]

    def local_application(self, name: str, host: str = "127.0.0.1") -> Application:
        """Start an application at an address that a target's URI may have."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.mesh.applications.append(Application(name, listener=socket.create_server((host, 0), family=family)))
        return self.mesh.applications[-1]

    def extend(self, *extensions: dict[str, Any]) -> None:
        """Replace the extensions of C{db}."""
        self.mesh.write(Kind="service-defaults", Name="db", Protocol="http", EnvoyExtensions=extensions)

    def received(self, name: str, sent: str = "") -> str | None:
        """Return the value of a header at C{db}, or else the status. @param sent: the caller's own value."""
        response = self.upstream.get("/", {name: sent} if sent else {})
        return response.json()["headers"].get(name) if response.status == 200 else f"status {response.status}"


class ExampleTests(SharedServicesTestCase):
    """The examples of the manual."""

    def test_allAreTested(self) -> None:
        """Each code block in the manual's page on extensions is the only example of a section that has a test here."""
        tested = [examples(PAGE, heading).blocks for heading in TESTED]
        self.assertEqual(sorted(tested), sorted([block] for block in examples(PAGE).blocks))

    @with_example("Lua")
    def test_lua(self, example: Examples) -> None:
        """
        The manual's Lua script replaces a forged C{x-caller} with the caller's real name, and removes the header when
        the mesh is set to drop the details of client certificates.
        """
        self.mesh.write(*example.entries())
        self.assertEventually(lambda: self.received("x-caller", "admin"), "web")
        self.mesh.write(Kind="mesh", HTTP={"SanitizeXForwardedClientCert": True})
        self.assertEventually(lambda: self.received("x-caller", "admin"), None)
        self.mesh.delete("mesh", "mesh")

    @with_example("External authorization")
    def test_authorization(self, example: Examples) -> None:
        """
        With the manual's example, an external authorizer denies one request and adds a header to another. Once the
        authorizer has stopped, requests get the status 503.
        """
        authority = self.local_application("authority")
        authority.respond = lambda request: Response(200 if request.path == "/check/" else 401, {"x-user": "ann"})
        self.mesh.write(*example.replace("127.0.0.1:9191", authority.address).entries())
        self.assertEventually(lambda: self.upstream.get("/secret").status, 401)
        self.assertEventually(lambda: self.received("x-user"), "ann")
        authority.stop()
        self.assertEventually(lambda: self.upstream.get().status, 503)

    @long_search
    @with_example("WebAssembly")
    def test_wasm(self, example: Examples) -> None:
        """With the manual's example, a WebAssembly module adds the header C{x-wasm} to requests."""
        path = self.directory / "filter.wasm"
        path.write_bytes(MODULE)
        self.mesh.write(*example.replace("/etc/envoy/filter.wasm", path).entries())
        self.assertEventually(lambda: self.received("x-wasm"), "wasm")

    @with_example("Access logs for OpenTelemetry")
    def test_log(self, example: Examples) -> None:
        """
        With the manual's example, an OpenTelemetry collector gets the access log of a request, with the example's
        attribute.
        """
        collector = self.local_application("collector")
        collector.respond = lambda request: Response(200, {"content-type": GRPC}, grpc_frame(b""), {"grpc-status": "0"})
        self.mesh.write(*example.replace("127.0.0.1:4317", collector.address).entries())

        def logged() -> bytes:
            self.upstream.get("/logged")
            return b"".join(request.body for request in collector.requests)

        self.assertEventuallyIn(b"GET /logged 200", logged)
        self.assertEventuallyIn(b"storage", logged)

    @with_example("Single fields")
    def test_fields(self, example: Examples) -> None:
        """
        The manual's patch removes C{x-debug} and C{cookie} from requests only. With C{response_} instead of C{request_}
        in its path, the patch removes them from responses only.
        """
        headers, application = {"x-debug": "1", "cookie": "a=b"}, self.db.application
        self.extend()
        echo = application.respond
        self.patch(application, "respond", lambda request: Response(200, headers, echo(request).body))

        def passing() -> tuple[set[str], set[str]]:
            response = self.upstream.get("/", headers)
            received = response.json()["headers"] if response.status == 200 else {}
            return headers.keys() & received, headers.keys() & response.headers

        self.mesh.write(*example.entries())
        self.assertEventually(passing, (set(), {*headers}))
        self.mesh.write(*example.replace("/request_", "/response_").entries())
        self.assertEventually(passing, ({*headers}, set()))
        self.mesh.delete("service-defaults", "web")

    @long_search
    @with_example("Tracing")
    def test_tracing(self, example: Examples) -> None:
        """
        With the manual's example, the sidecars of both the caller and the called service send tagged spans to Zipkin.
        """
        zipkin = self.mesh.application("zipkin")
        zipkin.respond = lambda request: Response(202)
        host, port = zipkin.address
        self.mesh.write(*example.replace("9411", port).replace("192.0.2.1", host).entries())
        self.mesh.allow("shop", "stock")
        self.mesh.service("stock", "http")
        upstream = self.mesh.service("shop", upstreams=["stock"]).upstreams["stock"]

        def spans() -> set[tuple[str, str]]:
            upstream.get("/traced")
            received = [span for request in zipkin.requests for span in json.loads(request.body)]
            return {(span["localEndpoint"]["serviceName"], span["tags"]["team"]) for span in received}

        self.assertEventually(spans, {("shop", "shop"), ("stock", "shop")})
        self.mesh.delete("proxy-defaults", "global")


class LocalhostTests(SharedServicesTestCase):
    """A target at C{localhost}."""

    def check(self, host: str) -> None:
        """Assert that an authorizer which listens only at this address gets the checks."""
        try:
            authority = self.local_application("authority", host)
        except OSError:
            self.skipTest(f"this machine lacks the address {host}")
        authority.respond = lambda request: Response(401, body=host.encode())
        target = {"URI": f"localhost:{authority.address.port}", "Timeout": "20s"}
        self.extend({"Name": "builtin/ext-authz", "Arguments": {"Config": {"HttpService": {"Target": target}}}})
        self.assertEventually(lambda: self.upstream.get().body, host.encode())

    def test_ipv4(self) -> None:
        """Envoy reaches an authorizer at 127.0.0.1."""
        self.check("127.0.0.1")

    def test_ipv6(self) -> None:
        """Envoy reaches an authorizer at ::1."""
        self.check("::1")


VARIABLES = [
    *(
        f"%{name}{rest}%"
        for name, pattern in _ACCEPTED.items()
        for rest in ("", ":3", "(a)", "(a):3")
        if pattern.fullmatch(rest)
    ),
    *(f"%{name}(24)%" for name in _ACCEPTED if name.endswith("ADDRESS_WITHOUT_PORT")),
    '%COALESCE({"operators":["PROTOCOL"]})%',
    "%REQUESTED_SERVER_NAME(SNI_ONLY)%",
]


class VariableTests(SharedServicesTestCase):
    """Variables in the headers of extensions. After a change of their table, run this with each supported Envoy."""

    def test_allVariables(self) -> None:
        """Envoy serves requests with every known variable in the metadata for a collector, whatever its version."""
        authorizer, collector, mark = self.local_application("authorizer"), self.local_application("logs"), str(uuid4())
        authorizer.respond = lambda request: Response(401, body=mark.encode())
        headers = [{"Key": f"x-{at}", "Value": form} for at, form in enumerate(VARIABLES)]
        logs = {"GrpcService": {"Target": {"URI": f"127.0.0.1:{collector.address.port}"}, "InitialMetadata": headers}}
        checks = {"HttpService": {"Target": {"URI": f"127.0.0.1:{authorizer.address.port}", "Timeout": "20s"}}}
        self.extend(
            {"Name": "builtin/otel-access-logging", "Required": True, "Arguments": {"Config": logs}},
            {"Name": "builtin/ext-authz", "Arguments": {"Config": checks}},
        )
        # Envoy does not repeat a failed export, so the requests go on until the collector has got one.
        self.assertEventually(lambda: (self.upstream.get().body, bool(collector.requests)), (mark.encode(), True))


def on_request(*lines: str) -> str:
    """Return a script whose function for requests has these lines, from line 2 on."""
    return "\n".join(["function envoy_on_request(request)", *lines, "end"])


class ScriptErrorTests(SharedServicesTestCase):
    """See L{txconsul.features.envoy.resources.extensions.required_script}."""

    def post(self, script: str, *, required: bool = True) -> Response:
        """Give C{db} a script, and return the first response to a request that the script has seen."""
        mark = str(uuid4())
        marking = f'function envoy_on_response(response) response:headers():add("x-mark", "{mark}") end'
        self.extend(
            *[
                {"Name": "builtin/lua", "Required": is_required, "Arguments": {"Listener": "inbound", "Script": code}}
                for code, is_required in ((marking, False), (script, required))
            ]
        )
        responses = []

        def latest_mark() -> str | None:
            responses.append(self.upstream.request("POST", f"/{mark}", body=b"text"))
            return responses[-1].headers.get("x-mark")

        self.assertEventually(latest_mark, mark)
        return responses[-1]

    def test_error(self) -> None:
        """An error gives the status 500, and Envoy logs it with the script's own line number."""
        self.assertEqual(self.post("\n" + on_request("", 'error("no key")')).status, 500)
        self.assertEventuallyIn('"]:4: no key', lambda: self.db.envoy.log)

    def test_notRequired(self) -> None:
        """A request still succeeds when a script that is not marked C{Required} raises an error."""
        self.assertEqual(self.post(on_request('error("optional")'), required=False).status, 200)

    def test_errorAfterWaiting(self) -> None:
        """
        A required script that raises an error after it has waited for the body and for an HTTP call gives the status
        500, and Envoy logs the error.
        """
        call = 'request:httpCall("local_app", {[":method"]="GET", [":path"]="/", [":authority"]="db"}, "", 20000)'
        script = on_request("local size = request:body():length()", f'error(size .. "/" .. {call}[":status"])')
        self.assertEqual(self.post(script).status, 500)
        self.assertEventuallyIn(":3: 4/200", lambda: self.db.envoy.log)

    def test_replacedGlobals(self) -> None:
        """An error that has no text gives the status 500, also if the script has replaced C{pcall}."""
        script = "pcall, type = nil, nil\n" + on_request("error(setmetatable({}, {__tostring = error}))")
        self.assertEqual(self.post(script).status, 500)

    def test_respond(self) -> None:
        """A script can respond with the body for which it has waited."""
        response = self.post(on_request('request:respond({[":status"] = "403"}, request:body():getBytes(0, 4))'))
        self.assertEqual((response.status, response.body), (403, b"text"))

    def test_onlyResponses(self) -> None:
        """A required script that defines only C{envoy_on_response} lets the request pass and changes the response."""
        response = self.post('function envoy_on_response(response) response:headers():add("x-seen", "yes") end')
        self.assertEqual((response.status, response.headers.get("x-seen")), (200, "yes"))

    def test_anyText(self) -> None:
        """A script can begin with C{#!}, have long strings, and end with C{return} or a comment."""
        script = on_request('request:headers():add("x-text", [==[]]{a}]=]\\n]==])')
        for text in (f"#!/usr/bin/lua\n{script}\nreturn", f"{script} -- ]"):
            self.assertEqual(self.post(text).json()["headers"]["x-text"], "]]{a}]=]\\n")
