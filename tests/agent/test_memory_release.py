"""When an agent returns free memory to the system."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.memory_release import MemoryRelease


def release_times(durations, seconds):
    """Return when releases of these durations happen, during so many seconds of work."""
    cpu, times = Clock(), []

    def release():
        cpu.advance(durations[len(times) % len(durations)])
        times.append(step / 8)

    releases = MemoryRelease(release, cpu.seconds)
    for step in range(seconds * 8):
        releases.on_work(step / 8)
    return times


class MemoryReleaseTests(SynchronousTestCase):
    def test_pause(self):
        """Free memory is released only after some work."""
        self.assertEqual(release_times([0.0], 1), [0.25, 0.5, 0.75])

    def test_share(self):
        """Longer releases are rarer."""
        self.assertEqual(release_times([0.0099], 7), [0.25, 2.25, 4.25, 6.25])

    def test_alwaysSlow(self):
        """Releases end if each of them delays requests."""
        self.assertEqual(len(release_times([0.04], 1000)), 3)

    def test_sometimesSlow(self):
        """Releases of memory go on if only those after a peak are slow."""
        self.assertGreater(release_times([0.04, 0.04, 0.001], 1000)[-1], 990)
