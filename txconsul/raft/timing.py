"""
How a Raft server elects, and its timeouts and size limits.

The values are those of hashicorp/raft, the first three multiplied by Consul's C{raft_multiplier}.
"""

from __future__ import annotations

import msgspec


class Timing(msgspec.Struct, frozen=True, kw_only=True):
    """
    All times are in seconds.

    @ivar heartbeat: a follower without a message from its leader for this long, and up to twice as long at random,
        starts an election. A leader sends a heartbeat every tenth to fifth of it, and steps down if no majority has
        replied for this long.
    @ivar election: a candidate tries again after this long, and up to twice as long at random. A leadership transfer
        fails after this long.
    @ivar lease: no other leader can be elected for this long after the leader sent a message that a majority replied to
        (Raft dissertation 6.4.1); at most C{heartbeat}. A leader whose disk keeps a majority waiting for this long may
        hand over (L{txconsul.raft.slow_disk}).
    @ivar commit: a follower without other traffic receives the commit index within this long, and up to twice.
    @ivar retry: after this long without a reply, an empty append checks whether the earlier ones have arrived. It is
        also the pause after a failure.
    @ivar snapshot: how long a follower may take to reply after all bytes of a snapshot were sent. A failed snapshot is
        tried again after half of it.
    @ivar entries_max: entries in one AppendEntries.
    @ivar entries_bytes_max: bytes of data in one AppendEntries, unless its first entry alone has more.
    @ivar pre_votes: ask whether an election can be won before it starts (Raft dissertation 9.6).
    @ivar in_flight_max: with so many unanswered appends, new entries wait to be sent together, as in hashicorp/raft.
        Full appends are limited only by the L{window<txconsul.raft.window>}.
    """

    heartbeat: float = 5.0
    election: float = 5.0
    lease: float = 2.5
    commit: float = 0.05
    retry: float = 1.25
    snapshot: float = 10.0
    entries_max: int = 64
    entries_bytes_max: int = 1 << 20
    in_flight_max: int = 2
    pre_votes: bool = True

    def __post_init__(self) -> None:
        """Raise L{ValueError} if a time or limit is not above zero, or the lease exceeds the heartbeat timeout."""
        for name in ("heartbeat", "election", "lease", "commit", "retry", "snapshot"):
            if not getattr(self, name) > 0:
                raise ValueError(f"{name} must be above 0")
        for name in ("entries_max", "entries_bytes_max", "in_flight_max"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1")
        if self.lease > self.heartbeat:
            raise ValueError("lease must not be longer than heartbeat")

    @property
    def silence(self) -> float:
        """The longest time between two heartbeats."""
        return self.heartbeat / 5

    @classmethod
    def for_multiplier(cls, raft_multiplier: int = 5) -> Timing:
        """
        The timing of Consul's C{performance.raft_multiplier}, 1 (fast, recommended for production) to 10.

        >>> Timing.for_multiplier(1).heartbeat, Timing.for_multiplier(5) == Timing()
        (1.0, True)
        """
        return cls(
            heartbeat=1.0 * raft_multiplier,
            election=1.0 * raft_multiplier,
            lease=0.5 * raft_multiplier,
            retry=0.25 * raft_multiplier,
        )
