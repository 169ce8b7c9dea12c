"""Maintenance, deregistration and force-leave in a browser, with access control."""

import json

from tests.browser.browser import MANAGER, BrowserTestCase
from tests.real.process import fetch

REASON = "New disks & <b>cables</b>"

#: From now on, the node n1 has the checks of a running agent. The leader would remove it if they were in the catalog.
AGENT_RETURNS = """
const ask = fetch;
window.fetch = (path, options) => ask(String(path).replace('/health/node/n1', '/health/node/two'), options);
"""


class ActionTests(BrowserTestCase):
    """The page is served by the agent of the node C{two}. The node C{n1} has no agent."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}

    def at_client(self, method: str, path: str, value: object = None) -> tuple[int, bytes]:
        """The status and the body of a response of the client agent."""
        host, port = self.site.removeprefix("http://").split(":")
        answer = fetch(host, int(port), method, path, json.dumps(value), headers={"X-Consul-Token": MANAGER})
        return answer.status, answer.body

    def reasons(self, node: str) -> list[str]:
        """Of the maintenance checks of a node in the catalog."""
        return [
            check["Notes"] for check in self.api("GET", f"/v1/health/node/{node}") if check["Type"] == "maintenance"
        ]

    def refusal(self, button: str) -> str:
        """Why a button is disabled, once it is."""
        return self.until(lambda _: self.named(button).get_dom_attribute("title"), f"the reason of {button}")

    def start_maintenance(self) -> None:
        """Of the instance or node on the page."""
        self.click("Start maintenance…")
        self.fill("Reason", REASON)
        self.click("Start the maintenance")
        self.sees("is in maintenance", REASON)

    def test_maintenanceAndDeregistration(self) -> None:
        """
        Maintenance and deregistration go through the agent for the node that serves the page, and through the catalog
        for a node without an agent. A node is not deregistered if its agent turns out to be running.
        """
        self.assertEqual(self.at_client("PUT", "/v1/agent/service/register", {"Name": "web"})[0], 200)
        self.register("web")
        self.open("dc1/services")
        self.log_in()
        for node in ("two", "n1"):
            for page in (f"nodes/{node}", f"services/web/instances/{node}/web"):
                self.open(f"dc1/{page}")
                self.start_maintenance()
                self.assertEqual(self.reasons(node), [REASON])
                self.assertEqual(b"maintenance" in self.at_client("GET", "/v1/agent/checks")[1], node == "two")
                if page == "nodes/n1":
                    self.open("dc1/services")
                    self.sees("1 in maintenance", REASON)
                    self.browser.back()
                self.click("End maintenance")
                self.click("End the maintenance")
                self.sees("Start maintenance…")
                self.assertEqual(self.reasons(node), [])
            self.click("Deregister")
            self.click("Deregister the instance")
            self.sees("web is deregistered")
            self.comes(lambda node=node: self.api("GET", f"/v1/catalog/node/{node}")["Services"], {})
        self.assertEqual(json.loads(self.at_client("GET", "/v1/agent/services")[1]), {})
        self.open("dc1/nodes/n1")
        self.click("Deregister")
        self.browser.execute_script(AGENT_RETURNS)
        self.click("Deregister the node")
        self.sees("Nothing was changed: the agent on n1 is running.")
        self.open("dc1/nodes/n1")
        self.click("Deregister")
        self.click("Deregister the node")
        self.sees("n1 is deregistered")
        self.assertIsNone(self.api("GET", "/v1/catalog/node/n1"))

    def test_sidecar(self) -> None:
        """
        On a node without an agent, an instance's maintenance also covers its sidecar, unless another instance shares
        that. Ending it leaves the sidecar's own maintenance in place.
        """

        def register(**part: object) -> None:
            self.api("PUT", "/v1/catalog/register", {"Node": "n1", "Address": "10.0.0.1", **part})

        def end_maintenance() -> None:
            self.click("End maintenance")
            self.click("End the maintenance")
            self.named("Start maintenance…")

        proxy = {"Kind": "connect-proxy", "Service": "proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}
        register(Service={"Service": "web"})
        register(Service=proxy)
        self.open("dc1/services/web/instances/n1/web")
        self.log_in()
        self.sees("Sidecar")
        self.start_maintenance()
        self.assertEqual(self.api("GET", "/v1/health/connect/web?passing"), [])
        own = {"CheckID": "_service_maintenance:proxy", "Name": "own", "ServiceID": "proxy", "Type": "maintenance"}
        register(Check={**own, "Notes": "its own"})
        end_maintenance()
        self.assertEqual(self.reasons("n1"), ["its own"])

        register(Service={"Service": "web", "ID": "second"})
        self.browser.refresh()
        self.click("Start maintenance…")
        self.sees("except through proxy")
        self.fill("Reason", "alone")
        self.click("Start the maintenance")
        self.comes(lambda: sorted(self.reasons("n1")), ["alone", "its own"])

    def test_unavailable(self) -> None:
        """A button says which permission is missing, or which command to run on the agent that owns the instance."""
        self.api("PUT", "/v1/agent/service/register", {"Name": "web", "ID": "web $1"})
        self.register("web")
        self.api(
            "PUT",
            "/v1/acl/policy",
            {"Name": "read", "Rules": 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }'},
        )
        secret = self.api("PUT", "/v1/acl/token", {"Policies": [{"Name": "read"}]})["SecretID"]
        self.open("dc1/services/web/instances/one/web%20%241")
        self.log_in(secret)
        self.assertIn("Run on one: txconsul maint -enable -service='web $1'", self.refusal("Start maintenance…"))
        self.sees("txconsul services deregister -id='web $1'")
        self.open("dc1/services/web/instances/n1/web")
        for button in ("Start maintenance…", "Deregister"):
            self.assertIn('lacks the permission service:write for "web"', self.refusal(button))
        for agent in ("one.dc1", "two.dc2"):  # as through a load balancer
            self.assertEqual(self.at_client("PUT", f"/v1/agent/maintenance?enable=true&expect-agent={agent}")[0], 409)
        self.assertNotIn(b"maintenance", self.at_client("GET", "/v1/agent/checks")[1])

    def test_forceLeave(self) -> None:
        """A node whose agent was killed is shown as failed, and can be forced to leave."""
        host = self.own_address()[0]
        path = self.directory / "third.json"
        configuration = json.loads((self.directory / "client.json").read_text())
        own = {"node_name": "three", "data_dir": str(self.directory / "third"), "bind_addr": host}
        path.write_text(json.dumps({**configuration, **own, "client_addr": host}))
        third = self.run_agent("-config-file", str(path))
        self.open("dc1/nodes")
        self.log_in()
        self.comes(lambda: len(self.api("GET", "/v1/health/node/three")), 1)
        self.comes(lambda: b'"three"' in self.at_client("GET", "/v1/agent/members")[1], True)
        third.kill()
        self.sees("failed", "The node's agent does not respond")
        self.click("three")
        self.sees("The agent on three does not respond")
        self.click("Force leave…")
        self.click("Force it to leave")
        self.sees("three has left")
        self.comes(lambda: self.api("GET", "/v1/catalog/node/three"), None)
