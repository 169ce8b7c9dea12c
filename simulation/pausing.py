"""
Lets long work pause after every step.

Simulated time stands still within a turn, so a slice of a L{TimeSlicer} would never end, and nothing would happen
between two steps.
"""

from contextlib import AbstractContextManager
from unittest.mock import patch

from txconsul.system.scheduling.time_slices import TimeSlicer

#: The pause after a step. Messages arrive within a few of them.
GAP_SECONDS = 0.0002


def is_pausing(seed: int) -> bool:
    """
    Return whether the agents of a seed pause after every step. That holds for about a third of the seeds, and for 0.

    The seed's own remainder is not used, since some worlds choose their scenario by it.
    """
    return seed.bit_count() % 3 == 0


def pauses_after_every_step() -> AbstractContextManager[object]:
    """Return a context in which each L{TimeSlicer} pauses after every step, also one that exists already."""

    def overridden(name: str, seconds: float) -> property:
        return property(lambda slicer: seconds, lambda slicer, own: vars(slicer).update({name: own}))

    return patch.multiple(
        TimeSlicer,
        create=True,
        _slice_seconds=overridden("_slice_seconds", 0.0),
        _gap_seconds=overridden("_gap_seconds", GAP_SECONDS),
    )
