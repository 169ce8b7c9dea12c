"""A shared memory limit for data that a server buffers for its clients."""

from __future__ import annotations


class FairQuota:
    """
    A shared limit. As long as there is space, each owner may take as much as it likes. When the limit is reached,
    owners with more than an equal share get no more, while the others can continue. So a misbehaving client blocks only
    itself.

    @ivar most: the limit, in bytes or another unit.
    @ivar taken: the amount in use.
    """

    def __init__(self, most: int) -> None:
        self.most = most
        self.taken = 0
        self._by_owner: dict[str, int] = {}

    def take(self, owner: str, size: int) -> bool:
        """
        Add C{size} to what an owner uses of the quota. It counts even beyond the limit, until L{give} is called.

        @param owner: an address, without its port.
        @return: whether the total is within the limit, or the owner within its share. If not, drop the data.
        """
        by_owner = self._by_owner
        owner_total = by_owner[owner] = by_owner.get(owner, 0) + size
        self.taken += size
        return self.taken <= self.most or owner_total <= self.most // len(by_owner)

    def give(self, owner: str, size: int) -> None:
        """Subtract C{size} from what an owner uses of the quota."""
        self.taken -= size
        remaining = self._by_owner[owner] - size
        if remaining:
            self._by_owner[owner] = remaining
        else:
            del self._by_owner[owner]
