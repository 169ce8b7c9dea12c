"""L{GuardedApp} without a server or an agent."""

import asyncio
import contextlib
import socket
from unittest.mock import AsyncMock, Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.waiting import eventually_in_asyncio
from txconsul.client.mesh import request_matchers
from txconsul.client.mesh.connection_requirements import Requirements
from txconsul.client.mesh.rules import IntentionRules
from txconsul.client.web import guarded_app
from txconsul.client.web.guarded_app import CONNECTION_KEY, GuardedApp
from txconsul.client.web.mesh_connection import ConnectedService
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import Unavailable


class Cycle(Mock):
    """Stands for uvicorn's object for one request."""

    response_complete = disconnected = False

    async def receive(self):
        raise NotImplementedError


class GuardedAppTests(SynchronousTestCase):
    def setUp(self):
        self.patch(guarded_app, "REVIEW_SECONDS", 0)
        self.inbound = Mock(has_outdated_intentions=lambda: False, subscriber=Mock(change_of=AsyncMock()))
        self.inbound.calls.open = {}
        self.set_default(allow=True)
        peer = ConnectedService(ServiceID("trust.consul", "dc1", "shop"), 1, b"")
        near, _ = map(self.enterContext, socket.socketpair())
        self.connection = Mock(peer=peer, socket=near, is_locked_out=False, is_websocket=False, takes_requests=True)
        self.app, self.send = AsyncMock(), AsyncMock()
        self.guarded = GuardedApp(self.app, Mock(inbound=self.inbound), "", has_lifespan=False)

    def set_default(self, *, allow):
        credentials = Mock(requirements=Requirements({}, {}, {"Protocol": "http"}))
        self.inbound.present.return_value = credentials, IntentionRules("web", [], allow)

    def request(self, kind, *headers, version="1.1", path=b"/", cycle=None):
        scope = {"type": kind, "raw_path": path, "query_string": b"", "headers": [(b"host", b"web"), *headers]}
        scope |= {"http_version": version, "state": {CONNECTION_KEY: self.connection}}
        return self.guarded(scope, (cycle or Cycle()).receive, self.send)

    def reviewing(self, coroutine):
        """Run a coroutine while the running requests are reviewed."""

        async def run():
            task = asyncio.create_task(self.guarded.keep_reviewing())
            await coroutine
            self.assertFalse(task.done())

        asyncio.run(run())

    def review(self):
        asyncio.run(self.guarded._review(*self.inbound.present()))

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
        """A deny aborts a WebSocket whose connection is still open after its handler has returned."""
        asyncio.run(self.request("websocket"))
        self.set_default(allow=False)
        self.review()
        self.connection.abort.assert_called_once()

    def test_deniedResponse(self):
        """A deny aborts the connection of a running response of HTTP/1."""
        asyncio.run(self.request("http"))
        self.set_default(allow=False)
        self.review()
        self.connection.abort.assert_called_once()

    def test_completeResponse(self):
        """A deny leaves a connection open whose response is sent, even if its handler has further work."""
        asyncio.run(self.request("http", cycle=(cycle := Cycle())))
        cycle.response_complete = True
        self.set_default(allow=False)
        self.review()
        self.connection.abort.assert_not_called()

    def test_unreadResponse(self):
        """A deny aborts the connection of a complete response for which the socket had no room."""
        self.connection.socket.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            self.connection.socket.sendall(bytes(1 << 22))
        asyncio.run(self.request("http", cycle=Cycle(response_complete=True)))
        self.set_default(allow=False)
        self.review()
        self.connection.abort.assert_called_once()

    def test_laterRequest(self):
        """A deny of a connection's earlier request does not end its present one."""
        for path in b"/earlier", b"/present":
            asyncio.run(self.request("http", path=path))
        self.set_patterns(["/present"])
        self.review()
        self.connection.abort.assert_not_called()

    def test_deniedStream(self):
        """With HTTP/2, a deny resets only the denied stream."""
        cycles = {b"/allowed": Cycle(), b"/denied": Cycle(), b"/allowed2": Cycle()}
        for path, cycle in cycles.items():
            asyncio.run(self.request("http", version="2", path=path, cycle=cycle))
        self.set_patterns(["/allowed.*"])
        self.review()
        self.assertEqual([cycle.abort_stream.called for cycle in cycles.values()], [False, True, False])
        self.connection.abort.assert_not_called()

    def test_outdatedIntentions(self):
        """Intentions that are older than earlier ones end nothing."""
        asyncio.run(self.request("http"))
        self.set_default(allow=False)
        self.inbound.has_outdated_intentions = lambda: True
        self.reviewing(eventually_in_asyncio(lambda: self.inbound.subscriber.change_of.called))
        self.connection.abort.assert_not_called()

    def test_oneQuestionForCaller(self):
        """A review asks an agent without streams once about a caller, however many requests that has."""
        for _ in range(3):
            asyncio.run(self.request("http", version="2"))
        self.set_default(allow=None)
        self.inbound.denial = AsyncMock(return_value="")
        self.review()
        self.inbound.denial.assert_called_once()

    def test_deniedWhileAgentIsAsked(self):
        """A request is judged again if the intentions have changed while an agent without streams was asked."""
        self.set_default(allow=None)
        self.inbound.denial = AsyncMock(side_effect=lambda *question: self.set_default(allow=False) or "")
        asyncio.run(self.request("http"))
        self.app.assert_not_called()

    def test_runningResponseIsCall(self):
        """A running response counts as an open call, so its caller does not look unused."""
        asyncio.run(self.request("http"))
        self.assertEqual([*self.inbound.calls.open.values()], [self.connection.peer.id])

    def test_endedResponseIsNoCall(self):
        """A response that a deny has ended is no open call, although its handler still runs."""

        async def ignore_disconnect(scope, receive, send):
            self.set_default(allow=False)
            await self.guarded._review(*self.inbound.present())
            self.assertEqual(self.inbound.calls.open, {})

        self.app.side_effect = ignore_disconnect
        asyncio.run(self.request("http"))
        self.connection.abort.assert_called_once()

    def test_requestAfterLockout(self):
        """A connection that takes no more requests is aborted at its next one."""
        self.connection.is_locked_out, self.connection.takes_requests = True, False
        asyncio.run(self.request("http"))
        self.assertEqual((self.connection.abort.called, self.app.called), (True, False))

    def test_lastRequest(self):
        """Just after its lockout, a connection gets a response, and ends with it."""
        self.connection.is_locked_out = True
        asyncio.run(self.request("http"))
        self.assertEqual((self.connection.retire.called, self.app.called), (True, True))

    def test_noLastWebSocket(self):
        """A connection opens no WebSocket after its lockout, even while it takes requests."""
        self.connection.is_locked_out = True
        asyncio.run(self.request("websocket"))
        self.assertEqual((self.connection.abort.called, self.app.called), (True, False))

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

        self.reviewing(run())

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

        self.reviewing(run())

    def set_patterns(self, patterns):
        permissions = [{"Action": "allow", "HTTP": {"PathRegex": pattern}} for pattern in patterns]
        rules = IntentionRules("web", [{"SourceName": "shop", "Permissions": permissions}], False)
        self.inbound.present.return_value = self.inbound.present()[0], rules

    def test_unsupportedPattern(self):
        """An open WebSocket is aborted if its intention changes to a path pattern that only Envoy can compile."""

        async def run():
            await self.request("websocket")
            self.set_patterns([r"/\p{Latin}+"])
            await eventually_in_asyncio(lambda: self.connection.abort.called)

        self.reviewing(run())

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
        self.assertEqual((self.app.call_count, self.guarded._running, self.inbound.calls.open), (1, {}, {}))
