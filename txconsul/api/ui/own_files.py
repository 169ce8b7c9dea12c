"""
The files of txconsul's own web UI, kept in memory under one version.

A browser keeps the files of a version for good, and never gets a file of another version under that address. So an
upgrade cannot mix old and new modules.
"""

from __future__ import annotations

from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

#: Hexadecimal digits of a version.
VERSION_LENGTH = 12


class UIFiles(NamedTuple):
    """
    @ivar version: follows from the names and contents, so it is the same at all agents of a release.
    @ivar contents: by path below the directory.
    """

    version: str
    contents: dict[str, bytes]


def read_files(root: Path) -> UIFiles:
    """
    Read a directory. This waits for the disk.

    @raise OSError: a file cannot be read.
    """
    paths = (directory / name for directory, _, names in root.walk() for name in names)
    contents = {path.as_posix().removeprefix(f"{root.as_posix()}/"): path.read_bytes() for path in paths}
    if not contents:
        raise FileNotFoundError(f"{root} has no files")
    digest = sha256()
    for name, data in sorted(contents.items()):
        digest.update(b"%b %d\n%b" % (name.encode(), len(data), data))
    return UIFiles(digest.hexdigest()[:VERSION_LENGTH], contents)


@cache
def own_files() -> UIFiles:
    """Return the files of this program. They are read once, so an upgrade changes nothing until the next start."""
    return read_files(Path(__file__).parent / "web")
