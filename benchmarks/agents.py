"""
Agents as processes of their own, for benchmarks, and the load that wrk makes.

Each listens at a loopback address that nobody else uses, at the usual ports.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

__all__ = ["DEADLINE_SECONDS", "PUT", "ROOT", "Agent", "Load", "address", "cpu_seconds", "load"]

ROOT = Path(__file__).resolve().parent.parent
TICKS = os.sysconf("SC_CLK_TCK")
#: Nothing that is waited for takes longer.
DEADLINE_SECONDS = 60.0
#: That a client may have: more than any work needs, and fewer than the files that a process may open.
CONNECTIONS = 16_000
#: For wrk: a thousand keys in turn, 64 bytes each.
PUT = """local c = 0
local body = string.rep("x", 64)
request = function() c = c + 1; return wrk.format("PUT", "/v1/kv/bench/" .. (c % 1000), nil, body) end
"""
#: cProfile slows what it looks at; what it shows are shares.
PROFILED = """
import cProfile, sys
import txconsul.agent.agent  # what is loaded by now is not in the profile
from txconsul.cli.main import run
profile = cProfile.Profile()
sys.argv = ["txconsul", *sys.argv[2:]]
try:
    profile.runcall(run)
except SystemExit:
    pass
finally:
    profile.dump_stats({path!r})
"""


def address(number: int) -> str:
    """The loopback address of this process's agent of this number, from 1 on."""
    return f"127.{64 + os.getpid() % 128}.{number >> 8}.{number & 255}"


def cpu_seconds(pid: int) -> float:
    """User and system time of a process since it started."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


class Agent:
    """
    An agent in a temporary directory, which was just started.

    @ivar host: where it listens.
    @ivar profile: the path to which what it did is written when it ends; empty is none.
    """

    def __init__(self, host: str, *arguments: str, profile: str = "", program: str = "") -> None:
        """@param program: another one that takes the same flags, as Consul does."""
        self.host = host
        self.profile = profile
        self.port, self.dns_port = 8500, 8600
        self.directory = tempfile.mkdtemp(prefix="txconsul-bench-")
        ours = ["-m", "txconsul"] if not profile else ["-c", PROFILED.format(path=profile), "-"]
        self._command = [
            *([program] if program else [sys.executable, *ours]), "agent", f"-bind={host}", f"-client={host}",
            f"-node=node-{host.replace('.', '-')}", "-log-level=warn",
            f"-data-dir={self.directory}/data", f"-hcl=limits {{ http_max_conns_per_client = {CONNECTIONS} }}",
            *arguments,
        ]  # fmt: skip
        self.start()

    def start(self) -> None:
        """Run it, with what it has kept."""
        self.process = subprocess.Popen(
            self._command,
            cwd=self.directory,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdout=subprocess.DEVNULL,
        )

    def restart(self) -> None:
        """Kill it, and run it again."""
        self.process.kill()
        self.process.wait()
        self.start()

    def wait_until_it_writes(self) -> None:
        """Return when it takes a write."""
        deadline = time.monotonic() + DEADLINE_SECONDS
        while True:
            try:
                self.put("/v1/kv/bench/1", "x" * 62)
                return
            except OSError:
                if time.monotonic() > deadline or self.process.poll() is not None:
                    raise
                time.sleep(0.05)

    @property
    def base(self) -> str:
        """The beginning of its URLs."""
        return f"http://{self.host}:{self.port}"

    def cpu_seconds(self) -> float:
        """What it used since it started."""
        return cpu_seconds(self.process.pid)

    def peak_mb(self) -> float:
        """The most memory that it ever had."""
        return self._memory_mb("VmHWM")

    def resident_mb(self) -> float:
        """The memory that it has."""
        return self._memory_mb("VmRSS")

    def _memory_mb(self, name: str) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(rf"{name}:\s+(\d+)", status)[1]) / 1024  # type: ignore[index]

    def get(self, path: str) -> bytes:
        """Ask for something."""
        with urllib.request.urlopen(self.base + path, timeout=60) as answer:
            return answer.read()  # type: ignore[no-any-return]

    def put(self, path: str, document: object) -> bytes:
        """Send a document."""
        request = urllib.request.Request(self.base + path, json.dumps(document).encode(), method="PUT")
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.read()  # type: ignore[no-any-return]

    def stop(self) -> None:
        """End it, and what it kept."""
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(DEADLINE_SECONDS)
        shutil.rmtree(self.directory)


class Load(NamedTuple):
    """What wrk measured. @ivar cpu: microseconds of each agent for a request. @ivar p50: with its unit."""

    rate: float
    cpu: tuple[float, ...]
    p50: str
    p99: str
    failed: int


def load(agents: Sequence[Agent], asked: Agent, path: str, connections: int, seconds: int) -> Load:
    """
    Have wrk ask one agent.

    @param agents: those whose CPU time counts.
    @param path: what to get; empty is writing keys.
    """
    command = ["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--latency", "--timeout", "20s"]
    if not path:
        script = Path(asked.directory) / "put.lua"
        script.write_text(PUT)
        command += ["-s", str(script)]
    before = [agent.cpu_seconds() for agent in agents]
    out = subprocess.run([*command, asked.base + path], capture_output=True, text=True, check=True).stdout
    used = [agent.cpu_seconds() - was for agent, was in zip(agents, before, strict=True)]
    count = int(re.search(r"(\d+) requests in", out)[1])  # type: ignore[index]
    rate = float(re.search(r"Requests/sec:\s+([\d.]+)", out)[1])  # type: ignore[index]
    p50, p99 = (re.search(rf"^\s+{share}%\s+(\S+)", out, re.M)[1] for share in (50, 99))  # type: ignore[index]
    failed = re.search(r"Non-2xx or 3xx responses: (\d+)", out)
    return Load(rate, tuple(one / count * 1e6 for one in used), p50, p99, int(failed[1]) if failed else 0)
