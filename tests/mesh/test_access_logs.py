"""Access logs of real Envoys."""

import json
import re
from typing import Any

from tests.mesh.harness import Envoy, MeshTestCase, examples, new_address


def json_lines(envoy: Envoy, *keys: str) -> list[tuple[Any, ...]]:
    """Return some values of the access logs in Envoy's output."""
    return [tuple(map(json.loads(line).get, keys)) for line in envoy.log.splitlines() if re.fullmatch("{.*}", line)]


class AccessLogTests(MeshTestCase):
    """C{AccessLogs} of C{proxy-defaults}."""

    def setUp(self):
        super().setUp()
        self.path = self.directory / "access.log"
        manual = examples("envoy.md", "Access logs").replace("/var/log/envoy/access.log", self.path)
        self.default, self.to_file = manual.entries()

    def start_sidecars(self, logs):
        """Start C{web}, which may call C{db}, with this entry. Return its upstream, and the Envoys of C{db} and it."""
        self.cluster.write(logs)
        self.cluster.allow("web", "db")
        db, web = self.cluster.service("db", "http"), self.cluster.service("web", upstreams=["db"])
        upstream = web.upstreams["db"]
        self.assertEventually(lambda: upstream.get("/first").status, 200)
        return upstream, (db.envoy, web.envoy)

    def write_logs(self, **logs):
        self.cluster.write(Kind="proxy-defaults", Name="global", AccessLogs={"Enabled": True, **logs})

    def write_rejected(self, envoys, reason, **logs):
        """Write settings that Envoy rejects, and wait until the agent has reported that."""
        for envoy in envoys:
            envoy.may_reject += [reason]
        self.write_logs(**logs)
        line = f"proxy=db-sidecar-proxy: .*{reason}.*sent again without access logs"
        self.assertEventually(lambda: bool(re.search(line, self.cluster.agent.log)), True)

    def test_output(self) -> None:
        """Both sidecars log a request to their output, as the manual's first example configures."""
        _, envoys = self.start_sidecars(self.default)
        for envoy in envoys:
            self.assertEventuallyIn(("/first", 200), lambda envoy=envoy: json_lines(envoy, "path", "response_code"))

    def test_file(self) -> None:
        """Running sidecars begin to log to a file, as the manual's second example configures."""
        upstream, _ = self.start_sidecars(self.default)
        self.cluster.write(self.to_file)
        line = r"(?m)^GET /second 200 from spiffe://.*/svc/web$"
        self.assertEventually(lambda: upstream.get("/second") and bool(re.search(line, self.path.read_text())), True)

    def test_rejected(self) -> None:
        """New intentions still apply when Envoy rejects the log settings."""
        upstream, envoys = self.start_sidecars(self.default)
        for reason, logs in (
            ("NO_SUCH_VARIABLE", {"TextFormat": "%NO_SUCH_VARIABLE%"}),
            ("unable to open file", {"Type": "file", "Path": str(self.path / "below")}),
        ):
            self.write_rejected(envoys, reason, **logs)
            self.cluster.deny("web", "db")
            self.assertEventually(lambda: upstream.get("/").status, 403)
            self.cluster.allow("web", "db")
            self.assertEventually(lambda: upstream.get("/").status, 200)

    def test_corrected(self) -> None:
        """Valid settings take effect after Envoy has rejected others."""
        upstream, envoys = self.start_sidecars(self.default)
        self.write_rejected(envoys, "NO_SUCH_VARIABLE", TextFormat="%NO_SUCH_VARIABLE%")
        self.write_logs(Type="stderr", JSONFormat='{"request": {"path": "%REQ(:PATH)%"}}')
        self.assertEventuallyIn(
            ({"path": "/last"},), lambda: upstream.get("/last") and json_lines(envoys[0], "request")
        )

    def test_gateways(self) -> None:
        """With access logs enabled, ingress, terminating and mesh gateways each log a TCP connection."""
        cluster, port = self.cluster, new_address()
        cluster.write(Kind="proxy-defaults", Name="global", AccessLogs={"Enabled": True})
        cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "db"}])
        cluster.write(Kind="ingress-gateway", Name="in", Listeners=[{"Port": port.port, "Services": [{"Name": "db"}]}])
        cluster.allow("in", "db")
        cluster.external_service("db")
        terminating = cluster.gateway("terminating-gateway", "out")
        ingress = cluster.gateway("ingress-gateway", "in", **new_address(port.host).fields())
        mesh = cluster.gateway("mesh-gateway")
        self.assertEventually(port.send, b"db: hello")
        for gateway in (ingress, terminating):
            self.assertEventuallyIn((len(b"db: hello"),), lambda one=gateway.envoy: json_lines(one, "bytes_sent"))
        self.assertEventuallyIn(
            (str(mesh.address),), lambda: mesh.address.send() or json_lines(mesh.envoy, "downstream_local_address")
        )
