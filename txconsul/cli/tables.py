"""
Text in columns, aligned in the two ways of Consul's command line.

Source: the documentation of the Go packages columnize (L{table}) and text/tabwriter (L{align}).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from txconsul.cli.control_characters import escaped_line

_GAP = "  "


def table(rows: Iterable[Sequence[str]]) -> str:
    """
    Rows of cells, in columns as wide as their widest cell. The last cell of a row is not padded.

    >>> table([["Node", "DC"], ["n1", "dc1"]])
    'Node  DC\\nn1    dc1'
    """
    cells = [[escaped_line(cell.strip()) for cell in row] for row in rows]
    widths: list[int] = []
    for row in cells:
        widths += [0] * (len(row) - len(widths))
        for column, cell in enumerate(row):
            widths[column] = max(widths[column], len(cell))
    return "\n".join(
        _GAP.join([*(cell.ljust(width) for cell, width in zip(row[:-1], widths, strict=False)), *row[-1:]])
        for row in cells
    )


def align(text: bytes, *, width_min: int = 0, padding: int = 6) -> bytes:
    """
    Align the cells of a string with spaces. A cell ends with a tab; the text after a line's last tab belongs to no
    column. A column is a run of adjacent lines that have a cell there.

    @param width_min: the minimal width of a column, with its padding.

    >>> align(b"a\\tb\\nlong\\tc", padding=1)
    b'a    b\\nlong c'
    """
    lines = [line.split(b"\t") for line in text.split(b"\n")]
    widths = [[0] * (len(cells) - 1) for cells in lines]
    runs = [(0, len(lines), 0)]
    while runs:
        runs += _measure(lines, widths, *runs.pop(), width_min, padding)
    return b"\n".join(
        b"".join([*(_pad(cell, width) for cell, width in zip(cells, row, strict=False)), cells[-1]])
        for cells, row in zip(lines, widths, strict=True)
    )


def _measure(
    lines: list[list[bytes]], widths: list[list[int]], start: int, end: int, column: int, width_min: int, padding: int
) -> Iterator[tuple[int, int, int]]:
    """Set the widths of a column's runs between two lines. Yield each run's start and end, and the next column."""
    run_start = start
    while run_start < end:
        if len(lines[run_start]) - 1 <= column:
            run_start += 1
            continue
        run_end = run_start
        while run_end < end and len(lines[run_end]) - 1 > column:
            run_end += 1
        widest = max(_length(lines[row][column]) for row in range(run_start, run_end))
        width = max(widest + padding, width_min)
        for row in range(run_start, run_end):
            widths[row][column] = width
        yield run_start, run_end, column + 1
        run_start = run_end


def _length(cell: bytes) -> int:
    return len(cell.decode("utf-8", "replace"))


def _pad(cell: bytes, width: int) -> bytes:
    return cell + b" " * (width - _length(cell))
