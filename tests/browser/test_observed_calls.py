"""The web UI shows who has called a service, and whom a change of intentions would cut off."""

from tests.browser.shared_agents import SharedAgentsTestCase
from tests.features.calls.observing import uri
from txconsul.records.mesh.call_constants import NOT_SET, PATH, REPORT_PATH


class CallerTests(SharedAgentsTestCase):
    def before_deletion(self, page):
        """Return the question that a page asks before its deletion."""
        self.open(f"dc1/{page}")
        self.click("Delete")
        return self.until(lambda window: window.find_element("css selector", "dialog[open]").text)

    def called(self, name, *callers):
        """Register a service that reports some callers, and wait until the leader has them."""
        self.shown.register({"Name": name, "Port": 80, "Connect": {"Native": True}})
        calls = [{"CallerURI": uri(caller), "Allowed": True, "Count": 1} for caller in callers]
        self.api("POST", REPORT_PATH, {"Service": name, "ID": name, "Calls": calls})
        self.assertEventually(lambda: len(self.api("GET", f"{PATH}?destination={name}")["Calls"]), len(callers))

    def test_dialogs(self):
        """The question before a deletion names the callers that it cuts off, or says that there are none."""
        sources = [{"Name": name, "Action": "allow"} for name in ("web", "idle")]
        self.write("service-intentions", "seen-db", Sources=sources)
        self.called("seen-db", "web")
        self.assertIn(
            "This cuts off web → seen-db.",
            self.before_deletion("intentions/default:default:web:default:default:seen-db"),
        )
        self.assertIn(
            "It cuts off no caller that was seen.",
            self.before_deletion("intentions/default:default:idle:default:default:seen-db"),
        )
        self.assertIn("This cuts off web → seen-db.", self.before_deletion("config/service-intentions/seen-db"))

    def test_topology(self):
        """The topology marks each downstream, and names the callers that are not registered."""
        self.called("seen-api", "web", "cron")
        self.service("web", "seen-api"), self.service("idle", "seen-api")
        self.open("dc1/services/seen-api/topology")
        self.sees("called ", "no call seen for", "Also seen calling: cron.")

    def test_gap(self):
        """For a sidecar that does not report, neither the topology nor a question says that nobody calls."""
        self.service("unseen"), self.service("web", "unseen")
        self.shown.allow("web", "unseen")
        self.open("dc1/services/unseen/topology")
        self.sees("Downstreams 1", NOT_SET)
        self.assertNotIn("no call seen", self.text())
        self.assertIn(
            "Not all callers are known.",
            self.before_deletion("intentions/default:default:web:default:default:unseen"),
        )
