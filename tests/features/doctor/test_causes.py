"""One fault gives one finding at each agent, which names its machine or link, and goes with the fault."""

import json
from itertools import permutations

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.features.doctor.faults import ROOT, FaultTestCase, expired
from tests.net.tls.issued import SERVER, STRANGER
from txconsul.features.doctor.reports.start_times import UNSEEN_SECONDS, StartTimes
from txconsul.features.doctor.rules.grouping import group_by_cause
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import CRITICAL, WARNING, Diagnosis, Finding


@slow
class CauseTests(FaultTestCase):
    def assertOneCause(self, agents, problems, *faulty):
        for agent in agents:
            findings = self.findings(agent)
            self.assertEqual(len(findings), 1, (agent, findings))
            (finding,) = findings
            self.assertIn(finding["Problem"], problems.split(), (agent, finding))
            self.assertEqual(finding["Nodes"], sorted(one.name for one in faulty), (agent, finding))
            self.assertIn("Since", finding)
        return finding

    def test_cutLink(self):
        """A cut link is reported as one cause: the servers at its ends do not blame each other."""
        self.start()
        ends = self.leader, self.followers[0]
        self.cluster.part(*[[end.name] for end in ends])
        self.cluster.advance(40)
        finding = self.assertOneCause(self.cluster.agents.values(), "cut-link", *ends)
        self.assertNotIn("BeganEarlier", finding)
        self.assertIn("no-leader", [one["Problem"] for one in finding["Consequences"]])
        out = invoke("operator", "doctor", f"-token={ROOT}", agent=Connected(self.client)).out.decode()
        self.assertRegex(
            out, r"(?s)^1\. CRITICAL: The link between .*\[cut-link\]\n   Since .*\n   Consequences:\n   - "
        )
        self.assertLess(out.count("\n"), 24, out)
        self.cluster.mend()
        self.until_found(self.client, None)

    def test_blockedAtOneMachine(self):
        """
        Blocked UDP from one server to two clients is one finding that names the server. The finding ends right after
        the repair, without another gossip probe.
        """
        self.start(1, 2)
        for client in self.cluster.clients:
            self.cluster.wire.block("server1", client.name, "UDP", 8301)
        self.cluster.advance(30)
        self.assertOneCause([self.leader], "blocked-udp", self.leader)
        self.patch(self.leader.agent.pools.lan.core.swim._prober, "_next_target", lambda: None)
        self.cluster.advance(10)
        self.cluster.mend()
        self.assertEqual(self.findings(self.leader), [])

    def test_disks(self):
        """A follower's hanging or slow disk is one finding that names the follower, and ends when the disk recovers."""
        self.start()
        disk = self.followers[0].disk
        usual = disk.sync_seconds
        for problem, seconds in (("hanging-disk", 40), ("slow-disk", 0.4)):
            disk.sync_seconds = lambda seconds=seconds: seconds
            self.until_found(self.client, problem)
            self.assertOneCause([self.leader], problem, self.followers[0])
            disk.sync_seconds = usual
            self.until_found(self.client, None)

    def test_verySlowDisks(self):
        """
        While each disk sync takes twelve seconds, every diagnosis reports C{hanging-disk}, also between two syncs.
        """
        self.start()
        for server in self.cluster.servers:
            server.disk.sync_seconds = lambda: 12
        self.until_found(self.leader, "hanging-disk")
        for _ in range(6):
            self.assertIn("hanging-disk", [finding["Problem"] for finding in self.findings(self.leader)])
            self.cluster.advance(2.3)

    def test_blockedAmongServers(self):
        """
        If the RPC port is blocked among all servers, the one finding is C{lost-quorum}, and its cause names the blocked
        port.
        """
        self.start()
        leader, followers = self.leader, self.followers
        for one, other in permutations(self.cluster.servers, 2):
            self.cluster.wire.block(one.name, other.name, "TCP", 8300)
        for server in followers:
            server.kill()
            server.start()
        self.cluster.advance(12)
        finding = self.assertOneCause([leader], "lost-quorum", *followers)
        self.assertRegex(finding["Cause"], f"the RPC port is blocked: .*{followers[0].address}:8300")

    def test_newAddress(self):
        """
        A client that restarts at a new address is reported as a failed node, by itself and by the leader, until gossip
        accepts the address.
        """
        self.start(1)
        self.client.kill()
        self.client.start("10.0.1.77")
        self.cluster.advance(15)
        self.assertOneCause([self.client, self.leader], "failed-node", self.client)
        self.cluster.advance(60)
        self.assertEqual(self.findings(self.client), [])

    def test_serverCertificate(self):
        """
        A follower with an expired certificate is one finding that names the expiry, not a firewall. A valid certificate
        ends it.
        """
        self.start()
        faulty = self.followers[0]
        self.restart_with(faulty, expired())
        self.cluster.advance(35)
        finding = self.assertOneCause([self.client, self.leader], "tls-refused", faulty)
        self.assertIn("expired", finding["Cause"])
        self.assertNotIn("firewall", str(finding))
        self.restart_with(faulty, SERVER)
        self.until_found(self.client, None)

    def test_clientCertificate(self):
        """
        A client whose certificate is from another CA or has expired reports that as its one finding, without blaming a
        firewall.
        """
        self.start(1, acl={})
        for pair, problem in ((STRANGER, "tls-refused"), (expired(), "expiring-certificate")):
            self.restart_with(self.client, pair)
            self.cluster.advance(20)
            self.assertNotIn("firewall", str(self.assertOneCause([self.client], problem, self.client)))


def finding(problem, breaks="", needs="", **fields):
    return Finding(problem=problem, breaks=tuple(breaks), needs=tuple(needs), **{"severity": WARNING, **fields})


class GroupingTests(SynchronousTestCase):
    def groups(self, *findings):
        return [(one.problem, *[other.problem for other in one.consequences]) for one in group_by_cause(findings)]

    def test_chain(self):
        """
        A cause lists its direct consequence, and then that finding's consequence. A finding without a cause stays
        separate, after the one that names a node.
        """
        found = finding("last", needs="b"), finding("alone", needs="z"), finding("middle", "b", "a")
        self.assertEqual(
            self.groups(*found, finding("cause", "a", nodes=("s1",))), [("cause", "middle", "last"), ("alone",)]
        )

    def test_cycle(self):
        """Findings that are each other's causes are grouped under the first of those causes, and none is lost."""
        found = finding("last", needs="a"), finding("one", "a", "a"), finding("other", "a", "a")
        self.assertEqual(self.groups(*found), [("one", "last", "other")])

    def test_twoCauses(self):
        """A finding with two causes is listed only under the first."""
        found = finding("one", "a"), finding("other", "b"), finding("both", needs="ab")
        self.assertEqual(self.groups(*found), [("one", "both"), ("other",)])

    def test_criticalCause(self):
        """A critical cause comes first and gets a shared consequence, although a warning would explain more."""
        cpu = finding("cpu", "a", nodes=("s1",))
        primary = replace(finding("primary", "b", datacenters=("dc1",)), severity=CRITICAL)
        job, read = (replace(one, severity=CRITICAL) for one in (finding("job", "", "ab"), finding("read", "", "a")))
        self.assertEqual(self.groups(cpu, primary, job, read), [("primary", "job"), ("cpu", "read")])

    def test_inherited(self):
        """
        A cause takes the higher severity and the start time of its consequence, and the consequence loses its advice.
        """
        consequence = finding("b", needs="a", severity=CRITICAL, since=pack_time(5), action="Wait.")
        (cause,) = group_by_cause([finding("a", "a"), consequence])
        self.assertEqual((cause.severity, cause.since, cause.consequences[0].action), (CRITICAL, pack_time(5), ""))


class StartTimeTests(SynchronousTestCase):
    def test_firstSeen(self):
        """
        A finding keeps the time at which it was first seen, even if it is absent for one second. After a longer
        absence, or a long time without a diagnosis, it gets a new time.
        """
        times, later = StartTimes(), 40 + UNSEEN_SECONDS
        for now, first in ((0, 0), (10, 0), (11, None), (12, 0), (20, None), (30, 30), (later, later)):
            diagnosis = Diagnosis(time=pack_time(int(now) * SECOND), findings=() if first is None else (finding("a"),))
            expected = [
                replace(one, since=pack_time(int(first) * SECOND), began_earlier=True) for one in diagnosis.findings
            ]
            self.assertEqual(list(times.add_to(diagnosis, now).findings), expected)

    def starts(self, *rows):
        """Return the start of each finding. A row has the present time, the problem, and its own time or None."""
        times, starts = StartTimes(), []
        for now, problem, own in rows:
            found = finding(problem, since=own and pack_time(own * SECOND))
            (found,) = times.add_to(Diagnosis(time=pack_time(now * SECOND), findings=(found,)), now).findings
            starts.append(unpack_time(found.since) // SECOND)
        return starts

    def test_laterEvidence(self):
        """The start stays when gossip notices the failure, and the finding changes, however rarely one asks."""
        for first, then in ("no-leader", "lost-quorum"), ("server-down", "removed-server"), ("a", "a"):
            self.assertEqual(self.starts((10, first, None), (900, then, 35), (2000, then, 35)), [10] * 3)

    def test_secondOutage(self):
        """An outage that has ended and begun again between two diagnoses has its own start."""
        self.assertEqual(self.starts((10, "lost-quorum", 5), (40, "lost-quorum", 35)), [5, 35])
        self.assertEqual(self.starts((10, "lost-quorum", None), (300, "lost-quorum", 290)), [10, 290])

    def test_seenToEnd(self):
        """A finding that a diagnosis has lacked right after its end gets a new time when it returns a minute later."""
        times = StartTimes()
        for now, findings in (10, (finding("a"),)), (12, ()), (70, (finding("a"),)):
            diagnosis = times.add_to(Diagnosis(time=pack_time(now * SECOND), findings=findings), now)
        self.assertEqual(diagnosis.findings[0].since, pack_time(70 * SECOND))

    def test_olderConsequence(self):
        """An outage does not get the start of a job that failed before."""
        (cause,) = group_by_cause([finding("lost-quorum", "a"), finding("job", needs="a", since=pack_time(5))])
        self.assertIsNone(cause.since)


class ScreenTests(SynchronousTestCase):
    def test_manyFindings(self):
        """
        With 200 findings, the doctor prints at most 40 lines and says how many findings and consequences it has left
        out. C{-detailed} prints all.
        """
        consequences = [{"Title": f"Effect {number}", "Cause": f"Long effect {number}."} for number in range(50)]
        findings = [
            {"Title": f"Title {number}", "Cause": "cause " * 30, "Action": "act " * 30, "Consequences": consequences}
            for number in range(200)
        ]
        diagnosis = json.dumps({"Findings": findings, "NotChecked": ["a", "b"]})

        def run(*flags):
            agent = FakeAgent({"GET /v1/txconsul/diagnosis": answer(diagnosis)})
            return invoke("operator", "doctor", *flags, agent=agent).out.decode()

        out = run()
        self.assertLessEqual(out.count("\n"), 40)
        for text in ("- Effect 3\n   - and 46 more\n", "10. Title 9\nThere are 190 more. Use -detailed", "- b\n"):
            self.assertIn(text, out)
        self.assertEqual(run("-detailed").count("Long effect 49."), 200)
