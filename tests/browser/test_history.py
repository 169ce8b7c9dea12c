"""Causes, probes, the timeline, the links of datacenters and the changes of checks in a browser."""

from typing import Any

from tests import long_search
from tests.browser.browser import BrowserTestCase
from tests.browser.scripts import AXE, COLOURS, FAULTS, refusing, responding

EARLIER = "2020-01-01T00:00:00Z"
TOP = "return document.querySelector(arguments[0]).getBoundingClientRect().top"
CUT_LINK = {
    "Problem": "cut-link",
    "Title": "s1 cannot reach <b>s2",
    "Cause": "Its port is closed.",
    "Action": "Open it.",
    "Severity": "critical",
    "Area": "nodes",
    "Nodes": ["s1", "<b>s2"],
    "Since": EARLIER,
    "BeganEarlier": True,
    "Consequences": [{"Problem": "behind", "Title": "s2 is behind", "Cause": "By 9 entries.", "Area": "servers"}],
}


def link(name: str, state: str = "ok", replication: str = "ok", **fields: Any) -> dict[str, Any]:
    """A datacenter as another one sees it."""
    copying = {"State": replication, "Error": "token not found" if replication == "failing" else ""}
    return {"Name": name, "State": state, "Servers": 3, "AliveServers": 3, "Replication": copying, **fields}


class HistoryTests(BrowserTestCase):
    """Without access control."""

    def assertAccessible(self) -> None:
        """The page fits a telephone. axe-core, if it is installed, finds nothing serious."""
        run = self.browser.execute_script
        self.resize(390)
        self.assertLessEqual(run("return document.documentElement.scrollWidth - innerWidth"), 0)
        if AXE.is_file():
            run(COLOURS, "dark")
            run(AXE.read_text("utf-8"))
            self.comes(lambda: self.browser.execute_async_script(FAULTS), [])

    def test_not_run(self) -> None:
        """A check with a definition on a node without an agent is marked, and one that a program writes is not."""
        self.register("web")
        check = {"Name": "port", "ServiceID": "db", "Status": "passing", "Definition": {"TCP": "db.invalid:5432"}}
        node = {"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "db"}, "Check": check}
        self.api("PUT", "/v1/catalog/register", node)
        for path in ("services/db", "nodes/n1/service-instances", "nodes/n1", "services/db/instances/n1/db"):
            self.open(f"dc1/{path}")
            self.comes(lambda: len(self.browser.find_elements("css selector", ".row .not-run")), 1)
        self.sees("Nothing runs this check: its node has no agent")
        self.assertAccessible()

    def test_flapping(self) -> None:
        """
        A flapping check is marked on the pages of services and nodes while it passes, with its last changes. The
        overview's events can be filtered by kind. With Consul's servers, pages say that this data is unavailable.
        """
        for status in ("passing", *["critical", "passing"] * 4):
            self.register("web", status, "<b>refused" if status == "critical" else "")
        for path in ("services", "services/web", "nodes", "services/web/instances/n1/web"):
            self.open(f"dc1/{path}")
            self.until(lambda page: page.find_elements("css selector", ".row .flapping"), f"the mark in {path}")
        self.click_at(".changes summary")
        self.sees("Last 8 changes", "<b>refused")
        self.assertAccessible()

        self.open("")
        self.sees("Writes are committed", "Commit time", "min ago")
        curve = "return Boolean(document.querySelector('.hour .curve[d^=\"M0,\"]'))"
        self.comes(lambda: self.browser.execute_script(curve), True)  # the chart of a young cluster begins at the left
        for group, kinds in (("Elections", {"leader-elected"}), ("Members", {"member-joined"})):
            self.choose("Kind of event", group)
            script = "return [...document.querySelectorAll('.event-row')].map((one) => one.dataset.kind)"
            self.comes(lambda script=script: set(self.browser.execute_script(script)), kinds)

        for path in ("/health/changes", "/timeline", "/txconsul/datacenters"):
            self.run_first(refusing(path, 404))
        for path in ("", "dc1/nodes/n1", "dc1/datacenters"):
            self.open(path)
            self.sees("run Consul")

    def test_unseen(self) -> None:
        """A node whose agent the leader has not seen is not shown as healthy."""
        diagnosis = self.api("GET", "/v1/txconsul/diagnosis")
        diagnosis["Examination"]["Reports"][0]["Unseen"] = [{"Nodes": [diagnosis["Agent"]], "Count": 1}]
        self.run_first(responding("/diagnosis", diagnosis))
        self.open("dc1/nodes")
        self.sees("unseen", "needs attention")
        self.open(f"dc1/nodes/{diagnosis['Agent']}")
        self.sees("unseen", "not seen since")

    @long_search
    def test_skipped_signature(self) -> None:
        """
        The overview shows "works" for a signing probe that took only 30 microseconds, as a skipped one does, and the
        duration for one that took 2.5 ms.
        """
        diagnosis = self.api("GET", "/v1/txconsul/diagnosis")
        for nanoseconds, text in ((30_000, "works"), (2_500_000, "2.5 ms")):
            diagnosis["Summary"]["Probes"] = [
                {"Name": "sign", "Title": "Signs", "State": "ok", "Duration": nanoseconds}
            ]
            self.run_first(responding("/diagnosis", diagnosis))
            self.open("")
            self.sees("Signs")
            shown = self.browser.execute_script("return document.querySelector('[data-probe=sign] .detail').innerText")
            self.assertEqual(shown, text)

    def test_faults(self) -> None:
        """
        The overview shows the diagnosis: healthy, incomplete, retrying, or a finding with its consequences, which comes
        first on a narrow screen. The page of datacenters names each link's problem.
        """
        diagnosis = {**self.api("GET", "/v1/txconsul/diagnosis"), "Findings": [], "NotChecked": [], "Retrying": []}
        diagnosis["Summary"] |= {"Jobs": [], "Probes": [{"Title": "It signs", "State": "unknown", "Error": "no way"}]}
        for fields, *texts in (
            ({"Verdict": "healthy"}, "dc1 is healthy"),
            ({"Verdict": "incomplete"}, "Some things could not be tried", "not tried", "no way"),
            ({"Retrying": ["A backup has failed."]}, "not all its jobs", "A backup has failed."),
            ({"Findings": [CUT_LINK]}, "1 finding", "reach <b>s2", "first seen", "1 consequence", "By 9 entries."),
        ):
            self.run_first(responding("/diagnosis", diagnosis | fields))
            self.open("")
            self.sees(*texts, "Last day")
        self.assertAccessible()
        self.assertLess(*[self.browser.execute_script(TOP, selector) for selector in (".finding", ".tile")])
        self.open("dc1/overview/server-status")  # by its consequence
        self.sees("reach <b>s2")

        links = [
            link("dc1", replication="none", Local=True, IsPrimary=True),
            link("asia", replication="failing", RoundTrip=57e6),
            link("edge", "unreachable", "unknown", Error="no path"),
            link("west", Primary="west"),
        ]
        self.run_first(
            responding("/txconsul/datacenters", {"Datacenter": "dc1", "Primary": "dc1", "Datacenters": links})
        )
        self.open("dc1/datacenters")
        self.sees("3 of 4 datacenters need attention", "token not found", "no path", "its primary is west", "57 ms")
        self.sees("dc1 cannot ask it")
        self.assertAccessible()
