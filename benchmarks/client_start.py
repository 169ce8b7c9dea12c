"""
How long a new process takes to import a client and read its first key: txconsul's clients against py-consul.

    python -m benchmarks.client_start [--times 20]

The programs run in turn against one server. The exit status is 3 if the blocking client is slower than py-consul.
"""

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from importlib.util import find_spec
from statistics import median

from benchmarks.agents import Server, program_environment
from benchmarks.report import ABOVE_LIMIT, print_header, print_row

BLOCKING, PY_CONSUL = "`BlockingClient`", "py-consul"
PROGRAMS = {
    BLOCKING: "from txconsul.client import BlockingClient; BlockingClient().kv.get('a')",
    "`Client` with asyncio": "import asyncio; from txconsul.client import Client; asyncio.run(Client().kv.get('a'))",
    PY_CONSUL: "import consul; consul.Consul().kv.get('a')",
}


def milliseconds(code: str, variables: Mapping[str, str]) -> float:
    """Run code in a new process, and return its time without the start of Python."""
    timed = f"import time; started = time.perf_counter(); {code}; print(time.perf_counter() - started)"
    output = subprocess.check_output([sys.executable, "-c", timed], env={**program_environment(""), **variables})
    return float(output) * 1000


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long a client takes from its import to the first response.")
    parser.add_argument("--times", type=int, default=20)
    options = parser.parse_args(arguments)
    programs = {name: code for name, code in PROGRAMS.items() if name != PY_CONSUL or find_spec("consul")}
    times: dict[str, list[float]] = {name: [] for name in programs}
    server, bytecode = Server(), tempfile.TemporaryDirectory()
    # All programs get compiled modules, as after an installation.
    variables = {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": bytecode.name}
    variables["CONSUL_HTTP_ADDR"] = server.url.removeprefix("http://")
    try:
        for _ in range(options.times + 1):
            for name, code in programs.items():
                times[name].append(milliseconds(code, variables))
    finally:
        server.stop()
        bytecode.cleanup()
    print_header("client", "median", "range")
    for name, measured in times.items():
        del measured[0]  # that run has compiled the modules
        print_row(name, f"{median(measured):.0f} ms", f"{min(measured):.0f} to {max(measured):.0f} ms")
    if PY_CONSUL in times and median(times[BLOCKING]) > median(times[PY_CONSUL]):
        sys.exit(ABOVE_LIMIT)


if __name__ == "__main__":
    main()
