"""Reads and writes the file C{protection} of the data directory."""

from __future__ import annotations

import os

import msgspec
from msgspec.structs import replace
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.server.stores import Stores
from txconsul.configuration.own_files import PROTECTION_FILE
from txconsul.configuration.protection_file import ProtectionRecord, decode_record
from txconsul.errors import DiskFailed, DiskFull

_log = Logger("txconsul.agent")


class ProtectionFile:
    """
    The record, and its file.

    @ivar is_new: there was no record at the start: this is the first one, or the last one was of an earlier release.
    """

    def __init__(self, data_dir: str, stores: Stores) -> None:
        """Read the file. This blocks."""
        self._stores = stores
        path, data = os.path.join(data_dir, PROTECTION_FILE), stores.named_files.read(PROTECTION_FILE)
        self._stored = decode_record(data)
        if data is not None and self._stored is None:
            _log.warn("{path} is damaged, and is written again from the present settings", path=path)
        self.is_new = self._stored is None
        self.record = self._stored or ProtectionRecord()
        self.path = path

    def change(self, **fields: object) -> None:
        """Change fields of the record, and start to write it unless the file has the same."""
        self.record = replace(self.record, **fields)
        if self.record != self._stored:
            self._stored, data = self.record, msgspec.json.encode(self.record) + b"\n"
            self._stores.files.run(self._stores.named_files.write, PROTECTION_FILE, data).addErrback(self._on_error)

    def is_deleted(self) -> bool:
        """Return whether an operator has deleted the file. This blocks."""
        return self._stores.named_files.read(PROTECTION_FILE) is None

    def forget(self) -> None:
        """Begin an empty record. The next change writes it."""
        self.record, self._stored = ProtectionRecord(), None

    def _on_error(self, reason: Failure) -> None:
        reason.trap(DiskFull, DiskFailed)
        self._stored = None
        _log.error("Cannot record which protection is on. A reload tries again: {error}", error=reason.value)
