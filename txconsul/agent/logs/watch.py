"""Reports a destination of the log that fails or hangs: to the doctor, and to the log's other destinations."""

from __future__ import annotations

import typing
from collections.abc import Iterator, Mapping

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.destination_worker import CHECK_SECONDS, HANG_SECONDS, HANGS
from txconsul.metrics.jobs import Job
from txconsul.system.scheduling.timers import PeriodicService

_log = Logger("txconsul.agent")


class LogDestination(typing.Protocol):
    """Standard output, C{log_file} or syslog. Nothing here blocks."""

    @property
    def error(self) -> str:
        """Return why the last line was not written; empty if it was."""

    @property
    def stalled_seconds(self) -> float:
        """Return how long the oldest unwritten line has waited without progress."""

    def try_again(self) -> None:
        """Try to open the destination and to write, also if nothing is logged."""


class LogWatch(PeriodicService):
    """Checks the destinations of the log at intervals. Each has a job."""

    def __init__(self, destinations: Mapping[str, LogDestination], clock: IReactorTime) -> None:
        """
        Prepare to check these destinations.

        @param destinations: by their names for operators.
        """
        super().__init__(clock, CHECK_SECONDS, "Cannot check the destinations of the log")
        self._watched = [(one, Job("log", clock.seconds, name)) for name, one in destinations.items()]
        self._failing: set[Job] = set()

    @property
    def jobs(self) -> Iterator[Job]:
        """Return the job of each destination."""
        return (job for _, job in self._watched)

    def _act(self) -> None:
        for destination, job in self._watched:
            if error := HANGS if destination.stalled_seconds >= HANG_SECONDS else destination.error:
                job.failed(error, lasting=True)
                if job not in self._failing:
                    self._failing.add(job)
                    _log.error("The log cannot be written: destination={name} error={why}", name=job.subject, why=error)
                destination.try_again()
            else:
                job.succeeded()
                if job in self._failing:
                    self._failing.remove(job)
                    _log.warn("The log is written again: destination={name}", name=job.subject)
