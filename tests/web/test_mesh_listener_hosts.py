"""The addresses at which a single worker listens, and whether its sockets are open."""

import socket
from types import SimpleNamespace

from twisted.internet.defer import ensureDeferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.web.mesh_connection import MeshConnection
from txconsul.client.web.mesh_listener import MeshListener


class HostTests(SynchronousTestCase):
    def test_wildcard(self):
        """
        The mesh's server for the host C{::} also listens at C{0.0.0.0}. Its other hosts, and other servers at C{::},
        are not changed.
        """
        listener = MeshListener(None, speaks_http2=False, offers_http2=False)
        listener.prepare(loop := SimpleNamespace(create_server=lambda host, **options: succeed(host)))
        servers = ("::", listener), ("::1", listener), ("::", None)
        hosts = [self.successResultOf(ensureDeferred(loop.create_server(host=host, ssl=ssl))) for host, ssl in servers]
        self.assertEqual(hosts, [["::", "0.0.0.0"], "::1", "::"])


class ClosedTests(SynchronousTestCase):
    def test_listener(self):
        """
        C{is_closed} is false before the listener's server is created and while it serves, and true once it has stopped
        serving.
        """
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
