"""Notice that txconsul was installed anew under a running agent. Modules that it loads later are of that release."""

from __future__ import annotations

import os

from twisted.application.internet import TimerService
from twisted.internet.interfaces import IReactorTime

import txconsul
from txconsul.agent.doctor.warnings import AgentWarnings
from txconsul.metrics.jobs import NoJob
from txconsul.records.operator.client_problems import NEEDS_RESTART
from txconsul.storage.disk_thread import Worker

CHECK_SECONDS = 10.0


def _identify(path: str) -> tuple[int, int] | None:
    """Return what changes when a file is replaced; None if it is missing."""
    try:
        status = os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status.st_mtime_ns, status.st_size


class InstallationCheck(TimerService):
    """Compares the package's first file with that of the start."""

    jobs = NoJob("it has a warning of its own")

    def __init__(
        self, warnings: AgentWarnings, worker: Worker, clock: IReactorTime, path: str = txconsul.__file__
    ) -> None:
        super().__init__(CHECK_SECONDS, self._check)
        self.clock = clock
        self._warnings = warnings
        self._worker = worker
        self._path = path
        self._first = _identify(path)
        self._is_checking = False

    def _check(self) -> None:
        if not self._is_checking:
            self._is_checking = True
            self._worker.run(_identify, self._path).addErrback(lambda unknown: self._first).addCallback(self._compare)

    def _compare(self, found: tuple[int, int] | None) -> None:
        self._is_checking = False
        if found != self._first:
            text = "txconsul's installation has changed, and this agent needs a restart. Until then, requests may fail"
            self._warnings.add(NEEDS_RESTART, text)
