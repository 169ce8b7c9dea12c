"""
How long C{txconsul apply} takes for an unchanged set, and how that grows with ten times as many objects.

    python -m benchmarks.apply [--objects 400] [--times 3] [--previous PROGRAM]

A set has keys (50 %), config entries (40 %), policies and roles. The server has ACLs. The times are those of the whole
command, and the best of several runs. The exit status is 3 if the larger set takes more than twelve times the CPU time
of the smaller one, or more than 2 s. With --previous, the txconsul of 0.15.0 applies the larger set to another server,
and the two programs take turns. The status is then also 3 if this checkout takes more than 1.2 times its CPU time.
"""

import argparse
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.agents import Server, program_command, program_environment
from benchmarks.report import ABOVE_LIMIT, print_header, print_row

TOKEN = "6f0c1d52-7a0e-4c0b-9d53-1c2f6e8a4b70"
ACL_FLAG = f'-hcl=acl {{ enabled = true tokens {{ initial_management = "{TOKEN}" }} }}'
RATIO_MAX = 12
SECONDS_MAX = 2.0
PREVIOUS_RATIO_MAX = 1.2
#: The objects of one service.
SERVICE_OBJECTS = 20


def files_of_service(name: str) -> Iterator[tuple[str, str]]:
    """Yield the paths and the texts of the files of one service, which has two parts in the mesh."""
    yield f"policies/{name}.hcl", f'key_prefix "bench-set/{name}/" {{\n  policy = "read"\n}}\n'
    yield f"roles/{name}.hcl", f'Policies = ["{name}"]\nServiceIdentities = [{{ ServiceName = "{name}" }}]\n'
    for part in (name, f"{name}-admin"):
        for kind, fields in {
            "service-defaults": 'Protocol = "http"',
            "service-resolver": 'Subsets { v1 { Filter = "Service.Meta.version == 1" } }',
            "service-splitter": 'Splits = [{ Weight = 90 }, { Weight = 10, ServiceSubset = "v1" }]',
            "service-intentions": 'Sources = [{ Name = "web", Action = "allow" }, { Name = "*", Action = "deny" }]',
        }.items():
            yield f"config/{part}/{kind}.hcl", f'Kind = "{kind}"\nName = "{part}"\n{fields}\n'
    for number in range(10):
        yield f"keys/{name}/setting{number}", "x" * 100


def write_set(root: Path, objects: int) -> None:
    """Write a set, or add files to a smaller one."""
    files = {"set.hcl": 'Name = "bench"\nKeyPrefix = "bench-set/"\n'}
    for number in range(objects // SERVICE_OBJECTS):
        files.update(files_of_service(f"service{number}"))
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)


def run(server: Server, directory: Path, *flags: str, program: str = "") -> tuple[float, float]:
    """Apply the set in a directory, and return the seconds of CPU time and of the clock."""
    # The command gets compiled modules, as after an installation.
    variables = {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(directory / "bytecode")}
    variables |= {"CONSUL_HTTP_ADDR": server.url, "CONSUL_HTTP_TOKEN": TOKEN}
    command = [*program_command(program), "apply", "-prune", *flags, str(directory / "set")]
    before, started = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    subprocess.run(command, env={**program_environment(program), **variables}, stdout=subprocess.DEVNULL, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, time.monotonic() - started


def compare(server: Server, directory: Path, previous: str, times: int) -> float:
    """Print the CPU times of this checkout and of another release for an unchanged set, and return their ratio."""
    other = Server(ACL_FLAG, number=2)  # the same kind of server, but the releases store a set differently
    try:
        run(other, directory, program=previous)
        pairs = [(run(server, directory)[0], run(other, directory, program=previous)[0]) for _ in range(times)]
    finally:
        other.stop()
    new, old = map(min, zip(*pairs, strict=True))
    print(f"\nThe larger set takes {new:.2f} s of CPU time, {new / old:.2f} times the {old:.2f} s of {previous}.")
    return new / old


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long apply takes for an unchanged set.")
    parser.add_argument("--objects", type=int, default=400, help="of the smaller set")
    parser.add_argument("--times", type=int, default=3)
    parser.add_argument("--previous", default="", metavar="PROGRAM", help="an installed txconsul to compare with")
    options = parser.parse_args(arguments)
    server = Server(ACL_FLAG)
    results, to_previous = [], 0.0
    print_header("objects", "writing the new ones", "unchanged", "its CPU time")
    try:
        with tempfile.TemporaryDirectory() as name:
            directory = Path(name)
            for objects in (options.objects, 10 * options.objects):
                write_set(directory / "set", objects)
                writing = run(server, directory)[1]
                run(server, directory, "-dry-run")  # it fails if there is a change
                cpu, clock = map(min, zip(*[run(server, directory) for _ in range(options.times)], strict=True))
                results.append((cpu, clock))
                print_row(objects, f"{writing:.1f} s", f"{clock:.2f} s", f"{cpu:.2f} s")
            if options.previous:
                to_previous = compare(server, directory, options.previous, options.times)
    finally:
        server.stop()
    (small_cpu, _), (large_cpu, large_clock) = results
    print(f"\nThe larger set takes {large_cpu / small_cpu:.1f} times the CPU time.")
    if large_cpu > RATIO_MAX * small_cpu or large_clock > SECONDS_MAX or to_previous > PREVIOUS_RATIO_MAX:
        sys.exit(ABOVE_LIMIT)


if __name__ == "__main__":
    main()
