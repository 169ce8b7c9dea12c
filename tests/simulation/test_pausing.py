"""Seeds whose agents pause after every step."""

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from simulation import seeds
from simulation.pausing import GAP_SECONDS
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.testing.clock import SimulatedClock


class PausingTests(SynchronousTestCase):
    def test_seeds(self):
        """With seed 0, the clock advances between two steps. With seed 1, it does not."""
        for seed, expected in ((0, GAP_SECONDS), (1, 0)):
            self.assertEqual(self.times_of_steps(seed), [0, expected])

    def times_of_steps(self, seed):
        """Return when two steps run in a world whose slicer is made before its run."""
        clock, times = SimulatedClock(), []
        slicer = TimeSlicer(clock)

        def run(until):
            slicer.run(times.append(clock.now) for _ in range(2))
            clock.advance(1)

        self.patch(seeds, "WORLDS", {"steps": lambda *_: SimpleNamespace(seed=seed, run=run, histories_checked=0)})
        seeds.simulate(seed, kind="steps")
        return times
