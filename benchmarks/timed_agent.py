"""
An agent that measures its longest turn of the reactor, in CPU time of the reactor's thread.

    python -m benchmarks.timed_agent FILE AGENT-FLAGS...

At C{SIGUSR1} it writes the seconds to the file, and starts to measure again. If the variable C{TXCONSUL_BENCH_STACKS}
is set, it samples its stack, and writes the most frequent stacks of that turn to C{FILE.stacks}.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import Any

#: CPU time between two samples.
SAMPLE_SECONDS = 0.002


class TimedPoller:
    """Replaces the reactor's epoll, and measures the CPU time between two waits."""

    def __init__(self, poller: Any, path: str) -> None:
        self._poller = poller
        self._path = path
        self._since = time.thread_time()
        self._longest = 0.0
        self._stacks: list[str] = []
        self._stacks_of_longest: list[str] = []
        self._is_asked = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._poller, name)

    def poll(self, *arguments: Any) -> Any:
        """See C{select.epoll}."""
        seconds = time.thread_time() - self._since
        if seconds > self._longest:
            self._longest, self._stacks_of_longest = seconds, self._stacks
        if self._is_asked:
            self._write()
        events = self._poller.poll(*arguments)
        self._since, self._stacks = time.thread_time(), []
        return events

    def ask(self, number: int, frame: FrameType | None) -> None:
        """Write the result at the end of the present turn."""
        self._is_asked = True

    def sample(self, number: int, frame: FrameType | None) -> None:
        """Note the stack."""
        names = []
        while frame is not None and frame.f_code.co_name != "mainLoop":
            if "txconsul" in frame.f_globals.get("__name__", ""):
                names.append(frame.f_code.co_qualname)
            frame = frame.f_back
        self._stacks.append(" < ".join(names[:7]))

    def _write(self) -> None:
        common = Counter(self._stacks_of_longest).most_common(4)
        Path(f"{self._path}.stacks").write_text("".join(f"{count:6} {stack}\n" for stack, count in common))
        part = Path(f"{self._path}.part")
        part.write_text(str(self._longest))
        part.rename(self._path)
        self._longest, self._is_asked = 0.0, False


def main(path: str, *flags: str) -> None:
    """Run it."""
    from twisted.internet import epollreactor

    epollreactor.install()  # type: ignore[no-untyped-call]
    from twisted.internet import reactor

    from txconsul.cli.main import run

    timed = reactor._poller = TimedPoller(reactor._poller, path)  # type: ignore[attr-defined]
    signal.signal(signal.SIGUSR1, timed.ask)
    if os.environ.get("TXCONSUL_BENCH_STACKS"):
        signal.signal(signal.SIGPROF, timed.sample)
        signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS, SAMPLE_SECONDS)
    sys.argv = ["txconsul", "agent", *flags]
    sys.exit(run())


if __name__ == "__main__":
    main(*sys.argv[1:])
