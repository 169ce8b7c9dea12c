"""The output of benchmarks: Markdown tables, and profiles."""

import pstats
from collections.abc import Sequence
from pathlib import Path
from statistics import median

#: The exit status of a benchmark that ran to its end, but measured a figure above its limit.
ABOVE_LIMIT = 3


def format_row(*cells: object) -> str:
    """One line of a Markdown table."""
    return f"| {' | '.join(map(str, cells))} |"


def format_header(*titles: str) -> str:
    """The first two lines of a Markdown table."""
    return f"{format_row(*titles)}\n|{'---|' * len(titles)}"


def format_spread(ratios: Sequence[float]) -> list[str]:
    """The cells for the median of ratios, and for their range."""
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}" if len(ratios) > 1 else "-"
    return [f"{median(ratios):.2f}" if ratios else "-", spread]


def print_header(*titles: str) -> None:
    """Start a table, after an empty line."""
    print(f"\n{format_header(*titles)}", flush=True)


def print_row(*cells: object) -> None:
    """Print a row of a table at once, so that it shows the progress."""
    print(format_row(*cells), flush=True)


def print_profile(path: str) -> None:
    """Print the ten functions of a cProfile file that took the most time."""
    functions = pstats.Stats(path).stats  # type: ignore[attr-defined]
    total = sum(times[2] for times in functions.values())
    print_header("function", "calls", "own time", "share")
    for (file, line, name), (_, calls, own, _, _) in sorted(functions.items(), key=lambda item: -item[1][2])[:10]:
        place = f"{Path(file).parent.name}/{Path(file).name}:{line} {name}" if line else name
        print_row(f"`{place}`", f"{calls:,}", f"{own:.2f} s", f"{own / total:.0%}")
