"""What the UI says about which services get requests."""

from tests.browser.browser import BrowserTestCase
from tests.browser.scripts import refusing

CAUSE = "connect: connection refused"
#: Whether the output in a row is shown to its end.
IS_WHOLE = """
const outputs = [...document.querySelectorAll(".row code, .row .output")];
const output = outputs.find((one) => one.innerText.endsWith(arguments[0]));
return output && output.scrollWidth <= output.clientWidth && output.scrollHeight <= output.clientHeight;
"""


class AvailabilityTests(BrowserTestCase):
    """The services C{web} and C{api} run on the nodes C{n1} and C{n2}, which have no agents."""

    def start_maintenance(self, page: str) -> str:
        """Start the maintenance of a node or an instance, and return the text of the question."""
        self.open(f"dc1/{page}")
        self.sees("Instances" if page.startswith("nodes") else "Status")
        self.click("Start maintenance…")
        self.fill("Reason", "New disks")
        question = self.browser.execute_script("return document.querySelector('dialog').innerText")
        self.click("Start the maintenance")
        self.sees("The maintenance has started.")
        return question

    def at_both_servers(self, page: str, look) -> None:
        """Look at a page as it is, and as with servers that run Consul."""
        self.open(page)
        look()
        source = {"source": refusing("/health/failing", 404)}
        script = self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", source)
        self.open(page)
        look()
        self.browser.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)

    def test_maintenance(self) -> None:
        """One cluster for all steps, because it takes long to start."""
        for node in ("n1", "n2"):
            for name in ("web", "api"):
                self.register(name, node=node)
        self.one_node()
        self.last_instance()
        self.both_maintenances()
        self.failing_instance()
        self.session()

    def test_counts(self) -> None:
        """Maintenance is no failure, and the warning about the last instance holds at the confirmation."""
        self.mesh_service()
        self.two_spellings()
        self.last_meanwhile()

    def mesh_service(self) -> None:
        """The alias check of a sidecar does not count as failing while its service is in maintenance."""
        sidecar = {"Checks": [{"Name": "alias", "AliasService": "shop"}]}
        self.api("PUT", "/v1/agent/service/register", {"Name": "shop", "Connect": {"SidecarService": sidecar}})
        self.api("PUT", "/v1/agent/service/maintenance/shop?enable=true&reason=moving")
        self.comes(lambda: len(self.api("GET", "/v1/health/state/critical")), 2)

        def has_no_failure() -> None:
            self.sees("Services in maintenance", "moving")
            self.assertNotRegex(self.text(), r"[1-9] failing")

        self.at_both_servers("", has_no_failure)
        self.open("dc1/nodes")
        self.sees("moving")
        self.assertNotIn("services fail", self.text())

    def two_spellings(self) -> None:
        """Names that differ only in letter case are one service."""
        self.register("Cache", node="n1")
        self.register("cache", node="n2")
        self.open("dc1/services?filter=cache")
        self.sees("1 match", "2 instances")
        self.assertNotIn("No other instance", self.start_maintenance("nodes/n1"))

    def last_meanwhile(self) -> None:
        """If the other instance fails while the question is open, it is asked again, with the reason that was typed."""
        for node in ("n3", "n4"):
            self.register("mail", node=node)
        self.open("dc1/services/mail/instances/n3/mail")
        self.click("Start maintenance…")
        self.fill("Reason", "New disks")
        self.register("mail", "critical", node="n4")
        self.click("Start the maintenance")
        self.sees("Nothing was changed yet, since this is new: No other instance of mail gets requests.")
        self.assertEqual(len(self.api("GET", "/v1/health/node/n3")), 1)
        self.click("Start the maintenance")
        self.sees("The maintenance has started.", "New disks")

    def one_node(self) -> None:
        """With one of two nodes in maintenance, all services are available."""
        self.assertNotIn("No other instance", self.start_maintenance("nodes/n1"))
        self.at_both_servers("", lambda: self.sees("3 of 3 available", "2 partly in maintenance"))

    def last_instance(self) -> None:
        """The question warns of the last instance, and the overview counts its service as not available."""

        def warns() -> None:
            self.sees("Instances")
            self.click("Start maintenance…")
            self.sees("No other instance of api or web gets requests.")

        self.at_both_servers("dc1/nodes/n2", warns)
        question = self.start_maintenance("services/web/instances/n2/web")
        self.assertIn("No other instance of web gets requests.", question)
        texts = "2 of 3 available", "dc1 needs attention", "1 service with all instances in maintenance"
        self.at_both_servers("", lambda: self.sees(*texts))

    def both_maintenances(self) -> None:
        """The end of an instance's maintenance does not promise requests while its node is in maintenance."""
        self.start_maintenance("services/web/instances/n1/web")
        self.sees("Node n1 is in maintenance", "web is in maintenance")
        self.click("End maintenance")
        self.sees("The node n1 is in maintenance, so the instance gets no requests")
        self.click("End the maintenance")
        self.sees("The maintenance has ended. The node n1 is in maintenance")

    def failing_instance(self) -> None:
        """A row names the instance, the node and the cause. The filter still finds the service's maintenance."""

        def names_cause() -> None:
            self.sees("api on n2")
            self.until(lambda page: page.execute_script(IS_WHOLE, CAUSE), "the end of the output")

        self.register("api", "critical", f'Get "http://10.0.0.1/health?{"a=b&" * 100}": {CAUSE}', node="n2")
        for page in ("", "dc1/services?status=maintenance"):
            self.at_both_servers(page, names_cause)

    def session(self) -> None:
        """A session ends after twice its TTL."""
        self.api("PUT", "/v1/session/create", {"Node": "two", "TTL": "2m30s"})
        self.open("dc1/nodes/two/lock-sessions")
        self.sees("ends 5 min after its last renewal")
