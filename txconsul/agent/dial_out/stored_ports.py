"""The file with the numbers of an agent's local ports. Proxies keep calling them while the agent restarts."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.configuration.own_files import LOCAL_PORTS_FILE
from txconsul.storage.disk_thread import Worker
from txconsul.storage.named_files import NamedFiles
from txconsul.system.scheduling.alarm import Alarm

#: Seconds for which changes are collected.
COLLECT_SECONDS = 0.1
#: Seconds after which a file with ports is checked again, to drop unused ones or to repeat a write that has failed.
REVIEW_SECONDS = 300.0

type Numbers = list[tuple[LinkTarget, Annotated[int, msgspec.Meta(ge=1, le=65535)]]]

_log = Logger("txconsul.agent")


class StoredPorts:
    """Reads and writes the file in a worker. A failure is only logged, since it costs no more than the numbers."""

    def __init__(
        self, files: NamedFiles | None, worker: Worker, clock: IReactorTime, current: Callable[[], Numbers]
    ) -> None:
        """
        Begin as if there were no file.

        @param files: None to store nothing.
        @param current: returns what the file should have.
        """
        self._current = current
        self._files = files
        self._worker = worker
        #: What the file has; None if that is unknown.
        self._stored: Numbers | None = []
        self._is_due = False
        self._is_writing = False
        self._collect = Alarm(clock, self._write_unless_busy)
        self._review = Alarm(clock, self.write_soon)

    async def read(self) -> Numbers:
        """Return the numbers of the last run."""
        if self._files is None:
            return []
        try:
            self._stored = await self._worker.run(_read, self._files)
        except Exception:
            self._on_failure(Failure())
        return self._stored or []

    def write_soon(self) -> None:
        """Update the file, unless it is current."""
        if not self._is_due:
            self._is_due = True
            self._collect.start(COLLECT_SECONDS)

    def close(self) -> None:
        """Give the worker the last change. Nothing is written afterwards."""
        if self._is_due:
            self._write()
        self._collect.close()
        self._review.close()

    def _write_unless_busy(self) -> None:
        if self._is_writing:
            self._collect.start(COLLECT_SECONDS)
        else:
            self._write()

    def _write(self) -> None:
        self._is_due = False
        numbers = sorted(self._current(), key=lambda pair: pair[1])
        if numbers:
            self._review.start(REVIEW_SECONDS)
        if self._files is not None and numbers != self._stored:
            self._stored = numbers
            self._is_writing = True
            writing: Deferred[None] = self._worker.run(
                self._files.write, LOCAL_PORTS_FILE, msgspec.json.encode(numbers)
            )
            writing.addErrback(self._on_failure).addCallback(self._on_written)

    def _on_written(self, _: None) -> None:
        self._is_writing = False

    def _on_failure(self, failure: Failure) -> None:
        self._stored = None
        text = "A restart may change the local ports: file={file}: {error}"
        _log.warn(text, file=LOCAL_PORTS_FILE, error=failure.value)


def _read(files: NamedFiles) -> Numbers:
    numbers: Numbers = msgspec.json.decode(files.read(LOCAL_PORTS_FILE) or b"[]", type=Numbers)
    return numbers
