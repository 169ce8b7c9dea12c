"""The addresses at which a single worker listens."""

from __future__ import annotations

from types import SimpleNamespace

from twisted.internet.defer import ensureDeferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.web.mesh_listener import MeshListener


class HostTests(SynchronousTestCase):
    def test_wildcard(self):
        """Only the mesh's server at all IPv6 addresses gets those of IPv4 too."""
        listener = MeshListener(None, speaks_http2=False, offers_http2=False)
        listener.prepare(loop := SimpleNamespace(create_server=lambda host, **options: succeed(host)))
        servers = ("::", listener), ("::1", listener), ("::", None)
        hosts = [self.successResultOf(ensureDeferred(loop.create_server(host=host, ssl=ssl))) for host, ssl in servers]
        self.assertEqual(hosts, [["::", "0.0.0.0"], "::1", "::"])
