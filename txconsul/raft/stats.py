"""The progress that a server reports to autopilot."""

from __future__ import annotations

from typing import NamedTuple

#: C{Stats.last_contact} of a server that never had contact with a leader.
NEVER = -1.0


class Stats(NamedTuple):
    """
    What a server reports about itself.

    @ivar last_contact: seconds since its last contact with the leader, or L{NEVER}.
    """

    last_contact: float = 0.0
    last_term: int = 0
    last_index: int = 0
