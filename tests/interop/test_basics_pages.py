"""The commands and programs on the pages about keys, sessions, ACLs and balancing, with default deny."""

import json
import re
import sys

from tests.real.pages import PageTestCase
from tests.real.process import ROOT, fetch

MANAGEMENT = "0b1f3c52-6d7e-4a89-9c01-23456789abcd"


def code(language, text):
    return "\n".join(re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL))


class BasicsTests(PageTestCase):
    page, programs = ROOT / "docs" / "acl.md", ("curl",)

    def setUp(self):
        super().setUp()
        self.host, self.port = self.own_address()
        self.places = {"localhost:8500": f"{self.host}:{self.port}"}
        tokens = {"initial_management": MANAGEMENT, "agent": MANAGEMENT}
        acl = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        self.started(addresses={"http": self.host}, ports={"http": self.port}, acl=acl)
        self.comes(lambda: len(self.manage("GET", "health/node/one")), 1)

    def manage(self, method, path, **body):
        headers = {"X-Consul-Token": MANAGEMENT}
        return fetch(self.host, self.port, method, f"/v1/{path}", json.dumps(body), headers=headers).json()

    def run_examples(self, text, commands):
        self.assertEqual(self.follow(text), commands)
        env = {"CONSUL_HTTP_ADDR": f"{self.host}:{self.port}", **self.exported}
        program = self.run_program(sys.executable, "-c", code("python", text), env=env)
        self.assertEqual((program.wait(), program.lines), (0, re.findall(r"print\(.*\)  # (.*)", text)))

    def run_with_own_rules(self, name, commands):
        """Run a page's examples with only the permissions that it names."""
        # tests.test_examples runs the examples of expiry and paging, on a simulated clock.
        text = self.page.with_name(name).read_text().partition("\n## Expiry, paging")[0]
        self.manage("PUT", "acl/policy", Name="page", Rules=code("hcl", text))
        self.manage("PUT", "acl/token/00000000-0000-0000-0000-000000000002", Policies=[{"Name": "page"}])
        self.run_examples(text, commands)

    def test_keys(self):
        """The examples in C{keys.md} work as shown."""
        self.run_with_own_rules("keys.md", 11)

    def test_sessions(self):
        """The examples in C{sessions.md} work as shown."""
        self.run_with_own_rules("sessions.md", 6)

    def test_tokens(self):
        """The examples in the manual's section "Give a program a token" work as shown."""
        self.exported["CONSUL_HTTP_TOKEN"] = MANAGEMENT
        self.run_examples(self.page.read_text().partition("## Give a program a token")[2].partition("\n## ")[0], 8)

    def test_balancing(self):
        """The example in C{docs/mesh/traffic.md} works as shown."""
        self.exported["CONSUL_HTTP_TOKEN"] = MANAGEMENT
        self.assertEqual(self.follow((ROOT / "docs" / "mesh" / "traffic.md").read_text()), 1)
