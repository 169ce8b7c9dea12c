"""
Measures whether an agent is busy: whether its work keeps waiting for its turn, as in CoDel.

Each kind of work gets one slice of a reactor's turn, and the rest waits. So while any queue stands, each turn takes at
least a slice. A request that waits for a far or absent server, or for a disk, makes no turn longer.

A busy agent lacks CPU time if its samples take much longer than the CPU time that the process uses meanwhile.

Nothing is measured until something asks. So requests cost no more, and an idle agent has no timer.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import NamedTuple

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.basics.steps import SLICE_SECONDS
from txconsul.errors import drop_frames
from txconsul.language.duration import SECOND
from txconsul.metrics.metrics import Metrics
from txconsul.records.raft.status import CPUShortage
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.throttled_log import ThrottledLog

#: An agent is busy if so many of its samples, which are so many seconds apart, wait at least a slice for their turn.
#: Not all need to, as they do in CoDel: large requests load one agent after the other.
WAITING_SAMPLES, SAMPLES, SAMPLE_SECONDS = 5, 20, 0.05
#: A busy agent lacks CPU time if it did not run for so many seconds in half of its latest samples, and got less than
#: this share of a core. So a single pause is no lack, and neither are a scheduler's short waits.
STALL_SECONDS, CORE_SHARE_MIN = 0.02, 0.4
#: Its work must have kept waiting for so many seconds, so that a burst is no lack. At most so many samples count.
SHORTAGE_SECONDS, SHORTAGE_SAMPLES = 1.5, 30
#: So many samples show whether a longer measurement of that is worth waiting for.
_FIRST_SAMPLES = 2
#: For so many seconds an agent stays busy although it finds no queue, since pressure may be why there is none.
HOLD_SECONDS = 1.5
#: The seconds between two requests for the servers' load. A later reply than the second number means no load.
ASK_SECONDS, REPLY_SECONDS_MAX = 1.0, 4.0
#: While an agent is busy, measurements go on for so many seconds after the last question.
INTEREST_SECONDS = 15.0
#: The most datacenters whose load is known, and how much of a name identifies one. Requests can name any.
DATACENTERS_MAX, NAME_LENGTH_MAX = 64, 128


class Load:
    """
    Says whether this agent, or a server that gets its requests, is busy.

    @ivar ask_servers: asks the servers that get the requests for a datacenter whether they are busy.
    @ivar cpu_seconds: returns the CPU time of all threads of the process.
    """

    def __init__(self, clock: IReactorTime, metrics: Metrics) -> None:
        self._clock = clock
        self._metrics = metrics
        self._log = ThrottledLog(clock, "txconsul.agent")
        self.ask_servers: Callable[[str], Iterable[Deferred[bool]]] = lambda datacenter: ()
        self._own = _Signal(clock, lambda: Deferred.fromCoroutine(self._sample()), SAMPLE_SECONDS, HOLD_SECONDS)
        self._servers: dict[str, _Signal] = {}
        self._is_stopped = False
        self.cpu_seconds: Callable[[], float] = lambda: 0.0
        self._samples: deque[_Sample] = deque(maxlen=SHORTAGE_SAMPLES)

    @property
    def shortage(self) -> CPUShortage | None:
        """Return what is known now of this agent's lack of CPU time."""
        samples = self._samples
        waits = [sample for sample in samples if sample.has_waited]
        if not (self._own.is_busy and self._stalls() and waits and waits[-1].end - waits[0].start >= SHORTAGE_SECONDS):
            return None
        cpu_share = sum([one.cpu for one in samples]) / sum([one.end - one.start for one in samples])
        longest = int(max([sample.stall for sample in samples]) * SECOND)
        return CPUShortage(percent=round(100 * cpu_share), longest_wait=longest) if cpu_share < CORE_SHARE_MIN else None

    def _stalls(self) -> bool:
        """Return whether the process was kept from running in half of the latest samples."""
        return 2 * sum([sample.stall >= STALL_SECONDS for sample in self._samples]) >= len(self._samples) > 0

    def watch_cpu(self) -> None:
        """Start to measure this agent, unless that was just done."""
        if not self._is_stopped:
            self._own.follow()

    async def wait_for_shortage(self, deadline: float) -> None:
        """Wait for the first samples, and then while they point to a lack of CPU time without proving it."""
        while len(self._samples) < _FIRST_SAMPLES or (self._stalls() and not self.shortage):
            if self._is_stopped or self._clock.seconds() >= deadline:
                return
            await deferLater(self._clock, SAMPLE_SECONDS)

    def is_busy(self, datacenter: str = "") -> bool:
        """Return what is known now about the way to a datacenter, and start to measure it unless that was just done."""
        return not self._is_stopped and (self._own.follow() or self._servers_of(datacenter).follow())

    def measure(self, datacenter: str) -> Deferred[bool]:
        """Like L{is_busy}, but wait for the measurements."""
        if self._is_stopped:
            return succeed(False)
        if self._own.follow():
            return succeed(True)
        return _any([self._own.current(), self._servers_of(datacenter).current()])

    def report(self, entrance: str, reason: str, caller: str, datacenter: str = "") -> None:
        """Report a request that is not served. That counts as overload only while an agent is busy."""
        if not self.is_busy(datacenter):
            self._log.warn(reason, "Too many requests wait, so more are refused: reason={reason}", reason=reason)
        elif self._metrics.overload.add(entrance, reason, caller):
            text = (
                "This agent or a server is overloaded, so some requests are not served: reason={reason} from={caller}"
            )
            self._log.warn(None, text, reason=reason, caller=caller)

    def stop(self) -> None:
        """Stop measuring. Nothing is busy afterwards."""
        self._is_stopped = True
        for signal in (self._own, *self._servers.values()):
            signal.stop()

    async def _sample(self) -> bool:
        """Return whether at least L{WAITING_SAMPLES} of L{SAMPLES} test calls wait a whole slice for the reactor."""
        clock, delayed_count = self._clock, 0
        if not self._own.is_busy:
            self._samples.clear()
        for number in range(SAMPLES):
            start, cpu_before, pause = clock.seconds(), self.cpu_seconds(), SAMPLE_SECONDS if number else 0
            # The lateness of this timer shows no queue: it includes the time in which the process is not running.
            queued_at = await deferLater(clock, pause, clock.seconds)
            end = await deferLater(clock, 0, clock.seconds)
            cpu, has_waited = self.cpu_seconds() - cpu_before, end - queued_at >= SLICE_SECONDS
            if number:  # the first is too short to meet a stall
                self._samples.append(_Sample(start, end, cpu, end - start - pause - cpu, has_waited))
            delayed_count += has_waited
            if delayed_count == WAITING_SAMPLES:
                return True
        return False

    def _servers_of(self, datacenter: str) -> _Signal:
        def ask() -> Deferred[bool]:
            return _any([reply.addTimeout(REPLY_SECONDS_MAX, clock) for reply in self.ask_servers(name)])

        name, clock, signals = datacenter[:NAME_LENGTH_MAX], self._clock, self._servers
        signal = signals[name] = signals.pop(name) if name in signals else _Signal(clock, ask, ASK_SECONDS, 0.0)
        if len(signals) > DATACENTERS_MAX:
            signals.pop(next(iter(signals))).stop()
        return signal


class _Sample(NamedTuple):
    """@ivar cpu: the seconds in which the process ran. @ivar stall: those in which it had work, and did not run."""

    start: float
    end: float
    cpu: float
    stall: float
    has_waited: bool


class _Signal:
    """The result of a measurement that runs on demand, one at a time, and is repeated while it finds load."""

    def __init__(self, clock: IReactorTime, measure: Callable[[], Deferred[bool]], pause: float, hold: float) -> None:
        self._clock = clock
        self._measure = measure
        self._pause = pause
        self._hold = hold
        self.is_busy = False
        self._measured_at = self._busy_at = self._asked_at = -inf
        self._running: Deferred[bool] | None = None
        self._repeat: IDelayedCall | None = None
        self._waiters: dict[Deferred[bool], None] = {}

    def follow(self) -> bool:
        """Return the last result, and keep it up to date."""
        self._asked_at = now = self._clock.seconds()
        if self._running is None and self._repeat is None and now >= self._measured_at + self._pause:
            self._start()
        return self.is_busy

    def current(self) -> Deferred[bool]:
        """Return the result, after the measurement if one is due."""
        self.follow()
        if self._running is None:
            return succeed(self.is_busy)
        waiter: Deferred[bool] = Deferred(lambda waiter: self._waiters.pop(waiter, None))
        self._waiters[waiter] = None
        return waiter

    def stop(self) -> None:
        """End the measurement, and do not repeat it."""
        self._asked_at = -inf
        if self._repeat is not None:
            self._repeat.cancel()
            self._repeat = None
        if self._running is not None:
            self._running.cancel()

    def _start(self) -> None:
        self._repeat, self._running = None, self._measure()
        self._running.addBoth(self._on_result)

    def _on_result(self, result: object) -> None:
        self._running, self._measured_at = None, self._clock.seconds()
        now = self._measured_at
        if isinstance(result, Failure):
            drop_frames(result)
        if result is True:
            self._busy_at = now
        self.is_busy = (result is True or now < self._busy_at + self._hold) and now < self._asked_at + INTEREST_SECONDS
        if self.is_busy:
            self._repeat = self._clock.callLater(self._pause, self._start)
        waiters, self._waiters = self._waiters, {}
        TimeSlicer(self._clock).run(map(self._tell, waiters))  # thousands of agents may wait

    def _tell(self, waiter: Deferred[bool]) -> None:
        if not waiter.called:  # it may have been cancelled before its slice
            waiter.callback(self.is_busy)


def _any(results: list[Deferred[bool]]) -> Deferred[bool]:
    """Return whether one of some results is true, as soon as that is known. A failure is false."""

    def on_result(result: object, source: Deferred[bool]) -> None:
        if isinstance(result, Failure):
            drop_frames(result)
        del pending[source]
        if not done.called and (result is True or not pending):
            done.callback(result is True)

    def cancel_rest(result: object) -> object:
        for source in [*pending]:
            source.cancel()
        return result

    pending = dict.fromkeys(results)
    done: Deferred[bool] = Deferred() if results else succeed(False)
    for source in results:
        source.addBoth(on_result, source)
    return done.addBoth(cancel_rest)
