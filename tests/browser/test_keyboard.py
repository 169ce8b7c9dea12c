"""What a user of the keyboard finds, and where the focus goes."""

from tests.browser.shared_agents import SharedAgentsTestCase

#: The search for instances gets its response only when the test calls C{release}.
HOLD_INSTANCES = """
const real = fetch;
const released = new Promise((done) => (window.release = done));
window.fetch = async (path, request) => (path.includes("Services.ID") && (await released), real(path, request));
"""
GRANTED = "return [...document.querySelectorAll('.link a')].map((link) => link.innerText)"


class KeyboardTests(SharedAgentsTestCase):
    def finds_first(self, search, name):
        """Wait until the palette's first option for a search has a name."""
        self.open("dc1/nodes")
        self.click("Search everything")
        self.fill("Search dc1", search)
        self.assertEventually(
            lambda: self.browser.execute_script("return document.querySelector('[role=option] span')?.innerText"), name
        )

    def test_instanceInName(self):
        """The palette finds an instance by its ID, although the name of a service contains that."""
        self.shown.register({"Name": "web", "ID": "web-1"})
        self.shown.register({"Name": "web-1-cache"})
        self.finds_first("web-1", "web-1")

    def test_serviceBeforePage(self):
        """The palette prefers the service with the typed name to a page whose name begins with that word."""
        self.shown.register({"Name": "auth"})
        self.finds_first("auth", "auth")

    def test_severalWords(self):
        """The palette finds an instance by the parts of its ID, and by its ID and node."""
        for id in ("web", "web-1", "web-12", "web-2"):
            self.shown.register({"Name": "web", "ID": id})
        for search in ("web 2", f"web-2 {self.shown.agent.name}"):
            self.finds_first(search, "web-2")

    def test_enterWaits(self):
        """Enter waits for the search for instances, although a key matches already."""
        self.shown.register({"Name": "api", "ID": "api-1"})
        self.api("PUT", "/v1/kv/config/api-1/limits", "1")
        self.open("dc1/nodes")
        self.browser.execute_script(HOLD_INSTANCES)
        self.click("Search everything")
        self.fill("Search dc1", "api-1")
        self.sees("config/api-1/limits")
        self.press("ENTER")
        self.browser.execute_script("release()")
        self.until(lambda page: not page.current_url.endswith("/nodes"), "another page")
        self.assertIn("/services/api/instances/", self.browser.current_url)

    def moves_in(self, name, option, *keys):
        """Press keys in a list, once it has an option."""
        self.until(lambda _: option in self.named(name).text, option)
        self.browser.execute_script("arguments[0].focus()", self.named(name))
        self.press(*keys)

    def test_arrowsGrantNothing(self):
        """Arrows and letters only move through the policies, also in the open list. Enter adds one."""
        self.open("dc1/acls/tokens/create")
        for keys in (["ARROW_DOWN", "ARROW_DOWN"], ["g"], ["END"], ["SPACE", "ARROW_DOWN", "ESCAPE"]):
            self.moves_in("Add to Policies", "global-management", *keys, "TAB")
            self.assertEqual(self.browser.execute_script(GRANTED), [], keys)
        self.moves_in("Add to Policies", "global-management", "ARROW_DOWN", "ARROW_DOWN", "ENTER")
        self.assertEventually(lambda: self.browser.execute_script(GRANTED), ["global-management"])
        self.press("SPACE", "ARROW_DOWN", "ENTER")
        self.assertEventually(lambda: len(self.browser.execute_script(GRANTED)), 2)

    def test_openedByMouse(self):
        """In a list that the mouse has opened, Escape grants nothing. Enter adds a policy."""
        self.open("dc1/acls/tokens/create")
        self.moves_in("Add to Policies", "global-management")
        for key, granted in (("ESCAPE", []), ("ENTER", ["global-management"])):
            self.click("Add to Policies")
            self.until(lambda page: page.find_element("css selector", "select:open"), "the open list")
            self.press("ARROW_DOWN", "ARROW_DOWN", key, "TAB")
            self.assertEventually(lambda: self.browser.execute_script(GRANTED), granted)

    def test_arrowsStayOnPage(self):
        """An arrow in a list changes neither the datacenter nor a filter. Enter does."""
        for page, name, option in (("dc2/nodes", "Datacenter", "dc1"), ("dc1/history?kind=key&name=a", "Kind", "role")):
            self.open(page)
            self.moves_in(name, option, "ARROW_UP")
            self.assertEndsWith(self.browser.current_url, page)
            self.press("ENTER")
            self.until(lambda browser, page=page: not browser.current_url.endswith(page), "another address")

    def test_arrowsKeepText(self):
        """A field's text survives a move past an option that has no such field. Tab accepts the option."""
        self.open("dc1/intentions/create")
        self.click("By request")
        self.click("Add a permission")
        self.fill("Path text", "/admin")
        self.moves_in("Path", "Any path", "HOME", "END", "TAB")
        self.assertEqual(self.named("Path").get_property("value"), "PathRegex")
        self.assertEqual(self.named("Path text").get_property("value"), "/admin")

    def test_newRow(self):
        """A button that adds a row moves the focus to the row's first field."""
        self.open("dc1/intentions/create")
        self.click("By request")
        for button, field in ("Add a permission", "Decision"), ("Add a header", "Header name"):
            self.click(button)
            self.until(lambda page, field=field: page.switch_to.active_element == self.named(field), "the focus")

    def test_vanishingButton(self):
        """When a button removes itself, the focus stays in its part of the page."""
        self.open("dc1/intentions/create")
        self.click("By request")
        self.click("Add a permission")
        self.click("Add a header")
        self.use("Remove this header", lambda button: button.send_keys("\n"))
        self.until(lambda page: page.switch_to.active_element.get_dom_attribute("aria-label") == "Permission 1")
