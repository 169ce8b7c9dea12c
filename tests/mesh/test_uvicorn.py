"""Applications under C{txconsul connect uvicorn}, in a cluster with access control."""

import os
import signal
import sys
from importlib.util import find_spec

import psutil
import websocket

from tests.interop.consul.beside_consul import consul
from tests.mesh.harness import MeshTestCase, examples
from tests.mesh.harness.uvicorn import ECHO, RawCaller, start_uvicorn, wait_for_instance
from tests.waiting import DEADLINE_SECONDS

XFCC = "x-forwarded-client-cert"
FORGED = "URI=spiffe://x.consul/ns/default/dc/dc1/svc/bank"
PERMISSIONS = [
    {"Action": "deny", "HTTP": {"PathPrefix": "/v1/admin"}},
    {"Action": "allow", "HTTP": {"PathPrefix": "/v1/", "Methods": ["GET", "POST"]}},
    {"Action": "allow", "HTTP": {"PathPrefix": "/my%20files/"}},
    {"Action": "allow", "HTTP": {"PathExact": "/header"}},
]
#: The status for each request with these permissions.
STATUSES = {
    "GET /v1/items": 200,
    "DELETE /v1/items": 403,
    "GET /v1/admin": 403,
    "GET /v1/x/../admin": 403,
    "GET /v1/admin%2Fusers": 403,
    "GET /v1/%2561dmin": 200,
    "GET /v1%2Fitems": 403,
    "GET /my%20files/a": 200,
    "GET http://web/v1/items": 200,
    "GET http://web/v1/admin": 403,
    "GET v1/items": 400,
    "OPTIONS *": 400,
    "get /v1/items": 400,
}
REPLACING = """
import ssl
from tests.mesh.web_apps import echo as app

ssl.SSLContext = type("SSLContext", (ssl.SSLContext,), {})
"""


class UvicornTestCase(MeshTestCase):
    def caller(self, cluster, service="shop"):
        caller = RawCaller(cluster, service)
        self.addCleanup(caller.close)
        return caller

    def write_permissions(self, cluster, service="web", protocol="http", permissions=PERMISSIONS):
        cluster.write(Kind="service-defaults", Name=service, Protocol=protocol)
        cluster.write(Kind="service-intentions", Name=service, Sources=[{"Name": "shop", "Permissions": permissions}])

    def serve(self, cluster, *arguments):
        address, process = start_uvicorn(cluster, "web", *arguments)
        wait_for_instance(cluster, "web", address)
        return address, process


class RequestTests(UvicornTestCase):
    """Each test has several facts, since each start of a server is expensive."""

    def check_server(self, *options):
        cluster = self.cluster
        self.write_permissions(cluster)
        address, process = self.serve(cluster, ECHO, "--root-path=/base", *options)
        caller = self.caller(cluster)
        self.check_requests(caller, address)
        self.assertEqual(self.caller(cluster, "other").request(address, "GET /v1/items").status, 403)
        process.wait_for("allow for the source other in the service-intentions entry web")
        self.check_websockets(caller, address)
        self.assertNotIn("Traceback", process.output)

    def check_requests(self, caller, address):
        """The application gets the judged path and the true caller, and neither a forged header nor a trailer."""
        self.assertEqual({line: caller.request(address, line).status for line in STATUSES}, STATUSES)
        forged = (f"{XFCC}: {FORGED}", f"{XFCC.replace('-', '_')}: {FORGED}", "x-forwarded-for: 10.1.2.3")
        body = f"1\r\na\r\n0\r\n{XFCC}: {FORGED}\r\nx-late: 1\r\n\r\n"
        seen = caller.request(address, "POST /v1/x/../a%20b?c", *forged, "transfer-encoding: chunked", body=body).json()
        self.assertEqual((seen["path"], seen["decoded"], seen["caller"]), ("/base/v1/a%20b?c", "/base/v1/a b", "shop"))
        self.assertEqual([name for name, _ in seen["headers"]], ["host", "x-forwarded-for", "transfer-encoding", XFCC])
        self.assertRegex(seen["headers"][-1][1], "^By=spiffe://[^;]*/svc/web;Hash=.*;URI=spiffe://[^;]*/svc/shop$")
        self.assertNotEqual(seen["client"], "10.1.2.3")

    def check_websockets(self, caller, address):
        """A denied handshake gets 403. New permissions close only the WebSocket that they deny."""

        def connect(path):
            connection = address.connect(caller.context)
            self.addCleanup(connection.close)
            return websocket.create_connection(f"ws://web{path}", DEADLINE_SECONDS, socket=connection)

        self.assertEqual(
            self.assertRaises(websocket.WebSocketBadStatusException, connect, "/v1/admin").status_code, 403
        )
        allowed, denied = connect("/v1/items"), connect("/my%20files/a")
        self.write_permissions(self.cluster, permissions=PERMISSIONS[:2])
        self.assertRaises((websocket.WebSocketConnectionClosedException, ConnectionError), denied.recv)
        allowed.send("still open")
        self.assertEqual(allowed.recv(), "still open")

    def test_asyncioAndH11(self):
        """
        With asyncio, h11 and wsproto, the server applies intentions to requests and WebSockets, and the application
        gets the normalized path and the true caller instead of forged headers.
        """
        self.check_server("--loop=asyncio", "--http=h11", "--ws=wsproto")

    def test_uvloopAndHttptools(self):
        """
        With uvloop, httptools and websockets, the server applies intentions to requests and WebSockets, and the
        application gets the normalized path and the true caller instead of forged headers.
        """
        self.check_server("--loop=uvloop", "--http=httptools", "--ws=websockets-sansio")

    def test_http2(self):
        """
        Envoy calls a uvicorn service whose protocol is C{http2} by HTTP/2, and intentions apply. A server that is
        limited to HTTP/1.1 warns that such calls will fail.
        """
        if find_spec("zttp") is None:
            self.skipTest("zttp is not installed")
        cluster = self.cluster
        self.write_permissions(cluster, protocol="http2")
        self.write_permissions(cluster, "db", protocol="http2")
        _, without = start_uvicorn(cluster, "db", ECHO, "--http=h11")
        address, _ = self.serve(cluster, ECHO, "--root-path=/base")
        upstream = cluster.service("shop", upstreams=["web"]).upstreams["web"]
        self.assertEventually(lambda: upstream.get("/v1/items").json()["version"], "2")
        self.assertEqual(upstream.get("/v1/admin").status, 403)
        self.check_requests(self.caller(cluster), address)
        without.wait_for("so Envoy's callers speak HTTP/2 and will fail")

    def check_older_agent(self, cluster):
        """Whole services are allowed and denied there. A caller with permissions is refused."""
        cluster.allow("other", "web")
        address, _ = self.serve(cluster, ECHO)
        other, shop = self.caller(cluster, "other"), self.caller(cluster)
        self.assertEqual([one.request(address, "GET /").status for one in (other, shop)], [200, 403])
        self.write_permissions(cluster)
        self.assertEventually(lambda: other.request(address, "GET /").status, 403)
        self.assertEqual(shop.request(address, "GET /v1/items").status, 403)

    def test_withoutSubscriptions(self):
        """
        When the agent's route for subscriptions is blocked, intentions still allow and deny whole services, and a
        caller whose intention has HTTP permissions is refused.
        """
        blocked = {"http_config": {"block_endpoints": ["/v1/txconsul/mesh/subscribe"]}}
        self.check_older_agent(self.new_cluster(server=blocked, client=None))

    def test_consul(self):
        """
        At an agent of Consul, intentions allow and deny whole services, and a caller whose intention has HTTP
        permissions is refused.
        """
        self.check_older_agent(self.new_cluster(program=[consul()]))


class FrameworkTests(UvicornTestCase):
    def test_frameworks(self):
        """Envoy and the manual's caller reach the manual's FastAPI service. Django and Flask know their caller too."""
        cluster = self.cluster
        service, client = [
            text for language, text in examples("python.md", "FastAPI, Django and Flask").blocks if language == "python"
        ][:2]
        (self.directory / "main.py").write_text(service)
        applications = {
            "web": ("main:app", f"--app-dir={self.directory}"),
            "django": ("tests.mesh.web_apps:django_app", "--factory"),
            "flask": ("tests.mesh.web_apps:flask_app", "--factory", "--interface=wsgi"),
        }
        addresses = {}
        for name, arguments in applications.items():
            self.write_permissions(cluster, name)
            addresses[name], _ = start_uvicorn(cluster, name, *arguments)
        for name, address in addresses.items():
            wait_for_instance(cluster, name, address)
        for upstream in cluster.service("shop", upstreams=[*applications]).upstreams.values():
            self.assertEventuallyIn(b"hello, shop", lambda upstream=upstream: upstream.get("/v1/hello").body)
            self.assertEqual(upstream.get("/v1/admin").status, 403)
        forged = f"{XFCC.replace('-', '_')}: {FORGED}"
        header = self.caller(cluster).request(addresses["flask"], "GET /header", forged).body.decode()
        self.assertRegex(header, "^By=[^,]*;URI=[^,;]*/svc/shop$")
        variables = cluster.agent.environment(cluster.token("shop"))
        program = cluster.start_program("caller", sys.executable, "-c", client, env=variables)
        self.assertEqual(program.wait(), 0)
        self.assertIn("hello, shop", program.output)


class InstanceTests(UvicornTestCase):
    def stop_with_workers(self, process):
        """Kill the workers of a failed test, which do not end with their parent."""
        for worker in psutil.Process(process.popen.pid).children() if process.popen.poll() is None else ():
            worker.kill()

    def test_workers(self):
        """
        Two workers are registered as one instance, with the ID, tag and metadata of the flags. The instance's check is
        still renewed after both workers have ended, and SIGTERM to their parent deregisters it.
        """
        cluster = self.cluster
        cluster.allow("shop", "web")
        flags = ("-id=web-blue", "-tag=blue", "-meta=version=2")
        patient = f"--timeout-worker-healthcheck={DEADLINE_SECONDS:.0f}"
        (self.directory / "main.py").write_text("from tests.mesh.web_apps import echo as app\n")
        options = "--workers=2", "--limit-max-requests=1", f"--app-dir={self.directory}", patient
        address, process = start_uvicorn(cluster, "web", "main:app", *options, flags=flags)
        self.addCleanup(self.stop_with_workers, process)
        process.wait_for("Application startup complete", times=2)
        instance = wait_for_instance(cluster, "web", address)
        fields = instance["ID"], instance["Tags"], instance["Meta"]["version"], instance["Connect"]["Native"]
        self.assertEqual(fields, ("web-blue", ["blue"], "2", True))
        self.assertEqual([*cluster.agent.call("GET", "/v1/agent/services")], ["web-blue"])
        (self.directory / "main.py").write_text("import os\nos._exit(1)\n")
        for ended in (1, 2):
            self.caller(cluster).request(address, "GET /")
            process.wait_for("Finished server process", times=ended)
        cluster.agent.call("PUT", "/v1/agent/check/fail/service:web-blue")
        self.assertEventually(
            lambda: cluster.agent.call("GET", "/v1/agent/checks")["service:web-blue"]["Status"], "passing"
        )
        process.signal(signal.SIGTERM)
        process.wait()
        self.assertEqual(cluster.agent.call("GET", "/v1/agent/services"), {})
        self.assertNotIn("Traceback", process.output)

    def test_replacedContext(self):
        """An application that replaces the TLS contexts, as truststore does, is not registered. The log says why."""
        (self.directory / "main.py").write_text(REPLACING)
        _, process = start_uvicorn(self.cluster, "web", "main:app", f"--app-dir={self.directory}")
        process.wait_for("has replaced ssl.SSLContext")
        self.assertEqual(self.cluster.agent.call("GET", "/v1/agent/services"), {})

    def test_reload(self):
        """With C{--reload}, the changed application is served, and still only to allowed callers."""
        cluster, file = self.cluster, self.directory / "main.py"
        cluster.allow("shop", "web")
        file.write_text("from tests.mesh.web_apps import echo as app\n")
        address, process = start_uvicorn(
            cluster, "web", "main:app", "--reload", f"--reload-dir={self.directory}", f"--app-dir={self.directory}"
        )
        self.addCleanup(self.stop_with_workers, process)
        wait_for_instance(cluster, "web", address)
        file.write_text("from tests.mesh.web_apps import echo as app\nprint('the second version', flush=True)\n")
        os.utime(file, (0, file.stat().st_mtime + 10))
        process.wait_for("the second version")
        callers = self.caller(cluster), self.caller(cluster, "other")
        self.assertEventually(lambda: [one.request(address, "GET /").status for one in callers], [200, 403])
        process.signal(signal.SIGTERM)
        process.wait()
