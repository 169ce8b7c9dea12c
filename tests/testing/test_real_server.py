"""A server on real ports."""

from __future__ import annotations

import socket
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import inlineCallbacks
from twisted.internet.error import ConnectionRefusedError
from twisted.internet.protocol import DatagramProtocol
from twisted.names.client import Resolver
from twisted.trial.unittest import TestCase

from txconsul.agent.listeners import listeners
from txconsul.configuration import ConfigurationError
from txconsul.http import server as http_server
from txconsul.testing import TestServer
from txconsul.testing.free_ports import FreePorts


class TestServerTests(TestCase):
    """In this process."""

    @inlineCallbacks
    def test_asked(self) -> Any:
        """A test server responds over HTTP and DNS, next to another one, until it is stopped."""
        server = yield TestServer(reactor).start()
        other = yield TestServer(reactor, {"datacenter": "east"}).start()
        self.addCleanup(other.stop)
        put = yield server.request("PUT", "/v1/kv/a", "1")
        got = yield server.request("GET", "/v1/kv/a?raw")
        self.assertEqual((put.json(), got.text), (True, "1"))
        missing = yield other.request("GET", "/v1/kv/a")
        self.assertEqual(missing.status, 404)
        self.assertIn(str(server.http_port), server.url)
        resolver = Resolver(servers=[("127.0.0.1", server.dns_port)])
        answers, _, _ = yield resolver.lookupAddress("consul.service.consul")
        self.assertEqual(answers[0].payload.dottedQuad(), "127.0.0.1")
        yield server.stop()
        yield server.stop()
        yield self.assertFailure(server.request("GET", "/v1/kv/a"), ConnectionRefusedError)

    async def test_outgoing_datagrams(self) -> None:
        """Each socket of a UDP check, a recursor or statsd gets a port of its own."""
        network, numbers = FreePorts(reactor), set()
        self.addCleanup(network.close)
        for _ in range(2):
            port = await network.datagrams("udp:0:interface=127.0.0.1", DatagramProtocol())
            self.addCleanup(port.stopListening)
            numbers.add(port.getHost().port)
        self.assertEqual(len(numbers), 2)

    @inlineCallbacks
    def test_reset(self) -> Any:
        """A test server is empty after a reset; a waiting client gets an answer, and indexes continue."""
        server = yield TestServer(reactor).start()
        self.addCleanup(server.stop)
        yield server.request("PUT", "/v1/kv/a", "1")
        yield server.request("PUT", "/v1/agent/service/register", {"Name": "web"})
        session = (yield server.request("PUT", "/v1/session/create")).json()["ID"]
        before = (yield server.request("GET", "/v1/kv/a")).index
        waiting = server.request("GET", f"/v1/kv/a?index={before}")
        yield server.request("GET", "/v1/kv/a")  # meanwhile the other connection is there
        ports = server.http_port, server.dns_port
        yield server.reset()
        self.assertEqual((yield waiting).status, 200)
        self.assertEqual((server.http_port, server.dns_port), ports)
        for path, empty in (
            ("/v1/kv/?keys", []),
            ("/v1/agent/services", {}),
            ("/v1/catalog/service/web", []),
            (f"/v1/session/info/{session}", []),
        ):
            self.assertEqual((yield server.request("GET", path)).json(), empty, path)
        self.assertGreater((yield server.request("GET", "/v1/kv/a")).index, before)

    @inlineCallbacks
    def test_resetUnfinishedRequest(self) -> Any:
        """
        Resetting a test server finishes although a client has sent only part of a request, and that request's key is
        not written.
        """
        self.patch(listeners, "STOP_SECONDS", 1e6)
        self.patch(http_server, "BODY_PAUSE_SECONDS_MAX", 1e6)
        server = yield TestServer(reactor).start()
        self.addCleanup(server.stop)
        with socket.create_connection(("127.0.0.1", server.http_port)) as client:
            client.sendall(b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n1")
            yield server.request("GET", "/v1/kv/a")  # meanwhile the other request has begun
            yield server.reset()
            self.assertEqual((yield server.request("GET", "/v1/kv/a")).status, 404)

    @inlineCallbacks
    def test_resetJoined(self) -> Any:
        """A server that another one has joined is reset only by force, and then leads alone."""
        server = yield TestServer(reactor, {"node_name": "one"}).start()
        self.addCleanup(server.stop)
        joining = {"node_name": "two", "bootstrap_expect": 0, "retry_join": [server.gossip_address]}
        other = TestServer(reactor, joining)
        self.addCleanup(other.stop)
        yield other.start()
        self.assertRaises(ValueError, server.reset)
        yield other.stop()
        yield server.reset(force=True)
        self.assertEqual(len((yield server.request("GET", "/v1/operator/raft/configuration")).json()["Servers"]), 1)
        self.assertEqual((yield server.request("PUT", "/v1/kv/a", "1")).text, "true")

    @inlineCallbacks
    def test_startAgain(self) -> Any:
        """A test server has its state and its ports when it is started again."""
        server = yield TestServer(reactor).start()
        self.addCleanup(server.stop)
        yield server.request("PUT", "/v1/kv/a", "1")
        url = server.url
        yield server.stop(keep_ports=True)
        yield server.start()
        self.assertEqual(server.url, url)
        self.assertEqual((yield server.request("GET", "/v1/kv/a?raw")).text, "1")

    @inlineCallbacks
    def test_firstRequest(self) -> Any:
        """The configured token is valid from the first request, although the leader still writes it."""
        token = "11111111-2222-3333-4444-555555555555"
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": token}}
        server = yield TestServer(reactor, {"acl": acl}).start()
        self.addCleanup(server.stop)
        answer = yield server.request("GET", "/v1/kv/?keys", headers={"X-Consul-Token": token})
        self.assertEqual((answer.status, answer.json()), (200, []))

    def test_unknownSetting(self) -> None:
        """An error names the key that is not known."""
        error = self.assertRaises(ConfigurationError, TestServer(reactor, {"datacentre": "east"}).start)
        self.assertIn("invalid config key datacentre", str(error))
