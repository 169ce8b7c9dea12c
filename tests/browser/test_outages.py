"""The overview in outages of a real cluster with access control, seen through a client agent."""

from tests.browser import outages
from tests.browser.browser import WindowTestCase, task
from tests.browser.outages import SERVICE, Condition, Datacenter, Fault, View, call, look
from tests.browser.scripts import AXE, COLOURS, FAULTS
from tests.real.process import until

#: Quicker than the defaults, and still slow enough for a busy machine.
SETTINGS = {"performance": {"raft_multiplier": 3}, "autopilot": {"server_stabilization_time": "1s"}}
#: Counts how often the banner goes away, and how often the page asks for the leader.
WATCH_BANNER = """
window.bannerRemovals = 0;
window.probes = 0;
new PerformanceObserver((requests) => {
  window.probes += requests.getEntries().filter((one) => one.name.includes("/v1/status/leader")).length;
}).observe({type: "resource"});
let shown = true;
new MutationObserver(() => {
  const now = Boolean(document.querySelector(".banner"));
  window.bannerRemovals += shown && !now;
  shown = now;
}).observe(document.body, {childList: true, subtree: true});
"""


class OutageTests(WindowTestCase):
    """One cluster for all faults, because it takes long to start."""

    def setUp(self) -> None:
        """Start the cluster, and open its overview."""
        super().setUp()
        self.datacenter = Datacenter(self.directory, **SETTINGS)
        self.addCleanup(self.datacenter.stop)
        self.datacenter.start()
        self.site = self.datacenter.site
        self.datacenter.log_in(self.browser)

    def shows(self, condition: Condition, name: str) -> View:
        """Wait until the overview meets a condition, and return what it shows then."""

        def meets() -> View | None:
            view = look(self.browser)
            return view if condition(view) else None

        return until(meets, lambda: f"not {name}: {look(self.browser)}\n{self.text()}")

    def activate(self, name: str) -> None:
        """Press a button with the keyboard. A click could miss it, since findings and banners move the page."""
        self.use(name, lambda button: button.send_keys("\n"))

    def assertNamed(self, *faults: Fault) -> None:
        """The overview comes to show all signs of some faults."""
        for fault in faults:
            for name, condition in fault.signs.items():
                self.shows(condition, name)

    def assertGone(self, *faults: Fault) -> None:
        """The marks of some faults go."""
        for fault in faults:
            self.shows(fault.is_gone, "gone")

    def assertAccessible(self, colours: str) -> None:
        """The page fits a telephone. axe-core, if it is installed, finds nothing serious."""
        run = self.browser.execute_script
        for width in (390, 1280):
            self.resize(width)
            self.comes(lambda: max(run("return document.body.scrollWidth - innerWidth"), 0), 0)
        if AXE.is_file():
            run(COLOURS, colours)
            run(AXE.read_text("utf-8"))
            self.comes(lambda: self.browser.execute_async_script(FAULTS), [])  # the page changes while axe reads it

    @task("see the servers' state")
    def test_faults(self) -> None:
        """The overview and the sidebar name each fault, and the marks go when it is repaired."""
        self.shows(lambda view: view.is_healthy, "healthy")
        self.sees("Survives the failure of 1 server")
        dead_server = outages.kill_server(self.datacenter)
        repaired = self.independent_faults()  # meanwhile gossip and autopilot take their time with the dead server
        self.paused_agent()
        self.assertGone(*repaired)
        self.removed_server(dead_server)
        self.lost_quorum()  # its repair starts the dead server, too
        self.transfer_of_leadership()

    def independent_faults(self) -> list[Fault]:
        """Four more faults at the same time, which are repaired once the page has named them."""
        injections = (outages.fail_sidecar, outages.fail_backups, outages.break_peer, outages.pause_other_agent)
        faults = [inject(self.datacenter) for inject in injections]
        self.assertNamed(*faults)
        self.assertAccessible("dark")
        self.activate(f"Copy txconsul force-leave {self.datacenter.other.name}")
        self.sees("Copied.")
        for fault in faults:
            fault.repair()
        return faults

    def removed_server(self, fault: Fault) -> None:
        """The dead server is not forgotten after autopilot has removed it."""
        self.assertNamed(fault)
        self.sees("dc1 needs attention now", "A server failure would cause an outage", "txconsul force-leave server")
        self.sees("1 failed server removed")
        self.click("Servers")
        self.sees("removed", "Force leave…", "A quorum needs 2")
        self.click("Overview")

    def lost_quorum(self) -> None:
        """The banner appears and stays. After a reload there are stale data, with their age."""
        fault = outages.lose_quorum(self.datacenter)
        self.sees("dc1 has no leader")
        self.assertNamed(fault)  # the banner alone may be left of an election
        self.browser.execute_script(WATCH_BANNER)
        self.sees("Not known without a leader")
        self.assertAccessible("light")
        self.until(lambda page: page.execute_script("return window.probes >= 3"), "a third probe")
        self.assertEqual(self.browser.execute_script("return window.bannerRemovals"), 0)

        self.open("")
        self.assertNamed(fault)
        self.click("Services")
        self.until(lambda page: page.execute_script("return document.querySelector('h1')?.innerText") == "Services")
        self.named(SERVICE)
        self.sees("dc1 has no leader", "The data on this page are from")
        self.click("Overview")
        self.assertNamed(fault)
        fault.repair()
        self.assertGone(fault)

    def paused_agent(self) -> None:
        """While the page's own agent does not respond, nothing looks healthy."""
        fault = outages.pause_own_agent(self.datacenter)
        self.assertNamed(fault)
        fault.repair()
        self.assertGone(fault)

    def transfer_of_leadership(self) -> None:
        """The page of the servers makes another one the leader."""
        self.click("Servers")
        until(self.transfers, self.text)

    def transfers(self) -> bool:
        """Try once. On a busy machine, Raft may give a transfer up, or elect another server soon after it."""
        self.activate("Make leader…")
        question = self.until(lambda page: page.execute_script("return document.querySelector('dialog h2')?.innerText"))
        name = question.removesuffix("?").split()[-1]
        self.activate("Transfer")
        note = self.until(lambda page: page.execute_script("return document.querySelector('.notes span')?.innerText"))
        self.activate("Close")
        servers = call(self.datacenter.viewer, "GET", "/v1/operator/raft/configuration")["Servers"]
        leaders = [server["Node"] for server in servers if server["Leader"]]
        return note == f"Leadership was transferred to {name}." and leaders == [name]
