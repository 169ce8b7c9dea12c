"""What holds for requests and for both transports of httpx in the mesh, also if other libraries patch C{ssl}."""

import asyncio
import json
import os
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.util import find_spec

import httpx
import requests
import urllib3
from anyio.streams.tls import TLSStream

from tests.mesh.harness import Application, Response
from tests.real.process import ProcessTestCase
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.mesh import ssl_contexts
from txconsul.client.mesh.data_plane import data_plane
from txconsul.client.web.httpx import AsyncConsulTransport, ConsulTransport
from txconsul.client.web.requests import ConsulAdapter

WEB, BANK = "http://web.service.consul/web", "http://bank.service.consul/bank"
NO_CONNECTION = (requests.ConnectionError, httpx.ConnectError)

PROGRAM = f"""
import sys
sys.modules["trio"] = None  # httpx imports it if it can, and that fails after a patch
exec(sys.argv[1])
import httpx, requests
from txconsul.client.web.httpx import ConsulTransport
from txconsul.client.web.requests import ConsulAdapter

callers = requests.Session(), httpx.Client(transport=ConsulTransport(source="shop"))
callers[0].mount("http://", ConsulAdapter(source="shop"))

def call():
    for http in callers:
        assert http.post("{WEB}", timeout=None).status_code == 200
        try:
            http.post("{BANK}", timeout=None)
        except (requests.ConnectionError, httpx.ConnectError) as error:
            assert "/svc/web answers instead of" in str(error)

exec(sys.argv[2])
"""
GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"


class CallersTestCase(ProcessTestCase):
    """The service C{web}, at whose address C{bank} is registered too."""

    def setUp(self):
        super().setUp()
        self.started(connect={"enabled": True})
        self.comes(lambda: self.ask("GET", "/v1/agent/connect/ca/leaf/web").status, 200)
        leaf, path = self.ask("GET", "/v1/agent/connect/ca/leaf/web").json(), self.directory / "web.pem"
        path.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(path)
        self.web = Application("web", context)
        self.addCleanup(self.web.stop)
        for name in "web", "bank":
            service = {"Service": name, **self.web.address.fields(), "Connect": {"Native": True}}
            self.ask("PUT", "/v1/catalog/register", json.dumps({"Node": "a", "Address": "a", "Service": service}))
        self.agent_address = f"unix://{self.socket_path}"
        self.options = {"source": "shop", "make_client": partial(Client, self.agent_address, environment={})}
        self.callers = self.by_requests, self.by_httpx, self.by_async_httpx

    def by_requests(self, url, **more):
        with requests.Session() as http:
            http.mount(url, ConsulAdapter(**self.options))
            return http.get(url, timeout=DEADLINE_SECONDS, **more)

    def by_httpx(self, url, **more):
        with httpx.Client(transport=ConsulTransport(**self.options)) as http:
            return http.get(url, timeout=DEADLINE_SECONDS, **more)

    def by_async_httpx(self, url, **more):
        async def get():
            async with httpx.AsyncClient(transport=AsyncConsulTransport(**self.options)) as http:
                return await http.get(url, timeout=DEADLINE_SECONDS, **more)

        return asyncio.run(get())

    def assertNothingSent(self, url, reason):
        for get in self.callers:
            self.assertIn(reason, str(self.assertRaises(NO_CONNECTION, get, url)))
        self.assertEqual(self.web.requests, [])


class CallersTests(CallersTestCase):
    def test_scheme(self):
        """
        The instance gets the URL's scheme in C{X-Forwarded-Proto}, unless the caller has set that header. The header is
        not added to the caller's own request object.
        """
        for get in self.callers:
            responses = get(WEB), get(WEB.replace("http", "https")), get(WEB, headers={"x-forwarded-PROTO": "https"})
            schemes = [response.json()["headers"]["x-forwarded-proto"] for response in responses]
            self.assertEqual(schemes, ["http", "https", "https"])
            self.assertNotIn("x-forwarded-proto", responses[0].request.headers)  # a redirect would keep it

    def test_otherContext(self):
        """Nothing is sent if the HTTP library takes another context than that of the mesh."""
        other = ssl._create_unverified_context()
        self.patch(urllib3.connection, "ssl_wrap_socket", lambda sock, **_: other.wrap_socket(sock))
        self.patch(httpx._transports.default, "create_ssl_context", lambda **_: other)
        self.assertNothingSent(BANK, "the mesh's TLS context")

    def test_innerContext(self):
        """Nothing is sent if C{ssl.SSLContext} uses another context inside, as that of truststore does."""
        inner = ssl._create_unverified_context()

        def replacement(original):
            return lambda one, *args, **more: original(inner if one.verify_mode else one, *args, **more)

        for method in "wrap_socket", "wrap_bio":
            self.patch(ssl.SSLContext, method, replacement(getattr(ssl.SSLContext, method)))
        self.assertNothingSent(WEB, "has replaced ssl.SSLContext")

    def test_bypassedVerifier(self):
        """No handshake succeeds if a library uses the mesh's context without its own methods."""
        make = ssl_contexts.MeshDestination.context

        def bare_context(destination):
            context = make(destination)
            context.check_hostname = False
            vars(context).clear()
            return context

        self.patch(ssl_contexts.MeshDestination, "context", bare_context)
        self.assertNothingSent(BANK, "CERTIFICATE_VERIFY_FAILED")

    def test_implicitHandshake(self):
        """Another service gets nothing if the library leaves the handshake to its first write."""
        call = TLSStream._call_sslobject_method

        async def without_handshake(stream, method, *args):
            return None if method.__name__ == "do_handshake" else await call(stream, method, *args)

        self.patch(TLSStream, "_call_sslobject_method", without_handshake)
        self.by_async_httpx(WEB)
        self.assertRaises(httpx.NetworkError, self.by_async_httpx, BANK)
        self.assertEqual([request.path for request in self.web.requests], ["/web"])

    def test_tlsErrors(self):
        """An error of TLS has a type of httpx. A GET is sent again after one in the headers, but not in the body."""
        self.web.respond, read = lambda request: Response(body=bytes(100_000) + b"end"), ssl.SSLObject.read

        def failing_read(*args):
            if place in (data := read(*args)):
                raise ssl.SSLError("bad record mac")
            return data

        self.patch(ssl.SSLObject, "read", failing_read)
        for place, count in (b"HTTP/1.1", 3), (b"\0end", 1):
            self.web.requests.clear()
            self.assertRaises(httpx.ReadError, self.by_async_httpx, WEB)
            self.assertEqual(len(self.web.requests), count, place)

    def test_droppedRoots(self):
        """An instance with an old certificate gets requests after a new root. After a drop, it gets none."""
        runner, session = asyncio.Runner(), requests.Session()
        session.mount(WEB, ConsulAdapter(**self.options))
        blocking = httpx.Client(transport=ConsulTransport(**self.options))
        awaited = httpx.AsyncClient(transport=AsyncConsulTransport(**self.options))
        for close in runner.close, session.close, blocking.close, lambda: runner.run(awaited.aclose()):
            self.addCleanup(close)

        def is_served(get):
            try:
                return get(WEB, timeout=DEADLINE_SECONDS).status_code == 200
            except NO_CONNECTION as error:
                self.assertIn("CERTIFICATE_VERIFY_FAILED", str(error))
                return False

        callers = session.get, blocking.get, lambda *args, **more: runner.run(awaited.get(*args, **more))
        config = {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
        self.assertEqual(self.ask("PUT", "/v1/connect/ca/configuration", json.dumps(config)).status, 200)
        self.assertEqual([*map(is_served, callers)], [True] * 3)
        drop = {"RootID": self.ask("GET", "/v1/connect/ca/roots").json()["ActiveRootID"]}
        self.assertEqual(self.ask("PUT", "/v1/connect/ca/distrust", json.dumps(drop)).status, 200)
        self.comes(lambda: [*map(is_served, callers)], [False] * 3)

    def test_responseAfterDrop(self):
        """A request that was sent before a drop gets no later response from an instance with an old certificate."""
        self.patch(ssl_contexts, "CALLER_SECONDS", 0)
        threads, dropped = self.enterContext(ThreadPoolExecutor(len(self.callers))), threading.Event()
        self.addCleanup(dropped.set)
        self.web.respond = lambda request: dropped.wait() and Response(200)
        running = [threads.submit(get, WEB) for get in self.callers]
        self.comes(lambda: len(self.web.requests), len(running))
        self.assertEqual(self.ask("PUT", "/v1/connect/ca/rotation").status, 200)
        drop = {"RootID": self.ask("GET", "/v1/connect/ca/roots").json()["ActiveRootID"]}
        self.assertEqual(self.ask("PUT", "/v1/connect/ca/distrust", json.dumps(drop)).status, 200)
        plane = data_plane(self.options["make_client"]()._connection)
        self.comes(lambda: plane.trusted_roots.closing_mark > 0, True)
        dropped.set()
        for request in running:
            self.assertIsInstance(request.exception(), (requests.ConnectionError, httpx.NetworkError))


class PatchedTests(CallersTestCase):
    if not (find_spec("gevent") and find_spec("eventlet")):
        skip = "there is no gevent or no eventlet"

    def test_patched(self):
        """Only the right service gets requests, whenever gevent patches, and under eventlet."""
        self.web.respond = lambda request: Response(200, {"connection": "close"})
        at_once = "gevent.joinall([gevent.spawn(call) for _ in range(3)], raise_error=True)"
        for before, after in (
            ("import eventlet; eventlet.monkey_patch()", "call()"),
            (GEVENT, at_once),
            ("", f"{GEVENT}; {at_once}"),
            ("", f"call(); {GEVENT}; {at_once}"),
        ):
            command = [sys.executable, "-c", PROGRAM, before, after]
            environment = {**os.environ, "CONSUL_HTTP_ADDR": self.agent_address}
            done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
            self.assertEqual(done.returncode, 0, f"{before}; {after}: {done.stderr}")
            self.assertEqual({request.path for request in self.web.requests}, {"/web"})
