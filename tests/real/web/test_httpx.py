"""The transports for httpx, with a real agent and instances in threads."""

import asyncio
import contextlib
import json
import os
import socket
import ssl
import threading
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any

import httpx
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from twisted.trial.unittest import SynchronousTestCase

from tests.real.process import ProcessTestCase, until
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.web import instance_lists
from txconsul.client.web.httpx import AsyncConsulTransport, ConsulTransport, NoHealthyInstance
from txconsul.client.web.pools import VerifiedPools

WEB = "http://web.service.consul/"


class _Echo(BaseHTTPRequestHandler):
    """Responds with its port, and the host and the body of the request."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        data = json.dumps([self.connection.getsockname()[1], self.headers["Host"], body]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_POST = do_GET

    def log_message(self, *arguments: Any) -> None:
        pass


class TransportTestCase(ProcessTestCase):
    """An agent, instances, and an C{httpx.Client}."""

    def setUp(self) -> None:
        super().setUp()
        self.token = ""
        self.host = self.own_address()[0]

    def make_client(self) -> Client:
        """A client of the agent."""
        return Client(f"unix://{self.socket_path}", token=self.token, environment={})

    def open(self, **options: Any) -> None:
        """Make the client for L{request}."""
        self.http = httpx.Client(transport=ConsulTransport(make_client=self.make_client, **options))
        self.addCleanup(self.close)

    def close(self) -> None:
        """Close the client."""
        self.http.close()

    def request(self, url: str = WEB, timeout: float = DEADLINE_SECONDS) -> httpx.Response:
        """Send a GET."""
        return self.http.get(url, timeout=timeout)

    def post_stream(self) -> httpx.Response:
        """Send a POST whose body can be read only once."""

        def body() -> Iterator[bytes]:
            yield b"once"

        return self.http.post(WEB, content=body(), headers={"Content-Length": "4"}, timeout=DEADLINE_SECONDS)

    def instance(self, tls: ssl.SSLContext | None = None) -> int:
        """Start a server, and return its port."""
        server = ThreadingTCPServer((self.host, 0), _Echo)
        server.daemon_threads = True
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server.server_address[1]

    def register(self, port: int, name: str = "web", **fields: Any) -> None:
        """Register an instance, and wait until it is in the catalog."""
        service = {"Name": name, "ID": f"{name}-{port}", "Address": self.host, "Port": port, **fields}
        self.assertEqual(self.ask("PUT", "/v1/agent/service/register", json.dumps(service)).status, 200)
        self.comes(lambda: f'"{name}-{port}"'.encode() in self.ask("GET", f"/v1/health/service/{name}").body, True)


class TransportTests(TransportTestCase):
    """The transport of C{httpx.Client}."""

    def test_watched(self) -> None:
        """
        Requests to a service's name go only to its healthy instances, follow changes of health, and use the last known
        instances while the agent is down. Without a known instance they raise L{NoHealthyInstance}. Closing the client
        ends its watches.
        """
        agent = self.started()
        self.open()
        first, second = self.instance(), self.instance()
        error = self.assertRaises(NoHealthyInstance, self.request)
        self.assertEqual((str(error), error.request.url), ("service 'web' has no healthy instance", WEB))
        self.register(first, Tags=["v1"])
        self.register(second, Check={"TTL": "1h"})
        response = self.request("http://v1.web.service.dc1.consul/")
        self.assertEqual(response.json(), [first, "v1.web.service.dc1.consul", ""])
        self.assertEqual(response.url, "http://v1.web.service.dc1.consul/")

        def ports() -> set[int]:
            with contextlib.suppress(NoHealthyInstance):
                return {self.request().json()[0] for _ in range(20)}
            return set()

        self.comes(ports, {first})
        self.ask("PUT", f"/v1/agent/check/pass/service:web-{second}")
        self.comes(ports, {first, second})
        self.assertEqual(self.request(f"http://{self.host}:{first}/").json(), [first, f"{self.host}:{first}", ""])
        with self.assertLogs("txconsul.client", "WARNING") as logs:
            agent.kill()
            until(lambda: logs.output, lambda: "the watch has not failed")
            self.assertEqual(self.request().status_code, 200)
            error = self.assertRaises(NoHealthyInstance, self.request, "http://db.service.consul/")
            self.assertIn("service 'db' cannot be looked up: GET /v1/health/service/db", str(error))
            watches = self.http._transport._finder.lists._watches
            self.close()
        self.assertEqual(watches._tasks, {})

    def test_retry(self) -> None:
        """A streamed body arrives whole at another instance if the first one refuses the connection."""
        self.started()
        self.open()
        with socket.socket() as closed:
            closed.bind((self.host, 0))
            dead, alive = closed.getsockname()[1], self.instance()
            self.patch(instance_lists.random, "choice", lambda found: min(found, key=lambda one: one.port != dead))
            self.register(dead)
            self.register(alive)
            self.assertEqual(self.post_stream().json(), [alive, "web.service.consul", "once"])

    def test_agentHangs(self) -> None:
        """If the agent does not respond, the first request raises L{NoHealthyInstance} after its connect timeout."""
        with socket.socket(socket.AF_UNIX) as agent:
            agent.bind(self.socket_path)
            agent.listen()
            self.open()
            error = self.assertRaises(NoHealthyInstance, self.request, timeout=0.01)
            self.assertIn("the agent has not responded yet", str(error))
            self.close()

    def test_tlsName(self) -> None:
        """The certificate must be for the name of the URL, also if a connection to the same address is open."""
        key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
        name = x509.Name.from_rfc4514_string("CN=web")
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("web.service.consul")]), False)
        pem, path = serialization.Encoding.PEM, self.directory / "web.pem"
        secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        path.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem) + secret)
        serving, verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        serving.load_cert_chain(path)
        verifying.load_verify_locations(path)
        self.started()
        port = self.instance(serving)
        self.register(port)
        self.register(port, "db")
        self.open(verify=verifying, watches_max=1)
        for other in ("db.service.consul", f"{self.host}:{port}"):
            self.assertEqual(self.request("https://web.service.consul/").json()[0], port)
            error = self.assertRaises(httpx.ConnectError, self.request, f"https://{other}/")
            self.assertIn("CERTIFICATE_VERIFY_FAILED", str(error))
        self.assertEqual(len(self.http._transport._pools.all()), 2)


class AsyncTransportTests(TransportTests):
    """The same for C{httpx.AsyncClient}."""

    def open(self, **options: Any) -> None:
        """See L{TransportTestCase}."""
        self.runner = asyncio.Runner()
        self.addCleanup(self.runner.close)
        self.http = httpx.AsyncClient(transport=AsyncConsulTransport(make_client=self.make_client, **options))
        self.addCleanup(self.close)

    def close(self) -> None:
        """See L{TransportTestCase}."""
        self.runner.run(self.http.aclose())

    def request(self, url: str = WEB, timeout: float = DEADLINE_SECONDS) -> httpx.Response:
        """See L{TransportTestCase}."""
        return self.runner.run(self.http.get(url, timeout=timeout))

    def post_stream(self) -> httpx.Response:
        """See L{TransportTestCase}."""

        async def body() -> AsyncIterator[bytes]:
            yield b"once"

        headers = {"Content-Length": "4"}
        return self.runner.run(self.http.post(WEB, content=body(), headers=headers, timeout=DEADLINE_SECONDS))


class WatchTests(TransportTestCase):
    """What both transports share is tested with one."""

    def test_namedPort(self) -> None:
        """
        A request to C{admin.port.web.service.consul} goes to the instance's port named C{admin}, and one without a port
        name to its default port.
        """
        self.started()
        self.open()
        ports = [{"Name": "http", "Port": self.instance(), "Default": True}, {"Name": "admin", "Port": self.instance()}]
        self.register(0, Ports=ports)
        self.assertEqual(self.request().json()[0], ports[0]["Port"])
        self.assertEqual(self.request("http://admin.port.web.service.consul/").json()[0], ports[1]["Port"])

    def test_watchesAreBounded(self) -> None:
        """With C{watches_max=2}, the transport keeps watching only the two services that were used most recently."""
        self.started()
        self.open(watches_max=2)
        self.register(self.instance())
        for number in range(5):
            self.request()
            self.assertRaises(NoHealthyInstance, self.request, f"http://other{number}.service.consul/")
        lists = self.http._transport._finder.lists
        self.comes(lambda: len(lists._watches._tasks), 2)
        self.assertEqual([query.service for query in lists._lists], ["web", "other4"])

    def test_permission(self) -> None:
        """A token that may not read the service is named as the cause."""
        self.started(acl={"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}})
        self.comes(lambda: self.ask("GET", "/v1/acl/token/self?token=root").status, 200)
        self.ask(
            "PUT", "/v1/catalog/register?token=root", '{"Node": "a", "Address": "a", "Service": {"Service": "web"}}'
        )
        self.token = self.ask("PUT", "/v1/acl/token?token=root", "{}").json()["SecretID"]
        self.open()
        self.assertIn("Permission denied", str(self.assertRaises(NoHealthyInstance, self.request)))

    def test_noToken(self) -> None:
        """If ACLs deny by default, the error of a caller without a token mentions that."""
        self.started(acl={"enabled": True, "default_policy": "deny"})
        self.open()
        self.assertIn("without a token", str(self.assertRaises(NoHealthyInstance, self.request)))

    def test_fork(self) -> None:
        """A child process has watches of its own."""
        self.started()
        self.open()
        self.assertRaises(NoHealthyInstance, self.request)
        lists = self.http._transport._finder.lists
        parents = lists._watches
        self.addCleanup(parents.stop, True)
        self.register(self.instance())
        lists._process = os.getppid()  # a real fork of the tests would copy their other threads' locks
        self.assertEqual(self.request().status_code, 200)
        self.assertIsNot(lists._watches, parents)


class PoolLimitTests(SynchronousTestCase):
    def test_lastPools(self) -> None:
        """Only the oldest pools beyond the limit are closed."""
        pools, made, closed = VerifiedPools(lambda name: object(), 3), [], []
        for name in "abcde":
            made.append(pools.acquire(name))
            closed += pools.release(name)
            self.assertEqual(closed, made[:-3])
