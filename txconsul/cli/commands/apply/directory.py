"""Reads the directory of a set."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from txconsul.cli.command_call import Failed, failing_on_os_error
from txconsul.cli.commands.apply.findings import Findings, ProblemKind, RunStopped
from txconsul.cli.commands.apply.kinds.table import SET_KINDS
from txconsul.cli.commands.apply.kinds.text_files import decode_fields, parsed
from txconsul.cli.commands.apply.marks import SET_NAME
from txconsul.cli.commands.apply.objects import ObjectID, SetFile, SetKind, SetObject
from txconsul.errors import TxconsulError
from txconsul.net.os_errors import system_error
from txconsul.records.base import Record
from txconsul.system.paths import exists, is_directory

SETTINGS_FILE = "set.hcl"
_KINDS_BY_FOLDER = {kind.FOLDER: kind for kind in SET_KINDS}
_OUTSIDE_LAYOUT = f"a set has only {SETTINGS_FILE}, *.md, and the folders {', '.join(sorted(_KINDS_BY_FOLDER))}"


class _SetSettings(Record, frozen=True):
    key_prefix: str = ""
    name: str = ""


class SetDirectory(NamedTuple):
    """
    A set as its files describe it.

    @ivar empty_folders: also those with only C{.git}. Git stores none, so each may be a submodule that is not checked
        out.
    """

    name: str
    key_prefix: str
    objects: dict[ObjectID, SetObject]
    empty_folders: list[str]


def check_settings(name: str, key_prefix: str) -> None:
    """
    Validate the settings of a set.

    @raise Failed: this cannot be the name of a set, or the prefix of its keys.
    """
    if not SET_NAME.fullmatch(name):
        raise Failed("the name of a set has 1 to 64 of the characters a-z, 0-9 and -")
    if key_prefix and (key_prefix.startswith("/") or not key_prefix.endswith("/") or not key_prefix.isprintable()):
        raise Failed('the prefix of the keys must end with a slash, and not start with one, as in "shop/"')
    if {".", ".."} & {*key_prefix.split("/")}:
        raise Failed("the prefix of the keys may not have '.' or '..' between slashes")


def read_directory(root: Path, findings: Findings, progress: Callable[[str], object]) -> SetDirectory:
    """
    Read the files of a set, and validate each by itself. Those with a problem are left out.

    @raise RunStopped: the directory is not a set.
    """
    try:
        settings = _read_settings(root, findings)
    except Failed as error:
        raise RunStopped(ProblemKind.INVALID, str(error)) from None
    empty_folders: list[str] = []
    objects: dict[ObjectID, SetObject] = {}
    for path, name in _walk(str(root), "", empty_folders, findings):
        folder, _, below = name.partition("/")
        if not below and (name == SETTINGS_FILE or name.lower().endswith(".md")):
            continue
        progress(f"Reading files: {len(objects)}")
        try:
            if not below or folder not in _KINDS_BY_FOLDER:
                raise Failed(_OUTSIDE_LAYOUT)
            kind = _KINDS_BY_FOLDER[folder]
            found = kind.from_file(_read_file(path, below, kind.FILE_BYTES_MAX, settings.key_prefix, findings))
            if (first := objects.setdefault(found.id, found)) is not found:
                raise Failed(f"the {found} is also in {first.file}")
        except TxconsulError as error:
            findings.refuse(ProblemKind.INVALID, f"{path}: {error}")
        except UnicodeEncodeError:
            findings.refuse(
                ProblemKind.INVALID, f"{path}: a text has an escape such as \\ud800, which is half of a character"
            )
    return SetDirectory(settings.name, settings.key_prefix, objects, empty_folders)


def _read_settings(root: Path, findings: Findings) -> _SetSettings:
    path = root / SETTINGS_FILE
    with failing_on_os_error("Error reading the set", str(root)):
        if not is_directory(root):
            raise Failed(f"{root} is not a directory")
        if not exists(path):
            raise Failed(f'{root} is not a set: it lacks the file {SETTINGS_FILE}, with a line such as Name = "shop"')
    try:
        with parsed(_read_file(str(path), SETTINGS_FILE, SetKind.FILE_BYTES_MAX, "", findings)) as (_, fields):
            settings = decode_fields(_SetSettings, fields)
        check_settings(settings.name, settings.key_prefix)
    except TxconsulError as error:
        raise Failed(f"{path}: {error}") from None
    return settings


def _walk(directory: str, prefix: str, empty_folders: list[str], findings: Findings) -> Iterator[tuple[str, str]]:
    """Yield the path of each file, and its name in the set, which is UTF-8 in any locale. No link is followed."""
    try:
        entries = sorted(os.scandir(directory), key=lambda entry: entry.name)
    except OSError as error:
        findings.refuse(ProblemKind.INVALID, f"{directory}: {system_error(error)}")
        return
    if all(entry.name == ".git" for entry in entries):  # a failed checkout of a submodule leaves that file
        empty_folders.append(directory)
    for entry in entries:
        if not entry.name.startswith("."):
            name = prefix + os.fsencode(entry.name).decode("utf-8", "surrogateescape")
            if entry.is_dir(follow_symlinks=False):
                yield from _walk(entry.path, f"{name}/", empty_folders, findings)
            else:
                yield entry.path, name


def _read_file(path: str, name: str, bytes_max: int, key_prefix: str, findings: Findings) -> SetFile:
    """
    Read one file of a set.

    @raise Failed: the file cannot be read, is too large, or is no regular file.
    """
    try:
        status = os.lstat(path)
        if not stat.S_ISREG(status.st_mode):  # a link could put any file of this machine into a key
            raise Failed("a set cannot have symbolic links or special files")
        if status.st_size > bytes_max:
            raise Failed(f"it has {status.st_size} bytes; the limit is {bytes_max}")
        with open(path, "rb") as file:
            data = file.read()
    except OSError as error:
        raise Failed(system_error(error)) from None
    return SetFile(path, name, data, key_prefix, lambda warning: findings.warnings.append(f"{path}: {warning}"))
