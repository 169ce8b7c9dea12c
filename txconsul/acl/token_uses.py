"""When a server last saw each token, in bounded memory."""

from __future__ import annotations

#: The tokens of one generation. When a second one is full, the older is dropped.
GENERATION_MAX = 131_072
#: A client agent reports a use only if the servers have not seen the token for so many seconds.
SEEN_SECONDS = 60.0


class TokenUses:
    """
    The last use of tokens by their accessor IDs, in seconds of a monotonic clock.

    @ivar since: every use after this is remembered.
    """

    def __init__(self, now: float) -> None:
        self.since = self._newer_since = now
        self._newer: dict[str, float] = {}
        self._older: dict[str, float] = {}

    def __len__(self) -> int:
        """The number of entries."""
        return len(self._newer) + len(self._older)

    def add(self, accessor: str, now: float) -> None:
        """Remember a use."""
        self._newer[accessor] = now
        if len(self._newer) >= GENERATION_MAX:
            self.since = max(self.since, self._newer_since)
            self._older, self._newer, self._newer_since = self._newer, {}, now

    def last(self, accessor: str) -> float | None:
        """The last use that is remembered."""
        return self._newer.get(accessor, self._older.get(accessor))
