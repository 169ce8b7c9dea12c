"""What uvicorn's connections do when the CA's old roots are dropped."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.client.mesh.roots import NEW, OLD, chain_to, roots_with
from txconsul.client.mesh.inbound import REVIEW_SECONDS
from txconsul.client.web import mesh_connection, mesh_listener
from txconsul.client.web.mesh_connection import MeshConnection
from txconsul.client.web.mesh_listener import MeshListener

HTTP1, HTTP2 = ["shutdown"], ["shutdown", "go_away", "handle_idle"]


class DropTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.roots = Clock(), roots_with(OLD, NEW, mark=0)
        loop = SimpleNamespace(call_later=self.clock.callLater)
        self.patch(mesh_connection, "asyncio", SimpleNamespace(get_running_loop=lambda: loop))
        self.patch(mesh_listener, "_identify", Mock())
        inbound = Mock(trusted_roots=lambda: self.roots)
        inbound.subscriber.change_of = Mock(side_effect=asyncio.CancelledError)
        inbound.present.return_value = Mock(requirements=Mock(connections_max=0)), None
        self.listener = MeshListener(inbound, speaks_http2=False, offers_http2=False)
        self.listener.warn = Mock()

    def accept(self, root, methods=HTTP1):
        """Return a connection that a root has verified, and whose protocol has some methods."""
        transport = Mock(is_closing=lambda: False, get_protocol=Mock(return_value=Mock(methods)))
        transport.get_extra_info.return_value = Mock(get_verified_chain=lambda: chain_to(root), fileno=lambda: 1)
        self.listener.accept(connection := MeshConnection(), transport, 0)
        connection.abort = Mock()
        return connection

    def drop(self, seconds):
        self.roots = roots_with(NEW, mark=1)
        self.assertRaises(asyncio.CancelledError, self.listener.follow_roots().send, None)
        self.clock.advance(seconds)

    def test_pause(self):
        """A connection still takes requests for a second, so that a busy one can end with a response."""
        connection = self.accept(OLD)
        self.drop(REVIEW_SECONDS - 0.1)
        self.assertEqual((connection.takes_requests, connection.protocol.shutdown.called), (True, False))

    def test_afterPause(self):
        """After the pause, a connection takes no request, and ends with its running response."""
        connection = self.accept(OLD)
        self.drop(REVIEW_SECONDS)
        self.assertEqual((connection.takes_requests, connection.protocol.shutdown.called), (False, True))
        connection.abort.assert_not_called()

    def test_endlessResponse(self):
        """A connection is aborted within the 30 seconds that the manual promises."""
        connection = self.accept(OLD)
        self.drop(29)
        connection.abort.assert_called_once()

    def test_webSocket(self):
        """A WebSocket is aborted after the pause."""
        connection = self.accept(OLD)
        connection.is_websocket = True
        self.drop(REVIEW_SECONDS)
        connection.abort.assert_called_once()

    def test_http2(self):
        """A caller of HTTP/2 gets GOAWAY at once. There is no shutdown, which would give its requests status 503."""
        connection = self.accept(OLD, HTTP2)
        self.drop(0)
        connection.protocol.go_away.assert_called_once()
        self.clock.advance(60)
        connection.protocol.shutdown.assert_not_called()

    def test_renewed(self):
        """Nothing happens to a connection that the remaining root has verified."""
        connection = self.accept(NEW, HTTP2)
        self.drop(60)
        self.assertEqual((connection.protocol.mock_calls, connection.abort.called), ([], False))

    def test_dropDuringHandshake(self):
        """A handshake that ends after a drop is refused only if its own root is gone."""
        self.drop(0)
        self.assertEqual([self.accept(root).transport.abort.called for root in (OLD, NEW)], [True, False])
