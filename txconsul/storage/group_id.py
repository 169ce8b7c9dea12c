"""The file C{group-id}, in C{raft/} and in each snapshot: the ID of the Raft group, and its CRC."""

from __future__ import annotations

from pathlib import Path
from zlib import crc32

from txconsul.storage.file_system import Files

GROUP_ID_NAME = "group-id"


def encode_group_id(id: str) -> bytes:
    """Return the content of the file."""
    return b"%s %08x\n" % (id.encode(), crc32(id.encode()))


def decode_group_id(data: bytes | None) -> str:
    """Return the ID in the content of the file; empty if the file is missing or damaged."""
    id = (data or b"").rpartition(b" ")[0].decode(errors="replace")
    return id if data == encode_group_id(id) else ""


def read_group_id(folder: Path, files: Files | None = None) -> str:
    """Return the ID in the file of a folder; empty if it is missing, damaged or unreadable. This blocks."""
    try:
        with (files or Files()).reader(str(folder / GROUP_ID_NAME)) as file:
            return decode_group_id(file.read())
    except OSError:
        return ""
