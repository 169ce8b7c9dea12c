"""Changes of config entries, as a client with an open connection sees them."""

from __future__ import annotations

import http.client
from contextlib import closing

from tests.mesh.harness import MeshTestCase


class OpenConnectionTests(MeshTestCase):
    """Why every HTTP upstream has its routes by RDS: a listener that drains would keep a route to a removed cluster."""

    def test_firstResolver(self) -> None:
        """The connection follows the first config entry of its upstream."""
        self.cluster.service("db", "http")
        new = self.cluster.service("new", "http")
        web = self.cluster.service("web", upstreams=["db"])
        self.cluster.allow("web", "db")
        self.cluster.allow("web", "new")
        upstream = web.upstreams["db"]
        self.assertEventually(lambda: upstream.get("/").status, 200)
        with closing(http.client.HTTPConnection("db")) as client:
            client.sock, client.auto_open = upstream.connect(), 0

            def status(path: str) -> int:
                client.request("GET", path)
                with client.getresponse() as response:
                    response.read()
                    return response.status

            self.assertEqual(status("/"), 200)
            self.cluster.write(Kind="service-resolver", Name="db", Redirect={"Service": "new"})
            self.assertEventually(lambda: (upstream.get("/").status, bool(new.application.requests)), (200, True))
            self.assertEventually(lambda: web.envoy.instances("db.default.dc1"), set())
            self.assertEqual(status("/open"), 200)
            self.assertEqual(new.application.requests[-1].path, "/open")
