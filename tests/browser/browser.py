"""Agents with the web UI, and a browser that shows it."""

import atexit
import json
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any
from unittest import SkipTest

from tests.real.process import DEADLINE_SECONDS, LISTENING, PATIENT_GOSSIP, ProcessTestCase, until

try:
    from selenium import webdriver
    from selenium.common.exceptions import (
        ElementClickInterceptedException,
        ElementNotInteractableException,
        NoSuchElementException,
        StaleElementReferenceException,
    )
    from selenium.webdriver.common.by import By
    from selenium.webdriver.common.keys import Keys
except ImportError:
    webdriver = None  # type: ignore[assignment]

if TYPE_CHECKING:
    from selenium.webdriver.remote.webelement import WebElement


#: A token that may do everything, where access control is on.
MANAGER = "8a4ad1b2-0000-4000-8000-000000000001"
#: The smallest program first: the headless shell needs half of the time of a whole browser. Debian's script of the same
#: name is not used: chromedriver would end the script, and not the browser.
PROGRAMS = ("/usr/lib/chromium/chromium-headless-shell", "chromium", "google-chrome")
#: No connections but those of the test, and one process for all pages: to start one takes longer than most pages.
FLAGS = (
    "--headless=new",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-features=IsolateOrigins,site-per-process,SpareRendererForSitePerProcess",
    "--disable-site-isolation-trials",
    "--renderer-process-limit=1",
    "--force-prefers-reduced-motion",
)
#: The size of a window.
WINDOW = (1280, 900)
#: An element by its visible text or its label: a link, a button, a field.
NAMED = (
    "//a[normalize-space()={0}] | //a[.//strong[normalize-space()={0}]] | //button[normalize-space()={0}]"
    " | //*[@aria-label={0}][not(self::dialog)]"
    " | //label[starts-with(normalize-space(), {0})]//*[self::input or self::textarea or self::select]"
)
#: The first visible element of an XPath.
VISIBLE = """
const found = document.evaluate(arguments[0], document, null, XPathResult.ORDERED_NODE_ITERATOR_TYPE, null);
for (let one; (one = found.iterateNext());)
  if (one.checkVisibility({opacityProperty: true, visibilityProperty: true})) return one;
"""


@cache
def running_browser(chromium: str, driver: str) -> Any:
    """A browser for all tests of this process: to start it takes longer than most tests."""
    options = webdriver.ChromeOptions()
    options.binary_location = chromium
    for one in FLAGS:
        options.add_argument(one)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")  # without it, chromium does not start as root
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    browser = webdriver.Chrome(options, webdriver.ChromeService(driver))
    atexit.register(browser.quit)
    browser.set_script_timeout(DEADLINE_SECONDS)
    return browser


def task[Test](name: str) -> Callable[[Test], Test]:
    """Mark the test of a task that Consul's UI can do. A test may have several."""

    def mark(test: Test) -> Test:
        vars(test).setdefault("tasks", []).append(name)
        return test

    return mark


class WindowTestCase(ProcessTestCase):
    """
    A window of a browser. A test uses a new address, so the cookies and the storage are new too.

    @ivar site: the address of the HTTP API of the agent that serves the page.
    """

    site: str

    def setUp(self) -> None:
        """Open the window. The test is skipped where there is no browser."""
        chromium, driver = next(filter(None, map(shutil.which, PROGRAMS)), None), shutil.which("chromedriver")
        if webdriver is None or chromium is None or driver is None:
            raise SkipTest("needs the programs chromium and chromedriver, and the Python package selenium")
        super().setUp()
        self.browser = running_browser(chromium, driver)
        self.browser.switch_to.new_window("window")
        self.addCleanup(self.close_window)
        self.browser.set_window_size(*WINDOW)
        self.browser.get_log("browser")  # the errors of earlier tests

    def close_window(self) -> None:
        """Close the test's window, and go back to the first one."""
        self.browser.close()
        self.browser.switch_to.window(self.browser.window_handles[0])

    def open(self, path: str) -> None:
        """Show a page of the UI."""
        self.browser.get(f"{self.site}/ui/{path}")

    def resize(self, width: int) -> None:
        """Show the page in this many pixels. A window of Chromium has at least 500."""
        size = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

    def picture(self, path: str, colours: str = "light") -> None:
        """Save a picture of the page as PNG, in light or dark colours."""
        self.browser.execute_script("document.documentElement.dataset.theme = arguments[0]", colours)
        self.browser.save_screenshot(path)

    def run_first(self, script: str) -> None:
        """Run JavaScript on each page that is opened from now on, before the UI's own."""
        self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": script})

    def until(self, look: Any, wanted: str = "it") -> Any:
        """
        What a function of the browser finds, once it finds something.

        @param wanted: what is missing if it finds nothing in time.
        """
        moving = [ElementClickInterceptedException, ElementNotInteractableException, StaleElementReferenceException]

        def attempt() -> Any:
            with suppress(NoSuchElementException, *moving):
                return look(self.browser)

        return until(attempt, lambda: f"{wanted} is not on the page")

    def text(self) -> str:
        """All visible text."""
        return self.browser.execute_script("return document.body?.innerText ?? ''")

    def sees(self, *texts: str) -> None:
        """Wait until the page shows all these texts."""
        for text in texts:
            self.until(lambda _, text=text: text in self.text(), repr(text))

    def named(self, name: str) -> WebElement:
        """The visible element with this text or label, once it is there."""
        path = NAMED.format(f'"{name}"')
        return self.until(lambda page: page.execute_script(VISIBLE, path), repr(name))

    def use(self, name: str, action: Callable[[WebElement], object]) -> None:
        """Do something with an element; again, if the page replaces or moves the element meanwhile."""

        def attempt(_: object) -> bool:
            element = self.named(name)
            if element.is_enabled() and element.get_dom_attribute("aria-disabled") != "true":
                action(element)
                return True
            return False

        self.until(attempt)

    def is_disabled(self, button: str, reason: str) -> None:
        """Wait until a button is disabled for this reason."""
        self.until(lambda _: reason in (self.named(button).get_dom_attribute("title") or ""), reason)
        self.assertEqual(self.named(button).get_dom_attribute("aria-disabled"), "true")

    def click(self, name: str) -> None:
        """Click a link or a button."""
        self.use(name, lambda element: element.click())

    def click_at(self, selector: str) -> None:
        """Click the first element of a CSS selector."""
        self.until(lambda page: page.find_element(By.CSS_SELECTOR, selector).click() or True)

    def fill(self, name: str, text: str) -> None:
        """Replace the text of a field."""

        def replace(field: WebElement) -> None:
            field.send_keys(Keys.CONTROL, "a")
            field.send_keys(Keys.DELETE, text)

        self.use(name, replace)

    def press(self, *keys: str) -> None:
        """Press keys: texts, or names such as ENTER."""
        for key in keys:
            self.browser.switch_to.active_element.send_keys(getattr(Keys, key, key))

    def choose(self, name: str, option: str) -> None:
        """Choose from a list of options."""
        path = f'.//option[normalize-space()="{option}"]'
        self.until(lambda _: self.named(name).find_elements(By.XPATH, path))
        self.use(name, lambda element: element.find_element(By.XPATH, path).click())

    def rows(self) -> list[str]:
        """The first line of each row of the page's list."""
        found = self.browser.find_elements(By.CSS_SELECTOR, ".list .row strong:first-child")
        return [one.text for one in found]

    def log_in(self, secret: str = MANAGER) -> None:
        """Log in with a token."""
        self.click("Log in")
        self.fill("Secret ID", secret)
        self.click_at("dialog button.main")
        self.sees("Log out")


class BrowserTestCase(WindowTestCase):
    """
    A server, a client agent, and a window that shows the client agent's page. L{ask} and L{api} go to the server.

    @ivar more: configuration of the server. Its C{acl} counts for the client agent too.
    @ivar more_of_client: configuration of the client agent; C{ui}: of its web UI.
    @ivar server: the process of the node C{one}; C{process}: of the client agent, the node C{two}.
    """

    more: dict[str, Any] = {}
    more_of_client: dict[str, Any] = {}
    ui: dict[str, Any] = {}

    def setUp(self) -> None:
        """Start both agents, and wait until the client agent is in the catalog."""
        super().setUp()
        server, client = {**PATIENT_GOSSIP, **self.more}, {**PATIENT_GOSSIP, **self.more_of_client}
        if "acl" in server:
            acl = server["acl"]
            server["acl"] = {**acl, "tokens": {"agent": MANAGER, **acl["tokens"]}}
            client = {"acl": {**acl, "tokens": {"agent": MANAGER}}, **client}
        if "addresses" not in server:
            server["client_addr"] = self.bind_host  # for the port of peers, which other tests may have on 127.0.0.1
        self.server = self.started(**server)
        host, port = self.own_address()
        self.site = f"http://{host}:{port}"
        configuration = {
            "node_name": "two",
            "data_dir": str(self.directory / "client"),
            "bind_addr": host,
            "client_addr": host,
            "retry_join": [self.bind_host],
            "ui_config": {"enabled": True, **self.ui},
            **client,
            "ports": {"http": port, "dns": -1, **client.get("ports", {})},
        }
        path = self.directory / "client.json"
        path.write_text(json.dumps(configuration))
        self.process = self.run_agent("-config-file", str(path))
        self.process.wait_for(LISTENING)
        self.comes(lambda: len(self.api("GET", "/v1/health/node/two")), 1)

    # ---- the API ----

    def api(self, method: str, path: str, value: object = None) -> Any:
        """The decoded answer to a request with every right; C{None} where there is nothing."""
        body = value if value is None or isinstance(value, bytes) else json.dumps(value)
        answer = self.ask(method, path, body, headers={"X-Consul-Token": MANAGER} if "acl" in self.more else {})
        if answer.status == 404:
            return None
        self.assertEqual(answer.status, 200, answer.body)
        return json.loads(answer.body) if answer.body else None

    def register(self, name: str, status: str = "passing", output: str = "", node: str = "n1") -> None:
        """An instance of a service, with one check."""
        check = {"CheckID": f"c-{name}", "Name": f"check of {name}", "ServiceID": name, "Status": status}
        self.api(
            "PUT",
            "/v1/catalog/register",
            {"Node": node, "Address": "10.0.0.1", "Service": {"Service": name}, "Check": {**check, "Output": output}},
        )
