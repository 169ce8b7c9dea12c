"""What the agent's parts have in common when they do something later, at intervals, or in the background."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Coroutine, Iterable, Iterator
from functools import partial

from twisted.application.service import IService, MultiService, Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import LoopingCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.metrics.jobs import Job


def cancel[T](pending: IDelayedCall | Deferred[T] | None) -> None:
    """Cancel a delayed call or a Deferred. Do nothing if there is none, or if it is over."""
    if pending is not None and (isinstance(pending, Deferred) or pending.active()):
        pending.cancel()


def in_background(
    work: Coroutine[Deferred[object], object, None], log: Logger, failure: str, **details: object
) -> Deferred[None]:
    """
    Run a coroutine that has no result. Its cancellation is no error.

    @param failure: for the log, if it raises an error; C{details} are the values in this message.
    """

    def log_failure(reason: Failure) -> None:
        if not reason.check(CancelledError):
            log.failure(failure, reason, **details)  # type: ignore[arg-type]

    return Deferred.fromCoroutine(work).addErrback(log_failure)


class ReportingMultiService(MultiService):
    """
    Starts services, and lists their background jobs. It refuses a service without the attribute C{jobs}: its
    L{Job}s, or a L{NoJob<txconsul.metrics.jobs.NoJob>} with the reason why it has none.
    """

    def addService(self, service: IService) -> None:
        """@raise TypeError: the service does not declare its jobs."""
        if not hasattr(service, "jobs"):
            raise TypeError(f"{type(service).__name__} needs the attribute jobs: its background jobs, or a NoJob")
        super().addService(service)

    @property
    def jobs(self) -> Iterator[Job]:
        """The jobs of the running services, and L{_other_jobs}."""
        for service in self:
            if service.running:
                yield from service.jobs
        yield from self._other_jobs()

    def _other_jobs(self) -> Iterable[Job]:
        """The jobs of this service itself, and of parts that are not its child services."""
        return ()


class PeriodicService(Service, ABC):
    """Calls L{_act} at intervals while it runs."""

    _log = Logger("txconsul.agent")

    def __init__(self, clock: IReactorTime, seconds: float, failure: str, *, now: bool = True) -> None:
        """
        @param seconds: between two calls.
        @param failure: for the log, if L{_act} raises an error. There are no more calls then.
        @param now: whether the first call is at the start, not after the first interval.
        """
        self._seconds = seconds
        self._failure = failure
        self._now = now
        self._calls = LoopingCall(self._act)
        self._calls.clock = clock

    @abstractmethod
    def _act(self) -> object:
        """Do the periodic work once."""

    def startService(self) -> None:
        """Start the periodic calls."""
        super().startService()
        self._calls.start(self._seconds, self._now).addErrback(partial(self._log.failure, self._failure))

    def stopService(self) -> object:
        """Stop the periodic calls."""
        super().stopService()
        if self._calls.running:
            self._calls.stop()
        return None
