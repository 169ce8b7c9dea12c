"""Network coordinates for tests."""

from typing import Any

from hypothesis import strategies as st

from txconsul.records.catalog.coordinates import Position
from txconsul.serf.coordinate import DIMENSIONS

SECONDS = st.floats(-10, 10)
POSITIONS = st.builds(
    Position,
    adjustment=SECONDS,
    error=SECONDS,
    height=st.floats(1e-5, 1),
    vec=st.tuples(*[SECONDS] * DIMENSIONS),
)


def position(recorded: dict[str, Any]) -> Position:
    """Return a coordinate from a vector."""
    return Position(
        adjustment=recorded["Adjustment"],
        error=recorded["Error"],
        height=recorded["Height"],
        vec=tuple(map(float, recorded["Vec"])),
    )
