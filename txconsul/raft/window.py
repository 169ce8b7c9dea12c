"""
How many bytes of entries may be on their way to one follower.

Too few leave a long link idle. Too many wait in the queue of a thin link, and heartbeats wait behind them. So the
window is what the link has carried in the time of an append that did not wait, plus a short time for the queue.
"""

from __future__ import annotations

from math import inf

#: The limits of the window in bytes. The upper one also limits the memory for a follower that stops reading.
WINDOW_MIN = 1 << 14
WINDOW_MAX = 1 << 22
#: The most unanswered appends, however small they are.
APPENDS_MAX = 64
#: A window is sent in at least so many appends, so that the first reply makes room while the link carries the others.
APPENDS_PER_WINDOW = 4
#: The bytes of an entry beside its data.
ENTRY_BYTES = 64
#: Appends may wait in a queue for one round trip, but within these seconds.
QUEUE_SECONDS_MIN = 0.1
QUEUE_SECONDS_MAX = 0.3
#: The window grows to at most so many times the bytes that were really on their way.
_GROWTH = 4


class SendWindow:
    """
    @ivar size: another append may be sent while fewer bytes are unanswered.
    @ivar round_trip: seconds for an append that did not wait behind others, including the follower's disk.
    """

    __slots__ = ("round_trip", "size")

    def __init__(self) -> None:
        self.size = WINDOW_MIN
        self.round_trip = inf

    def record_reply(self, size: int, ahead: int, seconds: float) -> None:
        """
        Adjust the window to the time that an append has taken.

        @param size: its bytes.
        @param ahead: the unanswered bytes when it was sent.
        """
        # A slow append shows a longer round trip only if a smaller window could not have made it faster.
        had_queue = ahead >= WINDOW_MIN
        could_be_smaller = WINDOW_MIN < size < self.size
        if not (had_queue or could_be_smaller) or seconds < self.round_trip:
            self.round_trip = seconds
        allowed_seconds = self.round_trip + min(max(self.round_trip, QUEUE_SECONDS_MIN), QUEUE_SECONDS_MAX)
        fitting_bytes = int((ahead + size) * allowed_seconds / max(seconds, allowed_seconds / _GROWTH))
        may_grow, was_too_slow = fitting_bytes > self.size, seconds > allowed_seconds
        if may_grow or was_too_slow:
            self.size = min(max(fitting_bytes, WINDOW_MIN), WINDOW_MAX)
