"""
Store registrations in the data directory, as JSON with one file for each, as Consul does.

A damaged file is logged and left as it is, so that it does not affect the others. A file that cannot be read is an
error: without it, the agent would deregister the service. The last member of each object is a checksum of everything
before it. Files of earlier releases and Consul's own have none.

A file's name is the SHA-256 of its ID. Consul 1.10 and earlier used MD5; such files are renamed when they are read.

A service and its checks change together, by a redo log.

Source: the layout of Consul's data directory (C{services}, C{checks}, C{checks/state}).
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Literal
from zlib import crc32

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.errors import Corrupt
from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.catalog.services import CheckType, NodeService
from txconsul.records.codec import json
from txconsul.records.health import HealthCheck
from txconsul.storage.directory import sync_directory
from txconsul.storage.file_writer import TEMPORARY, Changes, Content, FileName, FileWriter, RedoLog
from txconsul.system.paths import exists

_CHECKSUM = re.compile(rb',"Checksum":"([0-9a-f]{8})"}\s*\Z')
_OLD_NAME_LENGTH = 32
_KINDS = ("services", "checks", "sidecar-ports", "exposed-ports", "file-tags")


class PersistedService(Record, frozen=True):
    """
    A service from the HTTP API. C{locally_registered_as_sidecar} is not part of the service's JSON.

    @ivar automatic_port: whether the agent has chosen its port. Consul and earlier releases do not say so.
    @ivar has_new_tags: the catalog has not got its tags yet, so it may not override them.
    @ivar default_token: the agent's default token at the registration, if that had no token.
    """

    token: str = ""
    service: NodeService = NodeService()
    source: str = "remote"
    locally_registered_as_sidecar: bool = False
    automatic_port: Annotated[bool, OMIT_JSON] = False
    has_new_tags: Annotated[bool, OMIT_JSON] = False
    default_token: Annotated[str, OMIT_JSON] = ""


class SidecarPort(Record, frozen=True):
    """The port that the agent has chosen for a sidecar of a configuration file, or for a check through a sidecar."""

    id: str = ""
    port: int = 0


class PersistedTags(Record, frozen=True):
    """The tags that a configuration file has given to a service."""

    id: str = ""
    tags: tuple[str, ...] = ()


class PersistedCheck(Record, frozen=True):
    """A check from the HTTP API. C{chk_type} is its definition, None for a maintenance check."""

    check: HealthCheck = HealthCheck()
    chk_type: CheckType | None = None
    token: str = ""
    source: str = "remote"
    default_token: Annotated[str, OMIT_JSON] = ""


class CheckState(Record, frozen=True):
    """
    The last state of a TTL check.

    @ivar expires: the end of its TTL, in Unix seconds.
    """

    check_id: str = ""
    output: str = ""
    status: str = ""
    expires: int = 0


class DefinitionFiles:
    """
    Changes are collected until L{commit} or L{commit_unobserved}. Reading blocks, and is only for the start.

    @param directory: the data directory; None to store nothing.
    @param on_damage: is told whether a service or check is missing because its file is damaged, when that changes.
    @param on_unstored: is told whether a restart would undo a change, because it could not be stored.
    @param recovers: whether the first read finishes the changes in the redo log. Only the agent itself may do that.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        directory: str | None,
        writer: FileWriter | None = None,
        on_damage: Callable[[bool], object] = lambda is_damaged: None,
        on_unstored: Callable[[bool], object] = lambda is_unstored: None,
        *,
        recovers: bool = True,
    ) -> None:
        self._on_damage = on_damage
        #: The paths of the services and checks that could not be read, and were not registered again.
        self._damaged: set[str] = set()
        self._root = None if directory is None else Path(directory)
        self._writer = writer or FileWriter()
        if self._root is not None:
            path = f"{self._root}/registrations.redo"
            self._writer.redo_log = RedoLog(path, owners="services", parts="checks", files=self._writer.files)
        #: The changes from before a crash that the disk has refused at the start; None before the first read.
        self._unrecovered: Changes | None = None if recovers else {}
        self._changes: dict[FileName, Content | None] = {}
        self._folders = tuple(f"{self._root}/{kind}/" for kind in _KINDS)
        self._writer.failure_listeners.append(lambda: on_unstored(any(self._failed())))

    def store_service(self, persisted: PersistedService) -> None:
        """Store a service."""
        self._queue_change("services", persisted.service.id, persisted)

    def store_check(self, persisted: PersistedCheck) -> None:
        """Store a check."""
        self._queue_change("checks", persisted.check.check_id, persisted)

    def store_state(self, persisted: CheckState) -> None:
        """Store the state of a TTL check."""
        self._queue_change("checks/state", persisted.check_id, persisted)

    def store_sidecar_port(self, persisted: SidecarPort) -> None:
        """Store the automatic port of a sidecar."""
        self._queue_change("sidecar-ports", persisted.id, persisted)

    def forget_sidecar_port(self, id: str) -> None:
        """Delete the file with a sidecar's port, if it exists."""
        self._queue_change("sidecar-ports", id, None)

    def store_exposed_port(self, check_id: str, port: int) -> None:
        """Store the port at which a proxy exposes a check. With 0, delete its file."""
        self._queue_change("exposed-ports", check_id, SidecarPort(id=check_id, port=port) if port else None)

    def store_tags(self, persisted: PersistedTags) -> None:
        """Store the tags of a service from a configuration file."""
        self._queue_change("file-tags", persisted.id, persisted)

    def forget_tags(self, id: str) -> None:
        """Delete the file with a service's tags, if it exists."""
        self._queue_change("file-tags", id, None)

    def forget_service(self, id: str) -> None:
        """Delete a service's file, if it exists."""
        self._queue_change("services", id, None)

    def forget_check(self, id: str) -> None:
        """Delete a check's file, if it exists. Its state stays."""
        self._queue_change("checks", id, None)

    def forget_state(self, id: str) -> None:
        """Delete the file with a check's state, if it exists."""
        self._queue_change("checks/state", id, None)

    def commit(self) -> Deferred[None] | None:
        """
        Start to write the collected changes.

        @return: None if there are none; otherwise a Deferred that fires when they are stored, or fails with
            L{txconsul.storage.file_writer.WriteFailed}.
        """
        changes, self._changes = self._changes, {}
        return self._writer.write(changes) if changes else None

    def commit_unobserved(self) -> None:
        """Start to write the collected changes. A failure is only logged."""
        changes, self._changes = self._changes, {}
        self._writer.write_unobserved(changes)

    @property
    def failed_count(self) -> int:
        """Return the number of the agent's files whose last change has failed."""
        return len(self._writer.failed)

    def retry(self) -> bool:
        """Start to repeat the changes that have failed, and return whether there are any."""
        paths = [*self._failed()]
        self._writer.retry_unobserved(paths)
        return bool(paths)

    def retry_deletions(self, kind: Literal["services", "checks"], id: str) -> Deferred[None]:
        """
        Repeat the failed deletion of a service or check, and all others, which include those of its parts. If its file
        is damaged, delete that.
        """
        if self._path(kind, id) in self._damaged:
            self._queue_change(kind, id, None)
            self.commit_unobserved()
        others = [path for path in self._failed() if self._writer.failed[path] is None]
        return self._writer.retry([self._path(kind, id), *others])

    def _failed(self) -> Iterator[FileName]:
        """Yield the files whose change had to be durable, and has failed."""
        for path, content in self._writer.failed.items():
            if str(path).startswith(self._folders) and (content is None or content.sync):
                yield path

    def services(self) -> list[PersistedService]:
        """Return all stored services."""
        return self._read_all("services", PersistedService, lambda persisted: persisted.service.id)

    def checks(self) -> list[PersistedCheck]:
        """Return all stored checks."""
        return self._read_all("checks", PersistedCheck, lambda persisted: persisted.check.check_id)

    def sidecar_ports(self) -> list[SidecarPort]:
        """Return all stored ports of sidecars."""
        return self._read_all("sidecar-ports", SidecarPort, lambda persisted: persisted.id)

    def tags(self) -> list[PersistedTags]:
        """Return all stored tags of services from configuration files."""
        return self._read_all("file-tags", PersistedTags, lambda persisted: persisted.id)

    def exposed_ports(self) -> dict[str, int]:
        """Return the stored ports of exposed checks, by the check's id."""
        return {one.id: one.port for one in self._read_all("exposed-ports", SidecarPort, lambda one: one.id)}

    def state(self, id: str) -> CheckState | None:
        """Return the stored state of a TTL check."""
        if self._root is None:
            return None
        path = Path(self._path("checks/state", id))
        try:
            self._rename_old_file("checks/state", id)
            return self._read(path, CheckState)
        except OSError as error:
            self._log_ignored(path, error)
            return None

    # ---- files ----

    def _path(self, kind: str, id: str) -> str:
        name = hashlib.sha256(id.encode("utf-8", "surrogateescape")).hexdigest()
        return f"{self._root}/{kind}/{name}"

    def _rename_old_file(self, kind: str, id: str) -> None:
        """Give the file of Consul 1.10 its current name. If a file has that name already, it is newer and stays."""
        name = hashlib.md5(id.encode("utf-8", "surrogateescape"), usedforsecurity=False).hexdigest()
        old, new = Path(f"{self._root}/{kind}/{name}"), Path(self._path(kind, id))
        if not exists(old):
            return
        if exists(new):
            old.unlink()
        else:
            old.rename(new)

    def _queue_change(self, kind: str, id: str, record: Record | None) -> None:
        if self._root is not None:
            content = None
            if record is not None:
                is_state = isinstance(record, CheckState)  # it changes with each heartbeat
                content = Content(_with_checksum(json.encode(record)), sync=not is_state, in_place=is_state)
            path = self._path(kind, id)
            self._changes[path] = content
            if path in self._damaged:
                self._damaged.remove(path)
                self._on_damage(bool(self._damaged))

    def _read_all[R: Record](self, kind: str, record: type[R], id_of: Callable[[R], str]) -> list[R]:
        if self._unrecovered is None:
            self._unrecovered = self._writer.recover()
        for path in self._paths(kind):
            if len(path.name) == _OLD_NAME_LENGTH and (old := self._read(path, record)) is not None:
                self._rename_old_file(kind, id_of(old))
        if self._root is not None:
            with suppress(OSError):  # a process that was killed may have deleted a file without a sync
                sync_directory(self._root / kind)
        newer = {Path(path): one for path, one in self._unrecovered.items() if Path(path).parent.name == kind}
        records = [self._read(path, record) for path in self._paths(kind) if path not in newer]
        records += [json.decode_stored(record, _without_checksum(one.data)) for one in newer.values() if one]
        return [loaded for loaded in records if loaded is not None]

    def _paths(self, kind: str) -> list[Path]:
        if self._root is None:
            return []
        # What cannot be read is an error, which glob() and is_dir() would hide.
        try:
            with os.scandir(self._root / kind) as entries:
                names = sorted(entry.name for entry in entries if entry.is_file())
        except FileNotFoundError:
            return []
        return [self._root / kind / name for name in names if not name.endswith(TEMPORARY)]

    def _read[R: Record](self, path: Path, record: type[R]) -> R | None:
        try:
            return json.decode_stored(record, _without_checksum(path.read_bytes()))
        except FileNotFoundError:
            return None
        except (json.BadJSON, TypeError, Corrupt) as error:
            self._log_ignored(path, error)
            if record in (PersistedService, PersistedCheck):
                self._damaged.add(f"{self._root}/{path.parent.name}/{path.name}")
                self._on_damage(bool(self._damaged))
            return None

    def _log_ignored(self, path: Path, error: Exception) -> None:
        self._log.error(
            "Cannot read a stored registration, which is ignored: path={path}: {error}", path=str(path), error=error
        )


def _with_checksum(text: bytes) -> bytes:
    """
    Add a member with the checksum to a JSON object.

    >>> _with_checksum(b'{"ID":"web"}')
    b'{"ID":"web","Checksum":"6957ffe9"}'
    """
    return b'%b,"Checksum":"%08x"}' % (text[:-1], crc32(text))


def _without_checksum(text: bytes) -> bytes:
    """
    Remove the checksum from a JSON object.

    @raise Corrupt: the checksum is wrong.
    """
    match = _CHECKSUM.search(text)
    if match is None:
        return text
    text = text[: match.start()] + b"}"
    if crc32(text) != int(match[1], 16):
        raise Corrupt("the checksum is wrong")
    return text
