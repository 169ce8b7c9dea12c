"""
How long C{agent -dev} takes from the start of the command to the first successful write.

    python -m benchmarks.dev_start [--times 10] [--consul /usr/bin/consul]

Starts in turn C{txconsul}, the same with C{TXCONSUL_KEEP_LOADED}, and Consul if there is one, each on free ports.
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from benchmarks.agents import program_environment
from benchmarks.report import print_header, print_row
from txconsul.system.ports import PortReservation
from txconsul.testing import ClusterError
from txconsul.testing.process_cluster import HOST, fetch

__all__ = ["seconds_to_write"]

PORTS = ("http", "dns", "grpc", "serf-lan", "serf-wan", "server")
#: Seconds between two attempts to write.
RETRY_SECONDS = 0.005


def _try_write(port: int) -> bool:
    try:
        return fetch(port, "PUT", "/v1/kv/x", b"1").strip() == b"true"
    except ClusterError:
        return False


def seconds_to_write(program: str, variables: Mapping[str, str]) -> float:
    """Start an agent, write a key, and stop the agent. @param variables: its whole environment."""
    with ExitStack() as stack:
        ports = [stack.enter_context(closing(PortReservation(HOST))).number for _ in PORTS]
    flags = [f"-{name}-port={port}" for name, port in zip(PORTS, ports, strict=True)]
    if Path(program).name == "txconsul":  # older releases of Consul do not have this port
        flags.append("-grpc-tls-port=-1")
    started = time.monotonic()
    process = subprocess.Popen(
        [program, "agent", "-dev", f"-bind={HOST}", f"-client={HOST}", *flags],
        env=variables,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        while not _try_write(ports[0]):
            assert process.poll() is None, f"{program} has ended"
            time.sleep(RETRY_SECONDS)
        return time.monotonic() - started
    finally:
        process.terminate()
        process.wait(30)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long agent -dev takes until the first write.")
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--consul", help="Consul's program, to compare with")
    options = parser.parse_args(arguments)
    txconsul = str(Path(sys.executable).parent / "txconsul")
    keep_loaded = program_environment("") | {"TXCONSUL_KEEP_LOADED": "30"}
    programs: dict[str, tuple[str, dict[str, str]]] = {
        "txconsul": (txconsul, program_environment("")),
        "txconsul with `TXCONSUL_KEEP_LOADED`": (txconsul, keep_loaded),
    }
    if options.consul:
        programs["Consul"] = (options.consul, program_environment(options.consul))
    seconds_to_write(txconsul, keep_loaded)  # starts the process that stays loaded
    times: dict[str, list[float]] = {name: [] for name in programs}
    for _ in range(options.times):
        for name, (program, variables) in programs.items():
            times[name].append(seconds_to_write(program, variables))
    print_header("program", "median", "range")
    for name, seconds in times.items():
        print_row(name, f"{median(seconds):.2f} s", f"{min(seconds):.2f} to {max(seconds):.2f} s")


if __name__ == "__main__":
    main()
