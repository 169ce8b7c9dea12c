"""Requests that match no permission, in a cluster whose default policy allows."""

import re
import subprocess

from tests.interop.discovering import needs
from tests.mesh.harness import MeshTestCase
from tests.mesh.harness.pages import ROOT

STATUS = {"Action": "allow", "HTTP": {"PathExact": "/status"}}
ADMIN = {"Action": "allow", "HTTP": {"PathRegex": "/adm.*", "Methods": ["GET"]}}
DENIAL = {**ADMIN, "Action": "deny"}
BY_HEADER = {"Action": "allow", "HTTP": {"Header": [{"Name": "x-team", "Present": True}]}}
ALLOWING = {"default_intention_policy": "allow"}


class LastAllowTests(MeshTestCase):
    def setUp(self):
        self.open = self.shared_cluster("allowing", server=ALLOWING, client=ALLOWING)
        self.open.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})

    def write(self, destination, **sources):
        """Write the action or the permissions of each source. The source C{all} is the wildcard."""
        rows = [
            {"Name": "*" if name == "all" else name, "Action" if isinstance(rule, str) else "Permissions": rule}
            for name, rule in sources.items()
        ]
        self.open.write(Kind="service-intentions", Name=destination, Sources=rows)

    def assertOpen(self, *expected):
        """Envoy and C{intention check} allow exactly these pairs of a caller and a path."""
        pairs = [(caller, path) for caller in self.callers for path in ("/status", "/admin")]
        statuses = {pair: 200 if " ".join(pair) in expected else 403 for pair in pairs}
        self.assertEventually(lambda: {pair: self.callers[pair[0]].get(pair[1]).status for pair in pairs}, statuses)
        for (caller, path), status in statuses.items():
            outcome = self.open.agent.command("intention", "check", f"-path={path}", caller, "api")
            self.assertEqual(outcome.status, 0 if status == 200 else 1, (caller, path, outcome.err))

    def check(self):
        self.callers = {name: self.open.service(name, upstreams=["api"]).upstreams["api"] for name in ("web", "shop")}
        self.write("*", all="deny")
        self.write("api", web=[STATUS])
        self.assertOpen("web /status")
        self.write("api", all=[STATUS])
        self.write("*", shop="allow", all="deny")
        self.assertOpen("web /status", "shop /status", "shop /admin")
        self.write("*", shop="deny")
        self.assertOpen("web /status", "web /admin", "shop /status")
        self.write("*", all="deny")
        self.write("api", web=[ADMIN], all=[STATUS])
        self.assertOpen("web /status", "web /admin", "shop /status")
        self.write("api", web=[BY_HEADER], shop=[ADMIN], all=[STATUS])
        self.assertOpen("web /status", "shop /status", "shop /admin")
        self.write("api", web=[STATUS], shop=[ADMIN], all=[DENIAL, {**STATUS, "Action": "deny"}])
        self.assertOpen("web /status", "shop /admin")

    def test_sidecar(self):
        """A sidecar denies the other paths exactly where the caller's next intentions deny them."""
        self.open.service("api")
        self.check()

    def test_terminatingGateway(self):
        """A terminating gateway denies the other paths exactly where the caller's next intentions deny them."""
        self.open.external_service("api")
        self.open.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "api"}])
        self.open.gateway("terminating-gateway", "out")
        self.check()

    def test_upgradeStep(self):
        """The upgrade step's command finds the intentions that change, and its permission opens the other paths."""
        needs("jq")
        text = (ROOT / "docs" / "upgrading-older.md").read_text()
        program = re.search(r"intention list -format=json \| jq -r '(.*?)'", text, re.DOTALL)[1]
        self.open.service("api")
        self.callers = {"web": self.open.service("web", upstreams=["api"]).upstreams["api"]}
        sources = {"web": [STATUS], "shop": [STATUS, DENIAL], "cart": "allow"}

        def found():
            listed = self.open.agent.command("intention", "list", "-format=json").out
            return subprocess.run(["jq", "-r", program], input=listed, capture_output=True, check=True).stdout

        self.write("*", all="allow", cart="deny")
        self.write("other", all="deny")
        self.write("api", **sources)
        self.assertEqual(found(), b"")
        self.write("api", **sources, all="deny")
        self.assertEqual(found(), b"", "the permission would open paths that were always denied")
        self.write("api", all=[STATUS])
        self.assertEqual(found(), b"")
        self.open.write(Kind="jwt-provider", Name="login", JSONWebKeySet={"Remote": {"URI": "http://127.0.0.1:1/"}})
        everybody = {"Kind": "service-intentions", "Name": "*", "Sources": [{"Name": "*", "Action": "allow"}]}
        self.open.write(**everybody, JWT={"Providers": [{"Name": "login"}]})
        self.assertEqual(found(), b"* => api\n")
        self.open.write(**everybody)
        self.write("api", **sources, all=[DENIAL])
        self.assertEqual(found(), b"web => api\n")
        self.assertOpen("web /status")
        self.assertIn('{ Action = "allow", HTTP { PathPrefix = "/" } }', text)
        self.write("api", web=[STATUS, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}], all=[DENIAL])
        self.assertOpen("web /status", "web /admin")
