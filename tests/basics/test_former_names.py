"""Former names of attributes."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.former_names import FormerName
from txconsul.gossip import GossipPool
from txconsul.metrics.metrics import Metrics
from txconsul.net.memory import MemoryNetwork
from txconsul.state.machine import StateMachine
from txconsul.storage.snapshots import SnapshotStore


class FormerNameTests(SynchronousTestCase):
    def test_readAndWritten(self) -> None:
        """Reading or writing an attribute by its former name uses the new attribute, and emits a warning each time."""

        class Thing:
            old = FormerName("new")

        thing = Thing()
        thing.old = 1
        self.assertEqual((thing.new, thing.old), (1, 1))
        self.assertEqual([warning["message"] for warning in self.flushWarnings()], ["Thing.old is now called new"] * 2)

    def test_released(self) -> None:
        """The renamed attributes of released classes are still available under their former names."""
        for owner, name in [
            (GossipPool, "heard"),
            (Metrics, "exposed"),
            (Metrics, "reported"),
            (MemoryNetwork, "bound"),
            (StateMachine, "carry_out"),
            (SnapshotStore, "written"),
        ]:
            self.assertIsInstance(getattr(owner, name), FormerName)
