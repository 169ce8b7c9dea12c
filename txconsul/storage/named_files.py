"""Small files of the data directory by their relative names, on disk or in memory. All methods may block."""

from __future__ import annotations

import os
import typing
from collections.abc import MutableMapping
from pathlib import Path

from txconsul.storage.file_system import DiskErrors, Files, open_descriptor, replace_file
from txconsul.system.umask import mode_by_umask


class NamedFiles(typing.Protocol):
    """Both methods may raise L{DiskFailed<txconsul.errors.DiskFailed>} or L{DiskFull<txconsul.errors.DiskFull>}."""

    def read(self, name: str) -> bytes | None:
        """The content of a file; None if it does not exist."""

    def write(self, name: str, data: bytes, *, is_public: bool = False) -> None:
        """Replace a file durably and atomically. Unless it is public, only its owner can read it."""


class FilesInDirectory:
    """L{NamedFiles} on disk. A name has at most one directory."""

    def __init__(self, directory: str, files: Files | None = None) -> None:
        self._directory = directory
        self._files = files or Files()

    def read(self, name: str) -> bytes | None:
        path = Path(self._directory, name)
        with DiskErrors(str(path)):
            try:
                with self._files.reader(str(path)) as file:
                    return file.read()
            except FileNotFoundError:
                return None

    def write(self, name: str, data: bytes, *, is_public: bool = False) -> None:
        path, files = Path(self._directory, name), self._files
        with DiskErrors(str(path)):
            if not files.is_directory(str(path.parent)):
                files.make_directory(str(path.parent))
                self._set_mode(path.parent, 0o755 & mode_by_umask())
                files.sync_directory(self._directory)
            replace_file(files, str(path), data)
            if is_public:
                self._set_mode(path, 0o644)

    def _set_mode(self, path: Path, mode: int) -> None:
        with open_descriptor(self._files, str(path), os.O_RDONLY) as descriptor:
            os.fchmod(descriptor, mode)


class FilesInMemory:
    """L{NamedFiles} in a mapping, which may outlive an agent."""

    def __init__(self, contents: MutableMapping[str, bytes]) -> None:
        self._contents = contents

    def read(self, name: str) -> bytes | None:
        return self._contents.get(name)

    def write(self, name: str, data: bytes, *, is_public: bool = False) -> None:
        self._contents[name] = data
