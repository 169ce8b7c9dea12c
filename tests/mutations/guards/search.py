"""Looks for a test that fails for each mutant, among the nearest and cheapest tests first."""

import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from tests.mutations.guards.conditions import DELETED, Mutant
from tests.mutations.guards.results import Results
from tests.mutations.guards.running import FAILED, TIMED_OUT, Test, load_tests, run
from tests.suites import modules_in

#: The tests in these folders are long searches.
_SEARCHES = ("simulation", "mutations")
#: A test that needs more CPU time is not used.
_LONGEST_SECONDS = 5.0


def usable_modules() -> list[str]:
    """Return the paths of the modules whose tests may run in one process."""
    paths = sorted(modules_in(Path("tests")))
    return [path.as_posix() for path in paths if path.parts[1] not in _SEARCHES]


def is_near(source: str, tests: str) -> bool:
    """Return whether a module of tests is in the folder for the package of a source file."""
    return Path(source).parent.parts[1:] == Path(tests).parent.parts[1:]


class Search:
    """Runs tests with and without mutants, and adds each outcome to the results."""

    def __init__(self, mutants: Sequence[Mutant], probes: Collection[str], results: Results) -> None:
        self._mutants = mutants
        self._results = results
        self._probes = results.add_probes(probes)
        #: The tests in which the probe at a place had a value.
        self._tests: dict[tuple[str, bool], list[Test]] = defaultdict(list)

    def add_tests(self, paths: Iterable[str]) -> None:
        """Find out which values the conditions have in the tests of these modules, unless that is known."""
        needed = {mutant.place for mutant in self._results.alive(self._mutants)}
        for path in paths if needed else ():
            for test in load_tests(path):
                trace = self._results.traces.get(test.key)
                if trace is None or trace.run.outcome == FAILED or not needed <= trace.probes:
                    self._results.add_trace(test, run(test, None, _LONGEST_SECONDS), self._probes)
                plain = self._results.traces[test.key].run
                for value, places in zip((False, True), plain.seen, strict=True):
                    for place in needed.intersection(places):
                        self._tests[place, value].append(test)

    def try_mutants(self, seconds: float) -> None:
        """Try each mutant that is alive, until it has passed tests that take this much CPU time together."""
        alive = self._results.alive(self._mutants)
        print(f"Trying {len(alive)} mutants with up to {seconds:g} s of tests each.", file=sys.stderr)
        for mutant in alive:
            self._try(mutant, seconds)

    def _seconds(self, test: Test) -> float:
        return self._results.traces[test.key].run.seconds

    def _outcome(self, mutant: Mutant, test: Test) -> str:
        """Run a test with a mutant. A time-out is confirmed, since the stored time may be too short for this run."""

        def outcome(usual_seconds: float) -> str:
            return run(test, mutant, 0.7 + 3 * usual_seconds).outcome

        first = outcome(self._seconds(test))
        return outcome(run(test, None, _LONGEST_SECONDS).seconds) if first == TIMED_OUT else first

    def _try(self, mutant: Mutant, seconds: float) -> None:
        def rank(test: Test) -> float:
            """Prefer a test that is cheap and near, and one in which the condition has both values."""
            return self._seconds(test) * (1 if is_near(mutant.path, test.path) else 3) * (1 if test.key in both else 3)

        both = {test.key for test in self._tests[mutant.place, mutant.value]}
        # A test in which the condition always had the mutant's value cannot fail.
        tests = sorted(self._tests[mutant.place, not mutant.value], key=rank)
        if mutant.change.endswith(DELETED):  # a call that has not raised may have had another effect
            tests += sorted(self._tests[mutant.place, False], key=rank)
        for test in tests:
            if seconds <= 0 or not self._results.alive([mutant]):
                return
            if test.key not in self._results.outcomes[mutant.key]:
                self._results.add_outcome(mutant, test, self._outcome(mutant, test))
            seconds -= self._seconds(test)
