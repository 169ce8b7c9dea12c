"""
C{acl-bootstrap-reset}: allows a second ACL bootstrap if all management tokens were lost. The file in the data directory
has the index from the error of C{consul acl bootstrap}, and is used once.

Source: Consul's documentation of resetting the ACL system.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

from twisted.logger import Logger

from txconsul.language.text_file_decoding import to_text
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import Files
from txconsul.storage.limited_worker import LimitedWorker

_FILE = "acl-bootstrap-reset"
_NUMBER = re.compile(r"\s*([0-9]{1,20})", re.ASCII)


class BootstrapReset:
    """
    Reads and deletes the file C{acl-bootstrap-reset}.

    @param directory: the data directory; empty for none.
    """

    _log = Logger("txconsul.server")

    def __init__(self, directory: str, worker: Worker, files: Files | None = None) -> None:
        self._files = files or Files()
        self._path = Path(directory) / _FILE if directory else None
        self._worker = LimitedWorker(worker)

    async def index(self) -> int:
        """Return the index in the reset file, or 0 if the file is missing, unreadable or has no index."""
        if self._path is None:
            return 0
        try:
            match = _NUMBER.match(await self._worker.run(self._read))
        except FileNotFoundError:
            return 0
        except OSError as error:
            self._log.error("Cannot read {path}: {error}", path=str(self._path), error=error)
            return 0
        if match is None:
            self._log.error("There is no index in {path}", path=str(self._path))
            return 0
        return int(match[1])

    def _read(self) -> str:
        with self._files.reader(str(self._path)) as file:
            return to_text(file.read())

    async def forget(self) -> None:
        """Delete the file."""
        if self._path is not None:
            with suppress(FileNotFoundError):
                await self._worker.run(self._files.unlink, str(self._path))
