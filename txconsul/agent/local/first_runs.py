"""
Run new checks and those of a starting agent early, so that they do not keep healthy services out of discovery.

At a start, a check keeps the status that anti-entropy finds in the catalog until its first result.
"""

from __future__ import annotations

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.agent.checks.check_runner import CheckRunner
from txconsul.agent.local.local_state import LocalState
from txconsul.records.health import CRITICAL
from txconsul.system.scheduling.timers import cancel

#: Seconds from the start for which a check without a result keeps the catalog's status.
KEEP_SECONDS = 10.0
#: The most first runs in a second: of checks that start a program, and of the others.
PROGRAMS_PER_SECOND = 20
OTHERS_PER_SECOND = 200
#: Seconds before the earliest run. Some checks call the agent's own ports, which open meanwhile.
_DELAY_SECONDS = 0.1
#: Seconds before the early run of a check that is added later. Its service gets this time to start.
_NEW_DELAY_SECONDS = 10.0


class FirstRuns:
    """Schedules the first runs at a bounded rate, and ends the time in which statuses are kept."""

    def __init__(self, local: LocalState, clock: IReactorTime) -> None:
        self._local = local
        self._clock = clock
        self._end: IDelayedCall | None = None
        #: The time of the last scheduled run, by the rate and the delay.
        self._last_at: dict[tuple[int, float], float] = {}
        #: The checks that run early only if the catalog has them, with their rates.
        self._undecided: dict[str, tuple[CheckRunner, int]] = {}

    def start(self, check_ids: list[str]) -> None:
        """Let these checks keep the catalog's status."""
        if check_ids:
            self._local.expect_first_results(check_ids, self._on_status_kept)
            self._end = self._clock.callLater(KEEP_SECONDS, self._time_out)

    def add(self, id: str, runner: CheckRunner, starts_program: bool) -> None:
        """Run a check early if it is critical until its first result, or keeps the catalog's status until then."""
        rate = PROGRAMS_PER_SECOND if starts_program else OTHERS_PER_SECOND
        initial = self._local.initial_statuses.get(id)
        if initial == CRITICAL:
            self._schedule(runner, rate)
        elif initial is not None:
            self._undecided[id] = runner, rate
        elif self._local.checks[id].check.status == CRITICAL:
            self._schedule(runner, rate, _NEW_DELAY_SECONDS)

    def stop(self) -> None:
        """Cancel the timer."""
        cancel(self._end)

    def _on_status_kept(self, id: str) -> None:
        if id in self._undecided:
            self._schedule(*self._undecided.pop(id))

    def _schedule(self, runner: CheckRunner, rate: int, delay: float = _DELAY_SECONDS) -> None:
        now = self._clock.seconds()
        seconds = max(self._last_at.get((rate, delay), now) + 1 / rate - now, delay)
        seconds = min(seconds, delay + len(self._local.checks) / rate)  # any longer wait would be for removed checks
        runner.run_within(seconds)
        if runner.is_early:
            self._last_at[rate, delay] = now + seconds

    def _time_out(self) -> None:
        self._undecided.clear()
        self._local.use_initial_statuses(self._clock.seconds())
