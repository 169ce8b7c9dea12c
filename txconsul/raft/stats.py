"""The progress that a server reports to autopilot, and to the agents that use it."""

from __future__ import annotations

from typing import NamedTuple

#: C{Stats.last_contact} of a server that never had contact with a leader.
NEVER = -1.0


class Stats(NamedTuple):
    """
    What a server reports about itself.

    @ivar last_contact: seconds since its last contact with the leader, or L{NEVER}.
    @ivar is_frozen: it has stopped applying committed entries. That does not make it unhealthy.
    @ivar missing_in_gossip: the IDs of the servers of its group that are suspect or not alive in its LAN pool.
    """

    last_contact: float = 0.0
    last_term: int = 0
    last_index: int = 0
    is_frozen: bool = False
    missing_in_gossip: tuple[str, ...] = ()
