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
        Add to the amount of an owner. It is counted in any case, until L{give} is called.

        @param owner: an address, without its port.
        @return: whether this is within the limit. If not, the caller should drop the data.
        """
        owners = self._by_owner
        own = owners[owner] = owners.get(owner, 0) + size
        self.taken += size
        return self.taken <= self.most or own <= self.most // len(owners)

    def give(self, owner: str, size: int) -> None:
        """Subtract from the amount of an owner."""
        self.taken -= size
        left = self._by_owner[owner] - size
        if left:
            self._by_owner[owner] = left
        else:
            del self._by_owner[owner]
