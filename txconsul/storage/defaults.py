"""Defaults that the configuration shares with the stores."""

from __future__ import annotations

#: The default size of a segment. Larger ones are created less often, but deleted later and read longer at a start.
SEGMENT_BYTES = 16 * 1024 * 1024
