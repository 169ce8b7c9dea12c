"""
The limits of this process's control groups, in versions 1 and 2. Only Linux has them. Their files are on no disk.

Source: the kernel's documentation of cgroups.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from txconsul.records.raft.status import ProcessLimits

#: Version 1 shows a number above this for memory without a limit.
_UNLIMITED_BYTES = 1 << 60


def process_limits(root: Path = Path("/")) -> ProcessLimits:
    """Return the lowest CPU limit that has throttled this process's groups, and their lowest memory limit."""
    millicores, limits_and_usage = [], []
    for group in _groups(root, "cpu"):
        with suppress(ValueError, IndexError):  # it has no limit
            quota, period = map(int, _words(group, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"))
            stat_words = _words(group, "cpu.stat")
            if quota > 0 and int(stat_words[stat_words.index("nr_throttled") + 1]):
                millicores.append(1000 * quota // period)
    for group in _groups(root, "memory"):
        with suppress(ValueError):
            file_names = ("memory.max", "memory.current", "memory.limit_in_bytes", "memory.usage_in_bytes")
            limit, used = map(int, _words(group, *file_names))
            if limit < _UNLIMITED_BYTES:
                limits_and_usage.append((limit, used))
    limit, used = min(limits_and_usage, default=(0, 0))
    return ProcessLimits(millicores=min(millicores, default=0), memory_max=limit, memory_used=used)


def _groups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the directories of this process's group and its parents. A container may have only the topmost."""
    for line in _words(root, "proc/self/cgroup"):
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers or controller in controllers.split(","):
            group = Path(path.lstrip("/"))
            yield from [root / "sys/fs/cgroup" / controllers / one for one in (group, *group.parents)]


def _words(directory: Path, *names: str) -> list[str]:
    """Return the words of those files that can be read."""
    words = []
    for name in names:
        with suppress(OSError):
            words += (directory / name).read_text(errors="replace").split()
    return words
