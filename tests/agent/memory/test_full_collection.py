"""When a client agent makes a full collection. C{tests.real.test_leaking_plugin} shows what that frees."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.memory import full_collection
from txconsul.agent.memory.full_collection import FullCollections


class ScheduleTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.sizes, self.minutes = Clock(), (100, 100), []
        self.patch(full_collection, "collect_fully", lambda: self.minutes.append(self.clock.seconds() / 60))
        service = FullCollections(self.clock, lambda: self.sizes)
        service.startService()
        self.addCleanup(service.stopService)

    def keep(self, sizes, minutes):
        self.sizes = sizes
        self.clock.pump([60] * minutes)

    def test_littleGrowth(self):
        """An agent whose memory has grown by a quarter or less makes no full garbage collection."""
        self.keep((125, 125), 300)
        self.assertEqual(self.minutes, [])

    def test_eitherSize(self):
        """
        Growth of more than a quarter, in allocated blocks or in resident bytes, causes a full collection within a
        minute.
        """
        for sizes in ((100, 100), (126, 100), (126, 126)):
            self.keep(sizes, 100)
        self.assertEqual(self.minutes, [101, 201])

    def test_onceAnHour(self):
        """An agent whose memory doubles every minute makes only one full collection an hour."""
        for minute in range(200):
            self.keep((100 * 2**minute, 100), 1)
        self.assertEqual(self.minutes, [60, 120, 180])

    def test_fullCaches(self):
        """Memory that has grown and stays the same after a full collection causes no further collection."""
        self.keep((300, 300), 300)
        self.assertEqual(self.minutes, [60])
