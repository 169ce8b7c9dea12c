"""WebSockets of Autobahn, which Daphne and Buildbot use, between two endpoints of the mesh."""

import sys
from importlib.util import find_spec
from unittest import SkipTest

from tests.real.client.agent_case import AgentTestCase

PROGRAM = """
import sys

from autobahn.twisted import websocket
from autobahn.twisted.resource import WebSocketResource
from twisted.internet.defer import Deferred
from twisted.internet.endpoints import clientFromString, serverFromString
from twisted.internet.error import ConnectError
from twisted.internet.task import deferLater, react
from twisted.web.server import Site

from txconsul.client import IMeshTransport


class Server(websocket.WebSocketServerProtocol):
    def onMessage(self, payload, isBinary):
        self.sendMessage(payload + b", " + IMeshTransport(self.transport).caller.encode())


class Client(websocket.WebSocketClientProtocol):
    heard = None

    def onOpen(self):
        self.sendMessage(b"hello")

    def onMessage(self, payload, isBinary):
        self.heard = payload.decode()
        self.sendClose()

    def onClose(self, wasClean, code, reason):
        self.factory.ended.callback((self.heard, wasClean))


async def main(reactor, host, way):
    server, client = websocket.WebSocketServerFactory(), websocket.WebSocketClientFactory("ws://chat")
    server.protocol, client.protocol, client.ended = Server, Client, Deferred()
    factory = Site(WebSocketResource(server)) if way == "upgrade" else server
    await serverFromString(reactor, f"mesh:chat:tcp:0:interface={host}").listen(factory)
    endpoint = clientFromString(reactor, "mesh:chat:source=shop")
    while True:
        try:
            await endpoint.connect(client)
            break
        except ConnectError:
            await deferLater(reactor, 0.1)
    print("result", await client.ended, flush=True)


react(main, sys.argv[1:])
"""


class WebSocketTests(AgentTestCase):
    def setUp(self) -> None:
        if find_spec("autobahn") is None:
            raise SkipTest("Autobahn is not installed: pip install '.[dev]'")
        super().setUp()

    def assertEchoes(self, way: str) -> None:
        command = (sys.executable, "-c", PROGRAM, self.bind_host, way)
        program = self.run_program(*command, env={"CONSUL_HTTP_ADDR": self.address})
        self.assertEqual(program.wait_for("^result ").strip(), "result ('hello, shop', True)")

    def test_factory(self) -> None:
        """A message is answered, and the connection closes cleanly."""
        self.assertEchoes("factory")

    def test_upgrade(self) -> None:
        """A WebSocket message is answered if Autobahn takes the connection over from twisted.web."""
        self.assertEchoes("upgrade")
