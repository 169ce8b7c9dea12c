"""
The time of C{kv restore}, beside that of C{kv import} of the same keys and C{snapshot inspect}, and its memory.

    python -m benchmarks.kv_restore [--keys 100000] [--large-keys 300] [--agent PROGRAM]

Each command that writes gets a new, empty server. For the memory, the same number of keys is restored with small and
with large values: first as missing keys, then as present ones.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import NamedTuple

from benchmarks.agents import Server, program_command, program_environment
from benchmarks.report import print_header, print_row


class Cost(NamedTuple):
    """The time of one command, and the peak of its memory."""

    seconds: float
    megabytes: float


@contextmanager
def empty_server(program: str) -> Iterator[Server]:
    server = Server(program=program)
    try:
        yield server
    finally:
        server.stop()


def run(server: Server, *words: str) -> Cost:
    """Run a command of this checkout."""
    variables = {**program_environment(""), "CONSUL_HTTP_ADDR": server.url}
    started = time.perf_counter()
    with subprocess.Popen([*program_command(""), *words], env=variables, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise SystemExit(f"{' '.join(words)} has failed")
    return Cost(time.perf_counter() - started, usage.ru_maxrss / 1024)


def measure(program: str, keys: int, value_bytes: int) -> list[Cost]:
    """Return the costs of the import, the inspection, the restore of missing keys, and that of present ones."""
    random = Random(1)
    with tempfile.TemporaryDirectory() as folder:
        export, snapshot = f"{folder}/keys.json", f"{folder}/keys.snap"
        with open(export, "w") as file:  # piece by piece, since a child's peak includes this process's memory
            for number in range(keys):
                entry = {"key": f"shop/{number:07}", "value": b64encode(random.randbytes(value_bytes)).decode()}
                file.write(("," if number else "[") + json.dumps(entry))
            file.write("]")
        with empty_server(program) as server:
            costs = [run(server, "kv", "import", f"@{export}")]
            run(server, "snapshot", "save", snapshot)
            costs.append(run(server, "snapshot", "inspect", snapshot))
        with empty_server(program) as server:
            return costs + [run(server, "kv", "restore", snapshot, "shop/") for _ in range(2)]


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="The time and the memory of kv restore.")
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--large-keys", type=int, default=300)
    parser.add_argument("--agent", default="", help="the server's program: another txconsul, or consul")
    options = parser.parse_args(arguments)
    print_header("keys", "bytes each", "kv import", "snapshot inspect", "kv restore", "ratio", "repeated")
    for keys, value_bytes in ((options.keys, 100), (options.large_keys, 100), (options.large_keys, 300_000)):
        imported, inspected, restored, repeated = measure(options.agent, keys, value_bytes)
        ratio = restored.seconds / (imported.seconds + inspected.seconds)
        cells = [f"{cost.seconds:.1f} s, {cost.megabytes:.0f} MB" for cost in (imported, inspected, restored, repeated)]
        print_row(keys, value_bytes, *cells[:3], f"{ratio:.2f}", cells[3])


if __name__ == "__main__":
    main()
