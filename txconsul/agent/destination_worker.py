"""
The work for one destination outside of the data directory, such as a directory for backups or an audit file.

Each destination has a thread of its own, so one that hangs delays no other. A blocked call cannot be interrupted: its
job reports the hang, starts nothing new, and continues when the call returns.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.storage.disk_thread import Worker
from txconsul.system.scheduling.timers import cancel

#: A destination hangs if its task has made no progress for so many seconds.
HANG_SECONDS = 15.0
#: Seconds between two checks. A pause of the whole process counts as one check.
CHECK_SECONDS = 5.0
#: The error of a job whose destination hangs.
HANGS = f"it has not responded for {HANG_SECONDS:.0f} s"

#: Returns a new worker for the destination with this name. The agent closes it when it stops.
NewWorker = Callable[[str], Worker]


class DestinationWorker:
    """Runs the tasks of one destination, and reports a task that hangs. Its owner starts one task at a time."""

    def __init__(self, worker: Worker, clock: IReactorTime, on_hang: Callable[[], object]) -> None:
        """
        Prepare to run tasks in C{worker}.

        @param on_hang: called once for each hang.
        """
        self._worker, self._clock, self._on_hang = worker, clock, on_hang
        self._is_running = False
        self._steps = 0
        self._allowed = HANG_SECONDS
        self._timer: IDelayedCall | None = None

    def run[T](self, work: Callable[..., T], *arguments: object, extra_seconds: float = 0.0) -> Deferred[T]:
        """Run a task as L{Worker.run} does. @param extra_seconds: see L{progress}."""
        self.progress(extra_seconds)
        self._is_running = True
        done = self._worker.run(work, *arguments)
        done.addBoth(self._on_done)
        self.watch()
        return done

    def progress(self, extra_seconds: float = 0.0) -> None:
        """
        Note that the task has finished a step. The task calls this in its thread.

        @param extra_seconds: what the next step may take beyond L{HANG_SECONDS}, because it is large.
        """
        self._allowed = HANG_SECONDS + extra_seconds
        self._steps += 1

    def watch(self) -> None:
        """Count the time of the running task from now, also after L{stop_watching}. Without a task, do nothing."""
        self.stop_watching()
        if self._is_running:
            self._check(-1, 0.0)

    def stop_watching(self) -> None:
        """Report no hang of the running task."""
        cancel(self._timer)
        self._timer = None

    def _on_done[T](self, result: T) -> T:
        self._is_running = False
        self.stop_watching()
        return result

    def _check(self, steps_before: int, waited: float) -> None:
        steps = self._steps
        waited = waited + CHECK_SECONDS if steps == steps_before else 0.0
        self._timer = self._clock.callLater(CHECK_SECONDS, self._check, steps, waited)
        if waited - CHECK_SECONDS < self._allowed <= waited:
            self._on_hang()


def raise_if_refused(attempt: Callable[[], object], seconds: float) -> None:
    """
    Try a destination in a thread, and raise the error of the attempt. This blocks for at most C{seconds}. An attempt
    that takes longer raises nothing, because the destination may only be slow.
    """
    errors: list[Exception] = []

    def run() -> None:
        try:
            attempt()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=run, name="destination check", daemon=True)
    try:
        thread.start()
    except RuntimeError:  # the system refuses a thread, which says nothing about the destination
        return
    thread.join(seconds)
    if errors:
        raise errors.pop()
