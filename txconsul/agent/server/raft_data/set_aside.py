"""
Keeps a copy of C{raft/} before a start erases a log that does not continue the newest snapshot.

A crash leaves such a snapshot, if it was just received from the leader or restored by a user. But so does a folder that
was copied from a server with the same IDs.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from txconsul.storage.directory import sync_directory
from txconsul.storage.file_system import DiskErrors, Files, open_descriptor
from txconsul.system.paths import exists, is_directory, is_file

_PREFIX = "raft.set-aside-"
_UNFINISHED = "raft.set-aside.new"


def set_aside_copies(data_directory: Path) -> list[Path]:
    """Return the copies in a data directory."""
    return sorted(data_directory.glob(f"{_PREFIX}*"))


def set_aside(raft: Path, snapshot_id: str) -> None:
    """
    Copy the folder durably, without that snapshot. The copy of an earlier start for the same snapshot stays.

    @raise DiskFull, DiskFailed: it cannot be written.
    """
    copy, unfinished = raft.parent / f"{_PREFIX}{snapshot_id.replace(os.sep, '-')}", raft.parent / _UNFINISHED
    with DiskErrors(str(copy)):
        if exists(copy):
            return
    shutil.rmtree(unfinished, ignore_errors=True)
    try:
        with DiskErrors(str(copy)):
            _copy_folder(raft, unfinished, raft / "snapshots" / snapshot_id)
            unfinished.rename(copy)
            sync_directory(raft.parent)
    finally:
        shutil.rmtree(unfinished, ignore_errors=True)


def _copy_folder(source: Path, target: Path, snapshot: Path) -> None:
    target.mkdir(mode=0o700)
    for path in source.iterdir():
        if path == snapshot or path.name == "lost+found":
            continue
        if is_directory(path):
            _copy_folder(path, target / path.name, snapshot)
        elif is_file(path):
            _copy_file(path, target / path.name, is_final=path.parent.parent == snapshot.parent)
    sync_directory(target)


def _copy_file(source: Path, target: Path, *, is_final: bool) -> None:
    """
    Copy a file durably, or link it.

    @param is_final: the file is never changed, so a second name for it saves time and space.
    """
    if is_final:
        try:
            os.link(source, target)
        except OSError:  # it is on another file system, or on one without links
            pass
        else:
            return
    files = Files()
    with open_descriptor(files, str(target), os.O_WRONLY | os.O_CREAT) as descriptor:
        shutil.copyfile(source, target)
        files.sync(descriptor)
