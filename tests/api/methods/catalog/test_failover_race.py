"""The order of failover targets is kept, and a silent one costs little time."""

from functools import partial
from itertools import product

from twisted.internet.defer import CancelledError, Deferred, fail, succeed
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.api.methods.catalog.failover_race import PREFERENCE_SECONDS, FailoverRace

#: The seconds until the response, and whether it has instances; None for an error.
FOUND, SLOW, EMPTY, ERROR, SILENT = (0.05, True), (0.6, True), (0.05, False), (0, None), (3.5, None)


class FailoverRaceTests(SynchronousTestCase):
    """Targets that respond after given times."""

    def race(self, targets, silent=()):
        """@return: the number of failovers, the result, the seconds, and the positions of the asked targets."""
        clock, asked, outcome = Clock(), [], []

        def ask(position, seconds, found):
            asked.append(position)
            result = None if found is None else (position, found)
            return deferLater(clock, seconds, lambda: result) if seconds else succeed(result)

        calls = [partial(ask, position, *target) for position, target in enumerate(targets)]
        race = FailoverRace(calls, lambda result: result[1], clock, silent)
        race.done.addCallback(lambda result: outcome.append((*result, clock.seconds(), asked)))
        while clock.calls:
            clock.advance(clock.calls[0].getTime() - clock.seconds())
        return outcome[0]

    def test_asInSequence(self):
        """
        For any three targets, the race returns the first one that has instances, as asking them in turn would. A silent
        target before that one delays the result by at most about C{PREFERENCE_SECONDS}.
        """
        for targets in product((FOUND, SLOW, EMPTY, ERROR, SILENT), repeat=3):
            failovers, result, seconds, _ = self.race(targets)
            first = next((at for at, target in enumerate(targets) if target[1]), None)
            if first is None:
                last = max((at for at, target in enumerate(targets) if target is EMPTY), default=None)
                self.assertEqual((failovers, result), (3, None if last is None else (last, False)), targets)
            else:
                self.assertEqual((failovers, result), (first + 1, (first, True)), targets)
                self.assertLess(seconds, PREFERENCE_SECONDS + 0.01 if SILENT in targets[:first] else 0.8, targets)

    def test_noSurplusCalls(self):
        """No target is asked after one that responds quickly with instances."""
        self.assertEqual(self.race([ERROR, EMPTY, FOUND, FOUND])[3], [0, 1, 2])

    def test_suspected(self):
        """
        The race does not wait for a target that is suspected to be silent before it asks the next. The suspected
        target's instances are still used if no other target has any.
        """
        self.assertEqual(self.race([SILENT, FOUND], {0})[:3], (2, (1, True), 0.05))
        self.assertEqual(self.race([SLOW, EMPTY], {0})[:2], (1, (0, True)))

    @slow
    def test_many(self):
        """
        A target with instances is found within about C{PREFERENCE_SECONDS}, even behind 1,200 silent or failing ones.
        """
        for useless in (SILENT, ERROR):
            failovers, _, seconds, _ = self.race([useless] * 1200 + [FOUND])
            self.assertEqual(failovers, 1201)
            self.assertLess(seconds, PREFERENCE_SECONDS + 0.1)

    def test_cancel(self):
        """Cancelling the race cancels both calls that have started, and leaves no timer."""
        clock, cancelled = Clock(), []
        race = FailoverRace([lambda: Deferred(cancelled.append)] * 3, bool, clock)
        clock.advance(0.5)
        race.done.cancel()
        self.failureResultOf(race.done, CancelledError)
        self.assertEqual((len(cancelled), clock.calls), (2, []))

    def test_fault(self):
        """An unexpected error is passed on."""
        self.failureResultOf(FailoverRace([lambda: fail(KeyError())], bool, Clock()).done, KeyError)
