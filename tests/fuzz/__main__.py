"""
Fuzz parsers with Atheris, one after another, and print a row of results for each.

    python -m tests.fuzz [--minutes 10] [TARGET...]
    python -m tests.fuzz TARGET --repeat FILE

The directory of a target has its inputs, with which the next run continues, and each finding with its traceback.
"""

import argparse
import gc
import re
import resource
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha1
from pathlib import Path
from random import Random
from types import FunctionType

from tests import ROOT
from tests.fuzz.target import INPUT_BYTES_MAX, SEPARATOR, Target, repeated, with_other_value
from tests.fuzz.targets import TARGETS

#: CPU seconds for one input. The fuzzer's instrumentation makes code about ten times slower.
INPUT_SECONDS_MAX = 5
#: By how much the address space may grow during a run. So memory counts even if it is only reserved.
GROWTH_BYTES_MAX = 512 << 20
#: Python's audit events for what no input may cause.
_OUTSIDE = frozenset(
    ["socket.connect", "socket.sendto", "socket.getaddrinfo", "socket.gethostbyname", "subprocess.Popen", "os.fork"]
)


class _TooSlow(BaseException):
    """An input has used up its time."""


def _limit_process() -> None:
    """Raise an error for too much memory, for the timer of L{_time_limit}, and for any use of the real network."""

    def audit(event: str, arguments: object) -> None:
        if event in _OUTSIDE:
            raise AssertionError(f"an input has caused {event}")

    def interrupt(*_: object) -> None:
        raise _TooSlow(f"more than {INPUT_SECONDS_MAX} CPU seconds")

    sys.addaudithook(audit)
    signal.signal(signal.SIGPROF, interrupt)
    limit = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize() + GROWTH_BYTES_MAX
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))


@contextmanager
def _time_limit() -> Iterator[None]:
    signal.setitimer(signal.ITIMER_PROF, INPUT_SECONDS_MAX)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _keep_finding(directory: Path, data: bytes, error: BaseException) -> None:
    """Store the shortest input for each type of error and each place."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    place = "" if isinstance(error, RecursionError | _TooSlow) else f"-{Path(frame.filename).stem}-{frame.lineno}"
    path = directory / f"{type(error).__name__}{place}"
    if not path.exists() or len(data) < path.stat().st_size:
        path.write_bytes(data)
        path.with_suffix(".txt").write_text(
            "".join(traceback.format_exception(error, limit=-30)), errors="backslashreplace"
        )


def _fuzz(target: Target, directory: Path, seconds: int) -> None:
    """Run the fuzzer, which ends the process. It continues after a finding."""
    import atheris

    files, seeds = set(target.files()), list(target.seeds())  # this may load more modules
    for one in gc.get_objects():
        if type(one) is FunctionType and one.__code__.co_filename in files:
            atheris.instrument_func(one)

    def run(data: bytes) -> None:
        try:
            with _time_limit():
                target.check(data)
        except (Exception, _TooSlow) as error:
            _keep_finding(directory / "findings", data, error)

    random = Random(0)

    def mutate(data: bytes, bytes_max: int, seed: int) -> bytes:
        random.seed(seed)
        if random.random() < 0.1:  # the fuzzer drops seeds that differ only in generated code, which it does not see
            data = random.choice(seeds)[:bytes_max]
        if random.random() < 0.003:
            return repeated(data, random)[:bytes_max]
        if random.random() < 0.3:
            return with_other_value(data, random)[:bytes_max]
        return atheris.Mutate(data, min(bytes_max, len(data) + 256))

    for seed in seeds:
        (directory / "inputs" / sha1(seed).hexdigest()).write_bytes(seed)
    words = ["".join(f"\\x{byte:02x}" for byte in word) for word in (SEPARATOR, *target.words)]
    (directory / "words").write_text("".join(f'"{word}"\n' for word in words))
    options = [f"-max_total_time={seconds}", f"-max_len={INPUT_BYTES_MAX}", "-entropic_scale_per_exec_time=1"]
    options += [f"-dict={directory}/words", f"-artifact_prefix={directory}/findings/", "-print_final_stats=1"]
    options += ["-timeout=120", "-report_slow_units=120"]  # for C code, which the time limit cannot interrupt
    _limit_process()
    atheris.Setup([sys.argv[0], *options, str(directory / "inputs")], run, custom_mutator=mutate)
    atheris.Fuzz()


def _measure(target: Target, directory: Path) -> None:
    """Print how many of the parser's branches the stored inputs take, and store a report of the others."""
    from coverage import Coverage

    files = target.files()
    coverage = Coverage(data_file=None, branch=True, include=files, config_file=False)
    _limit_process()
    with coverage.collect():
        for path in sorted((directory / "inputs").iterdir()):
            with suppress(Exception, _TooSlow), _time_limit():
                target.check(path.read_bytes())
    with (directory / "coverage.txt").open("w") as report:
        coverage.report(files, show_missing=True, file=report)
    exits = [counts for file in files for counts in coverage.branch_stats(file).values()]
    total, taken = map(sum, zip(*exits, strict=True))
    print(f"{taken} of {total} ({taken / total:.0%})")


def _run_target(name: str, options: argparse.Namespace) -> bool:
    """Fuzz and measure a target in other processes, and print its row. Return whether it has passed."""
    directory = options.directory / name
    for folder in ("inputs", "findings"):
        (directory / folder).mkdir(parents=True, exist_ok=True)
    for old in (directory / "findings").glob("*.txt"):  # an earlier finding is tried again
        old.with_suffix("").rename(directory / "inputs" / old.stem)
        old.unlink()
    command = [sys.executable, "-m", "tests.fuzz", name, f"--directory={options.directory}"]
    began, before = time.monotonic(), resource.getrusage(resource.RUSAGE_CHILDREN)
    with (directory / "log").open("w") as log:
        status = subprocess.call([*command, f"--minutes={options.minutes}", "--step=fuzz"], stdout=log, stderr=log)
    minutes, after = (time.monotonic() - began) / 60, resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu = (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) / 60
    counted = re.search(rb"number_of_executed_units: (\d+)", (directory / "log").read_bytes())
    branches = subprocess.run([*command, "--step=measure"], stdout=subprocess.PIPE, text=True).stdout.strip()
    findings = [path.name for path in sorted((directory / "findings").iterdir()) if path.suffix != ".txt"]
    findings += [f"status {status}: see {directory}/log"] if status else []
    cells = name, f"{minutes:.1f}", f"{cpu:.1f}", f"{int(counted[1]) if counted else 0:,}", branches
    print("|", " | ".join(cells), "|", ", ".join(findings) or "none", "|", flush=True)
    return not findings


def main() -> int:
    """Run the command. Return 1 if there is a finding."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=f"by default all: {', '.join(TARGETS)}")
    parser.add_argument("--minutes", type=float, default=10, help="for each target")
    parser.add_argument("--directory", type=Path, default=ROOT / "build/fuzz")
    parser.add_argument("--repeat", type=Path, metavar="FILE", help="run only this input, without the fuzzer")
    parser.add_argument("--step", choices=("fuzz", "measure"), help=argparse.SUPPRESS)
    options = parser.parse_args()
    names = options.targets or list(TARGETS)
    if unknown := sorted(set(names) - set(TARGETS)):
        parser.error(f"there is no target {unknown[0]}")
    target, directory = TARGETS[names[0]], options.directory / names[0]
    if options.repeat:
        target.check(options.repeat.read_bytes())
    elif options.step == "fuzz":
        _fuzz(target, directory, max(1, round(options.minutes * 60)))
    elif options.step == "measure":
        _measure(target, directory)
    else:
        print("| target | minutes | CPU minutes | executions | branches | findings |\n|---|---|---|---|---|---|")
        passed = [_run_target(name, options) for name in names]
        return 0 if all(passed) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
