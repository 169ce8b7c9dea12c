"""What a user of the keyboard finds, and where the focus goes."""

from tests.browser.shared_agents import SharedAgentsTestCase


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

    def test_vanishingButton(self):
        """When a button removes itself, the focus stays in its part of the page."""
        self.open("dc1/intentions/create")
        self.click("By request")
        self.click("Add a permission")
        self.click("Add a header")
        self.use("Remove this header", lambda button: button.send_keys("\n"))
        self.until(lambda page: page.switch_to.active_element.get_dom_attribute("aria-label") == "Permission 1")
