"""Shows how two texts or JSON objects differ. The time is about proportional to their length."""

from __future__ import annotations

import json
import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

#: The position of an item in the old sequence and in the new one; None where it is missing.
type _Pair = tuple[int | None, int | None]

#: Quoted texts and comments, whose brackets do not count.
_NO_CODE = re.compile(r'"(?:[^"\\]|\\.)*+"?|(?<!\S)(?:#|//).*')
_SECTION = re.compile(r"\[.+\]")


def as_json(value: object) -> str:
    """Return JSON in which equal values have the same text."""
    return json.dumps(value, sort_keys=True, ensure_ascii=False)


def field_differences(old: Mapping[str, Any], new: Mapping[str, Any]) -> Iterator[str]:
    """
    Yield a line for each value that differs.

    >>> [*field_differences({"A": {"B": 1}, "C": ["x", "y"], "D": 1}, {"A": {"B": 2}, "C": ["y"]})]
    ['A.B: 1 -> 2', 'C: - "x"', 'D: 1 -> (not set)']
    """
    for name in sorted({*old, *new}):
        yield from _differences(name, old.get(name), new.get(name))


def _differences(path: str, old: Any, new: Any) -> Iterator[str]:
    if isinstance(old, dict) and isinstance(new, dict):
        for name in sorted({*old, *new}):
            yield from _differences(f"{path}.{name}", old.get(name), new.get(name))
    elif isinstance(old, list | None) and isinstance(new, list | None) and (old or new):
        lines = item_differences([*map(as_json, old or ())], [*map(as_json, new or ())])
        yield from (f"{path}: {line}" for line in lines)
    elif as_json(old) != as_json(new):
        yield f"{path}: {' -> '.join('(not set)' if value is None else as_json(value) for value in (old, new))}"


def item_differences(old: list[str], new: list[str]) -> Iterator[str]:
    """Yield the items that were removed, behind a minus, and those that were added, behind a plus."""
    return _changed_lines(old, new, [pair for pair in _aligned(old, new) if None in pair])


def line_differences(old: list[str], new: list[str]) -> Iterator[str]:
    """
    Yield the lines that were removed or added, below the headings of the rules or sections that they are in.

    A line counts as unchanged only below the same headings, so that a rule cannot get another's content unseen.

    >>> [*line_differences(*(['key "a" {', f'  policy = "{one}"', "}"] for one in ("read", "write")))]
    ['  key "a" {', '-   policy = "read"', '+   policy = "write"']
    """
    numbers: dict[tuple[int | None, str], int] = {}
    outlines = _Outline(old, numbers), _Outline(new, numbers)
    pairs = [*_aligned(outlines[0].numbers, outlines[1].numbers)]
    shown_old = outlines[0].with_headings([first for first, second in pairs if second is None])
    shown_new = outlines[1].with_headings([second for first, second in pairs if first is None])
    return _changed_lines(old, new, [pair for pair in pairs if pair[0] in shown_old or pair[1] in shown_new])


def _changed_lines(old: list[str], new: list[str], pairs: list[_Pair]) -> Iterator[str]:
    for first, second in pairs:
        if first is not None:
            yield f"{'-' if second is None else ' '} {old[first]}"
        elif second is not None:
            yield f"+ {new[second]}"


class _Outline:
    """
    Finds the heading of each line of a text: by brackets, by indentation, or as a line such as C{[section]}.

    @ivar numbers: for each line, one that stands for its text and those of all its headings.
    """

    def __init__(self, lines: list[str], known: dict[tuple[int | None, str], int]) -> None:
        """
        Number the lines of a text.

        @param known: the numbers so far, by the heading's number and the text. It gets the new ones.
        """
        self._headings = [*_headings_of(lines)]
        self.numbers: list[int] = []
        for line, heading in zip(lines, self._headings, strict=True):
            self.numbers.append(
                known.setdefault((None if heading is None else self.numbers[heading], line), len(known))
            )

    def with_headings(self, positions: list[int | None]) -> set[int]:
        """Return the positions of some lines and of all their headings."""
        found: set[int] = set()
        for position in positions:
            at = position
            while at is not None and at not in found:
                found.add(at)
                at = self._headings[at]
        return found


def _headings_of(lines: list[str]) -> Iterator[int | None]:
    """Yield for each line the position of the last one that is less deep. Blank lines and comments have none."""
    brackets = 0
    outer: list[tuple[tuple[int, int], int]] = []  # the depth and the position of each line that may be a heading
    for at, line in enumerate(lines):
        if not (text := line.strip()) or text.startswith(("#", "//")):
            yield None
            continue
        code = _NO_CODE.sub("", line)
        opened = code.count("{") + code.count("[") - code.count("}") - code.count("]")
        depth = brackets, -1 if _SECTION.fullmatch(code.rstrip()) else len(line) - len(line.lstrip())
        while outer and outer[-1][0] >= depth:
            outer.pop()
        yield outer[-1][1] if outer else None
        # An object in a list has no name, so its first field stands for it.
        is_name = len(outer) > 1 and outer[-1][1] == at - 1 and lines[at - 1].strip() == "{" and not opened
        outer.append((outer[-1][0] if is_name else depth, at))
        brackets = max(brackets + opened, 0)


def _aligned(old: Sequence[Hashable], new: Sequence[Hashable]) -> Iterator[_Pair]:
    """Yield a pair for each item, in their order. C{difflib} would need quadratic time or more."""
    for (first, second), (next_first, next_second) in pairwise([(-1, -1), *_anchors(old, new), (len(old), len(new))]):
        if first >= 0:
            yield first, second
        yield from _aligned_between(old, new, range(first + 1, next_first), range(second + 1, next_second))


def _anchors(old: Sequence[Hashable], new: Sequence[Hashable]) -> list[tuple[int, int]]:
    """Return the positions of the most items that each sequence has once, and that both have in the same order."""
    old_counts, new_counts = Counter(old), Counter(new)
    in_new = {item: at for at, item in enumerate(new) if old_counts[item] == new_counts[item] == 1}
    ends: list[tuple[int, int]] = []  # for each length, the end of the best chain so far
    previous: dict[tuple[int, int], tuple[int, int] | None] = {}
    for pair in ((at, in_new[item]) for at, item in enumerate(old) if item in in_new):
        length = bisect_left(ends, pair[1], key=lambda end: end[1])
        previous[pair] = ends[length - 1] if length else None
        ends[length : length + 1] = [pair]
    chain = ends[-1:]
    while chain and (earlier := previous[chain[-1]]):
        chain.append(earlier)
    return chain[::-1]


def _aligned_between(old: Sequence[Hashable], new: Sequence[Hashable], left: range, right: range) -> Iterator[_Pair]:
    """Pair the items of two ranges in one pass. Of two that differ, the old one goes if the rest has too many such."""
    surplus = Counter(old[at] for at in left)
    surplus.subtract(new[at] for at in right)
    first, second = left.start, right.start
    while first < left.stop and second < right.stop:
        if old[first] == new[second]:
            yield first, second
            first, second = first + 1, second + 1
        elif surplus[old[first]] > 0 or surplus[new[second]] >= 0:
            yield first, None
            surplus[old[first]] -= 1
            first += 1
        else:
            yield None, second
            surplus[new[second]] += 1
            second += 1
    yield from ((at, None) for at in range(first, left.stop))
    yield from ((None, at) for at in range(second, right.stop))
