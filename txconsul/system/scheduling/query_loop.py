"""
Following a blocking query: it is sent again after each response and each error, until it is cancelled.

L{follow} is the only such loop in an agent, so these rules hold for all of them:

  - The first query has the minimum index 0, so it does not wait. Neither does one after an error: the servers may have
    been restored from a snapshot meanwhile.
  - Each other query waits for an index above that of the last response, also if that was lower than the one before.
    An index of 0 counts as 1.
  - A response that comes early with the same index is followed by a pause, so that there is no busy loop.
  - The pause after an error ends when the servers are back: see L{ServersBack}.
  - No error ends the loop. One that is no L{TxconsulError} is a fault of ours, and is logged with its traceback.
  - After the cancellation nothing is reported or sent, even if the cancelled call ends with a result or another error.

Source: Consul's documentation of blocking queries, "Implementation details".
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError, drop_frames, error_text
from txconsul.metrics.jobs import Job

#: The pauses after consecutive early responses without a change. A server that stops ends each query at once.
UNCHANGED = Backoff(0.1, 5.0)

_log = Logger("txconsul.agent")


class ServersBack:
    """
    Tells the parts of an agent that the servers are reachable again after an outage.

    This signal ends the pauses after failed requests early, so those pauses can be long without delaying the recovery.
    Agents get the signal at different times: see L{txconsul.agent.server_contact}.

    @ivar on_failure: called with the datacenter of each reported failure.
    """

    def __init__(self, clock: IReactorTime) -> None:
        self.on_failure: Callable[[str], object] = lambda datacenter: None
        self._clock = clock
        self._listeners: list[Callable[[], object]] = []
        self._pauses: dict[IDelayedCall, None] = {}

    def listen(self, callback: Callable[[], object]) -> None:
        """Call C{callback} for each signal."""
        self._listeners.append(callback)

    def report_failure(self, datacenter: str = "") -> None:
        """Report that a request has failed. The agent then finds out whether the servers of its datacenter are down."""
        self.on_failure(datacenter)

    def pause(self, seconds: float, datacenter: str = "") -> Deferred[None]:
        """
        Report a failed request, and return a Deferred that fires when it is time to retry: after C{seconds}, or as soon
        as L{announce} says that the servers are back.
        """

        def end() -> None:
            del self._pauses[timer]
            ended.callback(None)

        def cancel(_: Deferred[None]) -> None:
            del self._pauses[timer]
            timer.cancel()

        ended: Deferred[None] = Deferred(cancel)
        timer = self._clock.callLater(seconds, end)
        self._pauses[timer] = None
        self.report_failure(datacenter)
        return ended

    def announce(self) -> None:
        """Announce that the servers are back: call the listeners, and end all pauses."""
        for listener in self._listeners:
            listener()
        for timer in self._pauses:
            timer.reset(0)


class Incomplete(NamedTuple):
    """
    The result of an update that could use its response only in part. A retry would not help.

    @ivar reached: the index of the response.
    @ivar problem: the job's error until the next success.
    """

    reached: int
    problem: str


def follow(
    update: Callable[[int], Awaitable[int | Incomplete]],
    clock: IReactorTime,
    backoff: Backoff,
    *,
    job: Job | None,
    failed: Callable[[TxconsulError], object] | None = None,
    warn: Callable[..., object] | None = None,
    interval: Callable[[], float] | None = None,
    servers: ServersBack | None = None,
    datacenter: str = "",
) -> Deferred[None]:
    """
    Repeat a blocking query until it is cancelled: call C{update} now, and again each time that it has ended. The
    module's docstring has the rules for indexes and pauses.

    @param update: sends the query with a minimum index, uses the response, and returns its index. With a job, the
        query's wait time must be shorter than the job's time limit.
    @param backoff: the pauses after errors.
    @param job: records the start and the result of each update, for the agent's list of background jobs. None if the
        errors are shown in another way.
    @param failed: called with each error.
    @param warn: called with C{error=TEXT} for the log, unless the update before had the same error.
    @param interval: returns the seconds from a successful update to the next, however often something changes.
    @param servers: ends the pause after an error when the servers of C{datacenter} are back.
    @return: a Deferred to cancel. It never fails.
    """
    is_cancelled = False

    async def repeat() -> None:
        """
        Call C{update} until the loop is cancelled. Pause after an error, and after an early response whose index has
        not changed; C{failures} and C{early} count how many of each came in a row.
        """
        index = failures = early = 0
        last_error = ""
        while not is_cancelled:
            started_at = clock.seconds()
            if job is not None:
                job.started()
            try:
                result = await update(index)
            except Exception as error:
                if is_cancelled:
                    drop_frames(error)
                    return
                index, failures = 0, failures + 1
                last_error, pause = report(error, last_error), backoff.pause(failures)
                if isinstance(error, TxconsulError):
                    drop_frames(error)
            else:
                if is_cancelled:
                    return
                reached, problem = result if isinstance(result, Incomplete) else (result, "")
                if job is not None and problem:
                    job.failed(problem, lasting=True)
                elif job is not None:
                    job.succeeded()
                is_early = max(reached, 1) == index and clock.seconds() - started_at < UNCHANGED.longest
                index, failures, last_error, early = max(reached, 1), 0, "", early + 1 if is_early else 0
                pause = max(UNCHANGED.pause(early) if early else 0.0, interval() if interval else 0.0)
            if pause and not is_cancelled:
                await (servers.pause(pause, datacenter) if failures and servers else deferLater(clock, pause))

    def report(raised: Exception, last_error: str) -> str:
        """
        Pass an update's error to C{job} and C{failed}, and return its text. The error is logged only if its text
        differs from C{last_error}.
        """
        error = raised if isinstance(raised, TxconsulError) else TxconsulError(repr(raised))
        if str(error) != last_error:
            if error is not raised:
                _log.failure("A blocking query has failed unexpectedly, and is repeated")
            if warn is not None:
                warn(error=error_text(error))
        if job is not None:
            job.failed(error)
        if failed is not None:
            failed(error)
        return str(error)

    def on_end(reason: Failure) -> None:
        """
        Handle the exception that has ended the loop. Unless the loop was cancelled, log it and mark the job as failed.
        """
        if is_cancelled:
            drop_frames(reason)
        else:  # a function other than update has raised
            _log.failure("A blocking query is no longer repeated", reason)
            if job is not None:
                job.failed(f"it has ended: {reason.value!r}", lasting=True)

    def stop(_: Deferred[None]) -> None:
        """Cancel the running query or pause, and mark the job as idle."""
        nonlocal is_cancelled
        is_cancelled = True
        running.cancel()
        if job is not None:
            job.idle()

    running = Deferred.fromCoroutine(repeat()).addErrback(on_end)
    return Deferred[None](stop).addErrback(lambda cancelled: None)
