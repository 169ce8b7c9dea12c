"""Load from wrk and dnsperf (script/debian-packages installs them), and the CPU time that agents need for it."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.agents import DNS_PORT, Process

#: A script for wrk that writes a thousand keys in turn, 64 bytes each.
PUT_SCRIPT = """local c = 0
local body = string.rep("x", 64)
request = function() c = c + 1; return wrk.format("PUT", "/v1/kv/bench/" .. (c % 1000), nil, body) end
"""
#: wrk has no flag for the curve of TLS.
_ONE_CURVE = {"OPENSSL_CONF": str(Path(__file__).with_name("one_curve.cnf"))}
_MILLISECONDS = {"us": 0.001, "ms": 1.0, "s": 1000.0}


class Load(NamedTuple):
    """
    The result of a load.

    @ivar cpu_seconds: of each measured process.
    @ivar rate: requests per second; zero if it was not measured.
    @ivar p99_ms: the 99th percentile of the latency; zero if it was not measured.
    @ivar response_bytes: of the responses' bodies, for each request; zero if they were not measured.
    """

    requests: int
    failed: int
    cpu_seconds: Sequence[float]
    rate: float = 0.0
    p99_ms: float = 0.0
    response_bytes: float = 0.0

    @property
    def cpu_us(self) -> float:
        """CPU microseconds per request, of all measured processes together."""
        return sum(self.cpu_seconds) / self.requests * 1e6

    def format_shares(self) -> str:
        """CPU microseconds per request of each process, as in C{"86 + 31 + 30"}."""
        return " + ".join(f"{seconds / self.requests * 1e6:,.0f}" for seconds in self.cpu_seconds)

    def format_p99(self) -> str:
        """The 99th percentile for a table, in milliseconds."""
        return f"{self.p99_ms:,.1f}" if self.p99_ms else "-"


def cpu_seconds_since(processes: Sequence[Process], before: Sequence[float]) -> list[float]:
    """The CPU time that each process has used since an earlier reading."""
    return [process.cpu_seconds() - earlier for process, earlier in zip(processes, before, strict=True)]


def _run(processes: Sequence[Process], command: Sequence[str]) -> tuple[str, list[float]]:
    """Run a command. @return: its output, and the CPU time that each process used meanwhile."""
    before = [process.cpu_seconds() for process in processes]
    output = subprocess.run(command, capture_output=True, text=True, check=True, env=os.environ | _ONE_CURVE).stdout
    return output, cpu_seconds_since(processes, before)


def _number(pattern: str, output: str) -> int:
    """The number in the first group of a pattern; zero if the pattern does not match."""
    match = re.search(pattern, output)
    return int(match[1]) if match else 0


def run_wrk(processes: Sequence[Process], url: str, connections: int, seconds: int, script: str = "") -> Load:
    """Send HTTP requests, and measure these processes. @param script: Lua code that builds each request."""
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as file:
        file.write(script)
        file.flush()
        flags = ["-t1", f"-c{connections}", f"-d{seconds}s", "--latency", "--timeout", "20s"]
        output, cpu_seconds = _run(processes, ["wrk", *flags, *(["-s", file.name] if script else []), url])
    p99 = re.search(r"\s99%\s+([\d.]+)(us|ms|s)", output)
    return Load(
        requests=_number(r"(\d+) requests in", output),
        failed=_number(r"Non-2xx or 3xx responses: (\d+)", output),
        cpu_seconds=cpu_seconds,
        rate=_number(r"Requests/sec:\s+(\d+)", output),
        p99_ms=float(p99[1]) * _MILLISECONDS[p99[2]] if p99 else 0.0,
    )


def run_h2load(processes: Sequence[Process], urls: Iterable[str], token: str, streams: int, seconds: int) -> Load:
    """Request URLs in turn by one connection of HTTP/2, and measure these processes."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.writelines(f"{url}\n" for url in urls)
        file.flush()
        flags = [f"-m{streams}", f"-D{seconds}", "-H", f"x-consul-token: {token}", "-H", "accept-encoding: gzip"]
        output, cpu_seconds = _run(processes, ["h2load", "-i", file.name, *flags])
    failed = _number(r"(\d+) failed", output)
    return Load(_number(r"(\d+) done", output), failed, cpu_seconds, _number(r"(\d+)\.\d+ req/s", output))


def run_dnsperf(
    processes: Sequence[Process],
    host: str,
    questions: Iterable[str],
    seconds: int,
    outstanding: int = 100,
    sockets: int = 16,
) -> Load:
    """Send DNS queries in turn, and measure these processes. @param questions: such as C{"web.service.consul A"}."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.writelines(f"{question}\n" for question in questions)
        file.flush()
        flags = [f"-p{DNS_PORT}", f"-c{sockets}", f"-q{outstanding}", f"-l{seconds}", "-t20"]
        output, cpu_seconds = _run(processes, ["dnsperf", "-s", host, "-d", file.name, *flags])
    completed = _number(r"Queries completed:\s+(\d+)", output)
    failed = completed - _number(r"NOERROR (\d+)", output) + _number(r"Queries lost:\s+(\d+)", output)
    return Load(completed, failed, cpu_seconds, _number(r"Queries per second:\s+(\d+)", output))


def service_questions(name: str) -> list[str]:
    """The A and the SRV question for a DNS name."""
    return [f"{name} A", f"{name} SRV"]
