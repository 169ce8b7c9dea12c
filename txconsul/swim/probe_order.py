"""
The probe order: every member once per round, in an unpredictable order.

The order is a permutation that is computed step by step, not a shuffled list. Otherwise ten thousand members in one
process would store ten thousand lists of ten thousand. It includes places that are still free, so a member that joins
has a random position in the running round. Source: SWIM section 4.3 (round-robin probe target selection).
"""

from __future__ import annotations

from random import Random

#: Rounds of the Feistel network. With fewer, some members of a small pool come first more often than others.
_ROUNDS = 6
#: Each round multiplies by a number of this many bits. It keeps bits from the middle of the product, which depend on
#: the whole other half.
_KEY_BITS = 60
_SHIFT = 40


class ProbeOrder:
    """
    A random permutation of the places of a member table.

    @ivar capacity: how many places it has: a power of four.
    """

    __slots__ = ("_bits", "_keys", "_position", "capacity")

    def __init__(self, places: int, random: Random) -> None:
        """@param places: the least capacity."""
        self._position = 0
        self._bits = max(1, ((places - 1).bit_length() + 1) // 2)
        self._keys = [random.getrandbits(_KEY_BITS) for _ in range(_ROUNDS)]
        self.capacity = 1 << 2 * self._bits

    def next(self, places: int) -> int | None:
        """Return the permutation's next number below C{places}; None at its end, or if C{places} exceeds capacity."""
        bits = self._bits
        mask = (1 << bits) - 1
        while self._position < self.capacity and places <= self.capacity:
            left, right = self._position >> bits, self._position & mask
            self._position += 1
            for key in self._keys:
                left, right = right, left ^ (((right + 1) * key >> _SHIFT) & mask)
            if (place := left << bits | right) < places:
                return place
        return None
