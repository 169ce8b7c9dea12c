"""The core of the agent's cache: storing, fetching, returning and removing entries."""

import math
from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.basics.caching.core import Cache, CancelFetch, Changed, Deliver, DeliverError, Fetch
from txconsul.basics.caching.entry import (
    RETENTION_SECONDS,
    RETRY,
    CachedResponse,
    CachedType,
    CacheOptions,
    FetchLimits,
    WaitingRequest,
    backoff,
)
from txconsul.basics.sized_cache import ENTRY_BYTES, Budget

POLLED = CachedType("polled")
SIMPLE = CachedType("simple", refreshes=False, blocks=False)
BRIEF = CachedType("brief", retention_seconds=60.0)
BROKEN = RuntimeError("no servers")


class Source:
    """
    A cache and its data source.

    @ivar fetches: the pending fetches.
    @ivar given: the results of each request.
    """

    def __init__(self, **more: Any) -> None:
        self.budget = Budget(more.pop("bytes_max", 1 << 30))
        self.cache = Cache(
            more.pop("limits", FetchLimits()), Random(1), self.budget, **{"is_pinned": lambda entry: False, **more}
        )
        self.fetches: list[Fetch] = []
        self.given: list[tuple[WaitingRequest, CachedResponse | Exception]] = []
        self.changed: list[Any] = []
        self.forgotten: list[int] = []

    def carry_out(self) -> None:
        """Carry out the cache's outputs."""
        for wish in self.cache.take_output():
            if isinstance(wish, Fetch):
                self.fetches.append(wish)
            elif isinstance(wish, Deliver):
                self.given += [(one, wish.response) for one in wish.waiters]
            elif isinstance(wish, DeliverError):
                self.given += [(one, wish.error) for one in wish.waiters]
            elif isinstance(wish, Changed):
                self.changed += wish.watchers
            elif isinstance(wish, CancelFetch):
                self.forgotten.append(wish.number)
                self.fetches = [one for one in self.fetches if one.number != wish.number]

    def ask(self, now: float, key: str = "web", kind: CachedType = POLLED, **wish: Any) -> Any:
        """Send a request, and carry out the outputs."""
        found = self.cache.ask(key, kind, key, CacheOptions(**wish), now)
        self.carry_out()
        return found

    def answer(self, now: float, index: int, value: Any, size: int = 10) -> Fetch:
        """Answer the oldest fetch."""
        fetch = self.fetches.pop(0)
        self.cache.on_fetched(fetch.entry, fetch.number, index, value, size, now)
        self.carry_out()
        return fetch

    def fail(self, now: float, error: Exception = BROKEN, refused: bool = False) -> None:
        """Let the oldest fetch fail."""
        fetch = self.fetches.pop(0)
        self.cache.on_fetch_failed(fetch.entry, fetch.number, error, refused, now)
        self.carry_out()

    def wake(self, now: float) -> None:
        """Advance the time."""
        self.cache.wake(now)
        self.carry_out()

    def took(self) -> list[Any]:
        """Return the results since the last call: values, or errors."""
        given, self.given = self.given, []
        return [found.value if isinstance(found, CachedResponse) else found for _, found in given]


class RefreshingTests(SynchronousTestCase):
    """Types that are refreshed in the background."""

    def test_changedPermissions(self) -> None:
        """
        After a refetch, or a value that changed at the same index, the next blocking fetch has a short wait, since
        another change may have come before it arrived.
        """
        source = Source()
        source.ask(0.0)
        entry = source.answer(0.0, 5, "all").entry
        source.cache.refetch(entry, 10.0)
        source.carry_out()
        fetches = [source.answer(10.0, 5, "all"), source.answer(15.0, 5, "all"), source.fetches.pop()]
        source.cache.on_fetched(entry, fetches[-1].number, 5, "none", 10, 20.0, is_changed=True)
        source.carry_out()
        waits = [(fetch.min_index, fetch.is_short) for fetch in fetches + source.fetches]
        self.assertEqual(waits, [(0, False), (5, True), (5, False), (5, True)])

    def after_same_index(self, is_for_proxy: bool, has_failed: bool) -> list[CachedResponse | Exception]:
        """Return what a waiting request gets when a fetch ends without a change."""
        source = Source()
        source.cache.ask("web", POLLED, "web", CacheOptions(), 0.0, is_for_proxy=is_for_proxy)
        source.carry_out()
        source.answer(0.0, 5, "a")
        if has_failed:
            source.fail(10.0)
        waiter = source.ask(15.0, min_index=5)
        source.answer(20.0, 5, "a")
        return [found for one, found in source.given if one is waiter]

    def test_endOfOutage(self) -> None:
        """A proxy's waiting request gets a response without an age when an outage ends, although nothing changed."""
        self.assertEqual(self.after_same_index(True, has_failed=True), [CachedResponse(5, "a", False, 0.0)])

    def test_noOutage(self) -> None:
        """A proxy's waiting request gets no response when a fetch ends without a change and there was no outage."""
        self.assertEqual(self.after_same_index(True, has_failed=False), [])

    def test_endOfOutageWithoutProxy(self) -> None:
        """The end of an outage does not wake the clients of an entry that no proxy uses."""
        self.assertEqual(self.after_same_index(False, has_failed=True), [])

    def test_missThenHit(self) -> None:
        """The first request waits for one fetch, and so do concurrent ones; later ones find the value."""
        source = Source()
        for _ in range(3):
            self.assertIsInstance(source.ask(0.0), WaitingRequest)
        self.assertEqual([(one.entry.request, one.min_index) for one in source.fetches], [("web", 0)])
        source.answer(1.0, 7, "a")
        self.assertEqual(source.took(), ["a", "a", "a"])
        self.assertEqual(source.ask(2.0), CachedResponse(7, "a", True, 0.0))
        self.assertEqual(source.cache.counts["miss_new", "polled"], 3)
        self.assertEqual(source.cache.counts["hit", "polled"], 1)

    def test_oneLongPoll(self) -> None:
        """After each response, a blocking query waits for the next value, which is stored."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        self.assertEqual([one.min_index for one in source.fetches], [7])
        source.answer(30.0, 9, "b")
        self.assertEqual(source.ask(31.0), CachedResponse(9, "b", True, 0.0))
        self.assertEqual([one.min_index for one in source.fetches], [9])

    def test_blocking(self) -> None:
        """A request with the current index waits for a newer value; one with an older index returns immediately."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.took()
        self.assertEqual(source.ask(1.0, min_index=6).value, "a")
        waiting = [source.ask(1.0, min_index=7) for _ in range(3)]
        source.answer(2.0, 7, "a")  # the poll's time was up
        self.assertEqual(source.took(), [])
        source.answer(3.0, 8, "b")
        self.assertEqual([one for one, _ in source.given], waiting)
        self.assertEqual([found for _, found in source.given], [CachedResponse(8, "b", False, 0.0)] * 3)
        self.assertIs(source.given[0][1], source.given[2][1])
        self.assertEqual(source.cache.counts["miss_block", "polled"], 3)

    def test_indexOfTheFuture(self) -> None:
        """A request with an index ahead of the cache's waits until a value with a higher index arrives."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.took()
        source.ask(0.0, min_index=50)
        source.answer(1.0, 40, "b")
        self.assertEqual(source.took(), [])
        source.answer(2.0, 51, "c")
        self.assertEqual(source.took(), ["c"])

    def test_indexGoesBack(self) -> None:
        """After a restore, indexes are smaller; all waiting requests return, since theirs may never be reached."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 700, "a")
        source.took()
        source.ask(0.0, min_index=700)
        source.answer(1.0, 5, "restored")
        self.assertEqual(source.took(), ["restored"])
        self.assertEqual(source.ask(2.0).index, 5)

    def test_timeUp(self) -> None:
        """
        After its timeout, a request returns the current value, and is not answered again; without a value, it returns
        nothing.
        """
        source = Source()
        waiter = source.ask(0.0)
        self.assertIsNone(source.cache.on_timeout(waiter, 5.0))
        source.answer(6.0, 7, "a")
        waiter = source.ask(6.0, min_index=7)
        self.assertEqual(source.cache.on_timeout(waiter, 9.0), CachedResponse(7, "a", False, 0.0))
        gone = source.ask(9.0, min_index=7)
        source.cache.remove_waiter(gone)
        source.answer(10.0, 8, "b")
        self.assertEqual(source.took(), [])

    def test_ignoresControl(self) -> None:
        """The cache control headers have no effect for refreshed values."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        self.assertTrue(source.ask(1000.0, max_age=1.0, revalidate=True).hit)

    def test_keepsThroughFailure(self) -> None:
        """While servers are unreachable, the value stays; its age is the time since the last contact."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.took()
        waiting = source.ask(50.0, min_index=7)
        source.fail(60.0)
        self.assertEqual(source.given, [(waiting, BROKEN)])  # the blocking query fails
        self.assertEqual(source.ask(60.0).age, 0.0)
        self.assertEqual(source.ask(100.0), CachedResponse(7, "a", True, 40.0))
        source.fail(100.0)
        self.assertEqual(source.ask(110.0).age, 50.0)
        source.answer(120.0, 8, "b")
        self.assertEqual(source.ask(130.0), CachedResponse(8, "b", True, 0.0))

    def test_connectedAgain(self) -> None:
        """The fetch after a failure does not wait, since a restore may have changed the value at any index."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.fail(10.0)
        self.assertEqual((source.fetches[-1].min_index, source.ask(20.0).age), (0, 10.0))
        source.answer(20.0, 5, "b")
        self.assertEqual((source.fetches[-1].min_index, source.ask(50.0)), (5, CachedResponse(5, "b", True, 0.0)))

    def test_backsOff(self) -> None:
        """After three failures, the pauses double up to a minute, plus a random part."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        now, pauses = 0.0, []
        for _ in range(14):
            source.fail(now)
            if not source.fetches:
                due = source.cache.next_deadline()
                assert due is not None
                source.wake(due - 0.001)
                self.assertEqual(source.fetches, [])
                pauses.append(due - now)
                now = due
                source.wake(now)
            self.assertEqual(len(source.fetches), 1)
        self.assertEqual(len(pauses), 11)
        for number, pause in enumerate(pauses):
            least = min(2.0 ** (number + 1), RETRY.longest)
            self.assertTrue(least <= pause <= 2 * least, (number, pause))
        source.answer(now, 8, "b")
        source.fail(now)
        self.assertEqual(len(source.fetches), 1)  # all is forgiven

    def test_askerDoesNotWait(self) -> None:
        """A request without a cached value starts a fetch at once, even during the pause after repeated failures."""
        source = Source()
        source.ask(0.0)
        for _ in range(5):
            if source.fetches:
                source.fail(0.0)
        self.assertEqual(source.fetches, [])
        source.took()
        source.ask(0.1)
        self.assertEqual(len(source.fetches), 1)
        source.answer(0.2, 7, "a")
        self.assertEqual(source.took(), ["a"])

    def test_noIndex(self) -> None:
        """After four responses with index 0, the cache pauses instead of fetching again, and reports index 1."""
        source = Source()
        source.ask(0.0)
        for _ in range(4):
            source.answer(0.0, 0, "a")
        self.assertEqual((source.fetches, source.ask(0.0).index), ([], 1))

    def test_doesNotWait(self) -> None:
        """After four immediate responses without a change, the cache pauses instead of fetching again."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        for _ in range(4):
            source.answer(0.1, 7, "a")
        self.assertEqual(source.fetches, [])

    def test_refusal(self) -> None:
        """If a source denies the permission, the value is removed, so that it cannot be read any more."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.took()
        source.ask(1.0, min_index=7)
        source.cache.watch("web", "somebody")
        denied = PermissionError("denied")
        source.fail(2.0, denied, refused=True)
        self.assertEqual((source.took(), source.changed, source.fetches), ([denied], ["somebody"], []))
        self.assertEqual((len(source.cache), source.cache.next_deadline()), (0, None))
        self.assertIsInstance(source.ask(3.0), WaitingRequest)

    def test_lateAnswer(self) -> None:
        """The response to a cancelled fetch changes nothing."""
        source = Source()
        source.ask(0.0, kind=BRIEF)
        source.answer(0.0, 7, "a")
        (late,) = source.fetches
        source.wake(60.0)
        self.assertEqual(source.forgotten, [late.number])
        source.ask(61.0, kind=BRIEF)
        source.cache.on_fetched(late.entry, late.number, 9, "late", 1, 62.0)
        source.cache.on_fetch_failed(late.entry, late.number, BROKEN, True, 62.0)
        source.carry_out()
        self.assertEqual((source.took(), len(source.cache)), (["a"], 1))


class SimpleTests(SynchronousTestCase):
    """Types that are only fetched for requests."""

    def setUp(self) -> None:
        """Create one entry, fetched at 0."""
        self.source = Source()
        self.source.ask(0.0, kind=SIMPLE)
        self.source.answer(0.0, 1, "a")
        self.source.took()

    def test_anyAge(self) -> None:
        """By default, any age is accepted; nothing runs in the background."""
        self.assertEqual(self.source.fetches, [])
        self.assertEqual(self.source.ask(7200.0, kind=SIMPLE), CachedResponse(1, "a", True, 7200.0))

    def test_maxAge(self) -> None:
        """If the value is too old for a request, it is fetched again, also for later ones."""
        self.assertTrue(self.source.ask(30.0, kind=SIMPLE, max_age=30.0).hit)
        self.assertIsInstance(self.source.ask(31.0, kind=SIMPLE, max_age=30.0), WaitingRequest)
        self.source.answer(32.0, 1, "b")
        self.assertEqual([found for _, found in self.source.given], [CachedResponse(1, "b", False, 0.0)])
        self.assertEqual(self.source.ask(33.0, kind=SIMPLE), CachedResponse(1, "b", True, 1.0))

    def test_revalidate(self) -> None:
        """A request can force a new fetch, whatever the age; two concurrent ones share it."""
        for _ in range(2):
            self.assertIsInstance(self.source.ask(0.0, kind=SIMPLE, revalidate=True), WaitingRequest)
        self.assertEqual(len(self.source.fetches), 1)
        self.source.answer(1.0, 1, "b")
        self.assertEqual(self.source.took(), ["b", "b"])

    def test_indexMeansNothing(self) -> None:
        """A type that is only fetched for requests has no blocking queries: the cache ignores the request's index."""
        self.assertTrue(self.source.ask(1.0, kind=SIMPLE, min_index=99).hit)

    def test_staleIfError(self) -> None:
        """If the fetch fails, requests with stale-if-error get the old value with its age, others the error."""
        patient = self.source.ask(65.0, kind=SIMPLE, max_age=30.0, stale_if_error=100.0)
        strict = self.source.ask(65.0, kind=SIMPLE, max_age=30.0)
        too_strict = self.source.ask(65.0, kind=SIMPLE, revalidate=True, stale_if_error=60.0)
        self.source.fail(66.0)
        self.assertEqual(
            self.source.given, [(patient, CachedResponse(1, "a", True, 66.0)), (strict, BROKEN), (too_strict, BROKEN)]
        )
        self.assertEqual((self.source.fetches, self.source.ask(67.0, kind=SIMPLE).value), ([], "a"))

    def test_neverFetched(self) -> None:
        """If there never was a value, stale-if-error has no effect."""
        self.source.ask(0.0, "other", SIMPLE, stale_if_error=100.0)
        self.source.fail(1.0)
        self.assertEqual(self.source.took(), [BROKEN])

    def test_notWatched(self) -> None:
        """A value that is not refreshed cannot be watched."""
        self.assertFalse(self.source.cache.watch("web", "somebody"))


class LimitTests(SynchronousTestCase):
    """Limits of rate, number and time."""

    def test_rate(self) -> None:
        """
        After a burst of two fetches, the next one waits two seconds for the rate limit. A waiting request then gets its
        result.
        """
        source = Source(limits=FetchLimits(0.5, 2))
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.answer(0.0, 8, "b")
        self.assertEqual((source.fetches, source.cache.next_deadline()), ([], 2.0))
        source.ask(1.0, min_index=8)
        self.assertEqual(source.fetches, [])
        source.wake(2.0)
        self.assertEqual([one.min_index for one in source.fetches], [8])
        source.took()
        source.answer(2.5, 9, "c")
        self.assertEqual((source.took(), source.fetches), (["c"], []))

    def test_rateChanges(self) -> None:
        """New limits apply from the next fetch."""
        source = Source(limits=FetchLimits(0.001, 1))
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        self.assertEqual(source.fetches, [])
        source.cache.limits = FetchLimits(math.inf, 2)
        source.ask(1.0, min_index=7)
        self.assertEqual(len(source.fetches), 1)

    def test_expires(self) -> None:
        """Unused entries expire, with their blocking query."""
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        source.ask(100.0)
        self.assertEqual(source.cache.next_deadline(), 100.0 + RETENTION_SECONDS)
        source.wake(RETENTION_SECONDS + 1)
        self.assertEqual(len(source.cache), 1)
        source.wake(RETENTION_SECONDS + 100)
        self.assertEqual((len(source.cache), source.fetches, source.cache.next_deadline()), (0, [], None))
        self.assertEqual(source.cache.counts["evict_expired", ""], 1)

    def test_eachKindItsTime(self) -> None:
        """Each type has its own time to live."""
        source = Source()
        source.ask(0.0, "a", BRIEF)
        source.answer(0.0, 7, "a")
        source.ask(0.0, "b")
        source.wake(60.0)
        self.assertEqual(len(source.cache), 1)

    def test_waitedFor(self) -> None:
        """An entry does not expire while a request waits for it, and that request gets the next value."""
        source = Source()
        source.ask(0.0, kind=BRIEF)
        source.answer(0.0, 7, "a")
        source.ask(1.0, kind=BRIEF, min_index=7)
        source.wake(61.0)
        source.answer(62.0, 8, "b")
        self.assertEqual(source.took(), ["a", "b"])

    def test_leastRecentlyUsedGoes(self) -> None:
        """Above the maximum number, the least recently used entry is removed, unless requests wait for it."""
        source = Source(entries_max=3)
        for number, key in enumerate("abc"):
            source.ask(float(number), key, SIMPLE)
            source.answer(float(number), 1, key)
        source.ask(10.0, "a", SIMPLE, revalidate=True)
        source.ask(11.0, "c", SIMPLE)
        source.ask(12.0, "d", SIMPLE)
        self.assertIsInstance(source.ask(13.0, "a", SIMPLE, max_age=1.0), WaitingRequest)
        self.assertEqual(len(source.cache), 3)
        self.assertIsInstance(source.ask(14.0, "b", SIMPLE), WaitingRequest)

    def test_bytes(self) -> None:
        """
        Above the maximum size, the oldest entries are removed, too; data that was derived from a value counts while it
        is current.
        """
        source = Source(bytes_max=10_000)
        for key in "abc":
            source.ask(0.0, key, SIMPLE)
            source.answer(0.0, 1, key, 4000)
        self.assertEqual((len(source.cache), source.budget.size), (2, 8000 + 2 * ENTRY_BYTES))
        source.ask(1.0, "b", SIMPLE)
        entry = source.cache.ask("c", SIMPLE, "c", CacheOptions(revalidate=True), 1.0)
        assert isinstance(entry, WaitingRequest)
        source.carry_out()
        source.cache.on_growth(entry.entry, "old", 3000)
        self.assertEqual(len(source.cache), 2)
        source.cache.on_growth(entry.entry, entry.entry.value, 3000)
        self.assertEqual((len(source.cache), source.budget.size), (1, 7000 + ENTRY_BYTES))
        source.answer(1.0, 1, "d", 20)
        self.assertEqual(source.budget.size, 20 + ENTRY_BYTES)

    def test_oneTooLarge(self) -> None:
        """A value above the maximum size is returned, but not stored."""
        source = Source(bytes_max=10_000)
        source.ask(0.0)
        source.answer(0.0, 7, "large", 100_000)
        self.assertEqual((source.took(), len(source.cache), source.budget.size), (["large"], 0, 0))
        self.assertEqual(source.fetches, [])

    def test_allWaitedFor(self) -> None:
        """The cache exceeds its maximum number of entries if requests are waiting for all of them."""
        source = Source(entries_max=2)
        for key in "abc":
            source.ask(0.0, key)
        self.assertEqual(len(source.cache), 3)

    def test_clear(self) -> None:
        """
        Clearing the cache answers waiting requests with the current value, or else the given error, and cancels all
        fetches.
        """
        source = Source()
        source.ask(0.0, "a")
        source.answer(0.0, 7, "a")
        source.took()
        source.ask(0.0, "a", min_index=7)
        source.ask(0.0, "b")
        source.cache.clear(BROKEN, 1.0)
        source.carry_out()
        self.assertEqual((source.took(), source.fetches, len(source.cache)), (["a", BROKEN], [], 0))

    def test_backoff(self) -> None:
        """
        Up to three failures cause no pause. After very many, the pause is between one and two times C{RETRY.longest}.
        """
        self.assertEqual([backoff(number, Random(1)) for number in range(4)], [0.0] * 4)
        self.assertTrue(RETRY.longest <= backoff(10**9, Random(1)) <= 2 * RETRY.longest)


class WatchTests(SynchronousTestCase):
    """Watches, which report a change once."""

    def test_watch(self) -> None:
        """
        A watcher is notified once, when the index changes. An unchanged index or a removed watcher causes no
        notification.
        """
        source = Source()
        source.ask(0.0)
        source.answer(0.0, 7, "a")
        self.assertTrue(source.cache.watch("web", "x"))
        self.assertTrue(source.cache.watch("web", "y"))
        source.cache.unwatch("web", "y")
        source.answer(1.0, 7, "a")
        self.assertEqual(source.changed, [])
        source.answer(2.0, 8, "b")
        source.answer(3.0, 9, "c")
        self.assertEqual(source.changed, ["x"])

    def test_asksAgain(self) -> None:
        """A watch on an unused entry is called before it expires; if it is requested again, the entry stays."""
        source = Source()
        source.ask(0.0, kind=BRIEF)
        source.answer(0.0, 7, "a")
        for now in (60.0, 120.0):
            source.cache.watch("web", "x")
            source.wake(now)
            self.assertEqual((source.changed, source.ask(now, kind=BRIEF).hit), (["x"], True))
            source.changed.clear()
        source.cache.watch("web", "x")
        source.wake(180.0)
        source.wake(240.0)
        self.assertEqual((source.changed, len(source.cache)), (["x"], 0))

    def test_nothingThere(self) -> None:
        """A missing entry, or one without a value yet, cannot be watched."""
        source = Source()
        self.assertFalse(source.cache.watch("web", "x"))
        source.ask(0.0)
        self.assertFalse(source.cache.watch("web", "x"))
        source.cache.unwatch("none", "x")


class RandomTests(SynchronousTestCase):
    """Any sequence of events."""

    @slow
    def test_everySequence(self) -> None:
        """
        Each request gets one result; no entry has two fetches; the stored value is the source's last; at the end,
        nothing is left.
        """
        for seed in range(150):
            rng = Random(seed)
            source = Source(
                limits=FetchLimits(rng.choice([math.inf, 3.0]), 2),
                entries_max=rng.choice([2, 100]),
                bytes_max=rng.choice([0, 2 * ENTRY_BYTES + 25]),
            )
            now, index = 0.0, 5
            said: dict[Any, Any] = {}
            waiting: set[WaitingRequest] = set()
            for _ in range(200):
                now += rng.choice([0.0, 0.1, 5.0, 40.0])
                action = rng.random()
                key, kind = rng.choice([("a", POLLED), ("b", POLLED), ("c", BRIEF), ("d", SIMPLE)])
                if action < 0.4:
                    wish = {"min_index": rng.choice([0, index, index - 1])}
                    if kind is SIMPLE:
                        wish = {"max_age": rng.choice([None, 1.0]), "stale_if_error": rng.choice([0.0, 50.0])}
                    found = source.ask(now, key, kind, **wish)
                    if isinstance(found, WaitingRequest):
                        waiting.add(found)
                    else:
                        self.assertIs(found.value, said[key], seed)
                elif action < 0.8 and source.fetches:
                    source.fetches.insert(0, source.fetches.pop(rng.randrange(len(source.fetches))))
                    key = source.fetches[0].entry.key
                    fate = rng.random()
                    if fate < 0.6:
                        index += rng.choice([0, 1])
                        said[key] = object()
                        source.answer(now, index, said[key])
                    else:
                        source.fail(now, refused=fate > 0.9)
                elif action < 0.9 and waiting:
                    waiter = rng.choice(sorted(waiting, key=id))
                    waiting.discard(waiter)
                    source.cache.on_timeout(waiter, now)
                elif action < 0.95:
                    source.cache.watch(key, "somebody")
                deadline = source.cache.next_deadline()
                if deadline is not None and deadline <= now:
                    source.wake(now)
                    due = source.cache.next_deadline()
                    self.assertTrue(due is None or due > now, seed)
                for waiter, _ in source.given:
                    self.assertIn(waiter, waiting, seed)
                    waiting.discard(waiter)
                source.given.clear()
                entries = [one.entry for one in source.fetches]
                self.assertEqual(len(entries), len(set(entries)), seed)
            source.cache.clear(BROKEN, now)
            source.carry_out()
            self.assertEqual({one for one, _ in source.given}, waiting, seed)
            self.assertEqual((source.fetches, source.cache.next_deadline()), ([], None))
            self.assertEqual((len(source.cache), source.budget.size), (0, 0))
