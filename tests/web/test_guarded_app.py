"""L{GuardedApp} without a server or an agent."""

import asyncio
from unittest.mock import AsyncMock, Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.waiting import eventually_in_asyncio
from txconsul.client.mesh import request_matchers
from txconsul.client.mesh.connection_requirements import Requirements
from txconsul.client.mesh.rules import IntentionRules
from txconsul.client.web import guarded_app
from txconsul.client.web.guarded_app import CONNECTION_KEY, GuardedApp
from txconsul.client.web.mesh_listener import ConnectedService
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import Unavailable


class GuardedAppTests(SynchronousTestCase):
    def setUp(self):
        self.patch(guarded_app, "REVIEW_SECONDS", 0)
        self.inbound = Mock(has_outdated_intentions=lambda: False, subscriber=Mock(change_of=AsyncMock()))
        self.inbound.calls.open = {}
        self.set_default(allow=True)
        self.connection = Mock(peer=ConnectedService(ServiceID("trust.consul", "dc1", "shop"), 1, b""), closing_mark=0)
        self.app, self.send = AsyncMock(), AsyncMock()
        self.listener = Mock(inbound=self.inbound, enforced_mark=0)
        self.guarded = GuardedApp(self.app, self.listener, "", has_lifespan=False)

    def set_default(self, *, allow, closing_mark=0):
        credentials = Mock(requirements=Requirements({}, {}, {"Protocol": "http"}), closing_mark=closing_mark)
        self.inbound.present.return_value = credentials, IntentionRules("web", [], allow)
        self.inbound.closing_mark.return_value = closing_mark

    def request(self, kind, *headers):
        scope = {"type": kind, "raw_path": b"/", "query_string": b"", "headers": [(b"host", b"web"), *headers]}
        return self.guarded({**scope, "state": {CONNECTION_KEY: self.connection}}, None, self.send)

    def test_scheme(self):
        """
        The application gets the scheme C{http} if C{X-Forwarded-Proto} says so, and C{https} if that header names a
        scheme such as C{ftp}.
        """
        for named, expected in (b"http", "http"), (b"ftp", "https"):
            asyncio.run(self.request("http", (b"x-forwarded-proto", named)))
            self.assertEqual(self.app.call_args.args[0]["scheme"], expected)

    def test_deniedWebSocket(self):
        """A WebSocket request that the intentions deny is answered only with C{websocket.close}."""
        self.set_default(allow=False)
        asyncio.run(self.request("websocket"))
        self.send.assert_called_once_with({"type": "websocket.close"})

    def test_deniedAfterHandler(self):
        """
        If a WebSocket's connection is still open after its handler has returned, it is aborted once the intentions deny
        its caller.
        """

        async def run():
            await self.request("websocket")
            self.assertIn(self.connection, self.guarded._sockets)
            self.set_default(allow=False)
            await eventually_in_asyncio(lambda: self.connection.abort.called)

        asyncio.run(run())

    def test_requestAfterDrop(self):
        """Once a drop of old roots is enforced, an earlier connection is aborted at its next request."""
        self.set_default(allow=True, closing_mark=1)
        self.listener.enforced_mark = 1
        asyncio.run(self.request("http"))
        self.assertEqual((self.connection.abort.called, self.app.called), (True, False))

    def test_lastRequest(self):
        """Until a drop of old roots is enforced, an earlier connection gets a response, and ends with it."""
        self.set_default(allow=True, closing_mark=1)
        asyncio.run(self.request("http"))
        self.assertEqual((self.connection.shut_down.called, self.app.called), (True, True))

    def test_noLastWebSocket(self):
        """A connection from before a drop of old roots opens no WebSocket, even before that is enforced."""
        self.set_default(allow=True, closing_mark=1)
        asyncio.run(self.request("websocket"))
        self.assertEqual((self.connection.abort.called, self.app.called), (True, False))

    def test_webSocketAfterDrop(self):
        """A drop of old roots closes an open WebSocket, even while the token is refused."""

        async def run():
            await self.request("websocket")
            self.inbound.present.side_effect = Unavailable("ACL not found")
            self.set_default(allow=True, closing_mark=1)
            await eventually_in_asyncio(lambda: self.connection.abort.called)

        asyncio.run(run())

    def test_reviewDuringUpdate(self):
        """A review is repeated if the client's thread had stored new intentions, but not yet announced them."""
        subscriber = self.inbound.subscriber
        subscriber.state.return_value = "old"

        async def change_of(state):
            self.set_default(allow=False)
            if state == "new":
                await asyncio.Event().wait()

        async def run():
            await self.request("websocket")
            await asyncio.sleep(0)
            subscriber.state.return_value, subscriber.change_of = "new", change_of
            await eventually_in_asyncio(lambda: self.connection.abort.called)

        asyncio.run(run())

    def test_failedReview(self):
        """
        If the agent does not answer whether an open WebSocket is still allowed, the question is repeated without a
        change of the intentions, and a denial then aborts the connection.
        """
        self.set_default(allow=None)
        self.inbound.denial = AsyncMock(side_effect=["", Unavailable("no response"), "denied"])
        self.inbound.subscriber.change_of = lambda state: asyncio.Event().wait()

        async def run():
            await self.request("websocket")
            await eventually_in_asyncio(lambda: self.connection.abort.called)

        asyncio.run(run())

    def set_patterns(self, patterns):
        permissions = [{"Action": "allow", "HTTP": {"PathRegex": pattern}} for pattern in patterns]
        rules = IntentionRules("web", [{"SourceName": "shop", "Permissions": permissions}], False)
        self.inbound.present.return_value = self.inbound.present()[0], rules

    def test_unsupportedPattern(self):
        """An open WebSocket is aborted if its intention changes to a path pattern that only Envoy can compile."""

        async def run():
            await self.request("websocket")
            self.set_patterns([r"/\p{Latin}+"])
            await eventually_in_asyncio(lambda: self.connection.abort.called or self.guarded._reviewing.done())
            self.connection.abort.assert_called()

        asyncio.run(run())

    def test_manyPatterns(self):
        """
        Checking a request against 20 permissions compiles each pattern only twice: for the path as it is sent, and
        decoded.
        """
        compiling = Mock(wraps=request_matchers._whole_text_pattern)
        self.patch(request_matchers, "_whole_text_pattern", compiling)
        self.set_patterns([*(f"/{number}" for number in range(19)), "/.*"])
        asyncio.run(self.request("http"))
        self.assertEqual(compiling.call_count, 2 * 20)  # for the path as it is sent, and decoded

    def test_closedWebSocket(self):
        """A closed WebSocket is forgotten."""
        self.connection.is_open.return_value = False
        asyncio.run(self.request("websocket"))
        self.assertEqual((self.app.call_count, self.guarded._sockets), (1, {}))
