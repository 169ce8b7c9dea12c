"""
Let a corrected C{encrypt} replace keyring files that were never used.

Usually the files count, since keys may have been rotated. But an agent that was started with a wrong key could then
never join. So an agent records that it has made its keyrings itself, and deletes the record when it meets another agent
in any pool, or when its keys are changed. Data directories of Consul and of earlier releases have no such record.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from hashlib import sha256

from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import DiskFailed, DiskFull
from txconsul.gossip.pool import GossipPool
from txconsul.serf.keyring_file import KEYRING_BYTES_MAX, read_keyring
from txconsul.serf.outputs import Event, MemberEvent, RingChanged
from txconsul.serf.snapshot import LINE_BYTES_MAX, Snapshot
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import DiskErrors, Files, replace_file
from txconsul.swim.keyring import BadKey

#: The record. It has a digest of the key, so that it does not hold for a keyring that was copied from another agent.
FILE = "keyrings.unused"
_POOLS = ("local", "remote")

_log = Logger("txconsul.agent")


class UnusedKeyrings:
    """The record for the LAN and the WAN keyring of one agent."""

    def __init__(self, directory: str, own_names: Collection[str], worker: Worker, files: Files | None = None) -> None:
        """@param own_names: of this agent in its pools."""
        self._directory = directory
        self._path = os.path.join(directory, FILE)
        self._own_names = frozenset(own_names)
        self._worker = worker
        self._files = files or Files()
        self._may_exist = True

    def prepare(self, key: bytes) -> Deferred[None]:
        """
        Delete the keyring files if they are unused and have another key. Call this before the pools read them. After
        an error of the disk, which is logged, the files count as usual.

        @param key: from which the pools create missing keyring files.
        """
        return self._worker.run(self._prepare, key).addCallbacks(self._on_prepared, self._log_error)

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Delete the record when the keyrings are in use."""
        has_met = isinstance(event, MemberEvent) and event.member.name not in self._own_names
        if self._may_exist and (has_met or isinstance(event, RingChanged)):
            self._may_exist = False
            self._worker.run(self._delete, self._path).addErrback(self._log_error)

    def _on_prepared(self, is_replaced: bool) -> None:
        if is_replaced:
            _log.warn("encrypt has changed, and replaces the stored gossip key: this agent has never met another one")

    def _log_error(self, reason: Failure) -> None:
        reason.trap(DiskFailed, DiskFull)
        self._may_exist = True
        _log.error("Cannot record whether the gossip keyring was used: {error}", error=reason.value)

    # ---- blocking work ----

    def _prepare(self, key: bytes) -> bool:
        """Return whether keyrings were deleted. A crash between any two steps leaves the next start the same choice."""
        with DiskErrors(self._directory):
            paths = [os.path.join(self._directory, f"{pool}.keyring") for pool in _POOLS]
            keyrings = {path: data for path in paths if (data := self._read(path)) is not None}
            if keyrings:
                record = self._read(self._path)
                if record is None or record == _digest(key):
                    return False
                if any(_record_for(data) != record for data in keyrings.values()) or self._has_met_others():
                    return False
                for path in keyrings:
                    self._delete(path)
            replace_file(self._files, self._path, _digest(key))
            return bool(keyrings)

    def _has_met_others(self) -> bool:
        """Return whether Serf's snapshots name another member. An earlier release may have run and left the record."""
        for pool in _POOLS:
            snapshot = Snapshot(rejoin_after_leave=True)
            with suppress(FileNotFoundError), self._files.reader(f"{self._directory}/{pool}.snapshot") as reader:
                lines = iter(lambda: reader.readline(LINE_BYTES_MAX), b"")
                snapshot.replay(line for line in lines if line.startswith(b"alive: "))
            if snapshot.members.keys() - self._own_names:
                return True
        return False

    def _read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError), self._files.reader(path) as reader:
            return reader.read(KEYRING_BYTES_MAX + 1)
        return None

    def _delete(self, path: str) -> None:
        with DiskErrors(path), suppress(FileNotFoundError):
            self._files.unlink(path)
            self._files.sync_directory(self._directory)


def _digest(key: bytes) -> bytes:
    return b"%s\n" % sha256(key).hexdigest().encode()


def _record_for(keyring: bytes) -> bytes | None:
    """Return the record that a keyring file has if it was made from one key; None for any other file."""
    try:
        keys = read_keyring(keyring).keys
    except BadKey:
        return None
    return _digest(keys[0]) if len(keys) == 1 else None
