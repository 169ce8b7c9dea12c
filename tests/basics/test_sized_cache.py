"""Tests for L{txconsul.basics.sized_cache}."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.sized_cache import ENTRY_BYTES, EVICTIONS_MAX, OFFERS_PER_REPLACEMENT, Budget, SizedCache

#: An entry of this size takes 1,000 bytes.
SIZE = 1000 - ENTRY_BYTES


def keys(cache):
    return sorted(key for key, _ in cache.items())


def fill(cache, numbers):
    for number in numbers:
        cache.put(number, number, SIZE)


class BudgetTests(SynchronousTestCase):
    """Several caches share one limit."""

    def test_oldestOfAnyCache(self) -> None:
        """The entry that was added or touched first is evicted, whichever cache needs the room."""
        budget, evicted = Budget(4000), []
        first, second = SizedCache("a", budget, on_evicted=evicted.append), SizedCache("b", budget)
        fill(first, [1, 2, 3])
        fill(second, [4])
        first.touch(1)
        fill(second, [5, 6, 7])
        self.assertEqual((keys(first), keys(second), evicted), ([1], [5, 6, 7], [2, 3]))
        self.assertEqual((budget.size, first.evictions, second.evictions), (4000, 2, 1))

    def test_reserved(self) -> None:
        """When one cache fills the shared budget, a small cache still keeps its three newest entries."""
        budget = Budget(100_000)
        small, flooded = SizedCache("a", budget), SizedCache("b", budget)
        fill(small, range(10))
        fill(flooded, range(1000))
        self.assertEqual((keys(small), budget.size), ([7, 8, 9], 100_000))

    def test_tooLarge(self) -> None:
        """A value that is or becomes too large evicts nothing else."""
        cache = SizedCache("a", Budget(10_000))
        fill(cache, range(5))
        self.assertFalse(cache.put(5, 5, 8000))
        cache.grow(4, 8000)
        self.assertEqual(keys(cache), [0, 1, 2, 3])

    def test_off(self) -> None:
        """With a budget of 0, only entries in use and those within the minimum stay."""
        budget, used = Budget(0), {1}
        plain, pinning = SizedCache("a", budget), SizedCache("b", budget, is_in_use=used.__contains__)
        least = SizedCache("c", budget, bytes_min=2000)
        for cache in (plain, pinning, least):
            fill(cache, range(4))
        self.assertFalse(any(plain.offer(9, 9, SIZE) for _ in range(2 * OFFERS_PER_REPLACEMENT)))
        self.assertEqual((keys(plain), keys(pinning), keys(least)), ([], [1], [2, 3]))
        used.clear()
        pinning.release(1)
        self.assertEqual(keys(pinning), [])

    def test_lowered(self) -> None:
        """
        After the budget is lowered, only C{EVICTIONS_MAX} entries are evicted at once, and the rest in later calls.
        """
        budget, due = Budget(1 << 30), []
        budget.trim_later = lambda: due.append(budget.trim)
        cache = SizedCache("a", budget)
        fill(cache, range(3 * EVICTIONS_MAX))
        budget.change(0)
        self.assertEqual(len(cache), 2 * EVICTIONS_MAX)
        while due:
            due.pop()()
        self.assertEqual(budget.size, 0)

    def test_held(self) -> None:
        """Bytes that C{hold} reserves count against the budget until the returned object is deleted."""
        cache = SizedCache("a", Budget(4000))
        held = cache.hold(2000)
        fill(cache, range(4))
        self.assertEqual(keys(cache), [2, 3])
        del held
        self.assertEqual((cache.size, cache.budget.size), (2000, 2000))

    def test_anySequence(self) -> None:
        """After each operation, the sizes are those of the entries, and within the limit."""
        random, budget = Random(1), Budget(20_000)
        caches = [SizedCache(name, budget, share=0.5) for name in "abc"]
        for _ in range(3000):
            cache, key, size = random.choice(caches), random.randrange(12), random.choice([10, 2000, 16_000])
            (action,) = random.choices(["put", "offer", "grow", "pop", "clear", "take_all"], [9, 9, 9, 3, 1, 1])
            arguments = {"put": (key, key, size), "offer": (key, key, size), "grow": (key, size), "pop": (key,)}
            getattr(cache, action)(*arguments.get(action, ()))
            self.assertEqual(budget.size, sum(slot.size for one in caches for slot in one._slots.values()))
            self.assertEqual([key for key in range(12) if cache.get(key) is not None], sorted(cache._slots))
            self.assertLessEqual(budget.size, 20_000)


class PinTests(SynchronousTestCase):
    """Pinned entries stay, and leave room for others."""

    def pinned(self, count, **arguments):
        cache = SizedCache("a", Budget(10_000), **arguments)
        for key in range(count):
            cache.pin(key)
        fill(cache, range(count))
        return cache

    def test_room(self) -> None:
        """Pinned entries are never evicted. Other entries get the rest of the budget, and at least half of it."""
        for count, others in ((0, 10), (4, 6), (5, 5), (6, 5), (50, 5)):
            cache = self.pinned(count)
            fill(cache, range(80, 100))
            self.assertEqual(keys(cache), [*range(count), *range(100 - others, 100)])

    def test_notSearched(self) -> None:
        """The search for an entry to evict visits no pinned one."""
        visited = []
        fill(self.pinned(50, is_in_use=visited.append), range(100, 106))
        self.assertEqual(visited, [100])

    def test_largerThanRoom(self) -> None:
        """An entry that cannot fit beside the pinned ones evicts nothing."""
        cache = self.pinned(50)
        fill(cache, [100])
        self.assertEqual((cache.put(101, 101, 6000), cache.get(100)), (False, 100))

    def test_anySequence(self) -> None:
        """After each operation, the pinned bytes are those of the entries with more pins than unpins."""
        random, cache, pins = Random(1), self.pinned(0), []
        for _ in range(2000):
            key, action = random.randrange(12), random.choice(["put", "grow", "pop", "pin", "unpin", "unpin"])
            if action == "pin":
                pins.append(key)
            elif action == "unpin" and pins:
                key = pins.pop(0)
            elif action == "unpin":
                continue
            getattr(cache, action)(key, *{"put": (key, SIZE), "grow": (2000,)}.get(action, ()))
            sizes = {key: slot.size for key, slot in (cache._slots | cache._pinned).items()}
            self.assertEqual(cache.budget.size, sum(sizes.values()))
            self.assertEqual(cache.budget.pinned_bytes, sum(sizes.get(key, 0) for key in set(pins)))


class OfferTests(SynchronousTestCase):
    """A cache that has used up its share follows what clients send."""

    def test_cycleLongerThanCache(self) -> None:
        """Most of a cycle of keys that does not quite fit is found. Dropping the oldest each time would find none."""
        cache, hits = SizedCache("a", Budget(800_000), share=0.5), 0
        for key in [*range(500)] * 5:
            if cache.get(key) is None:
                cache.offer(key, key, SIZE)
            else:
                hits += 1
        self.assertGreater(hits, 1500)
        self.assertEqual(len(cache), 400)

    def test_repeatedValueGetsIn(self) -> None:
        """A value that is offered again and again replaces as many of the oldest as its size needs."""
        cache = SizedCache("a", Budget(4000))
        fill(cache, range(4))
        for _ in range(OFFERS_PER_REPLACEMENT):
            cache.offer(9, 9, SIZE + 1000)
        self.assertEqual(keys(cache), [2, 3, 9])
