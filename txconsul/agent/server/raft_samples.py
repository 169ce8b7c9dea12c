"""
What a server measures every second: how long it waits for its followers, and how busy it is.

Source: Consul's "Agent telemetry reference": C{raft.leader.lastContact}, C{raft.thread.*.saturation}.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.server.state_machine import MeasuredMachine
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Metrics
from txconsul.raft.runner import Consensus
from txconsul.system.scheduling.timers import PeriodicService

#: Seconds between two samples.
PERIOD_SECONDS = 1.0


class RaftSamples(PeriodicService):
    """
    The samples of one server.

    hashicorp/raft has a thread for the log and one for the state machine. Here, one thread does everything. C{main} is
    the share of time in which it is busy, C{fsm} the share in which it applies log entries.
    """

    jobs = NoJob("it only measures")

    def __init__(
        self,
        consensus: Consensus,
        machine: MeasuredMachine,
        busy_seconds: Callable[[], float],
        clock: IReactorTime,
        metrics: Metrics,
    ) -> None:
        """@param busy_seconds: returns the CPU time of this thread."""
        super().__init__(clock, PERIOD_SECONDS, "Measuring the server has stopped", now=False)
        self._consensus = consensus
        self._machine = machine
        self._busy_seconds = busy_seconds
        self._clock = clock
        self._contacts = metrics.sample("raft.leader.lastContact")
        self._main = metrics.sample("raft.thread.main.saturation")
        self._fsm = metrics.sample("raft.thread.fsm.saturation")

    def startService(self) -> None:
        self._before = self._clock.seconds(), self._busy_seconds(), self._machine.applying_seconds
        super().startService()

    def _act(self) -> None:
        for seconds in self._consensus.follower_delays():
            self._contacts.add(seconds * 1000)
        started, busy_before, applying_before = self._before
        self._before = readings = self._clock.seconds(), self._busy_seconds(), self._machine.applying_seconds
        elapsed = readings[0] - started
        if elapsed > 0:
            self._main.add(min(1.0, (readings[1] - busy_before) / elapsed))
            self._fsm.add(min(1.0, (readings[2] - applying_before) / elapsed))
