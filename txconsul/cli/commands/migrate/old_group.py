"""Finds the last Raft group in the data directory of a stopped server, without opening its stores."""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgpack
import msgspec

from txconsul.system.paths import is_directory, is_file

#: How the data of a configuration entry begins. Each backend stores that data unchanged.
_CONFIGURATION = re.compile(rb"\x81\xa7Servers(?:[\x91-\x9f]|\xdc..)\x83\xa7Address", re.DOTALL)
#: The most bytes that are read for such an entry.
_ENTRY_BYTES = 1 << 16
#: What reading a damaged entry or file may raise.
_DAMAGE = (ValueError, KeyError, TypeError, msgpack.UnpackException, msgspec.MsgspecError)


def had_other_servers(directory: Path) -> bool:
    """
    Return whether a server's newest Raft configuration has other servers. If this one has left, only they are listed.

    @raise OSError: a file cannot be read.
    """
    raft, id_file = directory / "raft", directory / "node-id"
    segments = [path for path in _entries(raft / "wal") if path.suffix == ".wal"]
    logs = filter(is_file, sorted([*_entries(raft), *segments]))
    groups = [*_groups_of_snapshots(raft), *[group for path in logs for group in _groups_of_log(path)]]
    _, ids = max(reversed(groups), key=lambda group: group[0], default=(0, []))
    if len(ids) == 1 and is_file(id_file) and (node_id := id_file.read_text(errors="replace").strip().lower()):
        return ids != [node_id] and any(node_id in earlier for _, earlier in groups)  # node_id may override the file
    return len(ids) > 1


def _entries(folder: Path) -> list[Path]:
    """Return what is in a folder, if there is one. C{glob} would hide that it cannot be read."""
    return [*folder.iterdir()] if is_directory(folder) else []


def _groups_of_snapshots(raft: Path) -> Iterator[tuple[float, list[str]]]:
    """Yield the index of each snapshot, and the IDs of its servers."""
    for path in filter(is_file, [folder / "meta.json" for folder in _entries(raft / "snapshots")]):
        with suppress(*_DAMAGE):
            meta = msgspec.json.decode(path.read_bytes())
            yield int(meta["Index"]), [server["ID"] for server in meta["Configuration"]["Servers"]]


def _groups_of_log(path: Path) -> Iterator[tuple[float, list[str]]]:
    """
    Yield the index and the IDs of each configuration in a file.

    BoltDB has the entries in any order, also deleted ones, and the index is the second field after the data. Segments
    have them in order, so the last one counts: their index is given as infinite.
    """
    if not path.stat().st_size:
        return
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        for start in [match.start() for match in _CONFIGURATION.finditer(data)]:
            unpacker = msgpack.Unpacker(max_buffer_size=_ENTRY_BYTES)
            unpacker.feed(data[start : start + _ENTRY_BYTES])
            with suppress(*_DAMAGE):
                ids = [server["ID"] for server in unpacker.unpack()["Servers"]]
                if path.name == "raft.db":
                    yield int({unpacker.unpack(): unpacker.unpack() for _ in range(2)}["Index"]), ids
                else:
                    yield float("inf"), ids
