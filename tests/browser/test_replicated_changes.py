"""The page History of a secondary datacenter offers commands that take replicated changes back."""

import json
import shlex

from tests.browser.browser import MANAGER, BrowserTestCase
from tests.real.process import COMMAND

ACL = {"enabled": True, "default_policy": "deny", "enable_token_replication": True}
EVENTS = {"kv_events": {"enabled": True}}


class ReplicatedChangeTests(BrowserTestCase):
    more = {**EVENTS, "acl": {**ACL, "tokens": {"initial_management": MANAGER}}, "primary_datacenter": "dc1"}

    def setUp(self):
        """Start dc2, which copies the keys below C{global/} to C{copies/}."""
        super().setUp()
        tokens = dict.fromkeys(("initial_management", "agent", "replication"), MANAGER)
        configuration = EVENTS | {
            "server": True,
            "bootstrap_expect": 1,
            "datacenter": "dc2",
            "primary_datacenter": "dc1",
            "node_name": "one",
            "data_dir": str(self.directory / "dc2"),
            "bind_addr": self.own_address()[0],
            "retry_join_wan": [self.bind_host],
            "retry_interval_wan": "1s",
            "acl": {**ACL, "tokens": tokens},
            "ports": {"http": -1, "dns": -1},
            "kv_replication": [{"prefix": "global/", "destination": "copies/", "source_datacenter": "dc1"}],
        }
        path = self.directory / "dc2.json"
        path.write_text(json.dumps(configuration))
        self.run_agent("-config-file", str(path))
        self.open("dc1/history")
        self.log_in()

    def arrives(self, path, text):
        """Wait until a response of dc2 has a text."""
        self.comes(lambda: text in self.ask("GET", f"/v1/{path}dc=dc2", headers={"X-Consul-Token": MANAGER}).body, True)

    def run_offered_command(self, query):
        self.open(f"dc2/history?{query}")
        self.sees("Replication has copied this change from its history in dc1", "txconsul undo")
        _, *words = shlex.split(self.browser.find_element("css selector", ".key-version .command code").text)
        process = self.run_program(*COMMAND, *words, env={"CONSUL_HTTP_ADDR": self.site, "CONSUL_HTTP_TOKEN": MANAGER})
        self.assertEqual(process.wait(), 0, process.output)

    def test_undo(self):
        """The commands for a replicated intention and a replicated key bring the former states back to dc2."""
        intention = "connect/intentions/exact?source=web&destination=db&"
        for action in "deny", "allow":
            self.api("PUT", f"/v1/{intention}", {"Action": action})
            self.api("PUT", "/v1/kv/global/a", action.encode())
            self.arrives("config/service-intentions/db?", action.encode())
            self.arrives("kv/copies/a?raw&", action.encode())
        self.run_offered_command("kind=service-intentions&name=db&source=web")
        self.arrives("config/service-intentions/db?", b"deny")
        self.run_offered_command("kind=key&name=copies/a")
        self.arrives("kv/copies/a?raw&", b"deny")
