"""Simulated pools of SWIM nodes: a small one for each experiment."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.__main__ import main
from simulation.gossip import GossipWorld, address_of
from simulation.gossip_experiments import changes, experiments
from tests import long_search, slow, tries
from txconsul.serf.messages import MemberStatus
from txconsul.serf.settings import Settings
from txconsul.swim.messages import MemberState
from txconsul.swim.timing import LAN

#: The size of the larger pools here, and how many seconds their faults last.
NODES = min(max(tries(30), 30), 60)


@slow
class GossipWorldTests(SynchronousTestCase):
    """The basis of the published figures."""

    def test_sameSeed(self) -> None:
        """The same seed gives the same run, another seed another one."""

        def digest(seed: int) -> str:
            world = GossipWorld(40, seed, loss=0.1)
            world.run(3.0)
            world.kill(7)
            world.run(20.0)
            return world.digest

        self.assertEqual(digest(1), digest(1))
        self.assertNotEqual(digest(1), digest(2))

    def test_convergedIsNoOtherPool(self) -> None:
        """A pool that starts with a shared member list detects a failure like a pool whose nodes have joined."""
        for converged in (True, False):
            world = GossipWorld(30, 3, converged=converged)
            if not converged:
                for number in range(1, 30):
                    world.do(number, lambda node: node.exchange(address_of(0), 0.0, join=True))
                world.run(5.0)
            world.kill(4)

            def buried(world: GossipWorld = world) -> bool:
                views = [node.members.get("node-4") for node in world.nodes if node is not None]
                return all(view is None or view.state is MemberState.DEAD for view in views)

            self.assertTrue(world.run(40.0, buried), converged)
            alive = {len([one for one in node.members if not one.is_gone]) for node in world.nodes if node is not None}
            self.assertEqual(alive, {29})

    @long_search
    def test_dissemination(self) -> None:
        """A message reaches a thousand nodes within 1.8 s, and reaches all nodes with a packet loss of one in four."""
        world = experiments.dissemination(1000, 5)
        self.assertLess(float(world.split(" in ")[1].split(" s")[0]), 1.8)
        self.assertIn("all in", experiments.dissemination(300, 5, loss=0.25))

    def test_detection(self) -> None:
        """Failed members are suspected, and declared dead after the shortest suspicion."""
        self.assertRegex(experiments.detection(10, 1, 2, 1), r"dead 4\.00 s later .*, 0 not found")

    @long_search
    def test_lifeguard(self) -> None:
        """With Lifeguard, slow nodes cause almost no false failures; without it, they do."""
        off = experiments._false_positives(experiments.WITHOUT_LIFEGUARD, 3, NODES, 5, NODES)
        on = experiments._false_positives(LAN, 3, NODES, 5, NODES)
        self.assertGreater(off, 50 * max(1, on))

    @long_search
    def test_pruning(self) -> None:
        """Dead members that are pruned immediately are removed everywhere, and none returns."""
        report = experiments.measure_pruning(NODES, 1, seconds=300.0)
        self.assertIn("known to one after", report)
        self.assertIn("forgotten by all after", report)
        self.assertIn("0 came back, at the end 0 nodes hold any", report)

    @long_search
    def test_replacing(self) -> None:
        """When half of the members are replaced, queues stay short, and all nodes agree a minute later."""
        report = experiments.measure_replacement(NODES, 1, seconds=NODES)
        self.assertLess(int(report.split("queue had ")[1].split()[0]), 200)
        self.assertIn(f"{NODES} nodes hold {NODES} alive, 0 of them differ", report)

    def test_serf(self) -> None:
        """Serf nodes with the same seed also give the same run."""

        def digest(seed: int) -> str:
            world = GossipWorld(20, seed, serf=Settings(timing=LAN))
            world.run(3.0)
            world.kill(7)
            world.do(3, lambda node: node.leave(world.now))
            world.run(20.0)
            self.assertEqual(world.nodes[0].members.get("node-7").status, MemberStatus.FAILED)
            self.assertEqual(world.nodes[0].members.get("node-3").status, MemberStatus.LEFT)
            return world.digest

        self.assertEqual(digest(1), digest(1))
        self.assertNotEqual(digest(1), digest(2))

    def test_command(self) -> None:
        """An unknown experiment is an error."""
        self.assertEqual(main(["gossip", "nonsense"]), 2)


class ChangedPoolTests(SynchronousTestCase):
    """Pools that have just grown, restarted or lost a rack."""

    @slow
    def test_newMembersInSmallPool(self) -> None:
        """The failures of new members are suspected within a few periods."""
        self.assertLess(changes.measure_suspicions(changes.grown_pool, 50, range(2)).new, 4.0)

    @slow
    def test_eventInSmallPool(self) -> None:
        """The event of a node that has just joined is sent within a second."""
        self.assertLess(changes.measure_spread(changes.grown_pool, 50, 1).event_sent, 1.0)

    def check(self, change: changes.Change) -> None:
        """Check that a change neither delays suspicions, events and leaves, nor causes false suspicions."""
        suspicions = changes.measure_suspicions(change, 100, range(1, 9))
        self.assertLess(suspicions.new, 1.3 * suspicions.old)
        # Lost packets alone make 0.8 % of the probes fail, and 1.9 % while a fifth of the helpers are dead.
        self.assertLess(suspicions.false, 0.02)
        spread = changes.measure_spread(change, 100, 1)
        self.assertLess(spread.event_sent, 1.0)
        self.assertLess(max(spread.event, spread.leave), 4.0)

    @long_search
    def test_grown(self) -> None:
        """A pool that has just grown works like a calm one."""
        self.check(changes.grown_pool)

    @long_search
    def test_restarted(self) -> None:
        """A pool that has just restarted works like a calm one."""
        self.check(changes.restarted_pool)

    @long_search
    def test_rack(self) -> None:
        """A pool that has just lost a rack works like a calm one."""
        self.check(changes.pool_with_new_rack)
