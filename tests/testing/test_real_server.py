"""A server on real ports."""

import socket

from twisted.internet import reactor
from twisted.internet.error import ConnectionRefusedError
from twisted.internet.protocol import DatagramProtocol
from twisted.names.client import Resolver
from twisted.trial.unittest import TestCase

from tests import slow
from txconsul.agent.listeners import listeners
from txconsul.configuration import ConfigurationError
from txconsul.net.http_server import server as http_server
from txconsul.testing import TestServer
from txconsul.testing.free_ports import FreePorts


@slow
class TestServerTests(TestCase):
    """In this process."""

    async def test_asked(self) -> None:
        """A test server responds over HTTP and DNS, next to another one, until it is stopped."""
        server = await TestServer(reactor).start()
        other = await TestServer(reactor, {"datacenter": "east"}).start()
        self.addCleanup(other.stop)
        put = await server.request("PUT", "/v1/kv/a", "1")
        got = await server.request("GET", "/v1/kv/a?raw")
        self.assertEqual((put.json(), got.text), (True, "1"))
        missing = await other.request("GET", "/v1/kv/a")
        self.assertEqual(missing.status, 404)
        self.assertIn(str(server.http_port), server.url)
        resolver = Resolver(servers=[("127.0.0.1", server.dns_port)])
        answers, _, _ = await resolver.lookupAddress("consul.service.consul")
        self.assertEqual(answers[0].payload.dottedQuad(), "127.0.0.1")
        await server.stop()
        await server.stop()
        await self.assertFailure(server.request("GET", "/v1/kv/a"), ConnectionRefusedError)

    async def test_outgoing_datagrams(self) -> None:
        """Each socket of a UDP check, a recursor or statsd gets a port of its own."""
        network, numbers = FreePorts(reactor), set()
        self.addCleanup(network.close)
        for _ in range(2):
            port = await network.datagrams("udp:0:interface=127.0.0.1", DatagramProtocol())
            self.addCleanup(port.stopListening)
            numbers.add(port.getHost().port)
        self.assertEqual(len(numbers), 2)

    async def test_reset(self) -> None:
        """A test server is empty after a reset; a waiting client gets an answer, and indexes continue."""
        server = await TestServer(reactor).start()
        self.addCleanup(server.stop)
        await server.request("PUT", "/v1/kv/a", "1")
        await server.request("PUT", "/v1/agent/service/register", {"Name": "web"})
        session = (await server.request("PUT", "/v1/session/create")).json()["ID"]
        before = (await server.request("GET", "/v1/kv/a")).index
        waiting = server.request("GET", f"/v1/kv/a?index={before}")
        await server.request("GET", "/v1/kv/a")  # meanwhile the other connection is there
        ports = server.http_port, server.dns_port
        await server.reset()
        self.assertEqual((await waiting).status, 200)
        self.assertEqual((server.http_port, server.dns_port), ports)
        for path, empty in (
            ("/v1/kv/?keys", []),
            ("/v1/agent/services", {}),
            ("/v1/catalog/service/web", []),
            (f"/v1/session/info/{session}", []),
        ):
            self.assertEqual((await server.request("GET", path)).json(), empty, path)
        self.assertGreater((await server.request("GET", "/v1/kv/a")).index, before)

    async def test_resetUnfinishedRequest(self) -> None:
        """
        Resetting a test server finishes although a client has sent only part of a request, and that request's key is
        not written.
        """
        self.patch(listeners, "STOP_SECONDS", 1e6)
        self.patch(http_server, "BODY_PAUSE_SECONDS_MAX", 1e6)
        server = await TestServer(reactor).start()
        self.addCleanup(server.stop)
        with socket.create_connection(("127.0.0.1", server.http_port)) as client:
            client.sendall(b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n1")
            await server.request("GET", "/v1/kv/a")  # meanwhile the other request has begun
            await server.reset()
            self.assertEqual((await server.request("GET", "/v1/kv/a")).status, 404)

    async def test_resetJoined(self) -> None:
        """A server that another one has joined is reset only by force, and then leads alone."""
        server = await TestServer(reactor, {"node_name": "one"}).start()
        self.addCleanup(server.stop)
        joining = {"node_name": "two", "bootstrap_expect": 0, "retry_join": [server.gossip_address]}
        other = TestServer(reactor, joining)
        self.addCleanup(other.stop)
        await other.start()
        self.assertRaises(ValueError, server.reset)
        await other.stop()
        await server.reset(force=True)
        self.assertEqual(len((await server.request("GET", "/v1/operator/raft/configuration")).json()["Servers"]), 1)
        self.assertEqual((await server.request("PUT", "/v1/kv/a", "1")).text, "true")

    async def test_startAgain(self) -> None:
        """A test server has its state and its ports when it is started again."""
        server = await TestServer(reactor).start()
        self.addCleanup(server.stop)
        await server.request("PUT", "/v1/kv/a", "1")
        url = server.url
        await server.stop(keep_ports=True)
        await server.start()
        self.assertEqual(server.url, url)
        self.assertEqual((await server.request("GET", "/v1/kv/a?raw")).text, "1")

    async def test_firstRequest(self) -> None:
        """The configured token is valid from the first request, although the leader still writes it."""
        token = "11111111-2222-3333-4444-555555555555"
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": token}}
        server = await TestServer(reactor, {"acl": acl}).start()
        self.addCleanup(server.stop)
        answer = await server.request("GET", "/v1/kv/?keys", headers={"X-Consul-Token": token})
        self.assertEqual((answer.status, answer.json()), (200, []))

    def test_unknownSetting(self) -> None:
        """An error names the key that is not known."""
        error = self.assertRaises(ConfigurationError, TestServer(reactor, {"datacentre": "east"}).start)
        self.assertIn("invalid config key datacentre", str(error))
