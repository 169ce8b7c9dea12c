"""When an agent returns free memory to the system."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.memory.memory_release import MemoryRelease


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
        """Free memory is released after each quarter second of work if a release takes no time."""
        self.assertEqual(release_times([0.0], 1), [0.25, 0.5, 0.75])

    def test_share(self):
        """If a release takes about 10 ms, memory is released only after every two seconds of work."""
        self.assertEqual(release_times([0.0099], 7), [0.25, 2.25, 4.25, 6.25])

    def test_alwaysSlow(self):
        """Memory is no longer released after three releases in a row have taken 40 ms each."""
        self.assertEqual(len(release_times([0.04], 1000)), 3)

    def test_sometimesSlow(self):
        """Memory keeps being released if every third release is fast, although the others take 40 ms."""
        self.assertGreater(release_times([0.04, 0.04, 0.001], 1000)[-1], 990)
