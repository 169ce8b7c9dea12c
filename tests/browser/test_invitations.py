"""The dialog "Add an agent" in a browser."""

import json

from tests.browser.browser import WindowTestCase
from tests.browser.scripts import AXE, COLOURS, FAULTS
from tests.real.process import LISTENING, fetch, until


class InvitationTests(WindowTestCase):
    """The first server of a secured cluster serves the page."""

    def setUp(self):
        super().setUp()
        self.site = f"http://{self.bind_host}:8500"
        self.start("one", self.bind_host, "-server", "-secure", "-ui").wait_for(LISTENING)
        self.token = until((self.directory / "one" / "management.token").read_text, lambda: "no token").strip()
        self.open("dc1/members")

    def start(self, name, host, *flags, **env):
        return self.run_agent(f"-node={name}", f"-data-dir={name}", f"-bind={host}", f"-client={host}", *flags, env=env)

    def api(self, method, path, value=None):
        body = None if value is None else json.dumps(value)
        answer = fetch(self.bind_host, 8500, method, f"/v1/{path}", body, headers={"X-Consul-Token": self.token})
        self.assertEqual(answer.status, 200, answer.body)
        return answer.json()

    def look(self, name):
        """The dialog fits a telephone, and axe-core finds nothing in it."""
        for colours, width in (("dark", 390), ("light", 1280)):
            self.resize(width)
            self.browser.execute_script(COLOURS, colours)
            script = "const dialog = document.querySelector('dialog'); return dialog.scrollWidth - dialog.clientWidth"
            self.assertEqual(self.browser.execute_script(script), 0, name)
            if AXE.is_file():
                self.browser.execute_script(AXE.read_text("utf-8"))
                self.assertEqual(self.browser.execute_async_script(FAULTS), [], name)

    def test_invite(self):
        """
        The dialog "Add an agent" creates an invitation, with which an agent joins. The invitation's text is shown only
        once, and an open invitation can be deleted. An invitation for a new datacenter needs an unused name.
        """
        self.is_disabled("Add an agent", "acl:write")
        self.log_in(self.token)
        self.click("Add an agent")
        self.fill("Number of agents", "3")
        self.choose("Valid for", "1 day")
        self.fill("Description", "<b>web</b>")
        self.click("Create the invitation")
        line = self.named("Invitation").get_attribute("value")
        self.sees("for 3 client agents", "twist txconsul --invitation-file invitation")
        self.look("the invitation")
        self.start("two", self.own_address()[0], TXCONSUL_INVITATION=line)
        self.click("Done")
        self.sees("2 alive")
        self.click("Add an agent")
        self.sees("For 2 more client agents", "<b>web</b> · expires in 23 h")
        self.assertNotIn(line, self.browser.page_source)
        self.api("DELETE", "operator/agent/two")
        self.sees("The removed agent two can return with it.")
        self.look("the form")
        self.click("Delete the invitation <b>web</b>")
        self.sees("Delete the invitation for 2 more client agents?")
        self.assertEqual(len(self.api("GET", "invitations")), 1)
        self.click("Delete the invitation")
        self.sees("The invitation for 2 more client agents is deleted.")
        self.until(lambda _: "Invitations" not in self.text())
        self.assertEqual(self.api("GET", "invitations"), [])

        self.choose("Role", "First server of a new datacenter")
        self.fill("Name of the datacenter", "dc1")
        self.click("Create the invitation")
        self.until(lambda page: page.execute_script("return document.querySelector('dialog [role=alert]')"), "an error")
        self.fill("Name of the datacenter", "dc2")
        self.click("Create the invitation")
        self.sees("twist txconsul --server --dc dc2 --invitation-file invitation")
        self.assertNotIn("It is stored in", self.text())
        line = self.named("Invitation").get_attribute("value")
        self.advice_for_datacenters()
        self.start("three", self.own_address()[0], "-server", "-datacenter=dc2", TXCONSUL_INVITATION=line)
        self.datacenter_from_secondary()
        self.used_invitation()

    def test_history(self):
        """The row of an invitation names it, and deletes it."""
        id = self.api("PUT", "invitation", {"Role": "client", "Uses": 2, "Description": "rack 7"})["ID"]
        self.log_in(self.token)
        self.open("dc1/history?kind=invitation")
        self.sees(f"rack 7 ({id[:8]})")
        self.click_at(".object-change")
        self.sees("It still admits 2 client agents")
        self.click("Delete it")
        self.click("Delete the invitation")
        self.sees("It no longer exists.")
        self.assertEqual(self.api("GET", "invitations"), [])

    def advice_for_datacenters(self):
        """The page of datacenters advises an invitation."""
        self.open("dc1/datacenters")
        self.sees("No other datacenter has joined. To add one, create an invitation")

    def used_invitation(self):
        """An invitation that is used up can be deleted."""
        self.open("dc1/members")
        self.click("Add an agent")
        self.sees("For the first server of dc2", "used up")
        self.click_at(".invitations li button")
        self.click("Delete the invitation")
        self.comes(lambda: self.api("GET", "invitations"), [])

    def datacenter_from_secondary(self):
        """The pages of a secondary datacenter say that the primary has such an invitation, and can delete it."""
        path, headers = "/v1/invitations?dc=dc2", {"X-Consul-Token": self.token}
        self.comes(lambda: fetch(self.bind_host, 8500, "GET", path, headers=headers).status, 200)
        self.open("dc2/members")
        self.click("Add an agent")
        self.choose("Role", "First server of a new datacenter")
        self.fill("Name of the datacenter", "dc3")
        self.fill("Description", "third")
        self.click("Create the invitation")
        self.sees("It is stored in the primary datacenter, dc1")
        self.click("Done")
        self.click("Add an agent")
        self.sees("stored in dc1")
        self.look("the primary's invitation")
        self.click("Delete the invitation third")
        self.click("Delete the invitation")
        self.sees("The invitation for the first server of dc3 is deleted.")
        self.assertNotIn("dc3", [one["Datacenter"] for one in self.api("GET", "invitations")])
