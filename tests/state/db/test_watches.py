"""Exact watches."""

import tracemalloc

from twisted.trial.unittest import SynchronousTestCase

from txconsul.state.db.watches import WOKEN_AT_ONCE, Watches, kv_key, kv_prefix, service


class WatchesTests(SynchronousTestCase):
    """The watches that a change wakes."""

    def setUp(self) -> None:
        self.watches = Watches()
        self.woken: list[str] = []

    def wait(self, name: str, *keys: object) -> object:
        return self.watches.wait(keys, lambda: self.woken.append(name))  # type: ignore[arg-type]

    def test_onlyWhoAskedIsWoken(self) -> None:
        """A change of a key wakes the watches on that key and on its prefixes. All other watches keep waiting."""
        self.wait("key", kv_key(b"a/b"))
        self.wait("other key", kv_key(b"a/bc"))
        self.wait("prefix", kv_prefix(b"a/"))
        self.wait("whole key as prefix", kv_prefix(b"a/b"))
        self.wait("longer prefix", kv_prefix(b"a/bc"))
        self.wait("other prefix", kv_prefix(b"b/"))
        self.wait("everything", kv_prefix(b""))
        self.wait("service", service("a/b"))
        self.watches.wake({kv_key(b"a/b")})
        self.assertEqual(set(self.woken), {"key", "prefix", "whole key as prefix", "everything"})
        self.assertEqual(len(self.watches), 4)

    def test_once(self) -> None:
        """A watch on several keys ends with the first change."""
        self.wait("both", kv_key(b"a"), kv_prefix(b"b"))
        self.watches.wake({kv_key(b"a"), kv_key(b"b")})
        self.watches.wake({kv_key(b"b1")})
        self.assertEqual(self.woken, ["both"])
        self.assertFalse(self.watches)

    def test_sameKeyTwice(self) -> None:
        """Cancelling a watch that names the same key twice leaves no watch behind."""
        wait = self.wait("twice", kv_key(b"a"), kv_key(b"a"))
        self.watches.cancel(wait)  # type: ignore[arg-type]
        self.assertFalse(self.watches)

    def test_cancel(self) -> None:
        """Cancelling a watch, even twice, removes it without a call. Another watch on the same key is still woken."""
        first = self.wait("first", kv_key(b"a"), kv_prefix(b"x"))
        self.wait("second", kv_key(b"a"))
        third = self.wait("third", kv_key(b"a"))
        self.watches.cancel(first)  # type: ignore[arg-type]
        self.watches.cancel(third)  # type: ignore[arg-type]
        self.watches.cancel(third)  # type: ignore[arg-type]
        self.watches.wake({kv_key(b"a"), kv_key(b"x1")})
        self.assertEqual(self.woken, ["second"])
        self.assertFalse(self.watches)

    def test_callbackMayWaitAgain(self) -> None:
        """A callback that watches the same key again is woken by the next write, not by the current one."""

        def again() -> None:
            self.woken.append("again")
            if len(self.woken) < 5:
                self.watches.wait([kv_key(b"a")], again)

        self.watches.wait([kv_key(b"a")], again)
        self.watches.wake({kv_key(b"a")})
        self.assertEqual(len(self.woken), 1)
        self.watches.wake({kv_key(b"a")})
        self.assertEqual(len(self.woken), 2)

    def test_callbackMayCancelAnother(self) -> None:
        """A watch that an earlier callback of the same write has cancelled is not called."""
        waits: list[object] = []

        def cancel() -> None:
            self.watches.cancel(waits[1])  # type: ignore[arg-type]

        waits.append(self.watches.wait([kv_key(b"a")], cancel))
        waits.append(self.wait("second", kv_key(b"a")))
        self.watches.wake({kv_key(b"a")})
        self.assertEqual(self.woken, [])
        self.assertFalse(self.watches)

    def test_wakeAll(self) -> None:
        """C{wake_all} calls each watch once, even one with several keys, and removes all watches."""
        self.wait("a", kv_key(b"a"), kv_prefix(b"p"))
        self.wait("b", service("web"))
        self.watches.wake_all()
        self.assertEqual(sorted(self.woken), ["a", "b"])
        self.assertFalse(self.watches)

    def test_manyInSteps(self) -> None:
        """Of many watches on one key, the first are called immediately, and each of the others once after them."""
        for n in range(2 * WOKEN_AT_ONCE + 1):
            self.wait(str(n), kv_key(b"a"))
        steps = self.watches.wake_in_steps({kv_key(b"a")})
        assert steps is not None
        self.assertEqual(self.woken, [str(n) for n in range(WOKEN_AT_ONCE)])
        self.wait("later", kv_key(b"a"))
        self.assertIsNone(self.watches.wake_in_steps({kv_key(b"b")}))
        self.assertEqual(len([*steps]), 2)
        self.assertEqual(self.woken, [str(n) for n in range(2 * WOKEN_AT_ONCE + 1)])
        self.assertEqual(len(self.watches), 1)

    def test_wakeAllInSteps(self) -> None:
        """Waking all watches in steps skips those that a write has woken, or that were cancelled, in the meantime."""
        waits = [self.wait(str(n), kv_key(b"%d" % n)) for n in range(3 * WOKEN_AT_ONCE)]
        steps = self.watches.wake_all_in_steps()
        next(steps)
        self.assertEqual(len(self.woken), WOKEN_AT_ONCE)
        self.watches.wake({kv_key(b"%d" % (len(waits) - 1))})
        self.watches.cancel(waits[-2])  # type: ignore[arg-type]
        self.assertEqual(len([*steps]), 2)
        self.assertEqual(sorted(map(int, self.woken)), [n for n in range(len(waits)) if n != len(waits) - 2])
        self.assertFalse(self.watches)

    def test_tenThousandWaitersAreCheap(self) -> None:
        """Ten thousand watches, each on its own key, use less than 600 bytes each, including the keys."""
        tracemalloc.start()
        try:
            waits = [self.watches.wait([kv_key(b"key/%d" % n)], int) for n in range(10_000)]
            taken, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        self.assertLess(taken / len(waits), 600)
