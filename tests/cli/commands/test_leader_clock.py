"""How C{kv restore} compares its clock with the leader's."""

import time

from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.commands.kv import leader_clock
from txconsul.language.duration import SECOND
from txconsul.language.go.time import format_time, pack_time


class OffsetTests(SynchronousTestCase):
    def offset(self, ahead, *delays):
        """Return the offset in seconds. @param delays: for each request, the seconds to the leader and back."""
        now, remaining = 1000 * SECOND, iter(delays)

        def read_page(client, query):
            nonlocal now
            there, back = next(remaining)
            leaders = now + (there + ahead) * SECOND
            now += (there + back) * SECOND
            return {"Now": format_time(pack_time(leaders))}

        self.patch(time, "time_ns", lambda: now)
        self.patch(leader_clock, "read_page", read_page)
        return leader_clock.leader_clock_offset(None) / SECOND

    def test_tolerance(self):
        """Clocks differ only if they are over two seconds apart."""
        self.assertEqual([self.offset(ahead, (0, 0)) for ahead in (-3, -2, 0, 2, 3)], [-3, 0, 0, 0, 3])

    def test_slowRequests(self):
        """Slow requests are no difference of the clocks, whichever way is slow."""
        for delays in (9, 0), (0, 9), (5, 5):
            self.assertEqual(self.offset(0, *[delays] * 3), 0)

    def test_oneSlowRequest(self):
        """A slow request is repeated, so that it hides no difference."""
        self.assertEqual(self.offset(5, (0, 9), (0, 0)), 5)

    def test_largestPossible(self):
        """The offset of clocks that differ is the largest one that slow requests leave possible."""
        self.assertEqual([self.offset(ahead, *[(1, 1)] * 3) for ahead in (30, -30)], [31, -31])

    def test_earlierRelease(self):
        """The clock of a leader that does not tell its time counts as equal."""
        self.patch(leader_clock, "read_page", lambda client, query: {})
        self.assertEqual(leader_clock.leader_clock_offset(None), 0)
