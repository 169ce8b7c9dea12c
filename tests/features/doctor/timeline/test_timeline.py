"""C{/v1/txconsul/timeline}."""

from msgspec.structs import replace

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.features.doctor.timeline.timelines import FAST, TimelineTestCase, seconds, titles
from txconsul.api.methods.operator import timeline as endpoints
from txconsul.features.doctor.reports.examiner import Examiner
from txconsul.features.doctor.timeline import collector, recorder
from txconsul.features.doctor.timeline.events import MemberTransition
from txconsul.language.duration import SECOND
from txconsul.records.health import HealthCheck
from txconsul.records.operator.doctor import Finding
from txconsul.serf.server_members import ServerParts


@slow
class ClusterTests(TimelineTestCase):
    def setUp(self):
        super().setUp()
        self.start(servers=3, clients=2, acl=acl(), performance=FAST)

    @slow
    def test_outage(self):
        """
        The failure and return of the leader and of a client agent appear in the same timeline at every server, and each
        finding ends. A token sees only the nodes that it may read, and the anonymous token is refused.
        """
        before, old = self.get("timeline"), self.cluster.leader()
        self.cluster.advance(40)
        for agent in (old, self.cluster["client2"]):
            agent.kill(silent=True)
        asked_at = self.cluster.clock.seconds()
        self.assertEqual(self.get("timeline", "client1")["MissingServers"], [old.name])
        self.assertLess(self.cluster.clock.seconds() - asked_at, 2.5)
        self.cluster.advance(60)
        new = self.cluster.leader()
        for agent in (old, self.cluster["client2"]):
            agent.start()
        self.cluster.advance(70)

        found = self.get("timeline", "client1")
        for agent in self.cluster.servers:
            self.assertEqual(self.get("timeline", agent.name)["Events"], found["Events"])
        self.assertEqual((found["Since"], found["MissingServers"]), (before["Since"], []))
        self.assertEqual(
            titles(found, "leader"),
            ["There is no leader", f"{new.name} was elected leader"],
        )
        members = titles(found, "member")[len(titles(before, "member")) :]
        self.assertEqual(
            [title for title in members if "Node" in title], ["Node client2 failed", "Node client2 joined"]
        )
        of_server = [title.split()[-1] for title in members if old.name in title]
        self.assertEqual((of_server[0], of_server[-1]), ("failed", "joined"))
        began, ended = [
            sorted(event["Problem"] for event in found["Events"] if event["Kind"] == kind)
            for kind in ("finding", "finding-ended")
        ]
        self.assertEqual(began, ended)
        self.assertEqual(began.count("failed-node"), 1, began)
        self.assertTrue([title for title in titles(found, "finding") if old.name in title])

        secret = self.token('operator = "read"')["SecretID"]
        filtered = self.get("timeline", "client1", secret)
        self.assertNotIn("client2", str(filtered))
        self.assertIn(f"Server {old.name} failed", titles(filtered, "member"))
        self.assertEqual(ask(self.cluster["client1"], "GET", "txconsul/timeline", secret="").status, 403)

    @slow
    def test_without_leader(self):
        """
        The only surviving server returns a timeline with the loss of the leader, a critical finding and the failed
        requests.
        """
        last = self.cluster.leader()
        for agent in self.cluster.servers:
            if agent is not last:
                agent.kill()
        self.cluster.advance(10)
        self.assertEqual(ask(last, "PUT", "kv/a").status, 500)
        self.cluster.advance(30)
        found = self.get("timeline", "client1")
        self.assertEqual((found["Servers"], titles(found, "leader")[-1]), ([last.name], "There is no leader"))
        self.assertIn("critical", [event["Severity"] for event in found["Events"] if event["Kind"] == "finding"])
        self.assertTrue(any(found["Series"]["Errors"]))

    @slow
    def test_client_report(self):
        """
        The timeline records when a client agent's token is refused and when that ends, although no user has requested a
        diagnosis.
        """
        client = self.cluster["client1"]
        for token in ("00000000-1111-4111-8111-000000000000", ROOT):
            ask(client, "PUT", "agent/token/agent", {"Token": token})
            self.cluster.advance(80)
        title = "The agent token of client1 is refused"
        self.assertEqual(titles(self.get("timeline"), "finding"), [title, f"Ended: {title}"])

    @slow
    def test_removed_server(self):
        """The failure of a server does not end with its removal, but with its return."""
        server = next(one for one in self.cluster.servers if not one.leads)
        for body in ({"CleanupDeadServers": False}, {"CleanupDeadServers": True}):
            present = ask(self.cluster.leader(), "GET", "operator/autopilot/configuration").json()
            ask(self.cluster.leader(), "PUT", "operator/autopilot/configuration", present | body)
            server.kill()
            self.cluster.advance(70)
        findings = titles(self.get("timeline", "client1"), "finding")
        self.assertIn(f"Server {server.name} has failed", findings)
        self.assertEqual([title for title in findings if title.startswith("Ended")], [])
        server.start()
        self.cluster.advance(90)
        self.assertIn(f"Ended: Server {server.name} has failed", titles(self.get("timeline", "client1"), "finding"))

    def test_cut_link(self):
        """A follower that cannot reach the leader does not make the timeline say that there is none."""
        leader = self.cluster.leader()
        cut, other = [agent for agent in self.cluster.servers if agent is not leader]
        self.cluster.part([leader.name], [cut.name])
        self.cluster.advance(5)
        self.assertEqual(titles(self.get("timeline", other.name), "leader-lost"), [])

    @slow
    def test_restore(self):
        """A restore is one event, and the changes of checks before it stay."""
        self.set_check("passing", "critical")
        archive = ask(self.cluster["server1"], "GET", "snapshot").body
        self.assertEqual(ask(self.cluster["client1"], "PUT", "snapshot", archive).status, 200)
        self.cluster.advance(5)
        self.assertEqual(
            titles(self.get("timeline"), "restore", "check"),
            ["A check of web became critical on n1", "A snapshot was restored"],
        )

    def test_consul(self):
        """A client agent says that its servers have no timeline."""
        self.patch(ServerParts, "has_extensions", False)
        response = ask(self.cluster["client1"], "GET", "txconsul/timeline")
        self.assertEqual((response.status, response.text), (404, collector.NO_TIMELINE))


class ServerTests(TimelineTestCase):
    def recorder(self):
        return self.cluster["server1"].agent.server.context.agent.timeline._recorder

    def test_floods(self):
        """
        After 6,000 changes of checks and of members, each kind is truncated and shown as one event with a count. The
        earlier election of the leader is still shown.
        """
        self.start()
        now, history = self.recorder()._wall_ns(), self.cluster["server1"].agent.server.store.check_history
        check = HealthCheck(check_id="web", service_name="web", status="critical")
        for number in range(6000):
            history.add((f"n{number}", "web"), replace(check, node=f"n{number}"), now)
            self.recorder()._members.append(MemberTransition(now, "member-joined", f"n{number}"))
        found = self.get("timeline")
        self.assertEqual(
            [(event["Kind"], event.get("Count"), len(event["Nodes"])) for event in found["Events"]],
            [("check-changed", 2000, 10), ("member-joined", recorder.MEMBERS_MAX, 10), ("leader-elected", None, 1)],
        )
        self.assertEqual(found["Truncated"], ["checks", "members"])

    def test_around_limit(self):
        """With C{limit=3}, the timeline shows every change of a check until there are three, and three after that."""
        self.start()
        for changes, status in enumerate(["passing", "critical"] * 3):
            self.set_check(status)
            self.assertEqual(
                sum("Status" in event for event in self.get("timeline?limit=3")["Events"]), min(changes, 3)
            )

    def test_limit_and_age(self):
        """
        The parameter C{limit} applies to each kind of event separately, and may be at most 1000. C{HISTORY_ROWS_MAX}
        also limits the changes of checks. Events of more than a day ago are not shown.
        """
        self.start()
        self.set_check("passing", "critical", "passing", "critical")
        found = self.get("timeline?limit=2")
        self.assertEqual([event.get("Status") for event in found["Events"]], ["critical", "passing", None])
        self.assertEqual(found["Truncated"], ["checks"])
        self.assertEqual(self.get("timeline?limit=0")["Events"], [])
        self.assertEqual(ask(self.cluster["server1"], "GET", "txconsul/timeline?limit=1001").status, 400)
        self.set_check(*["passing", "critical"] * 2, node="n2")
        self.patch(endpoints, "HISTORY_ROWS_MAX", 1)
        self.assertEqual(len(self.get("timeline?limit=1000")["Events"]), 2)
        later = self.recorder()._wall_ns() + 86_401 * SECOND
        self.patch(self.recorder(), "_wall_ns", lambda: later)
        self.assertEqual(self.get("timeline")["Events"], [])

    def test_old_findings(self):
        """A finding is shown while it lasts, and for a day after its end."""
        self.start()
        now, hour = self.recorder()._wall_ns(), 3600 * SECOND
        old, recent, lasting = (Finding(problem=name, title=name) for name in ("old", "recent", "lasting"))
        for hours_ago, findings in ((26, [old, recent, lasting]), (25, [recent, lasting]), (23, [lasting])):
            self.recorder()._findings.update(findings, (), now - hours_ago * hour)
        self.assertEqual(sorted(titles(self.get("timeline"), "finding")), ["Ended: recent", "lasting", "recent"])

    @slow
    def test_load(self):
        """The series have the requests of each minute. A healthy cluster is not examined for the timeline."""
        examinations = []
        self.patch(Examiner, "examine_alone", lambda examiner: examinations.append(examiner))
        self.start(clients=1)
        self.cluster.advance(130 - self.recorder()._wall_ns() / SECOND % 60)
        for _ in range(60):
            ask(self.cluster["server1"], "PUT", "kv/a")
            ask(self.cluster["client1"], "GET", "kv/missing")
        self.cluster.advance(115)
        found = self.get("timeline", "client1")
        series = found["Series"]
        self.assertEqual((series["Requests"][0], series["Errors"][-3:]), (None, [0, 0, 0]))
        self.assertEqual(round(series["Requests"][-2]), 2)
        self.assertLess(series["Requests"][-1], 0.3)
        self.assertGreaterEqual(series["CommitTimeMax"][-2], series["CommitTime"][-2])
        self.assertEqual(round(seconds(found["Time"]) - seconds(series["Start"])), 3605)
        self.assertEqual(examinations, [])

    @slow
    def test_restart_and_other_datacenter(self):
        """Another datacenter's timeline is the same through a client agent. After a restart, it begins anew."""
        self.start(clients=1, datacenters=("dc1", "dc2"), acl=acl(), primary_datacenter="dc1")
        far = self.cluster["dc2-server1"]
        before = self.get("timeline?dc=dc2", "client1")
        self.assertEqual((before["Datacenter"], before["Events"]), ("dc2", self.get("timeline", far.name)["Events"]))
        far.kill()
        self.assertEqual(ask(self.cluster["client1"], "GET", "txconsul/timeline?dc=dc2").status, 500)
        far.start()
        self.cluster.advance(20)
        self.assertGreater(seconds(self.get("timeline?dc=dc2", "client1")["Since"]), seconds(before["Since"]) + 10)
        response = ask(self.cluster["client1"], "GET", "txconsul/timeline?dc=dc9")
        self.assertEqual((response.status, response.text), (500, "No path to datacenter"))
