"""A window on agents that tests share, beside which real Envoys can run."""

import json
from typing import Any

from tests.browser.meshes import MeshWindowTestCase
from tests.mesh.harness import Cluster, MeshTestCase, Service
from tests.mesh.harness.agent import TOKEN

#: The settings of a client agent that serves the page, and answers DNS queries.
VIEWER = {"ui_config": {"enabled": True}, "acl": {"tokens": {"dns": TOKEN}}}


class SharedAgentsTestCase(MeshWindowTestCase, MeshTestCase):
    """
    The user is logged in at the client agent of a cluster that denies by default. All services speak HTTP.

    @ivar shown: that cluster.
    """

    def setUp(self) -> None:
        """Show the shared cluster."""
        super().setUp()
        self.show(self.shared_cluster("ui", client=VIEWER))

    def show(self, cluster: Cluster) -> None:
        """Use a cluster from now on."""
        self.shown, self.site = cluster, f"http://{cluster.agent.http}"
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.use_token(TOKEN)

    def use_token(self, secret: str) -> None:
        """Log in for the pages that are opened from now on."""
        token = self.shown.agent.call("GET", "/v1/acl/token/self", token=secret)
        self.open("robots.txt")
        self.browser.execute_script("localStorage.setItem('consul:token', arguments[0])", json.dumps(token))

    def api(self, method: str, path: str, value: object = None) -> Any:
        """The decoded response to a request with every permission."""
        return self.shown.agent.call(method, path, value)

    def write(self, kind: str, name: str, **fields: Any) -> None:
        """Write a config entry."""
        self.shown.write(Kind=kind, Name=name, **fields)

    def service(self, name: str, *upstreams: str | dict[str, str], envoy: bool = False) -> Service:
        """Register an instance with a sidecar, whose check passes."""
        return self.shown.service(name, upstreams=upstreams, envoy=envoy)
