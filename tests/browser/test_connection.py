"""The web UI while its agent or the server does not respond, and with several windows."""

import signal
import time

from tests.browser.browser import MANAGER, BrowserTestCase, task
from tests.real.process import Process

CAUSE = "return document.querySelector('.banner')?.dataset.cause ?? ''"
#: Calls a function of a module of the UI, and returns its result or the message of its error.
CALL = """
const [module, name, values, done] = arguments;
const version = document.querySelector("meta[name=version]").content;
import(`${document.baseURI}assets/${version}/${module}`).then((loaded) => loaded[name](...values))
  .then(done, (error) => done(error.message));
"""
#: Keeps the addresses of the requests that are under way in window.waiting.
WATCH_REQUESTS = """
window.waiting = [];
const original = fetch;
window.fetch = (address, options) => {
  waiting.push(String(address));
  return original(address, options).finally(() => waiting.splice(waiting.indexOf(String(address)), 1));
};
"""
#: The agent refuses further reads of the services. A query's pauses of the given lengths are noted, and shortened.
REFUSE_SERVICES = """
const [timeout, passOn, expected] = [setTimeout, fetch, arguments[0]];
window.pauses = [];
window.fetch = async (address, options) =>
  address.includes("/ui/services") ? new Response("limit reached", {status: 429}) : passOn(address, options);
window.setTimeout = (end, pause) => {
  if (!expected.includes(pause) || !new Error().stack.includes("#pause")) return timeout(end, pause);
  pauses.push(pause);
  return timeout(end, 20);
};
"""
#: The browser's clock is a day ahead.
WRONG_CLOCK = "const realNow = Date.now; Date.now = () => realNow() + 86400e3;"
#: A function of the page sees each request first. It may respond instead of the agent.
INTERCEPT = """
const onward = fetch;
window.hang = ({signal}) => new Promise((_, fail) => signal.addEventListener("abort", fail));
window.fetch = async (address, options) => (await window.intercept?.(address, options)) || onward(address, options);
"""
#: A request gets no response, right after a good probe. Returns the error.
SLOW_REQUEST = """
window.intercept = (address, options) => address.endsWith("/slow") && hang(options);
import(document.querySelector("link[href$='/style.css']").href.replace("style.css", "data/api.js")).then((api) => {
  api.last.goodProbe = Date.now();
  api.read("/v1/kv/slow", {seconds: 0.125}).catch((error) => arguments[0](error.message));
});
"""
#: The servers fail at the next blocking query. Until that is given up, the probe of the agent gets no connection.
NO_CONNECTION = """
let held = null;
window.probeWasLost = false;
window.intercept = (address, options) => {
  if (address.includes("index=")) return (held = options.signal) && hang(options);
  if (!held) return null;
  if (!address.endsWith("/txconsul/ui/")) return new Response("No known Consul servers", {status: 500});
  if (held.aborted) return null;
  const freed = new Promise((done) => (held.onabort = () => done(void (probeWasLost = options.signal.aborted))));
  return Promise.race([freed, hang(options)]);
};
"""
HIDE = """
Object.defineProperty(document, "hidden", {value: arguments[0], configurable: true});
document.dispatchEvent(new Event("visibilitychange"));
"""
BLOCKING = "return waiting.filter((address) => address.includes('index=')).length"


class ConnectionTests(BrowserTestCase):
    """With access control, at a client agent, in a browser whose clock is wrong."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}

    def setUp(self) -> None:
        """A user who is logged in and sees a service."""
        super().setUp()
        self.register("billing")
        self.run_first(WATCH_REQUESTS + WRONG_CLOCK + INTERCEPT)
        self.open("dc1/services")
        self.log_in()
        self.sees("billing")

    def pause(self, process: Process) -> None:
        """Stop a process until it gets SIGCONT, at the latest after the test."""
        self.addCleanup(process.signal, signal.SIGCONT)
        process.signal(signal.SIGSTOP)

    def banner(self, cause: str) -> None:
        """Wait for the banner with a cause; for none, if it is empty."""
        self.until(lambda page: page.execute_script(CAUSE) == cause, f"the banner {cause!r}")

    def test_agentAway(self) -> None:
        """
        The banner names the agent, and the data stay. A write that times out is uncertain. A page that was not loaded
        before appears when the agent is back, also after it was killed.
        """
        self.pause(self.process)
        self.banner("agent")
        self.sees("The agent does not respond", "since", "The data on this page are from", "billing", "Logged in as")
        since = self.browser.execute_script("return Date.parse(document.querySelector('.banner time').dateTime)")
        self.assertLess(abs(since / 1000 - time.time()), 600)
        self.assertRegex(self.text(), r"are from (just now|\d+ s ago|\d min ago)")
        self.assertEqual(self.browser.execute_async_script(CALL, "time.js", "duration", [3650 * 86400]), "10 years")
        message = self.browser.execute_async_script(
            CALL, "data/api.js", "write", ["PUT", "/v1/kv/a", "1", {"seconds": 0.2}]
        )
        self.assertIn("No response within 0.2 s. The change may or may not have happened.", message)
        self.click_at("aside a[href$='/acls/policies']")
        self.sees("Waiting for the agent")
        self.process.signal(signal.SIGCONT)
        self.sees("global-management")
        self.banner("")

        self.process.kill()
        self.click_at("aside a[href$='/acls/roles']")
        self.sees("The agent cannot be reached", "Waiting for the agent")
        self.run_agent("-config-file", str(self.directory / "client.json"))
        self.sees("New role")
        self.banner("")

    @task("choose a datacenter")
    @task("log in with a token")
    def test_noServer(self) -> None:
        """Another datacenter is named. Without servers, the user stays logged in, and a login says why it fails."""
        self.open("dc9/services")
        self.banner("datacenter")
        self.sees("The datacenter dc9 cannot be reached", "No path to datacenter", "Logged in as")
        self.assertNotIn("rpc error making call", self.text())
        self.choose("Datacenter", "dc1")
        self.sees("billing")
        self.banner("")
        self.server.kill()
        self.banner("servers")
        self.sees("The agent reaches no server of dc1", "billing")
        self.browser.refresh()
        self.banner("servers")
        self.sees("at least since", "cannot be shown", "Logged in as")
        self.click("Log out")
        self.click("Log in")
        self.fill("Secret ID", MANAGER)
        self.click_at("dialog button.main")
        self.sees("The token cannot be checked now")

    def test_causes(self) -> None:
        """
        A banner names the right cause when the servers fail, when a proxy responds with 404, and when the agent's
        version changes. A single slow request only gets a timeout error.
        """
        self.assertEqual(self.browser.execute_async_script(SLOW_REQUEST), "No response within 0.5 s.")
        self.until(lambda page: page.execute_script(BLOCKING))
        self.browser.execute_script(NO_CONNECTION)
        self.register("search")  # ends the blocking query that is under way
        self.banner("servers")
        self.assertFalse(self.browser.execute_script("return probeWasLost"))
        self.browser.execute_script("window.intercept = () => new Response('404 page not found', {status: 404})")
        self.click("Try now")
        self.sees("The proxy in front of the agent responded with status 404", "billing")
        self.browser.execute_script(
            "window.intercept = (path) => path.endsWith('/txconsul/ui/') && Response.json({Version: 'next'})"
        )
        self.click("Try now")
        self.banner("version")

    def test_tooManyRequests(self) -> None:
        """
        When the agent responds with 429, the page keeps its data with a warning, and retries after pauses that grow
        from 2 to 30 seconds.
        """
        expected = [2000, 4000, 8000, 16000, 30000]
        self.browser.execute_script(REFUSE_SERVICES, expected)
        self.register("search")  # ends the request that waits for a change
        self.banner("request")
        self.sees("limit reached", "What you see may be old", "billing")
        self.until(lambda page: 30000 in page.execute_script("return pauses"))
        self.assertEqual(self.browser.execute_script("return pauses.slice(0, 5)"), expected)

    @task("follow changes without reloading")
    def test_windows(self) -> None:
        """Only the window that was used last makes blocking queries. Both follow changes. A hidden one catches up."""
        first = self.browser.current_window_handle
        self.until(lambda page: page.execute_script(BLOCKING))
        self.browser.execute_script(HIDE, True)
        self.until(lambda page: page.execute_script("return !waiting.length"))
        self.register("archive")
        self.browser.execute_script(HIDE, False)
        self.sees("archive")
        self.until(lambda page: page.execute_script(BLOCKING))
        self.browser.switch_to.new_window("window")
        second = self.browser.current_window_handle
        try:
            self.run_first(WRONG_CLOCK)
            self.open("dc1/services")
            self.sees("billing")
            self.register("search")
            self.sees("search")
            self.browser.switch_to.window(first)
            self.until(lambda page: not page.execute_script(BLOCKING))
            self.register("shipping")
            self.sees("shipping")
        finally:
            self.browser.switch_to.window(second)
            self.browser.close()
            self.browser.switch_to.window(first)
        self.until(lambda page: page.execute_script(BLOCKING))
