"""
The files of txconsul's own web UI, kept in memory under one version.

A browser keeps the files of a version for good, and never gets a file of another version under that address. So an
upgrade cannot mix old and new modules.
"""

from __future__ import annotations

import os
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

#: Hexadecimal digits of a version.
VERSION_LENGTH = 12


class UIFiles(NamedTuple):
    """
    @ivar version: follows from the names and contents, so it is the same at all agents of a release.
    @ivar contents: by path below the directory.
    @ivar stats: the name, size and time of each file when it was read.
    """

    version: str
    contents: dict[str, bytes]
    stats: list[tuple[str, int, int]]


def read_files(root: Path, earlier: UIFiles | None) -> UIFiles:
    """
    Read a directory, unless it is unchanged since an earlier result. This waits for the disk.

    @raise OSError: a file cannot be read.
    """
    stat_by_name = {path.relative_to(root).as_posix(): path.stat() for path in root.rglob("*") if os.path.isfile(path)}
    stats = sorted([(name, stat.st_size, stat.st_mtime_ns) for name, stat in stat_by_name.items()])
    if earlier is not None and earlier.stats == stats:
        return earlier
    contents = {name: (root / name).read_bytes() for name, _, _ in stats}
    digest = sha256()
    for name, data in contents.items():
        digest.update(b"%b %d\n%b" % (name.encode(), len(data), data))
    return UIFiles(digest.hexdigest()[:VERSION_LENGTH], contents, stats)
