"""Rows, links and errors name what they are about."""

from tests.browser.shared_agents import SharedAgentsTestCase


class HistoryWordingTests(SharedAgentsTestCase):
    def test_intention(self):
        """An intention is created, changed and deleted, although its entry only changes."""
        self.shown.allow("cron", "ledger")
        self.shown.allow("web", "ledger")
        self.shown.deny("web", "ledger")
        self.api("DELETE", "/v1/connect/intentions/exact?source=web&destination=ledger")
        self.open("dc1/history?kind=intention&name=ledger")
        self.says("Deleted web → ledger", "Changed web → ledger", "Created web → ledger")

    def test_deletedToken(self):
        """The row of a deleted token links to its own changes, and to those of its deleter by name."""
        token = self.api("PUT", "/v1/acl/token", {"Description": "leaked", "Policies": [{"Name": "global-management"}]})
        self.shown.agent.call("PUT", "/v1/acl/policy", {"Name": "backdoor"}, token=token["SecretID"])
        self.api("DELETE", f"/v1/acl/token/{token['AccessorID']}")
        self.open(f"dc1/history?kind=token&name={token['AccessorID']}")
        self.says("All changes by Initial Management Token")
        self.click("What it has changed")
        self.says("Created backdoor policy")


class PageWordingTests(SharedAgentsTestCase):
    def test_maintenance(self):
        """The row of a service names its instance in maintenance, and leads to only those."""
        for id in ("web-1", "web-2"):
            self.shown.register({"Name": "web", "ID": id})
        self.api("PUT", "/v1/agent/service/maintenance/web-2?enable=true")
        for page in ("dc1/overview", "dc1/services?status=maintenance"):
            self.open(page)
            self.says(f"web-2 on {self.shown.agent.name}")
            self.click("web")
            self.says("1 match", "2 instances")
            self.assertEqual(self.rows()[0], "web-2")

    def test_root(self):
        """The overview has the ID and the start of the mesh's root."""
        self.open("dc1/overview")
        self.says(f"ID {self.api('GET', '/v1/connect/ca/roots')['ActiveRootID']}", "valid from 20")

    def test_largeValue(self):
        """A value over the limit gets both sizes, and the setting."""
        self.open("dc1/kv/create")
        self.fill("Name", "large")
        self.browser.execute_script(
            "arguments[0].value = 'x'.repeat(2 ** 19 + 1); arguments[0].dispatchEvent(new Event('input'))",
            self.named("Value"),
        )
        self.click("Create")
        self.says("This is too large: it has 524,289 bytes, and the limit is 524,288.", "setting kv_max_value_size")
