"""Finding things in the web UI, and moving between its pages and dialogs."""

from tests import long_search
from tests.browser.browser import BrowserTestCase

#: The list of a folder's keys arrives only when the test calls C{release}.
HOLD_LIST = """
const real = fetch;
const released = new Promise((done) => (window.release = done));
window.fetch = async (path, request) => {
  const response = await real(path, request);
  if (path.includes("/txconsul/kv?")) await released.then(() => setTimeout(() => (window.isRead = true), 300));
  return response;
};
"""
#: The list of services arrives only when the test calls C{release}.
HOLD_SERVICES = """
const real = fetch;
const released = new Promise((done) => (window.release = done));
window.fetch = async (path, request) => (path.includes("/ui/services") && (await released), real(path, request));
"""


class MovingTests(BrowserTestCase):
    """Without access control."""

    def has_dialog(self) -> bool:
        """Whether a dialog is open."""
        return bool(self.browser.find_elements("css selector", "dialog[open]"))

    def instance(self, name: str, id: str, *tags: str) -> None:
        """Register an instance."""
        service = {"Service": name, "ID": id, "Tags": tags}
        self.api("PUT", "/v1/catalog/register", {"Node": "n1", "Address": "10.0.0.1", "Service": service})

    def test_dialogs(self) -> None:
        """A dialog gives the focus back to its button, and belongs to its page. So does the menu of a phone."""
        self.api("PUT", "/v1/kv/a/b", b"value")
        self.open("dc1/kv/")
        self.click_at("a.row")
        for button in ("Rename…", "Delete"):
            self.click(button)
            self.click("Cancel")
            self.until(lambda page, button=button: page.switch_to.active_element.text == button, "the focus")
        self.click("Delete")
        self.until(lambda _: self.has_dialog())
        self.browser.back()
        self.until(lambda _: not self.has_dialog(), "the end of the dialog")

        self.click_at("a.row")
        self.browser.execute_script(HOLD_LIST)
        self.click("Delete")
        self.browser.back()
        self.browser.execute_script("release()")
        self.until(lambda page: page.execute_script("return window.isRead"))
        self.assertFalse(self.has_dialog())
        self.assertEqual(self.api("GET", "/v1/kv/?keys"), ["a/b"])

        self.resize(390)
        for page in ("Nodes", "Nodes"):
            self.click_at("button.menu")
            self.click(page)
            self.until(lambda _: "Config entries" not in self.text(), "the closed menu")

    @long_search
    def test_tags(self) -> None:
        """A click on a tag shows what has exactly that tag. The heading counts it, and the address has the tag."""
        self.instance("shop", "shop-1", "prod", "a,b")
        self.instance("shop", "shop-2", "preprod")
        self.instance("mail", "mail", "preprod", "a")
        self.open("dc1/services")
        for tag, end, rows, count in (
            ("preprod", "?tag=preprod", ["mail", "shop"], "2 matches"),
            ("prod", "?tag=prod", ["shop"], "1 match"),
            ("a,b", "?tag=a%2Cb", ["shop"], "1 match"),
        ):
            self.click(tag)
            self.until(lambda page, end=end: page.current_url.endswith(end), end)
            self.until(lambda _, rows=rows: self.rows() == rows, repr(rows))
            self.sees(f"{count} · ")
        self.choose("Tag", "Any tag")
        self.until(lambda _: "match" not in self.text(), "the usual heading")
        for path in ("tags", "instances/n1/shop-1/metadata"):
            self.open(f"dc1/services/shop/{path}")
            self.click("prod")
            self.until(lambda _: self.rows() == ["shop-1"], "the instance")

    def test_palette(self) -> None:
        """The palette finds tags, the IDs of instances, and a service that is newer than its last search."""
        self.instance("shop", "Shop-7f.3", "canary")
        self.open("dc1/services")
        for search, option, end in (
            ("canar", "canary", "/services?tag=canary"),
            ("billing", "billing", "/services/billing"),
            ("shop-7F.", "Shop-7f.3", "/services/shop/instances/n1/Shop-7f.3"),
        ):
            self.click("Search everything")
            self.fill("Search dc1", search)
            self.until(lambda page, option=option: option in page.find_element("css selector", "[role=option]").text)
            self.press("ENTER")
            self.until(lambda page, end=end: page.current_url.endswith(end), end)
            self.instance("billing", "billing")
        self.early_enter()
        self.tag_of_proxy()
        self.unusual_datacenters()

    def early_enter(self) -> None:
        """An Enter that comes before the results opens the best one."""
        self.open("dc1/nodes")
        self.browser.execute_script(HOLD_SERVICES)
        self.click("Search everything")
        self.fill("Search dc1", "billing\n")
        self.browser.execute_script("release()")
        self.until(lambda page: page.current_url.endswith("/services/billing"), "the service")

    def tag_of_proxy(self) -> None:
        """The palette offers no tag that only a proxy has, since the list of services has no proxies."""
        proxy = {"Kind": "connect-proxy", "Service": "p", "Port": 1, "Proxy": {"DestinationServiceName": "shop"}}
        service = {**proxy, "Tags": ["canary-proxy"]}
        self.api("PUT", "/v1/catalog/register", {"Node": "n1", "Address": "10.0.0.1", "Service": service})
        self.click("Search everything")
        self.fill("Search dc1", "canary")
        self.sees("Tags", "1 result.")

    def unusual_datacenters(self) -> None:
        """A datacenter may be named like a partition or a page of Consul's addresses."""
        for name in ("_edge", "settings"):
            self.open(f"{name}/nodes")
            self.until(lambda _, name=name: self.named("Datacenter").get_attribute("value") == name, name)
