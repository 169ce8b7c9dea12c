"""
Create profiles of a running agent: CPU time, memory, garbage, threads and pending calls.

Source: the paths below C{/debug/pprof/} of Go's C{net/http/pprof}, which Consul's agents serve.
"""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator, Sequence
from math import ceil, inf
from types import CodeType, FrameType
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.memory.full_collection import Garbage
from txconsul.errors import BadRequest, NotFound, TooManyRequests, TxconsulError
from txconsul.records.codec.pprof import Frame, Measure, Samples, encode_profile, profile_text

#: The default duration in seconds: Go's for CPU time. For memory, one second is enough for an overview.
CPU_SECONDS = 30
MEMORY_SECONDS = 1
SECONDS_MAX = 3600
#: The CPU time between two samples.
PERIOD_SECONDS = 0.01
#: Maximum number of frames of a stack. The outermost ones are left out.
FRAMES_MAX = 64
#: The least time between two profiles of garbage, each of which pauses the agent.
GARBAGE_SECONDS = 60

_CPU = (Measure("samples", "count"), Measure("cpu", "nanoseconds"))
_MEMORY = (Measure("inuse_objects", "count"), Measure("inuse_space", "bytes"))
_GARBAGE = (Measure("objects", "count"), Measure("space", "bytes"))
_THREADS = (Measure("goroutine", "count"),)

_NAMES = {
    "cmdline": "the words of the command line",
    "garbage": "what a full garbage collection frees, by type; this pauses the agent",
    "goroutine": "what each thread does, and what waits for its time",
    "heap": "memory that is taken while the profile is made, and still in use at its end",
    "profile": "CPU time",
}

_log = Logger("txconsul.agent")


class NotProfiled(TxconsulError):
    """This profile is not available in Python."""

    status = 501


class _CPUTimes:
    """
    Takes a sample of all threads' stacks each time the process has used some CPU time. The CPU time of a thread since
    the last sample is added to its current stack.

    The samples are taken in a signal handler of the system's timer, which interrupts the main thread. Another thread
    could run only while the main thread waits.

    @ivar samples: the number of samples and nanoseconds, by stack.
    """

    def __init__(self) -> None:
        """@raise NotProfiled: this is not the main thread."""
        self.samples: dict[tuple[tuple[CodeType, int], ...], list[int]] = defaultdict(lambda: [0, 0])
        self._cpu_ns: dict[int, int] = {}
        self._ended = False
        self._sample(None)  # the earlier CPU time does not count
        self.samples.clear()
        try:
            signal.signal(signal.SIGPROF, self._on_timer)
        except ValueError:
            raise NotProfiled("CPU time is counted in the main thread only") from None
        signal.setitimer(signal.ITIMER_PROF, PERIOD_SECONDS)

    def end(self) -> None:
        """Stop the timer. One more signal may still arrive, which would end the process if it had no handler."""
        self._ended = True
        signal.setitimer(signal.ITIMER_PROF, 0)

    def _on_timer(self, number: int, frame: FrameType | None) -> None:
        """
        Take a sample, and only then start the timer again. While memory is traced too, a sample can take longer than
        the period, and a timer that repeats would interrupt each sample with the next one.
        """
        if not self._ended:
            self._sample(frame)
            signal.setitimer(signal.ITIMER_PROF, PERIOD_SECONDS)

    def _sample(self, main: FrameType | None) -> None:
        stacks = _stacks_of_threads()
        for thread in threading.enumerate():
            stack = tuple(_walk_stack(main)) if thread is threading.main_thread() else stacks.get(thread.ident or 0)
            if thread.native_id is None:
                continue
            try:
                cpu_ns = time.clock_gettime_ns(_cpu_clock(thread.native_id))
            except OSError:  # the thread has just ended
                continue
            spent_ns = cpu_ns - self._cpu_ns.get(thread.native_id, 0)
            self._cpu_ns[thread.native_id] = cpu_ns
            if spent_ns > 0 and stack:
                totals = self.samples[stack]
                totals[0] += 1
                totals[1] += spent_ns


def _cpu_clock(native_id: int) -> int:
    """Return the id of a thread's CPU clock on Linux (clock_getcpuclockid(3))."""
    return (~native_id << 3) | 6


def _walk_stack(frame: FrameType | None) -> Iterator[tuple[CodeType, int]]:
    """Yield the frames of a stack, the innermost first."""
    for _ in range(FRAMES_MAX):
        if frame is None:
            return
        yield frame.f_code, frame.f_lineno or 0
        frame = frame.f_back


def _stacks_of_threads() -> dict[int, tuple[tuple[CodeType, int], ...]]:
    return {thread: tuple(_walk_stack(frame)) for thread, frame in sys._current_frames().items()}


def _frame(code: CodeType, line: int) -> Frame:
    return Frame(code.co_qualname, code.co_filename, line, code.co_firstlineno)


class Profiles:
    """
    Creates the profiles of C{/debug/pprof}.

    @param waiting: returns the delayed calls.
    @param now_ns: returns nanoseconds since 1970.
    @param collect_garbage: see L{txconsul.agent.environment.Environment}.
    """

    def __init__(
        self,
        clock: IReactorTime,
        now_ns: Callable[[], int],
        waiting: Callable[[], list[Any]] = list,
        collect_garbage: Callable[[], Garbage] | None = None,
    ) -> None:
        self._clock = clock
        self._now_ns = now_ns
        self._waiting = waiting
        self._busy: set[str] = set()
        self._collect_garbage = collect_garbage
        self._collected_at = -inf

    def make(self, name: str, seconds: int, as_text: bool) -> bytes | Deferred[bytes]:
        """
        Create a profile: its bytes, or a Deferred of them, which can be cancelled.

        @param name: as in the path; empty for a list of all.
        @param seconds: the duration; 0 for the default.
        @param as_text: readable text, instead of the format of C{go tool pprof}.
        @raise NotFound: there is no profile with this name.
        @raise NotProfiled: it is not available in Python.
        @raise TooManyRequests: the last profile of garbage is too recent.
        """
        if not 0 <= seconds <= SECONDS_MAX:
            raise BadRequest(f"seconds must be from 0 to {SECONDS_MAX}")
        match name:
            case "":
                return "".join([f"/debug/pprof/{profile}: {what}\n" for profile, what in _NAMES.items()]).encode()
            case "cmdline":
                return "\0".join(sys.argv).encode("utf-8", "surrogateescape")
            case "symbol":
                return b"num_symbols: 1\n"
            case "goroutine" | "threadcreate":
                return self._profile_threads(as_text)
            case "garbage":
                return self._profile_garbage(as_text)
            case "profile":
                return self._run_exclusively(name, self._profile_cpu(seconds or CPU_SECONDS, as_text))
            case "heap" | "allocs":
                return self._run_exclusively("heap", self._profile_memory(seconds or MEMORY_SECONDS, as_text))
            case "trace" | "block" | "mutex":
                raise NotProfiled(
                    f"{name}: only Go's runtime records this, and this agent is written in Python; there are"
                    f" {', '.join(_NAMES)}"
                )
        raise NotFound(f"Unknown profile: {name}; there are {', '.join(_NAMES)}")

    def _run_exclusively(self, name: str, profiling: Coroutine[Deferred[object], object, bytes]) -> Deferred[bytes]:
        if name in self._busy:
            profiling.close()
            raise TxconsulError(f"{name}: such a profile is being made already")
        self._busy.add(name)

        def done[T](result: T) -> T:
            self._busy.discard(name)
            return result

        return Deferred.fromCoroutine(profiling).addBoth(done)

    async def _profile_cpu(self, seconds: int, as_text: bool) -> bytes:
        started, times = self._now_ns(), _CPUTimes()
        try:
            await deferLater(self._clock, seconds)
        finally:
            times.end()
        samples = {tuple([_frame(*place) for place in stack]): tuple(totals) for stack, totals in times.samples.items()}
        period = (_CPU[1], int(PERIOD_SECONDS * 1e9))
        duration = self._now_ns() - started
        return _encode("cpu", _CPU, samples, as_text, began_ns=started, duration_ns=duration, period=period)

    async def _profile_memory(self, seconds: int, as_text: bool) -> bytes:
        """Trace allocations for a time. If tracemalloc runs already (C{PYTHONTRACEMALLOC}), return at once."""
        import tracemalloc  # like protobuf, it is only loaded for the first profile

        started, was_tracing = self._now_ns(), tracemalloc.is_tracing()
        if not was_tracing:
            tracemalloc.start(FRAMES_MAX)
        try:
            if not was_tracing:
                await deferLater(self._clock, seconds)
            statistics = tracemalloc.take_snapshot().statistics("traceback")
        finally:
            if not was_tracing:
                tracemalloc.stop()
        samples = {}
        for trace in statistics:
            stack = [
                Frame(f"{frame.filename}:{frame.lineno}", frame.filename, frame.lineno) for frame in trace.traceback
            ]
            samples[tuple(reversed(stack))] = trace.count, trace.size
        return _encode("heap", _MEMORY, samples, as_text, began_ns=started, duration_ns=self._now_ns() - started)

    def _profile_garbage(self, as_text: bool) -> bytes:
        if self._collect_garbage is None:
            raise NotProfiled("garbage: this agent runs inside an application, and leaves the collector to it")
        started = self._clock.seconds()
        if (wait := self._collected_at + GARBAGE_SECONDS - started) > 0:
            raise TooManyRequests(f"garbage: a full collection is allowed once a minute; try again in {ceil(wait)} s")
        self._collected_at = started
        samples: Samples = {(Frame(name),): totals for name, totals in self._collect_garbage().items()}
        pause = round((self._clock.seconds() - started) * 1000)
        _log.info("Made a full garbage collection for a profile: pause={pause}ms", pause=pause)
        return _encode("garbage", _GARBAGE, samples, as_text, began_ns=self._now_ns())

    def _profile_threads(self, as_text: bool) -> bytes:
        samples: dict[tuple[Frame, ...], list[int]] = defaultdict(lambda: [0])
        stacks = _stacks_of_threads()
        for thread in threading.enumerate():
            stack = [_frame(*place) for place in stacks.get(thread.ident or 0, ())]
            samples[(*stack, Frame(f"thread {thread.name}"))][0] += 1
        for call in self._waiting():
            function = getattr(call.func, "f", call.func)  # the function of a LoopingCall
            code = getattr(getattr(function, "__func__", function), "__code__", None)
            callback_frame = Frame(type(function).__qualname__) if code is None else _frame(code, code.co_firstlineno)
            samples[(callback_frame, Frame("waits for its time"))][0] += 1
        return _encode("goroutine", _THREADS, samples, as_text, began_ns=self._now_ns())


def _encode(name: str, measures: Sequence[Measure], samples: Samples, as_text: bool, **options: Any) -> bytes:
    """Encode a profile as text, or for C{go tool pprof} with the C{options} of L{encode_profile}."""
    if as_text:
        return profile_text(name, measures, samples).encode("utf-8", "backslashreplace")
    return encode_profile(measures, samples, **options)
