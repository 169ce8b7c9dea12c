"""What all pages of the web UI share: the command palette, the size of the first page, and errors in a page."""

from base64 import b64encode

from tests import long_search
from tests.browser.browser import BrowserTestCase
from tests.browser.scripts import AXE, FAULTS

FIRST_PAGE_BYTES_MAX = 150_000
#: The modifier in Chromium's protocol.
CTRL = 2
#: The bytes that were transferred for each address. What is polled counts once.
TRANSFERRED = """
return Object.fromEntries(performance.getEntries().filter((entry) => entry.transferSize)
  .map((entry) => [entry.name, entry.transferSize]));
"""
ACTIVE = """
const id = document.querySelector("[role=combobox]")?.getAttribute("aria-activedescendant");
return document.getElementById(id)?.querySelector("span").innerText;
"""
#: The list of nodes has a form that no page expects.
BROKEN_NODES = """
const passOn = fetch;
window.fetch = async (address, options) =>
  address.includes("/internal/ui/nodes") ? new Response("[null]") : passOn(address, options);
"""
#: The agent has other files than the page. The loads of the page are counted.
UPGRADED = """
sessionStorage.loads = Number(sessionStorage.loads ?? 0) + 1;
const ask = fetch;
window.fetch = async (address, options) =>
  address.endsWith("/v1/txconsul/ui/") ? new Response('{"Version": "next"}') : ask(address, options);
"""


class FrameTests(BrowserTestCase):
    """Without access control."""

    def active(self, text: str) -> None:
        """Wait until this is the chosen option of the palette."""
        self.until(lambda page: page.execute_script(ACTIVE) == text, repr(text))

    def search(self, text: str) -> None:
        """Open the palette with the keyboard, and type."""
        for kind in ("keyDown", "keyUp"):
            self.browser.execute_cdp_cmd("Input.dispatchKeyEvent", {"type": kind, "key": "k", "modifiers": CTRL})
        self.fill("Search dc1", text)

    def test_palette(self) -> None:
        """The search palette finds services, nodes, keys and pages, the best first, and says what it leaves out."""
        self.register("billing-api", node="rack-7")
        self.register("billing")
        keys = [f"apps/billing/limit-{number}" for number in range(9)] + ["<b>bold</b>"]
        value = b64encode(b"1").decode()
        self.api("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in keys])
        self.open("settings")
        self.sees("Colours")
        self.search("bill")
        self.sees("11 results.", "Show all 9 keys")
        self.active("billing")
        if AXE.is_file():
            self.browser.execute_script(AXE.read_text("utf-8"))
            self.assertEqual(self.browser.execute_async_script(FAULTS), [])
        self.press("ARROW_DOWN")
        self.active("billing-api")
        self.press("ENTER")
        self.sees("rack-7")
        for text, found, path in [
            ("RACK", "rack-7", "/nodes/rack-7"),
            ("apps 8", "apps/billing/limit-8", "/kv/apps/billing/limit-8/edit"),
            ("bold", "<b>bold</b>", "/kv/%3Cb%3Ebold%3C/b%3E/edit"),
            ("intent", "Intentions", "/intentions"),
        ]:
            self.search(text)
            self.active(found)
            self.press("ENTER")
            self.until(lambda page, path=path: page.current_url.endswith(path), path)
        self.search("nothing like this")
        self.sees("0 results.")
        self.press("ESCAPE")
        self.until(lambda _: "0 results." not in self.text())

    @long_search
    def test_bookmarks(self) -> None:
        """Addresses from Consul's UI open the matching page, even those to which this UI has no link."""
        self.register("web", "critical", "refused")
        self.api("PUT", "/v1/connect/intentions/exact?source=web&destination=db", {"Action": "deny"})
        for path, text in {
            "dc1/services/web/intentions/create": "New intention",
            "dc1/services/web/intentions/default:default:web:default:default:db": "Deny",
            "dc1/services/web/n1/web": "check of web",
            "_default/~default/dc1/services/web/instances/n1/web": "check of web",
            "setting": "Colours",
            "unavailable": "web",
        }.items():
            self.open(path)
            self.sees(text)

    def test_firstPage(self) -> None:
        """
        The first page transfers less than C{FIRST_PAGE_BYTES_MAX}, and an error in one page leaves the others working.
        If a page's script cannot be loaded after an upgrade, the UI reloads itself once.
        """
        self.register("billing", "critical", "refused")
        self.run_first(BROKEN_NODES + UPGRADED)
        self.open("")
        self.sees("billing")
        self.until(lambda page: page.execute_script("return !document.querySelector('.loading')"))
        transferred = self.browser.execute_script(TRANSFERRED)
        self.assertTrue(any(address.endswith("/app.js") for address in transferred), transferred)
        self.assertLess(sum(transferred.values()), FIRST_PAGE_BYTES_MAX, transferred)

        self.click_at("aside nav a[href$='/nodes']")
        self.sees("This page has failed")
        self.click_at("aside nav a[href$='/services']")
        self.sees("billing")

        self.browser.execute_cdp_cmd("Network.enable", {})
        self.browser.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/pages/settings.js"]})
        self.click("Settings")
        self.until(lambda page: page.execute_script("return sessionStorage.loads") == "2")
        self.sees("This page could not be loaded")
        self.browser.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
        self.click("Reload")
        self.sees("Colours")
        self.assertEqual(self.browser.execute_script("return sessionStorage.loads"), "3")
