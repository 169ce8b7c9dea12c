"""Simulated Raft groups with faults."""

import os
import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

from simulation.raft_cluster import RaftWorld
from simulation.seeds import simulate
from tests import ROOT, planted_error, seeds, slow
from tests.waiting import DEADLINE_SECONDS
from txconsul.raft.core import RaftCore
from txconsul.raft.runner.snapshots import IncomingSnapshot


@slow
class RaftTests(SynchronousTestCase):
    """No invariant is violated for any seed."""

    def test_sameSeedSameTranscript(self) -> None:
        """The same seed gives the same run, up to the last message."""
        hashes = []
        for _ in range(2):
            world = RaftWorld(3)
            world.run()
            hashes.append((world.transcript.hash, world.transcript.count))
        self.assertEqual(hashes[0], hashes[1])
        self.assertGreater(hashes[0][1], 1000)

    def test_sameSeedInAnotherProcess(self) -> None:
        """One seed gives the same transcript in two processes with different values of C{PYTHONHASHSEED}."""
        code = "from simulation.raft_cluster import RaftWorld\n"
        code += "w = RaftWorld(3); w.run(4.0); print(w.transcript.hash)"
        hashes = []
        for number in (1, 2):
            environment = {**os.environ, "PYTHONHASHSEED": str(number), "PYTHONPATH": str(ROOT)}
            ran = subprocess.run(
                [sys.executable, "-c", code],
                env=environment,
                capture_output=True,
                text=True,
                check=True,
                timeout=DEADLINE_SECONDS,
            )
            hashes.append(ran.stdout)
        self.assertEqual(hashes[0], hashes[1])
        self.assertRegex(hashes[0], "^[0-9a-f]{8}\n$")

    def test_otherSeedOtherTranscript(self) -> None:
        """Another seed gives another run."""
        worlds = [RaftWorld(seed) for seed in (4, 5)]
        for world in worlds:
            world.run(until=2.0)
        self.assertNotEqual(worlds[0].transcript.hash, worlds[1].transcript.hash)

    def test_withoutCheckOfLeaders(self) -> None:
        """The simulation finds a server that follows the leader of another cluster."""
        self.patch(RaftCore, "_leads_other_cluster", lambda *_: False)
        self.assertIn("histories_never_merge", simulate(3) or "")

    def test_seeds(self) -> None:
        """Simulated Raft groups violate no invariant under random faults."""
        for seed in seeds("raft", 20, sample=1):
            report = simulate(seed)
            if report is not None:
                self.fail("\n" + report)


@planted_error
class MistakeTests(SynchronousTestCase):
    """The worlds with slow snapshots find a mistake that the others cannot."""

    def test_waitsForLostSender(self) -> None:
        """
        The simulation reports C{alive_after_healing} if a follower waits for the rest of a snapshot until its
        connection times out.
        """
        self.patch(IncomingSnapshot, "awaited_byte", None)
        self.assertTrue(any("alive_after_healing" in (simulate(seed) or "") for seed in range(3, 40, 4)))


class LonelyTests(SynchronousTestCase):
    """A group with one server keeps the same invariants."""

    def test_oneServer(self) -> None:
        """A simulated Raft group of one server violates no invariant under random faults."""
        for seed in seeds("one-server", 2):
            self.assertIsNone(simulate(seed, servers=1))
