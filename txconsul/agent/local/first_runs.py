"""
Run the checks of a starting agent soon, so that a restart does not take healthy services out of discovery.

Until its first result, a check keeps the status that anti-entropy finds in the catalog.
"""

from __future__ import annotations

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.agent.checks.check_runner import CheckRunner
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.timers import cancel
from txconsul.records.health import CRITICAL

#: Seconds from the start for which a check without a result keeps the catalog's status.
KEEP_SECONDS = 10.0
#: The most first runs in a second: of checks that start a program, and of the others.
PROGRAMS_PER_SECOND = 20
OTHERS_PER_SECOND = 200
#: Seconds before the earliest run. Some checks call the agent's own ports, which open meanwhile.
_DELAY_SECONDS = 0.1


class FirstRuns:
    """Schedules the first runs at a bounded rate, and ends the time in which statuses are kept."""

    def __init__(self, local: LocalState, clock: IReactorTime) -> None:
        self._local = local
        self._clock = clock
        self._end: IDelayedCall | None = None
        #: The time of the last scheduled run, by the rate.
        self._last_at: dict[int, float] = {}
        #: The checks that run early only if the catalog has them, with their rates.
        self._undecided: dict[str, tuple[CheckRunner, int]] = {}

    def start(self, check_ids: list[str]) -> None:
        """Let these checks keep the catalog's status."""
        if check_ids:
            self._local.expect_first_results(check_ids, self._on_status_kept)
            self._end = self._clock.callLater(KEEP_SECONDS, self._time_out)

    def add(self, id: str, runner: CheckRunner, starts_program: bool) -> None:
        """Run a check soon, if its first result is expected. A new one with an initial status has no need for that."""
        rate = PROGRAMS_PER_SECOND if starts_program else OTHERS_PER_SECOND
        initial = self._local.initial_statuses.get(id)
        if initial == CRITICAL:
            self._schedule(runner, rate)
        elif initial is not None:
            self._undecided[id] = runner, rate

    def stop(self) -> None:
        """Cancel the timer."""
        cancel(self._end)

    def _on_status_kept(self, id: str) -> None:
        if id in self._undecided:
            self._schedule(*self._undecided.pop(id))

    def _schedule(self, runner: CheckRunner, rate: int) -> None:
        now = self._clock.seconds()
        self._last_at[rate] = max(self._last_at.get(rate, now) + 1 / rate, now + _DELAY_SECONDS)
        runner.run_within(self._last_at[rate] - now)

    def _time_out(self) -> None:
        self._undecided.clear()
        self._local.use_initial_statuses(self._clock.seconds())
