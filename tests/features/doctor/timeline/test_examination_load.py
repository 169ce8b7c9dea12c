"""The examinations that no user has asked for are a bounded load."""

from collections import defaultdict
from unittest.mock import Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from simulation.datacenters.slow_federation import count_load, start_federation
from tests import long_search, slow
from tests.features.doctor.timeline.timelines import TimelineTestCase, titles
from txconsul.features.doctor.reports.datacenter_turns import DatacenterTurns
from txconsul.features.doctor.reports.examiner import Examiner
from txconsul.features.doctor.timeline import recorder
from txconsul.metrics.metrics import Metrics
from txconsul.records.operator.doctor import Diagnosis, Finding


class RateTests(TimelineTestCase):
    def test_asked(self):
        """
        For 30 seconds after a user has requested a diagnosis, the examiner lists C{asked} among its reasons to examine
        the cluster.
        """
        examiner = self.start()["server1"].agent.server.context.agent.examiner
        self.get("diagnosis")
        self.assertIn(("asked",), examiner.signs())
        self.cluster.advance(31)
        self.assertNotIn(("asked",), examiner.signs())

    def test_changingSigns(self):
        """Signs that keep changing cause six examinations, and then one each minute."""
        examinations = []

        async def examine(examiner):
            examinations.append(examiner)
            return Diagnosis()

        self.patch(Examiner, "examine_alone", examine)
        self.patch(Examiner, "signs", lambda examiner: ["lasting", examiner._clock.seconds() // 20])
        self.start()
        self.cluster.advance(290)
        self.assertEqual(len(examinations), 6 + 4)


class PauseTests(SynchronousTestCase):
    def examined_at(self, signs, seconds):
        """Return the times of the examinations. @param signs: returns the signs at a time."""
        clock, times = Clock(), []

        async def examine():
            times.append(clock.seconds())
            return Diagnosis()

        server = Mock(clock=clock, metrics=Metrics(), leader=Mock(wall=int))
        timeline = recorder.TimelineRecorder(server, Mock(), Mock(), lambda: signs(clock.seconds()), examine)
        timeline.startService()
        for end in range(0, seconds, 10):
            timeline.on_interval(end)
            clock.advance(10)
        return times

    def test_sameSign(self):
        """While the same sign of trouble lasts, the pauses between examinations double."""
        self.assertEqual(self.examined_at(lambda now: ["sign"], 160), [10, 30, 70, 150])

    def test_changeAtLimit(self):
        """A sign that appears at the rate limit is examined as soon as that allows, without waiting for the pause."""
        self.patch(recorder, "EXAMINATION_BURST", 1)
        self.patch(recorder, "PAUSES", Mock(pause=lambda count: 300))
        self.assertEqual(len(self.examined_at(lambda now: ["first", "second"] if now else ["first"], 90)), 2)


@slow
class FederationTests(TimelineTestCase):
    """The server of the first of four datacenters has a lasting sign of trouble."""

    def setUp(self):
        super().setUp()
        self.signs = []
        self.patch(Examiner, "signs", lambda examiner: self.signs if examiner._datacenter == "dc1" else [])
        self.start(datacenters=("dc1", "dc2", "dc3", "dc4"), primary_datacenter="dc1")
        self.cluster.advance(10)
        self.examiner = self.cluster["server1"].agent.server.context.agent.examiner
        self.signs.append("trouble")

    def called(self, seconds):
        """Return the numbers of other datacenters that get each kind of call: of a link, a probe, and replication."""
        pool, called = self.examiner._routing.forwarder._calls, defaultdict(set)
        call = pool.call

        def note(peer, method, *more):
            called[method].add(peer.datacenter)
            return call(peer, method, *more)

        self.patch(pool, "call", note)
        self.cluster.advance(seconds)
        return [len(called[method]) for method in ("Status.Ping", "Catalog.NodeServices", "Operator.ReplicationState")]

    def test_unasked(self):
        """An examination that no user has asked for calls only two of the three other datacenters."""
        self.assertEqual(self.called(25), [2, 2, 2])

    def test_asked(self):
        """After a user has requested a diagnosis, the next examination calls all three other datacenters."""
        self.get("diagnosis")
        self.assertEqual(self.called(25), [3, 3, 3])

    def test_oneEventForEachFault(self):
        """The findings about two silent datacenters begin once and end once, though one is always skipped."""
        silent, wire = ["dc2", "dc3"], self.cluster.wire
        for name in silent:
            wire.block("server1", f"{name}-server1", "TCP", 8300)
            wire.block(f"{name}-server1", "server1", "TCP", 8300)
        for stream in list(wire.hosts["server1"].streams):
            stream.abortConnection()
        self.cluster.advance(100)
        began = [f"Requests for datacenter {name} fail" for name in silent]
        self.assertEqual(sorted(titles(self.get("timeline"), "finding")), [*began, "The WAN link has no TLS"])
        wire.mend()
        self.cluster.advance(130)  # a pause of 80 s may have just begun
        self.assertEqual(sorted(titles(self.get("timeline"), "finding-ended")), [f"Ended: {one}" for one in began])


class TurnTests(SynchronousTestCase):
    def setUp(self):
        self.turns = DatacenterTurns()

    def chosen(self, failing=()):
        return ["".join(sorted({*"abcd"} - self.turns.next_skipped([*"abcd"], failing))) for _ in range(3)]

    def test_inTurn(self):
        """Each examination calls the next two of four datacenters, in rotation."""
        self.assertEqual(self.chosen(), ["ab", "cd", "ab"])

    def test_failing(self):
        """A datacenter whose calls fail is called in each examination, and the others are called in rotation."""
        self.assertEqual(self.chosen({"d"}), ["ad", "bd", "cd"])

    def test_finding(self):
        """A datacenter with a finding is called each time, and the others still have their turns."""
        self.turns.complete([Finding(problem="not-replicating", datacenters=("d",))], frozenset())
        self.assertEqual(self.chosen(), ["ad", "bd", "cd"])

    def test_removed(self):
        """When only two datacenters are left, neither of them is skipped."""
        self.turns.next_skipped([*"abcd"], ())
        self.assertEqual(self.turns.next_skipped([*"ab"], ()), frozenset())

    def test_foundAgain(self):
        """A finding that is found again is listed once."""
        finding = Finding(problem="isolated-from-wan", datacenters=("a", "b"))
        self.turns.complete([finding], frozenset())
        self.assertEqual(self.turns.complete([finding], frozenset("b")), (finding,))

    def test_otherProblem(self):
        """A finding about a called datacenter ends, even if that now has another problem."""
        first, second = (Finding(problem=one, datacenters=("a",)) for one in ("failed-probe", "not-replicating"))
        self.turns.complete([first], frozenset())
        self.assertEqual(self.turns.complete([second], frozenset("b")), (second,))

    def test_gossip(self):
        """
        A C{failed-datacenter} finding, which comes from gossip, ends when it is no longer found, even if that
        datacenter was not called.
        """
        self.turns.complete([Finding(problem="failed-datacenter", datacenters=("a",))], frozenset())
        self.assertEqual(self.turns.complete([], frozenset("a")), ())

    def test_isolation(self):
        """A server stays isolated until one datacenter responds."""
        isolated = Finding(problem="isolated-from-wan", datacenters=("a", "b"))
        failed = Finding(problem="failed-probe", datacenters=("a",))
        self.turns.complete([isolated], frozenset())
        lasts = [isolated in self.turns.complete(found, frozenset("b")) for found in ([failed], [])]
        self.assertEqual(lasts, [True, False])


@long_search
class SlowFederationTests(SynchronousTestCase):
    def test_packets(self):
        """In ten datacenters with slow links, the examinations at most triple the packets, even with their burst."""
        examining = count_load(start_federation(10), minutes=5)
        self.patch(Examiner, "signs", lambda examiner: [])
        self.assertLess(examining.packets, 3 * count_load(start_federation(10), minutes=5).packets)
