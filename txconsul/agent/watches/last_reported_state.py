"""
Store the last reported state of each watch in the data directory. A restart then repeats no event, and no data for a
watch with C{repeat_at_start = false}.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

from twisted.logger import Logger

from txconsul.records.watches.change_detection import Cursor
from txconsul.storage.file_writer import Content, FileWriter

_NAME = "watches.json"
_WITHOUT_TOKEN = "key_without_token"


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
        self._cursors: dict[str, Cursor] = {}
        #: The C{key_without_token} of each watch, by its key. It is empty if an earlier release has stored the cursor.
        self._watches: dict[str, str] = {}
        self._read()

    def find(self, key: str) -> Cursor:
        """Return a watch's cursor; for a new watch, an empty one."""
        return self._cursors.get(key, Cursor())

    def keep(self, key: str, cursor: Cursor) -> None:
        """Store a watch's cursor after its handler has run."""
        self._cursors[key] = cursor
        self._write()

    def change_watches(self, watches: Mapping[str, str]) -> dict[str, str]:
        """
        Delete the cursors of watches that do not exist any more, unless a new one differs only in its token.

        @param watches: the C{key_without_token} of each watch, by its key.
        @return: the new keys of the watches with another token, by their former ones.
        """
        old_contents = self._contents()
        removed = {key: without_token for key, without_token in self._watches.items() if key not in watches}
        new_keys: dict[str, str] = {}
        for key in [key for key in watches if key not in self._watches]:
            if former := next((old_key for old_key in removed if removed[old_key] == watches[key]), ""):
                del removed[former]
                new_keys[former] = key
        self._watches = dict(watches)
        self._cursors = {new_keys.get(key, key): cursor for key, cursor in self._cursors.items() if key not in removed}
        if self._contents() != old_contents:
            self._write()
        return new_keys

    def _read(self) -> None:
        if self._path is None:
            return
        try:
            for key, item in json.loads(self._path.read_bytes()).items():
                self._cursors[key], self._watches[key] = Cursor.read(item), item.get(_WITHOUT_TOKEN, "")
        except FileNotFoundError:
            pass
        except (OSError, ValueError, AttributeError, RecursionError) as error:
            self._log.error(
                "Cannot read the state of the watches, so their handlers run again: path={path}: {error}",
                path=str(self._path),
                error=error,
            )

    def _contents(self) -> dict[str, dict[str, str]]:
        return {key: one.write() | {_WITHOUT_TOKEN: self._watches.get(key, "")} for key, one in self._cursors.items()}

    def _write(self) -> None:
        if self._path is None:
            return
        data = json.dumps(self._contents()).encode()
        self._writer.write_unobserved({self._path: Content(data)})
