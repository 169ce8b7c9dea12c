"""One direction of a simulated link with a limited rate. All connections and datagrams on it share its queue."""

from __future__ import annotations

from dataclasses import dataclass

#: A stream's data enters the queue in pieces of this size, so that other packets come between them.
PACKET_BYTES = 8192


@dataclass
class LinkQueue:
    """
    The packets that wait for a link. None is lost.

    @ivar rate: bytes a second.
    @ivar delay: seconds from the end of the queue to the other side.
    @ivar depth: a stream holds its data back while its last packet must still wait for so many seconds, as TCP does.
    @ivar carried: the bytes that have entered the queue.
    @ivar free_at: when the last of them leaves it.
    """

    rate: float
    delay: float
    depth: float
    carried: int = 0
    free_at: float = 0.0

    def add(self, size: int, now: float) -> float:
        """Add a packet, and return the seconds until it arrives."""
        self.carried += size
        self.free_at = max(self.free_at, now) + size / self.rate
        return self.free_at - now + self.delay
