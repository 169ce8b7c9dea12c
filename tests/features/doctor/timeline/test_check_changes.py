"""The last changes of checks, and flapping."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.features.doctor.timeline.timelines import TimelineTestCase, seconds, titles
from txconsul.features.doctor.rules.flapping import check_flapping
from txconsul.language.duration import SECOND
from txconsul.records.health import HealthCheck
from txconsul.records.operator.doctor import AgentReport, Examination, FlappingCheck
from txconsul.state.catalog import check_history
from txconsul.state.catalog.check_history import CheckHistory


@slow
class RouteTests(TimelineTestCase):
    def setUp(self):
        super().setUp()
        self.start(servers=1, clients=1, acl=acl())

    def flapping_findings(self, secret=ROOT):
        findings = self.get("diagnosis", "client1", secret)["Findings"] or []
        return [finding["Title"] for finding in findings if finding["Problem"] == "flapping-check"]

    def test_changes(self):
        """
        C{health/changes} lists a check's changes of status, newest first, and can be limited by service, node and
        count. A registration or a repeated status is no change. The changes survive a restart, and are deleted with
        their node.
        """
        self.set_check("passing", "critical", "critical", "warning", "passing", pause=2)
        self.set_check("passing", "critical", service="")
        found = self.get("health/changes?service=WEB", "client1")
        ((check, changes),) = [(check, check["Changes"]) for check in found["Checks"]]
        self.assertEqual((check["Node"], check["Status"], check["Flapping"]), ("n1", "passing", False))
        self.assertEqual([change["Output"] for change in changes], ["", "it is warning", "it is critical"])
        self.assertEqual(round(seconds(changes[1]["Time"]) - seconds(changes[2]["Time"])), 4)
        of_node = self.get("health/changes?node=n1&limit=1")
        self.assertEqual(([check["CheckID"] for check in of_node["Checks"]], of_node["Total"]), (["disk"], 2))
        self.assertEqual(self.get("health/changes?service=web&node=n2")["Checks"], [])
        self.assertEqual(self.get("health/changes")["Checks"], [])
        self.cluster["server1"].kill()
        self.cluster["server1"].start()
        self.cluster.until(self.cluster.leader)
        self.assertEqual(self.get("health/changes?service=web")["Checks"], found["Checks"])
        ask(self.cluster["server1"], "PUT", "catalog/deregister", {"Node": "n1"})
        self.assertEqual(self.cluster["server1"].agent.server.store.check_history.changes, {})

    def test_flapping(self):
        """A flapping check is named while it passes, to tokens that may read it, until it is stable."""
        self.set_check("passing", *["critical", "passing"] * 10)
        self.set_check("passing", *["warning", "passing"] * 3, service="")
        self.assertEqual(self.flapping_findings(), ["2 checks of node n1, web are flapping"])
        flapping = self.get("health/changes", "client1")["Checks"]
        self.assertEqual([(check["CheckID"], len(check["Changes"])) for check in flapping], [("disk", 6), ("web", 10)])
        events = [title for title in titles(self.get("timeline"), "check") if "web" in title]
        self.assertEqual(events[4:], ["A check of web became critical on n1", "A check of web started to flap on n1"])

        secret = self.token('operator = "read" node "n1" { policy = "read" }')["SecretID"]
        self.assertEqual(self.flapping_findings(secret), ["A check of node n1 is flapping"])
        for path in ("health/changes", "health/changes?node=n1", "timeline", "diagnosis"):
            self.assertNotIn("web", str(self.get(path, "client1", secret)), path)
        self.cluster.advance(60)
        self.assertEqual((self.flapping_findings(), self.get("health/changes")["Checks"]), ([], []))


class HistoryTests(SynchronousTestCase):
    def test_flapping(self):
        """
        A check is reported as flapping for the expected number of seconds after each series of changes. Each row of the
        table has the pauses between the changes, and that number.
        """
        table = [([1] * 4, 0), ([1] * 5, 60), ([10, 100, 10, 10, 10], 200), ([400, 1, 1, 1, 1], 600), ([181] * 20, 0)]
        for pauses, expected in table:
            history, now = CheckHistory(), 0
            for pause in [1, *pauses]:
                now += pause
                history.add(("n", "c"), HealthCheck(), now * SECOND)
            lasts = sum([bool(history.flapping((now + later) * SECOND)) for later in range(1000)])
            self.assertEqual(lasts, expected, pauses)

    def test_limits(self):
        """The check that has not changed for the longest time is dropped, and outputs are cut."""
        self.patch(check_history, "CHECKS_MAX", 3)
        history = CheckHistory()
        for name in "b" * 3000 + "acdae":
            history.add(("n", name), HealthCheck(status="critical", output="x" * 4000), 1)
        self.assertEqual([name for _, name in history.changes], ["d", "a", "e"])
        self.assertEqual((len(history.changes["n", "e"][0][2]), history.flapping(2)), (100, []))


class FlappingAdviceTests(SynchronousTestCase):
    def test_settings(self):
        """The doctor advises settings only for a check that has them, which C{serfHealth} does not."""
        for check_id, has_settings in ("serfHealth", False), ("disk", True):
            report = AgentReport(flapping=(FlappingCheck(node="n1", check_id=check_id),), flapping_count=1)
            (finding,) = check_flapping(Examination(reports=(report,)))
            self.assertEqual("failures_before_critical" in finding.action, has_settings)
            self.assertEqual("agent is down" in finding.action, not has_settings)
