"""
The tests. Those that search (random input, random schedules, simulated worlds, servers killed again and again) try a
small sample that is the same in each run, and the longest ones are skipped. C{tox -e search} tries new and larger ones.
L{tests.suites} divides them among the stages of C{.ci/run}.
"""

import gc
import os
import sys
import time
from pathlib import Path

from hypothesis import HealthCheck, core, settings
from hypothesis.internal.conjecture import providers
from twisted.logger import globalLogPublisher
from twisted.trial import _synctest, util

from simulation.reads.read_check import check_reads
from tests.deprecations import refuse_deprecated_calls

ROOT = Path(__file__).resolve().parents[1]
#: The first seed of each search. With any other than 0, Hypothesis and clusters in memory also get new seeds.
SEED_BASE = int(os.environ.get("TXCONSUL_SEED_BASE", "0"))
_FACTOR = float(os.environ.get("TXCONSUL_TRIES", "0.3"))


def tries(number: int) -> int:
    """How much to try where C{TXCONSUL_TRIES=1} tries C{number}."""
    return max(1, round(number * _FACTOR))


def failed_seeds(search: str) -> list[int]:
    """Return the seeds that have ever failed in the search with this name."""
    lines = map(str.split, (ROOT / "tests/simulation/failed_seeds.txt").read_text().splitlines())
    return [int(words[1]) for words in lines if words[:1] == [search]]


def new_seeds(number: int, sample: int = 0) -> range:
    """
    Return C{tries(number)} seeds.

    @param sample: for a search whose seeds take long: their number while C{TXCONSUL_TRIES} is below 1.
    """
    return range(SEED_BASE, SEED_BASE + (sample if sample and _FACTOR < 1 else tries(number)))


def seeds(search: str, number: int, sample: int = 0) -> list[int]:
    """Return the L{failed_seeds} of a search, and its L{new_seeds}."""
    return [*failed_seeds(search), *new_seeds(number, sample)]


def long_search[Test](test: Test) -> Test:
    """Decorate a test that cannot do with a sample, or takes too long for each change. It needs C{TXCONSUL_TRIES=1}."""
    test.suite = "searches"  # type: ignore[attr-defined]
    if _FACTOR < 1:
        test.skip = "a long search: set TXCONSUL_TRIES=1"  # type: ignore[attr-defined]
    return test


def planted_error[Test](test: Test) -> Test:
    """Decorate a long search that only shows that a simulation finds an error which the test has planted."""
    long_search(test).suite = "planted"  # type: ignore[attr-defined]
    return test


def slow[Test](test: Test) -> Test:
    """Decorate a test or a class that is too slow for README's command. It runs in the stage C{slow} instead."""
    test.suite = "slow"  # type: ignore[attr-defined]
    return test


# A busy machine is slow: no test fails for that. What a test waits for has a deadline of its own (tests/waiting.py).
util.DEFAULT_TIMEOUT_DURATION = 600.0

settings.register_profile(
    "txconsul",
    max_examples=tries(30),
    derandomize=not SEED_BASE,
    database=None,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("txconsul")
core.global_force_seed = SEED_BASE or None
# Hypothesis would parse the modules that are loaded or imported, and use their constants. That takes seconds in each
# process, and its examples would change with the earlier tests and with each edit. It has no setting for that.
providers._get_local_constants = providers.Constants
core.pin_local_constants = lambda *arguments: None

# Trial does not print the notes of an exception, where Hypothesis puts the failing example.
core.add_note = lambda error, note: setattr(error, "args", (f"{error}\n{note}",))

# Before each test, trial clears the record of shown warnings in thousands of modules: a twelfth of the time of README's
# tests. Python does that itself when trial then changes the filters.
_synctest._setWarningRegistryToNone = lambda modules: None

# A worker of trial would format each log line and send it to its manager. For a test's log, run the test without -j.
if _observer := getattr(sys.modules["__main__"], "WorkerLogObserver", None):
    for _wrapper in list(globalLogPublisher._observers):
        if isinstance(getattr(getattr(_wrapper, "legacyObserver", None), "__self__", None), _observer):
            globalLogPublisher.removeObserver(_wrapper)

# With Python's thresholds, collections take a sixth of the CPU time of tests with clusters.
gc.set_threshold(50_000, 5, 10)

# A search also varies the clusters whose tests name no seed.
if SEED_BASE:
    from txconsul.testing import MemoryCluster

    MemoryCluster.__init__.__kwdefaults__["seed"] += SEED_BASE  # type: ignore[index]

# .ci/tally prints the longest tests. With several workers, trial's reporters do not get their times.
if _TIMES_FILE := os.environ.get("TXCONSUL_TEST_TIMES"):

    def _run_and_record(test, result, run=_synctest.SynchronousTestCase.run):
        started, cpu_before = time.monotonic(), time.process_time()
        run(test, result)
        with open(_TIMES_FILE, "a", encoding="utf-8") as file:
            file.write(f"{time.monotonic() - started:.1f} {time.process_time() - cpu_before:.1f} {test.id()}\n")

    _synctest.SynchronousTestCase.run = _run_and_record

# Only .ci/run sets this. Elsewhere the libraries are not pinned, and a new release of one must not fail the tests.
if os.environ.get("TXCONSUL_TEST_DEPRECATIONS"):
    refuse_deprecated_calls()

# In this process, a read fails if it uses a part of the state that its watch keys do not cover.
check_reads()

# Hundreds of programs are started, and each would compile all modules anew.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
