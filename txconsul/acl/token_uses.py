"""When a server last saw each token, in bounded memory."""

from __future__ import annotations

from txconsul.language.go.time import unpack_time
from txconsul.records.acl.objects import ACLToken

#: The tokens of one generation. When a second one is full, the older is dropped.
GENERATION_MAX = 131_072
#: A client agent reports a use only if the servers have not seen the token for so many seconds.
SEEN_SECONDS = 60.0


class TokenUses:
    """
    The last use of tokens by their accessor IDs, in seconds of a monotonic clock.

    @ivar since: every use of an existing token after this is remembered.
    """

    def __init__(self, now: float) -> None:
        self.since = self._newer_since = now
        self._newer: dict[str, float] = {}
        self._older: dict[str, float] = {}
        #: The latest creation time of a deleted token, by whether it was local.
        self._newest_deleted: dict[bool, int] = {}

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

    def token_deleted(self, token: ACLToken) -> None:
        """Drop the use of a token whose deletion this server has applied."""
        self._newer.pop(token.accessor_id, None)
        self._older.pop(token.accessor_id, None)
        created = unpack_time(token.create_time)
        self._newest_deleted[token.local] = max(created, self._newest_deleted.get(token.local, created))

    def token_added(self, token: ACLToken, now: float) -> None:
        """Advance C{since} if this may be a deleted token. Replication brings those back after a primary's restore."""
        newest = self._newest_deleted.get(token.local)
        if newest is not None and unpack_time(token.create_time) <= newest:
            self.since = now

    def state_replaced(self, now: float) -> None:
        """Advance C{since} if a snapshot may have brought back a token whose use any server has dropped."""
        if self._newest_deleted:
            self.since = now
