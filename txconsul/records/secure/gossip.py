"""The gossip keys of a secured cluster. Consul has no such records."""

from __future__ import annotations

from txconsul.records.base import Record


class GossipRing(Record, frozen=True):
    """
    The keys of one gossip pool, as they are stored.

    @ivar keys: base64, the primary key first.
    @ivar rotation: the number of the last rotation of all datacenters that has begun in this pool.
    @ivar target: during a rotation, the key that will be the only one.
    """

    keys: tuple[str, ...] = ()
    rotation: int = 0
    target: str = ""

    def __repr__(self) -> str:
        return f"<GossipRing of {len(self.keys)} keys>"
