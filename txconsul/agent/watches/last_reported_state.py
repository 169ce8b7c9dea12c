"""
Store the last reported state of each watch in the data directory. A restart then repeats no event, and no data for a
watch with C{repeat_at_start = false}.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path

from twisted.logger import Logger

from txconsul.storage.file_writer import Content, FileWriter
from txconsul.watches.change_detection import Cursor

_NAME = "watches.json"


class Cursors:
    """
    One JSON file: cursors by the key of their watch. A lost cursor only costs one more call of a handler. So the file
    is replaced atomically, but without a sync.

    @param directory: the data directory; None to keep cursors only in memory.
    """

    _log = Logger("txconsul.agent.watch")

    def __init__(self, directory: str | None, writer: FileWriter | None = None) -> None:
        self._writer = writer or FileWriter()
        self._path = None if directory is None else Path(directory, _NAME)
        self._cursors = self._read()

    def find(self, key: str) -> Cursor:
        """Return a watch's cursor; for a new watch, an empty one."""
        return self._cursors.get(key, Cursor())

    def keep(self, key: str, cursor: Cursor) -> None:
        """Store a watch's cursor after its handler has run."""
        self._cursors[key] = cursor
        self._write()

    def rename(self, former_key: str, key: str) -> None:
        """Give a cursor another key, if it exists."""
        if former_key in self._cursors:
            self.keep(key, self._cursors.pop(former_key))

    def forget_others(self, keys: Iterable[str]) -> None:
        """Delete the cursors of watches that do not exist any more."""
        current = set(keys)
        others = [key for key in self._cursors if key not in current]
        for key in others:
            del self._cursors[key]
        if others:
            self._write()

    def _read(self) -> dict[str, Cursor]:
        if self._path is None:
            return {}
        try:
            stored = json.loads(self._path.read_bytes())
            return {key: Cursor.read(item) for key, item in stored.items()}
        except FileNotFoundError:
            return {}
        except (OSError, ValueError, AttributeError, RecursionError) as error:
            self._log.error(
                "Cannot read the state of the watches, so their handlers run again: path={path}: {error}",
                path=str(self._path),
                error=error,
            )
            return {}

    def _write(self) -> None:
        if self._path is None:
            return
        data = json.dumps({key: cursor.write() for key, cursor in self._cursors.items()}).encode()
        self._writer.write_unobserved({self._path: Content(data)})
