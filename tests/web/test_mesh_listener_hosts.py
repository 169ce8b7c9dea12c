"""The addresses at which a single worker listens, and whether its sockets are open."""

from __future__ import annotations

import socket
from types import SimpleNamespace

from twisted.internet.defer import ensureDeferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.web.mesh_listener import MeshConnection, MeshListener


class HostTests(SynchronousTestCase):
    def test_wildcard(self):
        """Only the mesh's server at all IPv6 addresses gets those of IPv4 too."""
        listener = MeshListener(None, speaks_http2=False, offers_http2=False)
        listener.prepare(loop := SimpleNamespace(create_server=lambda host, **options: succeed(host)))
        servers = ("::", listener), ("::1", listener), ("::", None)
        hosts = [self.successResultOf(ensureDeferred(loop.create_server(host=host, ssl=ssl))) for host, ssl in servers]
        self.assertEqual(hosts, [["::", "0.0.0.0"], "::1", "::"])


class ClosedTests(SynchronousTestCase):
    def test_listener(self):
        """A listener is closed only after it has served."""
        listener = MeshListener(None, speaks_http2=False, offers_http2=False)
        server = SimpleNamespace(is_serving=lambda: True)
        listener.prepare(loop := SimpleNamespace(create_server=lambda **options: succeed(server)))
        self.assertFalse(listener.is_closed())
        self.successResultOf(ensureDeferred(loop.create_server(ssl=listener)))
        self.assertFalse(listener.is_closed())
        server.is_serving = lambda: False
        self.assertTrue(listener.is_closed())

    def test_connection(self):
        """A connection is open as long as its socket. A transport that is lost already may have none."""
        connection = MeshConnection()
        connection.socket = None
        self.assertFalse(connection.is_open())
        with socket.socket() as connection.socket:
            self.assertTrue(connection.is_open())
        self.assertFalse(connection.is_open())
