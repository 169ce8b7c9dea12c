"""
An agent that measures its longest turn of the reactor, in CPU time of the reactor's thread.

    python -m benchmarks.timed_agent FILE AGENT-FLAGS...

At C{SIGUSR2} it writes the seconds to the file, and starts to measure again. If the variable C{TXCONSUL_BENCH_STACKS}
is set, it samples its stack, and writes the most frequent stacks of that turn to C{FILE.stacks}.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import Any

from benchmarks.agents import ROOT, Process, program_environment

#: CPU time between two samples.
SAMPLE_SECONDS = 0.002


class TimedAgent(Process):
    """A child process that runs this module. Its output goes to the file C{log}."""

    def __init__(self, directory: Path, settings: dict[str, Any], stacks: bool = False) -> None:
        """
        @param settings: the agent's configuration. It gets a data directory named after the node.
        @param stacks: whether to sample the stack.
        """
        name, self.host = settings["node_name"], settings["bind_addr"]
        self.log, self._result, file = (directory / f"{name}.{suffix}" for suffix in ("log", "longest", "json"))
        file.write_text(json.dumps({**settings, "client_addr": self.host, "data_dir": str(directory / name)}))
        command = [sys.executable, "-m", "benchmarks.timed_agent", str(self._result), f"-config-file={file}"]
        environment = {**program_environment(""), "TXCONSUL_BENCH_STACKS": "1" if stacks else ""}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, cwd=ROOT, env=environment)

    def read_longest_turn(self) -> tuple[float, str]:
        """The longest turn since the last call: its seconds, and its most frequent stacks."""
        self._result.unlink(missing_ok=True)
        self.process.send_signal(signal.SIGUSR2)
        while not self._result.exists():
            if self.process.poll() is not None:
                raise SystemExit(self.log.read_text())
            time.sleep(0.02)
        return float(self._result.read_text()), Path(f"{self._result}.stacks").read_text()


class TimedPoller:
    """Replaces the reactor's epoll, and measures the CPU time between two waits."""

    def __init__(self, poller: Any, path: str) -> None:
        self._poller = poller
        self._path = path
        self._since = time.thread_time()
        self._longest = 0.0
        self._stacks: list[str] = []
        self._stacks_of_longest: list[str] = []
        self._is_requested = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._poller, name)

    def poll(self, *arguments: Any) -> Any:
        """See C{select.epoll}."""
        seconds = time.thread_time() - self._since
        if seconds > self._longest:
            self._longest, self._stacks_of_longest = seconds, self._stacks
        if self._is_requested:
            self._write()
        events = self._poller.poll(*arguments)
        self._since, self._stacks = time.thread_time(), []
        return events

    def request_result(self, number: int, frame: FrameType | None) -> None:
        """The handler of C{SIGUSR2}: write the result at the end of the current turn."""
        self._is_requested = True

    def sample(self, number: int, frame: FrameType | None) -> None:
        """The handler of C{SIGPROF}: record the current stack."""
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
        self._longest, self._is_requested = 0.0, False


def main(path: str, *flags: str) -> None:
    from txconsul.system.reactors import install_agent_reactor

    install_agent_reactor()
    from twisted.internet import reactor

    from txconsul.cli.main import run

    poller = reactor._poller = TimedPoller(reactor._poller, path)  # type: ignore[attr-defined]
    signal.signal(signal.SIGUSR2, poller.request_result)
    if os.environ.get("TXCONSUL_BENCH_STACKS"):
        signal.signal(signal.SIGPROF, poller.sample)
        signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS, SAMPLE_SECONDS)
    sys.argv = ["txconsul", "agent", *flags]
    sys.exit(run())


if __name__ == "__main__":
    main(*sys.argv[1:])
