"""
The samples of L{benchmarks.endurance}: how they are taken, their table, and their plot.

    python -m benchmarks.endurance_samples DIRECTORY

This prints the table and writes the plot again, from the samples in the output directory of a run.

Two parts are counted by themselves and have a fixed limit, because their medians cannot be compared between quarters:

- The snapshots of the gossip pools grow with each failed member, and a run ends before they are compacted.
- Each blocking query has a timer. A server has few or many, because client agents choose their server at random.
"""

import json
import math
import os
import re
import statistics
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.report import print_header, print_row
from benchmarks.secured import Connection, Datacenter, SecuredAgent

Sample = dict[str, Any]

SAMPLES_FILE, PLOT_FILE = "samples.jsonl", "endurance.svg"
GROWTH_PERCENT_MAX = 2.0
#: A quarter with a longer time without a sample has no median.
GAP_SECONDS_MAX = 120.0
_TIMERS = re.compile(r"^(\d+) goroutine\n    (\S+).*\n    waits for its time$", re.M)
_GARBAGE = re.compile(r"^(\d+) objects, (\d+) space\n    (\S+)$", re.M)
#: The timeouts of blocking queries, and no other timers, pass through this queue.
_QUERY_TIMER = "FairQueue.run"
_COLOURS = ("#0072b2", "#d55e00")


class Quantity(NamedTuple):
    """
    A value of each sample.

    @ivar is_count: the median of a count is interpolated, because one more of 40 open files is already 2.5 %.
    """

    key: str
    title: str
    is_count: bool = False


LIMITED = (
    Quantity("memory", "resident memory, MiB"),
    Quantity("files", "open files", is_count=True),
    Quantity("threads", "threads", is_count=True),
    Quantity("timers", "timers", is_count=True),
    Quantity("data", "data directory, KiB"),
)
#: The highest median of each. A server has two gossip snapshots, which are compacted at 128 KiB. The clients cause
#: up to 170 subscriptions, each of which is a blocking query, and the sidecars 20 more queries.
_FIXED_LIMITS = {
    Quantity("gossip", "gossip snapshots, KiB"): 256,
    Quantity("queries", "timers of blocking queries", is_count=True): 200,
}
#: These help to explain a growth, and show whether the load was the same.
_UNLIMITED = (
    Quantity("caches", "caches, MiB"),
    Quantity("blocks", "Python's memory blocks, thousands"),
    Quantity("cpu", "CPU, % of a core"),
    Quantity("services", "both Python services, MiB"),
    Quantity("rate", "actions of all clients a second"),
)


def _file_sizes(directory: Path) -> Counter[str]:
    """Return the bytes of the files by their folders. The preallocated end of the newest segment does not count."""
    sizes: Counter[str] = Counter()
    newest = max(directory.glob("raft/*.log"), default=None)
    for folder, _, names in os.walk(directory):
        for name in names:
            path = Path(folder, name)
            group = "gossip" if name.endswith(".snapshot") else "/".join(path.relative_to(directory).parts[:-1][:2])
            with suppress(FileNotFoundError):  # the agent has just renamed or deleted it
                sizes[group] += len(path.read_bytes().rstrip(b"\0")) if path == newest else path.stat().st_size
    return sizes


def _open_files(pid: int) -> Counter[str]:
    """Count the open files of a process by their kind, such as C{socket} or C{.log}."""
    kinds: Counter[str] = Counter()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # the agent has just closed it
            target = descriptor.readlink()
            kinds[target.suffix or target.name.partition(":")[0]] += 1
    return kinds


def take_sample(agent: SecuredAgent, api: Connection, token: str) -> Sample:
    """Measure an agent. The keys with C{_by_} are for those who look for the cause of a growth."""
    timers: Counter[str] = Counter()
    for count, function in _TIMERS.findall(api.send("GET", "/debug/pprof/goroutine?debug=1", None, token).decode()):
        timers[function] += int(count)
    if not timers:
        raise ValueError("the profile of the threads has no timers")
    gauges = api.get("agent/metrics", token)["Gauges"]
    caches = {gauge["Labels"]["cache"]: gauge["Value"] for gauge in gauges if gauge["Name"].endswith(".cache.bytes")}
    files, sizes = _open_files(agent.process.pid), _file_sizes(agent.data_directory)
    return {
        "agent": agent.name,
        "memory": round(agent.resident_mb(), 2),
        "files": files.total(),
        "threads": len(os.listdir(f"/proc/{agent.process.pid}/task")),
        "timers": timers.total() - timers[_QUERY_TIMER],
        "queries": timers[_QUERY_TIMER],
        "data": round((sizes.total() - sizes["gossip"]) / 1024, 2),
        "gossip": round(sizes["gossip"] / 1024, 2),
        "caches": round(sum(caches.values()) / 2**20, 2),
        "blocks": sum(gauge["Value"] for gauge in gauges if gauge["Name"].endswith(".heap_objects")) / 1000,
        "cpu_seconds": round(agent.cpu_seconds(), 2),
        "files_by_kind": files,
        "timers_by_function": timers,
        "bytes_by_cache": caches,
        "bytes_by_folder": sizes,
    }


def print_garbage(datacenter: Datacenter, directory: Path) -> None:
    """Let each agent make a full collection, and print its frozen garbage. The directory gets the whole profiles."""
    print_header("agent", "frozen garbage: objects", "KiB", "the largest types")
    for agent in datacenter.agents:
        text = datacenter.connect(agent).send("GET", "/debug/pprof/garbage?debug=1").decode()
        (directory / f"{agent.name}-garbage.txt").write_text(text)
        rows = _GARBAGE.findall(text)
        objects, size = (sum(int(row[column]) for row in rows) for column in (0, 1))
        largest = ", ".join(f"{count} {name}" for count, _, name in rows[:3])
        cells = (f"{objects:,}", f"{size / 1024:,.0f}", largest) if text else ("unknown",) * 3  # releases before 0.7.0
        print_row(agent.name, *cells)


def append_sample(directory: Path, sample: Sample) -> None:
    """Append a sample to the file. It needs C{seconds} and C{actions} since the start, and the run's C{duration}."""
    with (directory / SAMPLES_FILE).open("ab", buffering=0) as file:  # one write, so that threads do not mix lines
        file.write(json.dumps(sample).encode() + b"\n")


def _medians(samples: list[Sample], quantity: Quantity, parts: int) -> list[float | None]:
    """Return the median of each of so many equal parts of the run; None if samples are missing."""
    median = statistics.median_grouped if quantity.is_count else statistics.median
    length = samples[0]["duration"] / parts
    medians: list[float | None] = []
    for start in (part * length for part in range(parts)):
        within = [sample for sample in samples if start <= sample["seconds"] < start + length]
        times = [start, *[sample["seconds"] for sample in within], start + length]
        is_complete = within and max(map(float.__sub__, times[1:], times, strict=False)) <= GAP_SECONDS_MAX
        medians.append(median(sample[quantity.key] for sample in within) if is_complete else None)
    return medians


def _print_table(agents: dict[str, list[Sample]]) -> bool:
    """Print the medians of the quarters, and return whether all limits are kept."""
    print("| agent | median of | first quarter | second | third | fourth | growth from the third | limit |")
    print("|---" * 8 + "|")
    results = []
    for name, samples in agents.items():
        for quantity in (*LIMITED, *_FIXED_LIMITS, *_UNLIMITED):
            *_, third, fourth = medians = _medians(samples, quantity, 4)
            growth = (fourth / third - 1) * 100 if third and fourth is not None else None
            limit = ""
            if quantity in LIMITED:
                results.append(growth is not None and growth < GROWTH_PERCENT_MAX)
                limit = f"{GROWTH_PERCENT_MAX:g} %"
            elif quantity in _FIXED_LIMITS:
                results.append(all(one is not None and one <= _FIXED_LIMITS[quantity] for one in medians))
                limit = f"at most {_FIXED_LIMITS[quantity]}"
            cells = [name, quantity.title, *["unknown" if one is None else f"{one:,.1f}" for one in medians]]
            cells.append("unknown" if growth is None else f"{growth:+.2f} %")
            cells.append(f"{limit}: **missed**" if limit and not results[-1] else limit)
            print(f"| {' | '.join(cells)} |")
    return all(results)


def _plot(agents: dict[str, list[Sample]]) -> str:
    """Return an SVG with a row for each agent, and in it a chart for each quantity: 60 medians, from zero up."""
    width, height, points = 150, 70, 60
    column, row = width + 20, height + 65
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {len(LIMITED) * column + 10} {len(agents) * row}"'
        ' font-family="sans-serif" font-size="11">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for y, (name, samples) in enumerate(agents.items()):
        lines.append(f'<text x="15" y="{y * row + 18}" font-weight="bold">{name}</text>')
        for x, quantity in enumerate(LIMITED):
            medians = {at: one for at, one in enumerate(_medians(samples, quantity, points)) if one is not None}
            top = max(medians.values(), default=0) * 1.25 or 1
            line = " ".join(
                f"{(at + 0.5) * width / points:.0f},{height * (1 - one / top):.1f}" for at, one in medians.items()
            )
            quarters = "".join(f"M{width * quarter / 4:g} 0v{height}" for quarter in range(5))
            lines += [
                f'<g transform="translate({x * column + 15} {y * row + 40})"><text y="-6">{quantity.title}</text>',
                f'<path d="{quarters}M0 0h{width}M0 {height}h{width}" stroke="#ddd"/>',
                f'<polyline points="{line}" fill="none" stroke="{_COLOURS[y % 2]}" stroke-width="1.5"/>',
                f'<g fill="#666" font-size="9"><text x="2" y="9">{top:,.0f}</text><text y="{height + 11}">0</text>',
                f'<text x="{width}" y="{height + 11}" text-anchor="end">{samples[0]["duration"] / 60:g} min</text>',
                "</g></g>",
            ]
    return "\n".join([*lines, "</svg>\n"])


def evaluate(directory: Path) -> bool:
    """Print the table and write the plot. Return whether two agents have samples, and keep all limits."""
    agents: dict[str, list[Sample]] = {}
    for line in (directory / SAMPLES_FILE).read_text().splitlines():
        sample = json.loads(line)
        agents.setdefault(sample["agent"], []).append(sample)
    for samples in agents.values():
        for before, sample in zip([samples[0], *samples], samples, strict=False):
            seconds = sample["seconds"] - before["seconds"] or math.inf
            sample["cpu"] = 100 * (sample["cpu_seconds"] - before["cpu_seconds"]) / seconds
            sample["rate"] = (sample["actions"] - before["actions"]) / seconds
    agents = dict(sorted(agents.items(), reverse=True))
    is_kept = _print_table(agents)
    (directory / PLOT_FILE).write_text(_plot(agents))
    return is_kept and len(agents) == 2


if __name__ == "__main__":
    sys.exit(not evaluate(Path(sys.argv[1])) if len(sys.argv) == 2 else __doc__)
