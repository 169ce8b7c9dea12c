"""Simulated servers that are stopped by signals under random faults, and planted errors that the rule must find."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from simulation.restarts.world import RestartsWorld
from simulation.seeds import simulate
from tests import planted_error, slow
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.agent.server.delegate import ServerDelegate
from txconsul.agent.server.stopping.client_hand_over import ClientHandOver
from txconsul.raft.replication import Leadership


@slow
class RestartsTests(SynchronousTestCase):
    def test_seeds(self):
        """Servers really hand their client agents over in these worlds, and no rule is broken."""
        hand_overs = 0
        for seed in range(20):  # any change of the agents may change which seeds have hand-overs
            world = RestartsWorld(seed)
            world.run()
            hand_overs += world.hand_overs
            if hand_overs >= 2:
                break
        self.assertGreaterEqual(hand_overs, 2)


@slow
class MistakeTests(PlantedErrorCase):
    def assertFound(self, text, rule="stops_end_in_time"):
        reports = (simulate(seed, kind="restarts") or "" for seed in range(20))
        self.assertRegex(next(filter(None, reports), ""), f"{text} .*{rule}")

    @planted_error
    def test_endlessStop(self):
        """The simulation reports a stop that never ends."""
        self.patch(ServerDelegate, "finish", lambda delegate: Deferred())
        self.assertFound("still runs")

    @planted_error
    def test_ignoredSignal(self):
        """The simulation reports a hand-over that goes on after a second signal."""
        self.patch(ClientHandOver, "cancel", lambda clients: None)
        self.assertFound("still hands its client agents over")

    @planted_error
    def test_onlyOneSuccessor(self):
        """The simulation reports a leader that offers its leadership only to a follower that stops."""
        self.patch(Leadership, "choose_next_successor", lambda leadership, transfer: False)
        self.assertFound("has no successor", "stopping_leader_has_successor")
