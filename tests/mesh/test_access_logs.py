"""Access logs of real Envoys."""

from __future__ import annotations

import json
import re
from typing import Any

from tests.mesh.harness import Envoy, MeshTestCase, examples, new_address


def json_lines(envoy: Envoy, *keys: str) -> list[tuple[Any, ...]]:
    """Return some values of the access logs in Envoy's output."""
    return [tuple(map(json.loads(line).get, keys)) for line in envoy.log.splitlines() if re.fullmatch("{.*}", line)]


class AccessLogTests(MeshTestCase):
    """C{AccessLogs} of C{proxy-defaults}."""

    def test_sidecars(self) -> None:
        """
        Sidecars log requests to their output and to a file, as the manual's examples configure. When Envoy rejects the
        log settings, the agent reports it and new intentions still apply. Valid settings take effect again afterwards.
        """
        cluster, path = self.cluster, self.directory / "access.log"
        default, to_file = examples("envoy.md", "Access logs").replace("/var/log/envoy/access.log", path).entries()
        cluster.write(default)
        cluster.allow("web", "db")
        db, web = cluster.service("db", "http"), cluster.service("web", upstreams=["db"])
        assert db.envoy is not None
        assert web.envoy is not None
        upstream, envoys = web.upstreams["db"], (db.envoy, web.envoy)
        self.assertEventually(lambda: upstream.get("/first").status, 200)
        for envoy in envoys:
            self.assertEventuallyIn(("/first", 200), lambda envoy=envoy: json_lines(envoy, "path", "response_code"))

        cluster.write(to_file)
        line = r"(?m)^GET /second 200 from spiffe://.*/svc/web$"
        self.assertEventually(lambda: upstream.get("/second") and bool(re.search(line, path.read_text())), True)

        for envoy in envoys:
            envoy.may_reject += ["NO_SUCH_VARIABLE", "unable to open file"]
        rejected = {"TextFormat": "%NO_SUCH_VARIABLE%"}, {"Type": "file", "Path": str(path / "below")}
        for logs, reason in zip(rejected, db.envoy.may_reject, strict=True):
            cluster.write(Kind="proxy-defaults", Name="global", AccessLogs={"Enabled": True, **logs})
            line = f"proxy=db-sidecar-proxy: .*{reason}.*sent again without access logs"
            self.assertEventually(lambda line=line: bool(re.search(line, cluster.agent.log)), True)
            cluster.deny("web", "db")
            self.assertEventually(lambda: upstream.get("/").status, 403)
            cluster.allow("web", "db")
            self.assertEventually(lambda: upstream.get("/").status, 200)

        logs = {"Enabled": True, "Type": "stderr", "JSONFormat": '{"request": {"path": "%REQ(:PATH)%"}}'}
        cluster.write(Kind="proxy-defaults", Name="global", AccessLogs=logs)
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
