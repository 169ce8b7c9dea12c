"""The report about a failed simulation, with the command that repeats it."""

import subprocess
import typing
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import ceil
from pathlib import Path
from zlib import crc32

from twisted.logger import ILogObserver, LogEvent, globalLogPublisher
from twisted.python.failure import Failure
from zope.interface import provider

from simulation.invariants import InvariantViolated
from txconsul.testing.clock import SimulatedClock

#: Lines of the transcript in a report.
_LINES = 12


#: How many lines are kept.
_LINES_MAX = 400


class Transcript:
    """
    @ivar lines: the last few hundred lines, each with its time.
    @ivar count: the number of all lines.
    """

    def __init__(self) -> None:
        self.lines: deque[tuple[float, str]] = deque(maxlen=_LINES_MAX)
        self.count = 0
        self._hash = 0

    def add(self, now: float, line: str) -> None:
        """Add a line."""
        self.lines.append((now, line))
        self.count += 1
        self._hash = crc32(f"{now:.6f} {line}\n".encode(), self._hash)

    @property
    def hash(self) -> str:
        """The hash of all lines, eight hexadecimal digits."""
        return f"{self._hash:08x}"

    def last(self, count: int, prefixes: tuple[str, ...] = ()) -> list[str]:
        """The last lines as text; if C{prefixes} is given, only those that start with one of these strings."""
        matching = [(now, line) for now, line in self.lines if not prefixes or line.startswith(prefixes)]
        return [f"{now:.3f} {line}" for now, line in matching[-count:]]


@contextmanager
def logged_failures(failed: Callable[[Failure], object]) -> Iterator[None]:
    """Report each failure that is logged inside the block."""

    @provider(ILogObserver)
    def observe(event: LogEvent) -> None:
        if event.get("log_failure") is not None:
            failed(event["log_failure"])

    globalLogPublisher.addObserver(observe)
    try:
        yield
    finally:
        globalLogPublisher.removeObserver(observe)


def as_violation(reason: Failure) -> InvariantViolated:
    """The violation in a failure. Any other failure is one too."""
    if isinstance(reason.value, InvariantViolated):
        return reason.value
    return InvariantViolated("nothing_fails_unforeseen", reason.getTraceback())


def git_commit() -> str:
    """The short id of the present commit, or C{unknown} outside a checkout."""
    try:
        process = subprocess.run(
            ["git", "rev-parse", "--short", "HEAD"],
            cwd=Path(__file__).parent,
            capture_output=True,
            text=True,
            check=True,
            timeout=10,
        )
    except OSError, subprocess.SubprocessError:
        return "unknown"
    return process.stdout.strip()


class AnyWorld(typing.Protocol):
    """
    A simulation of any kind.

    @ivar kind: its name on the command line.
    @ivar size: the number of servers.
    """

    kind: str
    seed: int
    size: int
    clock: SimulatedClock
    transcript: Transcript

    @property
    def faults(self) -> object:
        """Its string describes the present faults."""


def format_report(world: AnyWorld, violation: InvariantViolated, servers: int | None, lines: int = _LINES) -> str:
    """
    Describe the violation, the command that repeats it, the conditions, and the last messages of the servers concerned.

    @param servers: the value from the command line.
    """
    until = ceil(world.clock.now * 10 + 1) / 10
    command = f"python -m simulation {world.kind} --seed {world.seed} --until {until:.1f}"
    if servers is not None:
        command += f" --servers {servers}"
    conditions = str(world.faults)
    setup = f"{world.size} servers, {conditions + ', ' if conditions else ''}commit {git_commit()}"
    last = world.transcript.last(lines, tuple(f"{id}>" for id in violation.servers))
    report = [f"FAILED: {violation} ({violation.invariant})", f"  again:   {command}", f"  world:   {setup}"]
    report += [f"  {'last:   ' if not number else '        '} {line}" for number, line in enumerate(last)]
    return "\n".join(report)
