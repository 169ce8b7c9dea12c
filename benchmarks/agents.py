"""
Agent processes for benchmarks, and their use of CPU and memory.

Each agent listens at its own loopback address, at the default ports.
"""

import json
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from txconsul.testing.supervisor import child_environment

ROOT = Path(__file__).resolve().parent.parent
#: The timeout of every wait.
DEADLINE_SECONDS = 60.0
#: Connections that an agent accepts from one client: more than any benchmark opens.
CONNECTIONS = 16_000
HTTP_PORT, DNS_PORT = 8500, 8600
#: Runs an agent under cProfile. That slows it down, so compare only shares of the time.
PROFILED = """
import cProfile, sys
import txconsul.agent.lifecycle.agent  # keeps the imports out of the profile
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
    """The loopback address of an agent, numbered from 1. It depends on the ID of this process."""
    return f"127.{64 + os.getpid() % 128}.{number >> 8}.{number & 255}"


def program_command(program: str) -> list[str]:
    """The command that runs C{program}, a name or a path; for an empty string, the txconsul of this checkout."""
    return [os.path.abspath(shutil.which(program) or program)] if program else [sys.executable, "-m", "txconsul"]


def program_environment(program: str) -> dict[str, str]:
    """
    Return the environment for L{program_command}, without CLI settings and without Consul's update check.

    Only this checkout, the empty string, gets a C{PYTHONPATH}. With it, another release would run this checkout's code.
    """
    variables = {**child_environment(), "PYTHONPATH": str(ROOT), "CHECKPOINT_DISABLE": "1"}
    if program:
        del variables["PYTHONPATH"]
    return variables


def cpu_seconds(pid: int) -> float:
    """User and system time of a process since it started."""
    return time.clock_gettime((~pid << 3) | 2)  # Linux's ID of the CPU clock of a process; /proc counts only 10 ms


def memory_mb(pid: int, field: str = "VmRSS") -> float:
    """A field of C{/proc/PID/status} in MiB: C{VmRSS} is the resident memory, C{VmHWM} its peak."""
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def raise_file_limit() -> None:
    """Let this process and its children open as many files as the hard limit allows."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


class Process:
    """Base class for anything that runs in a child process whose CPU time and memory are measured."""

    process: subprocess.Popen[bytes] | subprocess.Popen[str]

    def cpu_seconds(self) -> float:
        """User and system time since the process started."""
        return cpu_seconds(self.process.pid)

    def resident_mb(self) -> float:
        """The resident memory of the process."""
        return memory_mb(self.process.pid)

    def peak_mb(self) -> float:
        """The peak of the resident memory of the process."""
        return memory_mb(self.process.pid, "VmHWM")

    def kill(self) -> None:
        """End the process with SIGKILL."""
        self.process.kill()
        self.process.wait()


class Worker(Process):
    """A process that runs a module of this package, reads commands from standard input, and reports in lines."""

    process: subprocess.Popen[str]

    def __init__(self, module: str, *arguments: str) -> None:
        command = [sys.executable, "-m", f"benchmarks.{module}", *arguments]
        self.process = subprocess.Popen(
            command, cwd=ROOT, env=program_environment(""), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def send(self, *words: object) -> None:
        """Send a command."""
        print(*words, file=self.process.stdin, flush=True)

    def receive(self) -> list[str]:
        """Wait for the next line of output, and return its words."""
        assert self.process.stdout is not None
        if not (line := self.process.stdout.readline()):
            raise SystemExit("a worker process has stopped")
        return line.split()


class Agent(Process):
    """An agent without TLS and ACLs, with its data in a temporary directory. The constructor starts it."""

    def __init__(self, host: str, *arguments: str, profile: str = "", program: str = "") -> None:
        """
        @param profile: the path of a profile that the agent writes when it stops.
        @param program: see L{program_command}.
        """
        if profile and program:
            raise SystemExit(f"only this checkout can be profiled, not {program}")
        self.program = program
        self.host = host
        self.url = f"http://{host}:{HTTP_PORT}"
        self.profile = profile
        self.directory = tempfile.mkdtemp(prefix="txconsul-bench-")
        command = [sys.executable, "-c", PROFILED.format(path=profile), "-"] if profile else program_command(program)
        self._command = [
            *command, "agent", f"-bind={host}", f"-client={host}",
            f"-node=node-{host.replace('.', '-')}", "-log-level=warn",
            f"-data-dir={self.directory}/data", f"-hcl=limits {{ http_max_conns_per_client = {CONNECTIONS} }}",
            *arguments,
        ]  # fmt: skip
        self.start()

    def start(self) -> None:
        """Start the process, with the data of earlier runs."""
        self.process = subprocess.Popen(
            self._command, cwd=self.directory, env=program_environment(self.program), stdout=subprocess.DEVNULL
        )

    def wait_until_writable(self) -> None:
        """Return when the agent has accepted a write of the key C{bench/1}."""
        deadline = time.monotonic() + DEADLINE_SECONDS
        while True:
            try:
                self.put("/v1/kv/bench/1", "x" * 62)
                return
            except OSError:
                if time.monotonic() > deadline or self.process.poll() is not None:
                    raise
                time.sleep(0.05)

    def get(self, path: str) -> bytes:
        """Send a GET request, and return the body of the response."""
        with urllib.request.urlopen(self.url + path, timeout=DEADLINE_SECONDS) as response:
            return bytes(response.read())

    def put(self, path: str, document: object, method: str = "PUT") -> bytes:
        """Send a document as JSON, and return the body of the response."""
        request = urllib.request.Request(self.url + path, json.dumps(document).encode(), method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE_SECONDS) as response:
            return bytes(response.read())

    def stop(self) -> None:
        """End the agent, and delete its data. Only an agent that writes a profile gets time to shut down."""
        if self.profile:
            self.process.terminate()
            self.process.wait(DEADLINE_SECONDS)
        self.kill()
        shutil.rmtree(self.directory)


class Server(Agent):
    """The only server of a datacenter. The constructor returns when it accepts writes."""

    def __init__(self, *arguments: str, number: int = 1, profile: str = "", program: str = "") -> None:
        flags = ("-server", "-bootstrap-expect=1", *arguments)
        super().__init__(address(number), *flags, profile=profile, program=program)
        self.wait_until_writable()


def registration(number: int, status: str = "passing", service: str = "web") -> dict[str, object]:
    """A body for C{/v1/catalog/register}: a node with one service instance and its check."""
    id = f"{service}{number}"
    return {
        "Node": f"node{number}",
        "Address": f"10.9.{number >> 8}.{number & 255}",
        "Service": {"ID": id, "Service": service, "Port": 80, "Tags": ["v1", "prod"], "Meta": {"version": "1"}},
        "Check": {"Node": f"node{number}", "CheckID": id, "Name": "c", "Status": status, "ServiceID": id},
    }
