"""The web UI behind nginx, under path prefixes that the agent does not know."""

import shutil
from unittest import SkipTest

from tests import long_search
from tests.browser.browser import MANAGER, BrowserTestCase
from tests.interop.nginx_configuration import CONFIGURATION
from tests.real.process import ROOT, fetch

#: The usual ways. Where C{proxy_pass} has a path, nginx decodes and cleans the rest.
USUAL = """
location /plain/ { proxy_pass http://AGENT/; }
location /only-ui/ { proxy_pass http://AGENT/tools/panel/; }
location /tools/panel/ { proxy_pass http://AGENT; }
location /tools/v1/ { proxy_pass http://AGENT/v1/; }
"""


def of_the_manual() -> str:
    """The location in the manual."""
    block = (ROOT / "docs" / "ui.md").read_text("utf-8").partition("```nginx\n")[2].partition("```")[0]
    return block.replace("127.0.0.1:8500", "AGENT")


class ProxyTests(BrowserTestCase):
    """With access control and C{content_path}."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}
    ui = {"content_path": "/tools/panel/"}

    def setUp(self) -> None:
        """Start nginx before the client agent."""
        if shutil.which("nginx") is None:
            raise SkipTest("needs the program nginx")
        super().setUp()
        host, port = self.own_address()
        self.proxy = f"http://{host}:{port}"
        locations = (USUAL + of_the_manual()).replace("AGENT", self.site.removeprefix("http://"))
        server = CONFIGURATION.format(site=f"{host}:{port}", agent="AGENT")
        configuration = server.replace("location / { proxy_pass http://AGENT; }", locations)
        (self.directory / "nginx.conf").write_text(configuration)
        self.run_program("nginx", "-p", str(self.directory), "-c", "nginx.conf", "-e", "stderr")
        self.comes(lambda: fetch(host, port, "GET", "/plain/v1/status/leader").status, 200)

    def test_typeOfPosts(self) -> None:
        """The UI sends a POST as JSON, so that the agent accepts it also if a proxy changes the host's name."""
        self.run_first(
            "const send = fetch; window.types = []; window.fetch = (url, options) => {"
            " if (options.method === 'POST') types.push(options.headers['Content-Type']); return send(url, options); }"
        )
        self.browser.get(f"{self.proxy}/consul/")
        self.log_in()
        self.assertEqual(set(self.until(lambda page: page.execute_script("return types"))), {"application/json"})

    @long_search
    def test_prefixes(self) -> None:
        """
        Behind nginx, redirects, links and reloads keep the path prefix, and each prefix has its own login and unsaved
        text. The UI reports a proxy that would change a key's name, or that does not pass on C{/v1/}.
        """
        self.register("billing")
        self.api("PUT", "/v1/kv/a%2F%2Fb", b"two slashes")
        self.api("PUT", "/v1/kv/a/b", b"one slash")

        self.browser.get(f"{self.proxy}/consul/")
        self.assertEqual(self.browser.current_url, f"{self.proxy}/consul/tools/panel/")
        self.log_in()
        self.click_at("aside nav a[href$='/services']")
        self.click_at("main a[href*='/billing']")
        self.sees("n1")
        self.browser.refresh()
        self.sees("billing", "n1")
        self.assertTrue(self.browser.current_url.startswith(f"{self.proxy}/consul/tools/panel/dc1/services/billing"))
        self.browser.get(f"{self.proxy}/consul/tools/panel/dc1/kv/a%2F%2Fb/edit")
        self.until(
            lambda page: page.execute_script("return document.querySelector('textarea')?.value == 'two slashes'")
        )

        self.browser.get(f"{self.proxy}/consul/tools/panel/dc1/kv/create")
        self.fill("Value", "for one cluster")

        self.browser.get(f"{self.proxy}/plain/tools/panel")
        self.assertEqual(self.browser.current_url, f"{self.proxy}/plain/tools/panel/")
        self.log_in()
        self.browser.get(f"{self.proxy}/plain/tools/panel/dc1/kv/create")
        self.assertEqual(self.named("Value").get_attribute("value"), "")
        self.browser.get(f"{self.proxy}/plain/tools/panel/dc1/kv/a%2F%2Fb/edit")
        self.sees("The proxy in front of the agent would change this name")

        self.browser.get(f"{self.proxy}/tools/panel/dc1/services")
        self.log_in()
        self.sees("billing")

        self.browser.get(f"{self.proxy}/only-ui/dc1/services")
        self.sees("A proxy must pass /v1/ to /v1/ of the agent")
