"""C{txconsul troubleshoot} with real Envoys."""

import re
from collections.abc import Callable

from tests import long_search
from tests.mesh.harness import Envoy, MeshTestCase, examples


class TroubleshootTests(MeshTestCase):
    """The commands find what is wrong with an upstream."""

    def command(self, envoy: Envoy, *words: str) -> Callable[[], str]:
        """A function that runs a command, and returns its output with C{TRUST} for the trust domain."""

        def run() -> str:
            flags = [f"-envoy-admin-endpoint={envoy.admin}"] if words[0] == "troubleshoot" else []
            outcome = self.cluster.agent.command(*words, *flags)
            self.assertEqual(outcome.err, "")
            return re.sub(r"[0-9a-f-]{36}\.consul", "TRUST.consul", outcome.out.decode())

        return run

    def test_manual(self) -> None:
        """
        The C{troubleshoot} commands of the manual print what it shows. C{troubleshoot proxy} then reports a critical
        upstream as having no healthy endpoints, and an unknown upstream as having no listener.
        """
        db = self.cluster.service("db", envoy=False)
        web = self.cluster.service("web", upstreams=["db"])
        for words, shown in examples("index.md", "Troubleshooting the mesh").commands():
            for part in shown.split("...\n"):
                self.assertEventuallyIn(part, self.command(web.envoy, *words[1:]))
        db.set_health("critical")
        check = self.command(web.envoy, "troubleshoot", "proxy", "-upstream-envoy-id=db")
        self.assertEventuallyIn(' ! No healthy endpoints for cluster "db.default.dc1.internal.TRUST.consul"', check)
        self.assertNotIn("resources are valid", check())
        unknown = self.command(web.envoy, "troubleshoot", "proxy", "-upstream-envoy-id=other")
        self.assertIn(' ! No listener for upstream "other"\n  -> ', unknown())

    @long_search
    def test_routesAndFailover(self) -> None:
        """All targets of a route are checked, and one healthy failover target is enough."""
        cluster = self.cluster
        cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        cluster.write(Kind="service-resolver", Name="db", Failover={"*": {"Service": "spare"}})
        cluster.write(Kind="service-splitter", Name="db", Splits=[{"Weight": 50}, {"Weight": 50, "Service": "new"}])
        cluster.service("spare", envoy=False)
        web = cluster.service("web", upstreams=["db"])
        check = self.command(web.envoy, "troubleshoot", "proxy", "-upstream-envoy-id=db")
        self.assertEventuallyIn(' ✓ Healthy endpoints for aggregate cluster "db.default.dc1.', check)
        self.assertIn(' ✓ Route for upstream "db" found', check())
        self.assertEventuallyIn(' ! No healthy endpoints for cluster "new.default.dc1.', check)

    def test_refusedToken(self) -> None:
        """An Envoy whose token may not write its service is not connected, and not ready."""
        web = self.cluster.service("web", upstreams=["db"], envoy=False)
        envoy = web.start_envoy(token=self.cluster.token("other"), wait=False)
        self.assertEventually(lambda: envoy.admin.get("/ready").status, 503)
        self.assertEventuallyIn("Permission denied", lambda: envoy.log)
        check = self.command(envoy, "troubleshoot", "proxy", "-upstream-envoy-id=db")
        self.assertEventuallyIn(" ! Envoy is not connected to its agent", check)
