"""Tests for L{txconsul.http.bounded_cache}."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.http.bounded_cache import OFFERS_PER_REPLACEMENT, BoundedCache


class BoundedCacheTests(SynchronousTestCase):
    """The cache has a fixed size, and follows what clients send."""

    def filled(self, count: int) -> BoundedCache[int, str]:
        """A full cache with the keys from 0."""
        cache: BoundedCache[int, str] = BoundedCache(count)
        for key in range(count):
            cache.offer(key, "first")
        return cache

    def test_cycleLongerThanCache(self) -> None:
        """Most of a cycle of keys that does not quite fit is found. Dropping the oldest each time would find none."""
        cache, hits = self.filled(400), 0
        for key in [*range(500)] * 4:
            if cache.get(key) is None:
                cache.offer(key, "later")
            else:
                hits += 1
        self.assertGreater(hits, 1500)
        self.assertEqual(len(cache), 400)

    def test_repeatedValueGetsIn(self) -> None:
        """A value that is offered again and again replaces as many of the oldest as its size needs."""
        cache = self.filled(4)
        for _ in range(OFFERS_PER_REPLACEMENT):
            cache.offer(9, "large", 2)
        self.assertEqual([cache.get(key) for key in (0, 1, 2, 3, 9)], [None, None, "first", "first", "large"])

    def test_clear(self) -> None:
        """An emptied cache has all its room again, also if a key was offered twice."""
        cache: BoundedCache[int, str] = BoundedCache(2)
        for key in (0, 0, 1):
            cache.offer(key, "first")
        cache.clear()
        for key in (2, 3):
            cache.offer(key, "later")
        self.assertEqual([cache.get(key) for key in range(4)], [None, None, "later", "later"])
