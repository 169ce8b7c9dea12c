"""The bytes on their way to a follower."""

from collections import deque

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.window import WINDOW_MAX, SendWindow


def transfer(window, mbit, round_trip):
    """Send on a link with an endless queue. Return the share of its rate and the longest wait, after the start."""
    rate, now, free_at, flying, samples = mbit * 125_000, 0.0, 0.0, deque(), []
    for _ in range(400):
        while (ahead := sum(one[0] for one in flying)) < window.size:
            free_at = max(free_at, now) + window.size // 4 / rate
            flying.append((window.size // 4, ahead, now, free_at + round_trip))
        size, ahead, sent_at, now = flying.popleft()
        window.record_reply(size, ahead, now - sent_at)
        samples.append((now, size, now - sent_at - round_trip))
    times, sizes, waits = zip(*samples[100:], strict=True)
    return sum(sizes[1:]) / rate / (times[-1] - times[0]), max(waits)


class WindowTests(SynchronousTestCase):
    """L{SendWindow}."""

    def test_links(self):
        """
        On each of several links in turn, the send window adapts so that it uses more than 80% of the bandwidth, data is
        queued for less than 0.75 seconds, and the window stays within its maximum.
        """
        window = SendWindow()
        for link in ((1000, 0.001), (2, 0.3), (100, 0.3), (1, 0.01), (20, 0.04), (20, 0.6)):
            share, wait = transfer(window, *link)
            self.assertGreater(share, 0.8, link)
            self.assertLess(wait, 0.75, link)
            self.assertLessEqual(window.size, WINDOW_MAX)
