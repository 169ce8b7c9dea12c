"""
Record changes of several small files before they are made, so that a start can finish what a crash has interrupted.

The log has one batch of changes, and is empty between batches. It is a CRC of 4 bytes, then a msgpack list. For each
file, that has the path below the log's directory, the SHA-256 of the old content, and the new content. Nil stands for
a file that does not exist.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from zlib import crc32

from msgspec import msgpack

from txconsul.storage.file_system import Files, open_descriptor, write_all

_Entries = list[tuple[str, bytes | None, bytes | None]]


class RedoLog:
    """
    The log for two folders beside it. Methods that use the disk block, and may raise L{OSError}.

    @param owners: the name of a folder whose files must not exist without their files in the folder C{parts}.
    """

    def __init__(self, path: str, owners: str, parts: str) -> None:
        self.path = path
        self._root = os.path.dirname(path)
        self._owners, self._parts = f"{self._root}/{owners}", f"{self._root}/{parts}"
        self._files = Files()
        self._has_synced_name = False
        #: Whether a start may find entries. Those that were cleared without a sync may return after a power cut.
        self._may_have_entries = True

    def covers(self, path: str) -> bool:
        """Return whether a file is in one of the two folders."""
        return os.path.dirname(path) in (self._owners, self._parts)

    def stage(self, path: str, is_deleted: bool) -> int:
        """Return when a file is changed: first parts are written, then owners change, then parts are deleted."""
        folder = os.path.dirname(path)
        return 1 if folder == self._owners else 2 if folder == self._parts and is_deleted else 0

    def write(self, changes: Mapping[str, bytes | None]) -> None:
        """Make these changes the durable content of the log. A single one is atomic, and needs no entry."""
        entries: _Entries = []
        for path, data in changes.items():
            if (old := _digest(self._read(path))) != _digest(data):
                entries.append((path.removeprefix(f"{self._root}/"), old, data))
        if len(entries) > 1:
            self._may_have_entries = True
            text = msgpack.encode(entries)
            self._replace(_checksum(text) + text, os.O_CREAT)
            if not self._has_synced_name:
                self._files.sync_directory(self._root)
                self._has_synced_name = True
        elif entries and self._may_have_entries:
            with suppress(FileNotFoundError):
                self._replace(b"", 0)
            self._may_have_entries = False

    def clear(self) -> None:
        """Empty the log, if possible. That needs no sync, because it does no harm to repeat a complete batch."""
        with suppress(OSError):
            if self._may_have_entries and os.path.getsize(self.path):
                self._files.close(self._files.open(self.path, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW))

    def begun_changes(self) -> dict[str, bytes | None]:
        """
        Return the changes in the log if some of them were made. There are none if a file has neither its old nor its
        new content: then a program that does not know the log has used the directory since.
        """
        text = self._read(self.path) or b""
        if len(text) <= 4 or text[:4] != _checksum(text[4:]):  # no file is changed before the log is complete
            return {}
        changes, has_begun = {}, False
        for name, old, data in msgpack.decode(text[4:], type=_Entries):
            path = f"{self._root}/{name}"
            if (present := _digest(self._read(path))) not in (old, _digest(data)):
                return {}
            changes[path] = data
            has_begun |= present != old
        return changes if has_begun else {}

    def _read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError, NotADirectoryError), self._files.reader(path) as file:
            return file.read()
        return None

    def _replace(self, data: bytes, flags: int) -> None:
        with open_descriptor(self._files, self.path, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW | flags) as descriptor:
            write_all(self._files, descriptor, data, 0)
            self._files.sync_data(descriptor)


def _digest(data: bytes | None) -> bytes | None:
    return None if data is None else sha256(data).digest()


def _checksum(text: bytes) -> bytes:
    return crc32(text).to_bytes(4, "little")
