"""Sharing one call among identical blocking queries."""

from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.basics.caching.single_flight import (
    CancelQuery,
    DeliverShared,
    DeliverSharedError,
    SendQuery,
    SingleFlight,
    WaitingQuery,
)


class Servers:
    """
    Queries and their servers.

    @ivar calls: the pending calls.
    @ivar given: the results of each query, in order.
    """

    def __init__(self) -> None:
        self.sharing = SingleFlight()
        self.calls: list[SendQuery] = []
        self.given: list[tuple[WaitingQuery, Any]] = []

    def turn(self) -> None:
        """End a turn of the reactor."""
        while output := self.sharing.take_output():
            for wish in output:
                if isinstance(wish, SendQuery):
                    self.calls.append(wish)
                elif isinstance(wish, CancelQuery):
                    self.calls.remove(wish.call)
                elif isinstance(wish, DeliverShared):
                    self.given += [(one, wish.response) for one in wish.waiters]
                elif isinstance(wish, DeliverSharedError):
                    self.given += [(one, wish.failure) for one in wish.waiters]

    def ask(self, min_index: int, until: float = 60.0, key: str = "web") -> WaitingQuery:
        """Send a query in its own turn."""
        asker = self.sharing.ask(key, key, min_index, until)
        self.turn()
        return asker

    def answer(self, ask: SendQuery, index: int, answer: Any = None) -> list[WaitingQuery]:
        """Answer a call. @return: the queries that it has served."""
        self.calls.remove(ask)
        self.given.clear()
        self.sharing.on_response(ask, index, answer or f"at {index}")
        self.turn()
        return [asker for asker, _ in self.given]

    @property
    def indexes(self) -> list[int]:
        """Return the minimum indexes of the pending calls; 0 does not block."""
        return [ask.min_index for ask in self.calls]


class SharingTests(SynchronousTestCase):
    """Each rule."""

    def setUp(self) -> None:
        """Start without queries."""
        self.servers = Servers()

    def test_alone(self) -> None:
        """A single query gives the same call as without sharing: its own index and timeout."""
        asker = self.servers.ask(7, 60.0)
        (ask,) = self.servers.calls
        self.assertEqual((ask.min_index, ask.until, ask.query.request), (7, 60.0, "web"))
        self.assertEqual(self.servers.answer(ask, 8), [asker])
        self.assertEqual((self.servers.calls, len(self.servers.sharing)), ([], 0))

    def test_together(self) -> None:
        """Queries of the same turn share one call."""
        askers = [self.servers.sharing.ask("web", "web", 7, until) for until in (5.0, 60.0, 10.0)]
        self.servers.turn()
        (ask,) = self.servers.calls
        self.assertEqual(ask.until, 60.0)
        self.assertEqual(self.servers.answer(ask, 8), askers)

    def test_joining(self) -> None:
        """
        A query that arrives while a blocking call is pending gets its own non-blocking call, and not the older call's
        result.
        """
        first, second = self.servers.ask(7), self.servers.ask(7)
        waits, look = self.servers.calls
        self.assertEqual((waits.min_index, look.min_index), (7, 0))
        self.assertEqual(self.servers.answer(waits, 8), [first])
        self.assertEqual(self.servers.answer(look, 9), [second])
        self.assertEqual(len(self.servers.sharing), 0)

    def test_patient(self) -> None:
        """
        Many queries that arrive during a blocking call share one non-blocking call at a time. If nothing has changed,
        all of them then get the blocking call's result.
        """
        first = self.servers.ask(7)
        waits = self.servers.calls[0]
        second = self.servers.ask(7)
        more = [self.servers.ask(7) for _ in range(100)]
        self.assertEqual(self.servers.indexes, [7, 0])
        self.assertEqual(self.servers.answer(self.servers.calls[1], 7), [])
        self.assertEqual(self.servers.indexes, [7, 0])
        self.assertEqual(self.servers.answer(self.servers.calls[1], 7), [])
        self.assertEqual(self.servers.indexes, [7])
        self.assertEqual(self.servers.answer(waits, 8), [first, second, *more])

    def test_olderIndex(self) -> None:
        """
        The non-blocking call for a query with an older index also answers the other waiting queries, if its result is
        new to them.
        """
        self.servers.ask(7)
        patient = self.servers.ask(7)
        self.servers.answer(self.servers.calls[1], 7)
        late = self.servers.ask(3)
        self.assertEqual(self.servers.answer(self.servers.calls[1], 9), [late, patient])

    def test_timeUp(self) -> None:
        """
        A query that times out gets the current value from one non-blocking call. A second timeout causes no further
        call.
        """
        self.servers.ask(7)
        late = self.servers.ask(7)
        self.servers.answer(self.servers.calls[1], 7)
        self.servers.sharing.on_timeout(late)
        self.servers.turn()
        self.assertEqual(self.servers.indexes, [7, 0])
        self.assertEqual(self.servers.answer(self.servers.calls[1], 7), [late])
        self.servers.sharing.on_timeout(late)
        self.servers.turn()
        self.assertEqual(self.servers.indexes, [7])

    def test_noNews(self) -> None:
        """If a call ends without a change, the query that started it returns, and a later query waits in a new call."""
        first = self.servers.ask(7)
        waits = self.servers.calls[0]
        second = self.servers.ask(7, 90.0)
        self.servers.answer(self.servers.calls[1], 7)
        self.assertEqual(self.servers.answer(waits, 7), [first])
        (ask,) = self.servers.calls
        self.assertEqual((ask.min_index, ask.until, list(ask.waiters)), (7, 90.0, [second]))

    def test_indexGoesBack(self) -> None:
        """After a restore, indexes are smaller; all waiting queries return, since their index may never be reached."""
        first, second = self.servers.ask(700), self.servers.ask(700)
        waits, look = self.servers.calls
        self.servers.answer(look, 700)
        self.assertEqual(self.servers.answer(waits, 5), [first])
        self.assertEqual(self.servers.indexes, [0])
        self.assertEqual(self.servers.answer(self.servers.calls[0], 5), [second])

    def test_indexOfTheFuture(self) -> None:
        """A query with a much larger index does not delay the others."""
        far, near = self.servers.ask(1000), self.servers.ask(7)
        self.assertEqual(self.servers.answer(self.servers.calls[1], 7), [])
        self.assertEqual(self.servers.answer(self.servers.calls[0], 7), [])
        self.assertEqual(self.servers.indexes, [7, 1000])
        self.assertEqual(self.servers.answer(self.servers.calls[0], 8), [near])
        self.assertEqual(self.servers.indexes, [1000])
        self.assertEqual(self.servers.answer(self.servers.calls[0], 1001), [far])

    def test_lostIndex(self) -> None:
        """
        A query with an index from before a restore is sent to the server with that index, in its own call, and gets its
        response.
        """
        self.servers.ask(5)
        late = self.servers.ask(700)
        self.servers.answer(self.servers.calls[1], 5)
        self.assertEqual(self.servers.indexes, [5, 700])
        self.assertEqual(self.servers.answer(self.servers.calls[1], 5), [late])

    def test_gone(self) -> None:
        """A shared call is cancelled when its last waiting query is removed, and not before."""
        askers = [self.servers.ask(7) for _ in range(3)]
        for asker in askers[:2]:
            self.servers.sharing.remove_waiter(asker)
            self.servers.turn()
            self.assertIn(7, self.servers.indexes)
        self.servers.sharing.remove_waiter(askers[2])
        self.servers.turn()
        self.assertEqual((self.servers.calls, len(self.servers.sharing)), ([], 0))

    def test_failed(self) -> None:
        """A failure is returned to the queries from before the call; for later ones, a new call is made."""
        first, second = self.servers.ask(7), self.servers.ask(7)
        waits = self.servers.calls[0]
        self.servers.answer(self.servers.calls[1], 7)
        self.servers.sharing.on_failure(waits, "lost")
        self.servers.turn()
        self.assertEqual(self.servers.given, [(first, "lost")])
        self.assertEqual(list(self.servers.calls[-1].waiters), [second])

    def test_distinct(self) -> None:
        """Different queries have different calls."""
        self.servers.ask(7)
        self.servers.ask(7, key="db")
        self.assertEqual(self.servers.indexes, [7, 7])


@slow
class RandomTests(SynchronousTestCase):
    """Invariants for any order of events."""

    def test_asFreshAsAsked(self) -> None:
        """
        Each result is newer than the start of its query, and has a change, unless the query has timed out. There are
        never more than two calls, and two for indexes that are ahead. In the end every query has a result.
        """
        for seed in range(300):
            _Run(self, Random(seed)).go()


class _Run:
    """A state with a growing index, and calls that are read some time after they were sent, and answered later."""

    def __init__(self, case: SynchronousTestCase, random: Random) -> None:
        self.case = case
        self.random = random
        self.servers = Servers()
        self.index = 10
        self.waiting: dict[WaitingQuery, tuple[int, int]] = {}
        self.timed_out: set[WaitingQuery] = set()
        #: Pending responses.
        self.answers: dict[SendQuery, int] = {}

    def go(self) -> None:
        """Do random steps, then end all queries."""
        steps = [self.ask, self.ask, self.write, self.look, self.arrive, self.on_timeout, self.leave, self.fail]
        for _ in range(150):
            self.random.choice(steps)()
            self.check()
        while self.waiting:
            before = len(self.waiting)
            self.index += 2000
            self.look()
            while self.answers:
                self.arrive()
            self.check()
            self.case.assertLessEqual(len(self.waiting), before)
        self.servers.turn()
        self.case.assertEqual((self.servers.calls, len(self.servers.sharing)), ([], 0))

    def ask(self) -> None:
        wanted = self.index - self.random.choice([0, 0, 0, 1, 3, -1, -1000])
        self.waiting[self.servers.sharing.ask("web", "web", wanted, 60.0)] = (self.index, wanted)
        if self.random.random() < 0.7:
            self.servers.turn()

    def write(self) -> None:
        self.index += 1

    def look(self) -> None:
        """The server reads its calls, and answers those that need not wait, with the current state."""
        self.servers.turn()
        for ask in self.servers.calls:
            if ask not in self.answers and (self.index > ask.min_index or self.random.random() < 0.05):
                self.answers[ask] = self.index

    def arrive(self) -> None:
        """A response arrives, in any order."""
        self.answers = {ask: index for ask, index in self.answers.items() if ask in self.servers.calls}
        if self.answers:
            ask = self.random.choice([*self.answers])
            index = self.answers.pop(ask)
            for asker in self.servers.answer(ask, index):
                asked_at, wanted = self.waiting.pop(asker)
                self.case.assertGreaterEqual(index, asked_at)
                if index <= wanted and asker not in self.timed_out:
                    self.case.assertIn(asker, ask.waiters)
                    self.case.assertLessEqual(index, ask.min_index)

    def on_timeout(self) -> None:
        if self.waiting:
            asker = self.random.choice([*self.waiting])
            self.timed_out.add(asker)
            self.servers.sharing.on_timeout(asker)

    def leave(self) -> None:
        if self.waiting:
            asker = self.random.choice([*self.waiting])
            del self.waiting[asker]
            self.servers.sharing.remove_waiter(asker)

    def fail(self) -> None:
        if self.servers.calls and self.random.random() < 0.3:
            ask = self.servers.calls.pop(self.random.randrange(len(self.servers.calls)))
            self.answers.pop(ask, None)
            self.servers.given.clear()
            self.servers.sharing.on_failure(ask, "lost")
            self.servers.turn()
            for asker, _ in self.servers.given:
                del self.waiting[asker]

    def check(self) -> None:
        for is_ahead in (False, True):
            self.case.assertLessEqual(sum(call.query.is_ahead is is_ahead for call in self.servers.calls), 2)
