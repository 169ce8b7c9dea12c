"""Runs the rounds of a scenario with the collector off, and describes what they leave behind."""

import gc
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from twisted.logger import globalLogPublisher

from simulation.reads import read_check
from tests.memory.census import Census
from tests.memory.churn import Churn
from tests.memory.cycles import garbage_cycles
from tests.memory.limits import LIMITS
from tests.memory.scenarios import Scenario
from txconsul.agent.memory.garbage_collector import release_failures
from txconsul.agent.stored import callers
from txconsul.features.calls import mesh_history, record
from txconsul.leader.kv import tombstones

#: A difference of up to this many items is no leak. Larger ones are often none either, but timers and calls.
NOISE = 1
#: A leak grows again by so many items, each time in at least as many rounds at each entrance.
CONFIRMING_ITEMS = (2, 4, 6, 8)
#: The rounds between two searches for cycles, after which the garbage is collected.
_BATCH = 10
#: Seconds in which all expires that the workloads leave to expire, unless that takes days.
_SETTLING_SECONDS = 400
#: After so many days, gossip has forgotten a failed member.
_REAPING_DAYS = 4
#: The days that are skipped, with a minute after each step. A secured agent is removed after a year, and its key is
#: forgotten a month later.
_SKIPPED_DAYS = (0, _REAPING_DAYS, _REAPING_DAYS, 400, 40)


@contextmanager
def running(scenario: Scenario) -> Iterator[Churn]:
    """Start the cluster of a scenario, and switch the collector off. Older objects are frozen meanwhile."""
    with (
        patch.object(globalLogPublisher, "_observers", []),  # they keep events, which refer to their sources
        patch.object(read_check, "ROWS_MAX", -1),
        patch.object(tombstones, "TTL_SECONDS", 60.0),
        patch.object(record, "IDLE_RECORDS_MAX", 0),  # otherwise the names of ended jobs stay for 100 days
        patch.object(mesh_history, "DELETED_CHAINS_MAX", 0),
        patch.object(callers, "CALLERS_MAX", 1),  # otherwise the stored items of ended callers stay for three days
    ):
        gc.freeze()
        churn = scenario.start()
        gc.collect()
        gc.disable()
        try:
            yield churn
        finally:
            for agent in churn.cluster.agents.values():
                agent.kill()
            gc.enable()
            gc.collect()
            gc.unfreeze()


def find_leaks(scenario: Scenario, first: int, last: int) -> list[str]:
    """
    Compare the census after C{first} rounds with that after C{last} ones, and search for cycles all the time.

    What has grown counts only if it goes on growing in further rounds.
    """
    with running(scenario) as churn:
        search = _Search(scenario, churn)
        before, after = search.census_after(first), search.census_after(last)
        grown = {name: more for name, more in (after.sizes - before.sizes).items() if more > NOISE}
        for items in CONFIRMING_ITEMS:
            if grown:
                earlier, after = (
                    after,
                    search.census_after(churn.rounds + items * max(len(churn.entrances), last // 40)),
                )
                grown = {name: more for name, more in grown.items() if after.sizes[name] - earlier.sizes[name] >= items}
        # The cycle of a rare error depends on timing, and the agent ends it before it freezes its objects.
        cycles = {
            text: count
            for text, count in search.cycles.items()
            if "traceback" not in text or count >= churn.rounds // 2
        }
    return [
        *(f"{count} cycles of {text}" for text, count in sorted(cycles.items())),
        *(f"{name} has grown from {before.sizes[name]} by {more}" for name, more in sorted(grown.items())),
        *(f"{name} has {size} items, above its limit" for name, size in after.largest.items() if size > LIMITS[name]),
    ]


class _Search:
    """@ivar cycles: all that were found so far."""

    def __init__(self, scenario: Scenario, churn: Churn) -> None:
        self.cycles: Counter[str] = Counter()
        self._scenario = scenario
        self._churn = churn
        self._agents = [*churn.cluster.agents.values()]

    def census_after(self, rounds: int) -> Census:
        """Run rounds until there were so many, wait without caches until all has expired, and count what is left."""
        churn, scenario = self._churn, self._scenario
        while churn.rounds < rounds:
            if scenario.skips_time and churn.rounds == rounds - 1 > 0:
                self._settle()  # some containers drop their old items when they get a new one
            churn.run_round(scenario.workloads)
            if churn.rounds % _BATCH == 0 and churn.rounds < rounds:
                if scenario.skips_time:  # each round would take longer while gossip lists thousands of failed members
                    self._skip(_REAPING_DAYS)
                self._find_cycles()
        limits = {agent.agent.budget: agent.agent.budget.bytes_max for agent in self._agents}
        for budget in limits:
            budget.change(0)
        self._settle()
        census = Census(self._agents, LIMITS)
        self._find_cycles()
        for budget, limit in limits.items():
            budget.change(limit)
        return census

    def _settle(self) -> None:
        if not self._scenario.skips_time:
            self._churn.cluster.advance(_SETTLING_SECONDS)
            return
        for days in _SKIPPED_DAYS:
            self._skip(days)

    def _skip(self, days: int) -> None:
        cluster = self._churn.cluster
        cluster.clock.now += days * 24 * 3600
        cluster.advance(65)

    def _find_cycles(self) -> None:
        if self._scenario.has_faults:
            release_failures()
        self.cycles += garbage_cycles()
        self._churn.departed.clear()
        gc.collect()
