"""A short attack on a whole server; C{tox -e fuzz} runs a longer one."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.rpc.fuzzing import Target


@slow
class FuzzingTests(SynchronousTestCase):
    """Errors in values, lengths and order."""

    def test_connections(self) -> None:
        """There are no unexpected exceptions, valid requests succeed, and the log stays short."""
        target = Target(Random(1))
        target.attack(240, raft=True)
        self.assertEqual(target.faults, [])
        self.assertLess(target.log_lines, 40)
        for kind in ("calls", "streams", "frames", "snapshot", "gRPC", "raft"):
            self.assertGreater(target.counts[kind], 20, kind)
            self.assertGreater(target.counts[f"{kind}: cut off"], 0, kind)
        self.assertGreater(target.counts["streams"], target.counts["streams: cut off"])
