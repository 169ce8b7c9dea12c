"""The adapter for requests outside the mesh, with instances in threads. Its lists are those of the transports."""

import io
import os
import socket
import ssl
import sys
import threading
from typing import Any
from unittest import mock

import requests

from tests.mesh.harness import Address, Application, Request, Response, certificate_files
from tests.real.process import ProcessTestCase
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Instance
from txconsul.client.web.instance_lists import InstanceList, InstanceQuery, RecentFailures
from txconsul.client.web.requests import ConsulAdapter, NoInstanceError

WEB, SECURE_WEB = "http://web.service.consul/", "https://web.service.consul/"


def hang_up(request: Request) -> Response:
    raise ConnectionResetError


class AdapterTests(ProcessTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.lists: dict[str, InstanceList] = {}
        self.open()

    def open(self, **options: Any) -> None:
        self.http, adapter = self.enterContext(requests.Session()), ConsulAdapter(**options)
        self.patch(adapter._finder.lists, "get", self.list_for)
        for scheme in "http://", "https://":
            self.http.mount(scheme, adapter)

    def list_for(self, query: InstanceQuery) -> InstanceList:
        return self.lists.get(query.service) or InstanceList(RecentFailures())

    def register(self, *addresses: Address, service: str = "web") -> None:
        """Give a service its instances, which requests try in this order."""
        found = self.lists[service] = InstanceList(RecentFailures())
        found.update([Instance(service, service, *address) for address in addresses])
        self.patch(found, "candidates", lambda: iter(found.result))

    def instance(self, respond: Any = None, *, tls: bool = False) -> Application:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) if tls else None
        if context:
            files = certificate_files("web.service.consul")
            context.load_cert_chain(files["cert_file"], files["key_file"])
            self.roots = files["ca_file"]
        application = Application("web", context)
        application.respond = respond or application.respond
        self.addCleanup(application.stop)
        return application

    def port(self, *, listens: bool) -> Address:
        """Return an address that refuses connections, or at which they get no response."""
        port = self.enterContext(socket.socket())
        port.bind((self.own_address()[0], 0))
        if listens:
            port.listen()
        return Address(*port.getsockname())

    def send(self, method: str = "GET", url: str = WEB, **options: Any) -> requests.Response:
        return self.http.request(method, url, **{"timeout": DEADLINE_SECONDS, **options})

    def test_withoutHttpx(self) -> None:
        """The adapter needs no httpx, also for the mesh."""
        code = "import sys; sys.modules['httpx'] = None; from txconsul.client.web.requests import *"
        program = self.run_program(sys.executable, "-c", f"{code}; ConsulAdapter(source='shop')")
        self.assertEqual(program.wait(), 0, program.output)

    def test_name(self) -> None:
        """The instance gets the path and the host of the URL, and the response has that URL."""
        self.register(self.instance().address)
        response = self.send(url="http://me:secret@v1.web.service.consul:80/a%2Fb?c")
        self.assertEqual(response.json()["path"], "/a%2Fb?c")
        self.assertEqual(response.json()["headers"]["host"], "v1.web.service.consul:80")
        self.assertEqual(
            [response.url, response.request.url], ["http://me:secret@v1.web.service.consul:80/a%2Fb?c"] * 2
        )

    def test_invalidAddress(self) -> None:
        """After an instance whose address cannot be in a URL, the next one gets the request."""
        self.register(Address("127.0.0.1:80", 80), self.instance().address)
        self.assertEqual(self.send("POST").status_code, 200)

    def test_redirects(self) -> None:
        """A relative redirect stays at the service's name, and one to another service has that host."""
        places = {"/": "/moved", "/moved": "http://db.service.consul/last"}
        self.register(self.instance(lambda request: Response(302, {"location": places[request.path]})).address)
        self.register(self.instance().address, service="db")
        response = self.send()
        self.assertEqual([one.url for one in response.history], [WEB, f"{WEB}moved"])
        self.assertEqual(response.json()["headers"]["host"], "db.service.consul")

    def test_cookies(self) -> None:
        """Cookies belong to the service, not to an instance."""
        self.register(self.instance(lambda request: Response(200, {"set-cookie": "a=b"})).address)
        self.assertEqual(self.send().cookies.list_domains(), ["web.service.consul"])

    def test_digest(self) -> None:
        """Authentication that sends a second request by itself uses the adapter again."""
        challenge = Response(401, {"www-authenticate": 'Digest realm="a", nonce="b"'})
        self.register(self.instance(lambda one: Response() if "authorization" in one.headers else challenge).address)
        self.assertEqual(self.send(auth=requests.auth.HTTPDigestAuth("me", "secret")).status_code, 200)

    def test_proxies(self) -> None:
        """Only other hosts are reached through a proxy, and no instance gets its password."""
        web = self.instance(lambda request: Response(302, {"location": "/end"}) if request.path == "/" else Response())
        proxy = self.port(listens=False)
        self.register(web.address)
        self.enterContext(mock.patch.dict(os.environ, http_proxy=f"http://me:secret@{proxy}", no_proxy="other"))
        self.send()
        self.assertEqual([request.headers.get("proxy-authorization") for request in web.requests], [None, None])
        self.assertRaises(requests.exceptions.ProxyError, self.send, url=f"http://{web.address}/")

    def test_noInstance(self) -> None:
        """
        If the agent has not responded within the connect timeout, a request raises L{NoInstanceError} with that reason.
        """
        error = self.assertRaises(NoInstanceError, self.send, timeout=(0.01, None))
        self.assertEqual(str(error), "service 'web' cannot be looked up: the agent has not responded yet")

    def test_refused(self) -> None:
        """A streamed body arrives whole at another instance if the first one refuses the connection."""
        web = self.instance()
        self.register(self.port(listens=False), web.address)
        self.send("POST", data=io.BytesIO(b"once"))
        self.assertEqual([request.body for request in web.requests], [b"once"])

    def test_noHandshake(self) -> None:
        """A POST goes to another instance if the first one ends the handshake."""
        listener, web = self.enterContext(socket.create_server((self.own_address()[0], 0))), self.instance(tls=True)
        threading.Thread(target=lambda: listener.accept()[0].close(), daemon=True).start()
        self.register(Address(*listener.getsockname()), web.address)
        self.send("POST", SECURE_WEB, data=io.BytesIO(b"once"), verify=self.roots)
        self.assertEqual([request.body for request in web.requests], [b"once"])

    def test_handshakeTimeout(self) -> None:
        """
        If no instance answers the TLS handshake, a POST is tried at three of the four instances, and raises
        C{ConnectTimeout} with the original request.
        """
        self.register(*(self.port(listens=True) for _ in range(4)))
        error = self.assertRaises(requests.ConnectTimeout, self.send, "POST", SECURE_WEB, timeout=0.01)
        self.assertEqual((error.__notes__[0].count(" port "), error.request.url), (3, SECURE_WEB))

    def test_lost(self) -> None:
        """
        After a lost connection, a GET with a body in memory is sent three times in all. A GET with a streamed body and
        a PUT are sent only once.
        """
        self.open(max_retries=5)
        for method, body, count in ("GET", b"a", 3), ("GET", io.BytesIO(b"a"), 1), ("PUT", b"a", 1):
            web = self.instance(hang_up)
            self.register(web.address)
            self.assertRaises(requests.ConnectionError, self.send, method, data=body)
            self.assertEqual(len(web.requests), count)

    def test_timeouts(self) -> None:
        """A request is not sent again after a timeout of its response, or of its own body."""
        web = self.instance()
        for body in b"", bytes(32 * 2**20):
            self.register(self.port(listens=True), web.address)
            self.assertRaises(requests.RequestException, self.send, data=body, timeout=0.1)
        self.assertEqual(web.requests, [])

    def test_tlsName(self) -> None:
        """The certificate must be for the name of the URL, also if a connection to the same address is open."""
        web = self.instance(tls=True)
        for service in "web", "db":
            self.register(web.address, service=service)
        self.send(url=SECURE_WEB, verify=self.roots)
        self.assertRaises(requests.exceptions.SSLError, self.send, url="https://db.service.consul/", verify=self.roots)

    def test_poolsAreBounded(self) -> None:
        """The pool that was not used for the longest time is closed, but its response can still be read."""
        self.open(watches_max=1)
        web = self.instance(lambda request: Response(body=bytes(100_000)), tls=True)
        self.register(web.address)
        self.register(self.port(listens=False), service="db")
        response = self.send(url=SECURE_WEB, verify=self.roots, stream=True)
        self.assertRaises(requests.ConnectionError, self.send, url="https://db.service.consul/")
        self.assertEqual([*response.connection._pools._named], ["db.service.consul"])
        self.assertEqual(len(response.content), 100_000)
