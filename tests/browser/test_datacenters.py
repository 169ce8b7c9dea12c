"""The pages of another datacenter than that of the agent that serves them."""

import json
from typing import Any

from tests.browser.browser import MANAGER, BrowserTestCase

ACL = {"enabled": True, "default_policy": "deny", "enable_token_replication": True}
#: The agent ends its response in the middle of a snapshot, as it does when the other datacenter stops sending.
BREAK_SNAPSHOT = """
const real = fetch, broken = new ReadableStream({start: (stream) => stream.error(new TypeError("network error"))});
window.fetch = async (path, request) => (path.includes("/snapshot") ? new Response(broken) : real(path, request));
"""


class OtherDatacenterTests(BrowserTestCase):
    """The page is served in dc1. The datacenter dc2 has the same names of nodes, services and keys."""

    @property
    def more(self) -> dict[str, Any]:  # type: ignore[override]
        """The server has the web UI too."""
        return {
            "acl": {**ACL, "tokens": {"initial_management": MANAGER}},
            "primary_datacenter": "dc1",
            "addresses": {"http": f"unix://{self.socket_path} {self.bind_host}", "grpc_tls": self.bind_host},
            "ui_config": {"enabled": True},
        }

    def start_other(self) -> None:
        """Start the server of dc2."""
        host, _ = self.own_address()
        tokens = dict.fromkeys(("initial_management", "agent", "replication"), MANAGER)
        configuration = {
            "server": True,
            "bootstrap_expect": 1,
            "datacenter": "dc2",
            "primary_datacenter": "dc1",
            "node_name": "one",
            "data_dir": str(self.directory / "dc2"),
            "bind_addr": host,
            "retry_join_wan": [self.bind_host],
            "retry_interval_wan": "1s",
            "acl": {**ACL, "tokens": tokens},
            "ports": {"http": -1, "dns": -1},
        }
        path = self.directory / "dc2.json"
        path.write_text(json.dumps(configuration))
        self.run_agent("-config-file", str(path))

    def fill_both(self) -> None:
        """The same node, instance, session and keys in each datacenter."""
        for dc in ("dc1", "dc2"):
            path = f"/v1/kv/a/b?dc={dc}"
            self.comes(lambda path=path: self.ask("PUT", path, "old", headers={"X-Consul-Token": MANAGER}).status, 200)
            node = {"Datacenter": dc, "Node": "n1", "Address": "10.0.0.1"}
            self.api("PUT", "/v1/catalog/register", {**node, "Service": {"Service": "web"}})
            self.api("PUT", f"/v1/session/create?dc={dc}", {"Node": "n1", "Name": f"in {dc}", "NodeChecks": []})

    def state(self, dc: str) -> dict[str, Any]:
        """What the test changes."""
        node = self.api("GET", f"/v1/catalog/node/n1?dc={dc}")
        keys = self.api("GET", f"/v1/kv/?keys&dc={dc}") or []
        return {
            "services": node and [*node["Services"]],
            "checks": [check["CheckID"] for check in self.api("GET", f"/v1/health/node/n1?dc={dc}")],
            "sessions": len(self.api("GET", f"/v1/session/list?dc={dc}")),
            "keys": {key: self.api("GET", f"/v1/kv/{key}?dc={dc}")[0]["Value"] for key in keys},
        }

    def do(self, *steps: str | tuple[str, str], until: str, **changes: object) -> None:
        """Click buttons and fill fields until a text appears. Then dc2 must have these changes, and dc1 none."""
        expected = {"dc1": self.state("dc1"), "dc2": {**self.state("dc2"), **changes}}
        for step in steps:
            if isinstance(step, tuple):
                self.fill(*step)
            elif step == "confirm":
                self.click_at("dialog .actions button:last-child:enabled")
            else:
                self.click(step)
        self.sees(until)
        self.assertEqual({dc: self.state(dc) for dc in expected}, expected)

    def test_writes(self) -> None:
        """
        The page of datacenters shows working links. Changes of keys, sessions and the catalog on the pages of dc2 take
        effect in dc2, and not in dc1.
        """
        self.start_other()
        self.fill_both()
        self.open("dc1/datacenters")
        self.sees("Log in to see this")
        self.names_below_heading()
        self.log_in()
        self.sees("2 datacenters, as seen from dc1", "is the source", "works", "from dc2")
        self.comes(lambda: len(self.browser.find_elements("css selector", ".links .sign.passing")), 2)
        self.open("dc2/kv/a/b/edit")
        self.do(("Value", "new"), "Save…", "confirm", until="Saved a/b", keys={"a/b": "bmV3"})
        self.open("dc2/kv/a/")
        self.do("New key", ("Name", "c"), "Create", until="Created a/c", keys={"a/b": "bmV3", "a/c": None})
        self.open("dc2/kv/a/c/edit")
        self.do("Delete", "confirm", until="Deleted a/c", keys={"a/b": "bmV3"})
        self.open("dc2/kv/a/")
        self.do("Rename…", ("New name", "d"), "confirm", until="Renamed to d/", keys={"d/b": "bmV3"})
        self.open("dc2/kv/d/")
        self.do("Delete", "confirm", until="Deleted d/", keys={})

        self.open("dc2/nodes/n1/lock-sessions")
        self.sees("in dc2")
        self.do("End", "confirm", until="The session has ended", sessions=0)
        self.do("Start maintenance…", ("Reason", "disks"), "confirm", until="has started", checks=["_node_maintenance"])
        self.do("End maintenance", "confirm", until="The maintenance has ended", checks=[])
        self.open("dc2/services/web/instances/n1/web")
        self.do("Deregister", "confirm", until="web is deregistered", services=[])
        self.open("dc2/nodes/n1")
        self.do("Deregister", "confirm", until="n1 is deregistered", services=None)
        self.broken_snapshot()

    def names_below_heading(self) -> None:
        """The names of the datacenters are below the heading, also when they are known before the page."""
        self.click("Nodes")
        self.until(lambda page: page.find_element("css selector", "h1").text == "Nodes")
        self.click("Datacenters")
        self.until(lambda page: page.find_element("css selector", "main section .row"), "the names")
        self.assertTrue(self.browser.find_elements("css selector", "main > .heading ~ section"))

    def broken_snapshot(self) -> None:
        """A snapshot that breaks off is said to be missing from its datacenter, and the agent is not blamed."""
        self.open("dc2/overview/server-status")
        self.browser.execute_script(BREAK_SNAPSHOT)
        self.click("Download a snapshot…")
        self.click("Download")
        self.sees("The snapshot from the servers of dc2 has not arrived. The response broke off before its end.")

    def test_localToken(self) -> None:
        """With a local token, the keys of the other datacenter count as hidden, and only its pages name the cause."""
        self.start_other()
        self.fill_both()
        token = self.api("PUT", "/v1/acl/token", {"Local": True, "Policies": [{"Name": "global-management"}]})
        self.open("dc2/kv")
        self.log_in(token["SecretID"])
        self.sees("Your token is local to dc1", "Nothing that you may read")
        self.open("dc1/kv")
        self.sees("Log out", "a/")
        self.assertNotIn("is local", self.text())

    def test_editInSecondary(self) -> None:
        """
        The UI stays in the secondary datacenter after a visit to the settings. A config entry can be saved there
        without a conflict, although its replicated copy has its keys in another order.
        """
        self.start_other()
        entry = {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http", "a": 1}}
        self.api("PUT", "/v1/config", entry)
        path = "/v1/config/proxy-defaults/global"
        self.comes(lambda: self.ask("GET", f"{path}?dc=dc2", headers={"X-Consul-Token": MANAGER}).status, 200)
        self.site = f"http://{self.bind_host}:8500"  # only the primary's server has the names in the written order
        self.open("dc2/config")
        self.log_in()
        self.click("Settings")
        self.sees("Colours")
        self.click("Config entries")
        self.assertEqual(self.browser.current_url, f"{self.site}/ui/dc2/config")
        self.click("global")
        self.fill("Entry", json.dumps({**entry, "Config": {"protocol": "grpc"}}))
        self.click("Save…")
        self.click_at("dialog button.main")
        self.sees("The entry is saved")
        self.assertEqual(self.api("GET", path)["Config"], {"protocol": "grpc"})
