"""
Run the benchmarks of RESULTS.md, one after the other. Use an idle machine.

    python -m benchmarks.run [--consul PATH] [--only lifelike,failover,...] [--rounds 3] [--output DIRECTORY] [--quick]

A benchmark that compares with Consul runs in rounds, in which the programs take turns. The directory, by default
build/benchmarks, gets the output in NAME-ROUND.txt and NAME-consul-ROUND.txt, and error messages in files that end with
.log. NAME.md has the tables, with the median and the range of each ratio. If a benchmark fails, the others still run,
and the exit status is 1.
"""

import argparse
import compileall
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from benchmarks.agents import ROOT, program_command, program_environment
from benchmarks.report import ABOVE_LIMIT, format_header, format_row, format_spread
from txconsul import __version__


class Benchmark(NamedTuple):
    """
    A run of a module of this package.

    @ivar name: that of the module. After a dash, a word may follow that names this run of it.
    @ivar quick_arguments: tiny sizes, to see that it works.
    @ivar seconds: roughly how long it takes for one program on two idle cores.
    @ivar compares: whether it also runs with C{--program} for Consul.
    @ivar takes_turns: whether it compares by itself, with C{--beside}.
    """

    name: str
    arguments: str
    quick_arguments: str
    seconds: int
    compares: bool = False
    takes_turns: bool = False


BENCHMARKS = (
    Benchmark("routes", "", "--keys 100 --services 20 --copies 20 --only kv/shop/a|DNS", 1800, takes_turns=True),
    Benchmark("lifelike", "", "--seconds 1 --keys 100 --services 20 --only kv-client,dns-client", 150, compares=True),
    Benchmark(
        "lifelike-large",
        "--keys 1000000 --services 50000 --only kv-client,put-client,health-client,dns-client,services-client,"
        "kv-random,health-random,dns-random",
        "--seconds 1 --keys 100 --services 20 --only kv-random",
        180,
        compares=True,
    ),
    Benchmark("server", "--seconds 3", "--seconds 1 --only kv-put,dns,watchers", 35, compares=True),
    Benchmark("cluster", "--seconds 3", "--seconds 1 --only follower-put", 35, compares=True),
    Benchmark("scale", "", "--agents 25 --seconds 1", 300, compares=True),
    Benchmark("recovery", "", "--agents 100 --rounds 1", 200),
    Benchmark("large_pool", "", "--members 100 --seconds 1 --only joins,idle,restarts --rates 2", 90, compares=True),
    Benchmark("read_replicas", "", "--seconds 1 --keys 100", 35),
    Benchmark("failover", "--kills 12", "--kills 1", 60),
    Benchmark("long_requests", "", "--scale 0.01 --only catalog --only list", 200),
    Benchmark("request_sizes", "", "--token none --every 500", 150),
    Benchmark("startup", "", "--keys 1000", 15),
    Benchmark("dev_start", "--times 5", "--times 1", 10),
    Benchmark("client_start", "", "--times 3", 15),
    Benchmark("idle_client", "", "--rounds 1 --seconds 0", 30, takes_turns=True),
    Benchmark("mesh_agent", "", "--seconds 1", 30),
    Benchmark("registrations", "", "--times 1 --count 100", 45),
    Benchmark("store", "", "1000", 25),
    Benchmark("http_edge", "--seconds 2", "--seconds 1", 12),
    Benchmark("watchers", "", "--watchers 100", 15),
    Benchmark("xds_streams", "", "--streams 10 --services 5 --upstreams 5", 90, compares=True),
    Benchmark("large_mesh", "", "--services 20 --changes 1", 60, compares=True),
    Benchmark("observed_calls", "", "--requests 40 --pairs 200", 180),
    Benchmark("stored_cache", "", "--proxies 5 --seconds 1", 50),
    Benchmark("clients", "--seconds 15", "--clients 4 --processes 1 --settle 0 --seconds 1", 65),
    Benchmark("transports", "", "--members 4 --processes 1 --settle 0 --idle 1 --seconds 1", 280),
)

Table = list[list[str]]


def parse_tables(output: str) -> list[Table]:
    """The Markdown tables in the output of a benchmark. Each is a list of rows, with the titles first."""
    return [
        [line[2:-2].split(" | ") for line in block.splitlines() if line.startswith("| ")]
        for block in re.findall(r"(?:^\|.*\n)+", output, re.MULTILINE)
    ]


def figure(row: list[str]) -> float:
    """The number in the second cell of a row; 0 if there is none."""
    try:
        return float(row[1].replace(",", ""))
    except ValueError:
        return 0.0


def compare_tables(ours: Sequence[Table], consul: Sequence[Table]) -> str:
    """
    Merge a table's rounds of both programs. The second column gets Consul's figure and the ratio beside it.

    Each program's cells are those of its round with the median figure. Latencies and failures are shown for both
    programs, any other column only for txconsul.
    """
    titles = ours[0][0]
    for_both = [column for column, title in enumerate(titles) if title in ("p99 ms", "failed")]
    other_titles = [f"{title}: txconsul / Consul" if n in for_both else title for n, title in enumerate(titles)][2:]
    lines = [format_header(titles[0], f"{titles[1]}: txconsul", "Consul", "ratio", "range", *other_titles)]
    for name, *_ in ours[0][1:]:
        own_rows, consul_rows = (
            [next((row for row in table[1:] if row[0] == name), ["-"] * len(titles)) for table in tables]
            for tables in (ours, consul)
        )
        pairs = [(figure(own), figure(other)) for own, other in zip(own_rows, consul_rows, strict=True)]
        ratios = [other / own for own, other in pairs if own and other]
        row, consul_row = (sorted(rows, key=figure)[len(rows) // 2] for rows in (own_rows, consul_rows))
        cells = [f"{cell} / {consul_row[n]}" if n in for_both else cell for n, cell in enumerate(row)]
        lines.append(format_row(name, row[1], consul_row[1], *format_spread(ratios), *cells[2:]))
    return "\n".join(lines)


def format_results(outputs: Sequence[str], consul_outputs: Sequence[str]) -> str:
    """The rounds of a benchmark as Markdown, with Consul's figures if there are any."""
    ours, consul = (zip(*map(parse_tables, texts), strict=False) for texts in (outputs, consul_outputs))
    return "\n\n".join(compare_tables(*pair) for pair in zip(ours, consul, strict=False)) or outputs[0].strip()


def describe_machine(consul: str) -> str:
    """The date, the hardware, the versions and the load average, as a table."""
    processor = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_gb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    programs = [f"txconsul {__version__}"]
    if consul:
        programs.append(
            subprocess.check_output([consul, "version"], env=program_environment(consul), text=True).partition("\n")[0]
        )
    cells = {
        "date": time.strftime("%Y-%m-%d"),
        "machine": f"{os.cpu_count()} cores, {processor[1] if processor else platform.machine()}, {memory_gb:.0f} GB",
        "Python": f"{platform.python_implementation()} {platform.python_version()}",
        "programs": ", ".join(programs),
        "load average before": f"{os.getloadavg()[0]:.1f}",
    }
    return f"{format_header(*cells)}\n{format_row(*cells.values())}"


def run_module(words: list[str], path: Path, timeout: float) -> str:
    """
    Run a benchmark, and end all processes that it leaves behind.

    @param path: the file for its standard output. Standard error goes to the same name with C{.log}.
    @return: why it failed; empty if it did not.
    """
    with (
        path.open("w") as output,
        path.with_suffix(".log").open("w") as log,
        tempfile.TemporaryDirectory(prefix="txc-", ignore_cleanup_errors=True) as directory,
    ):
        process = subprocess.Popen(
            [sys.executable, "-m", *words],
            cwd=ROOT,
            env={**program_environment(""), "TMPDIR": directory, "PYTHONUTF8": "1"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=log,
            process_group=0,
        )
        try:
            status = process.wait(timeout)
        except subprocess.TimeoutExpired:
            return f"not done after {timeout:.0f} s"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    return "" if status in (0, ABOVE_LIMIT) else f"exit status {status}"


def run_benchmark(benchmark: Benchmark, consul: str, directory: Path, quick: bool, rounds: int) -> bool:
    """Run a benchmark for txconsul and for Consul, and store and print its tables. @return: whether it succeeded."""
    module = benchmark.name.partition("-")[0]
    words = [f"benchmarks.{module}", *(benchmark.quick_arguments if quick else benchmark.arguments).split()]
    if consul and benchmark.takes_turns:
        words += ["--beside", consul, "--rounds", str(rounds)]
    runs = [(benchmark.name, words)]
    if consul and benchmark.compares:
        pair = [*runs, (f"{benchmark.name}-consul", [*words, "--program", consul])]
        runs = [run for number in range(rounds) for run in pair[:: -1 if number % 2 else 1]]
    outputs: dict[str, list[str]] = defaultdict(list)
    succeeded = True
    for name, command in runs:
        print(f"{time.strftime('%X')} python -m {' '.join(command)}", flush=True)
        path, started = directory / f"{name}-{len(outputs[name]) + 1}.txt", time.monotonic()
        if problem := run_module(command, path, 2 * benchmark.seconds + 60):
            succeeded = False
            print(f"{name} FAILED: {problem}; see {path.with_suffix('.log')}")
        print(f"{name} took {time.monotonic() - started:.0f} s", flush=True)
        outputs[name].append(path.read_text("utf-8"))
    results = format_results(outputs[benchmark.name], outputs[f"{benchmark.name}-consul"])
    (directory / f"{benchmark.name}.md").write_text(f"{results}\n", "utf-8")
    print(f"\n{results}\n", flush=True)
    return succeeded


def main() -> int:
    by_name = {benchmark.name: benchmark for benchmark in BENCHMARKS}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--consul", metavar="PATH", default="", help="Consul's program, to compare with")
    parser.add_argument("--only", default=",".join(by_name), help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="of each comparison with Consul")
    parser.add_argument("--output", metavar="DIRECTORY", type=Path, default=ROOT / "build" / "benchmarks")
    parser.add_argument("--quick", action="store_true", help="tiny sizes: only see that the benchmarks work")
    options = parser.parse_args()
    names = options.only.split(",")
    if unknown := [name for name in names if name not in by_name]:
        parser.error(f"no such benchmark: {', '.join(unknown)}")
    programs = ("wrk", "dnsperf", "h2load", options.consul)
    if missing := [program for program in programs if program and not shutil.which(program)]:
        parser.error(f"no such program: {', '.join(missing)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    consul = options.consul and program_command(options.consul)[0]
    options.output.mkdir(parents=True, exist_ok=True)
    machine = describe_machine(consul)
    (options.output / "machine.md").write_text(f"{machine}\n")
    print(f"{machine}\n")
    compileall.compile_dir(ROOT / "txconsul", quiet=1)  # as pip does; or each start might include the compiler
    rounds = 1 if options.quick else options.rounds
    failed = [name for name in names if not run_benchmark(by_name[name], consul, options.output, options.quick, rounds)]
    print(f"FAILED: {','.join(failed)}" if failed else f"Done. The results are in {options.output}.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
