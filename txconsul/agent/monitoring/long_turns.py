"""
Logs and counts long turns of the reactor.

A turn is the work between two waits for sockets. No request, heartbeat or probe is handled during it. The reactor's
thread only notes when each turn starts. Another thread samples its stack while a turn lasts, to find out what runs.
It sleeps until then, since waking up is most of what an idle agent costs.
"""

from __future__ import annotations

import sys
import threading
import time
import typing
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from types import FrameType
from typing import Any

from twisted.application.service import Service
from twisted.logger import Logger

from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Metrics
from txconsul.system.private_names import is_tested
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.thread_timer import ThreadTimer, open_thread_timer

#: A longer turn is reported.
LONG_SECONDS = 0.25
#: The time from the start of a turn to its first sample, and between two samples.
SAMPLE_SECONDS = 0.1
#: The reactor counts as idle after such a long time without the start of a turn.
_IDLE_SECONDS = 0.02
#: The time between two reports of the CPU time, with a reactor whose turns are not measured.
REPORT_SECONDS = 0.06
#: The CPU time is read at most this often, because it needs a system call. So it is reported up to this much too high.
_CPU_READ_SECONDS = 0.005
#: The functions of a stack that are logged, the innermost first.
FRAMES_MAX = 12

_log = Logger("txconsul.agent")


class _Poller(typing.Protocol):
    def poll(self, *arguments: float | None) -> object: ...


class TurnTimer:
    """Replaces the reactor's C{epoll} or C{poll} object, and measures the time between two waits."""

    def __init__(
        self,
        poller: _Poller,
        metrics: Metrics,
        sample_timer: ThreadTimer,
        on_work: Callable[[float], object],
        seconds: Callable[[], float] = time.monotonic,
        cpu_seconds: Callable[[], float] = time.thread_time,
    ) -> None:
        """
        Create it in the reactor's thread.

        @param sample_timer: another thread calls L{sample} when it expires.
        @param on_work: see L{LongTurns}.
        """
        self._sample_timer = sample_timer
        self._on_work = on_work
        self._is_idle = False
        self.poller = poller
        self._seconds = seconds
        self._cpu_seconds = cpu_seconds
        self._thread = threading.get_ident()
        self._long_turns = metrics.counter("runtime.long_turns")
        #: The start of the present turn; None during a wait, and before the first one.
        self._started: float | None = None
        self._cpu = 0.0
        self._read_cpu_at = 0.0
        #: The start of the last sampled turn, and its stacks. The sampling thread replaces both at once.
        self._samples: tuple[float, Counter[str]] = (-1.0, Counter())

    def __getattr__(self, name: str) -> object:
        return getattr(self.poller, name)

    def poll(self, *arguments: float | None) -> object:
        """End a turn, wait as C{select.epoll} does, and start the next turn."""
        started, self._started = self._started, None
        if started is not None and self._seconds() - started > LONG_SECONDS:
            self._log_long_turn(started)
            # The log may have scheduled a call, which the reactor's timeout does not include.
            arguments = (0, *arguments[1:])
        # A busy reactor saves these two system calls. Each reading of its CPU time starts the timer anew.
        if self._is_idle:
            self._sample_timer.cancel()
        events = self.poller.poll(*arguments)
        now = self._started = self._seconds()
        if now >= self._read_cpu_at:
            self._sample_timer.start()
            self._is_idle = now > self._read_cpu_at + _IDLE_SECONDS
            self._read_cpu_at = now + _CPU_READ_SECONDS
            self._cpu = self._cpu_seconds()
            self._on_work(self._cpu)
        elif self._is_idle:
            self._sample_timer.start()
        return events

    def sample(self) -> None:
        """Note what the reactor's thread is running, unless it waits or its turn has only just started."""
        started = self._started
        if started is None:
            return
        self._sample_timer.start()
        if self._seconds() - started < SAMPLE_SECONDS / 2:
            return
        sampled_turn_start, stacks = self._samples
        stack = _format_stack(sys._current_frames().get(self._thread))
        self._samples = started, Counter([stack]) + (stacks if sampled_turn_start == started else Counter())

    def _log_long_turn(self, started: float) -> None:
        sampled_turn_start, stacks = self._samples
        self._long_turns.add()
        _log.warn(
            "A turn of the reactor took long, and all other work waited: duration={duration}ms cpu={cpu}ms"
            " running={running}",
            duration=round((self._seconds() - started) * 1000),
            cpu=round((self._cpu_seconds() - self._cpu) * 1000),
            # There is no sample if the whole process was suspended.
            running=stacks.most_common(1)[0][0] if sampled_turn_start == started else "unknown",
        )


def _format_stack(frame: FrameType | None) -> str:
    """
    Return the innermost function, and its callers in this turn that are not Twisted's. An import has only the name of
    its module, without what runs inside it.
    """
    names: list[str] = []
    imported = ""
    while frame is not None and frame.f_code.co_name != "mainLoop":
        module = frame.f_globals.get("__name__", "")
        if module == "importlib" or module.startswith("importlib._bootstrap"):
            names = [f"import {imported}".rstrip()]
        elif not names or not module.startswith("twisted."):
            if frame.f_code.co_name == "<module>":
                imported = module.removeprefix("txconsul.")
            names.append(f"{module.removeprefix('txconsul.')}:{frame.f_code.co_qualname}".lstrip(":"))
        frame = frame.f_back
    return " < ".join(names[:FRAMES_MAX])


class LongTurns(Service):
    """
    Reports the long turns of Twisted's C{epoll} and C{poll} reactors. Other reactors are not measured.

    @param on_work: called often with the CPU time of the reactor's thread: by the turns, or else by a timer.
    """

    jobs = NoJob("it only measures")

    def __init__(self, reactor: Any, metrics: Metrics, on_work: Callable[[float], object]) -> None:
        self._reactor = reactor
        self._metrics = metrics
        self._on_work = on_work
        self._report_alarm = Alarm(reactor, self._report_work)
        self._cleanup = ExitStack()

    def startService(self) -> None:
        """Measure from the next turn on."""
        super().startService()
        poller = getattr(self._reactor, "_poller", None)  # Twisted has no public hook around its wait
        if poller is None or not is_tested("Twisted"):
            self._report_alarm.start(REPORT_SECONDS)
            return
        timer = open_thread_timer(SAMPLE_SECONDS)
        turns = self._reactor._poller = TurnTimer(poller, self._metrics, timer, self._on_work)
        thread = threading.Thread(target=self._sample, args=(turns, timer), name="long turns", daemon=True)
        thread.start()
        self._cleanup.callback(timer.close)
        self._cleanup.callback(thread.join)
        self._cleanup.callback(timer.interrupt)
        self._cleanup.callback(setattr, self._reactor, "_poller", poller)

    def stopService(self) -> None:
        """Stop measuring."""
        super().stopService()
        self._report_alarm.cancel()
        self._cleanup.close()

    def _report_work(self) -> None:
        self._report_alarm.start(REPORT_SECONDS)
        self._on_work(time.thread_time())

    def _sample(self, turns: TurnTimer, timer: ThreadTimer) -> None:
        while self.running:
            timer.wait()
            turns.sample()
