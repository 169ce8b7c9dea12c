"""C{txconsul migrate copy}."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from pathlib import Path

import msgspec

from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.commands.migrate.old_group import had_other_servers
from txconsul.configuration.own_files import LISTENERS_FILE, PROTECTION_FILE, SECURED_AGENT_FILE
from txconsul.configuration.protection_file import ProtectionRecord
from txconsul.net.os_errors import file_error
from txconsul.remedies.first_start import start_on_copy
from txconsul.system.file_locks import lock_shared
from txconsul.system.files import sync
from txconsul.system.owners import as_owner, other_owner
from txconsul.system.paths import exists, is_file
from txconsul.system.processes import process_with_open_file

assert sys.platform != "win32"

#: The files and folders that both programs read.
_COPIED = (
    "node-id",
    "acl-tokens.json",
    "auto-config.json",
    "serf/local.keyring",
    "serf/remote.keyring",
    "services",
    "checks",
)
#: What a running agent has locked: txconsul, and a server of Consul with either backend.
_LOCKED = ("lock", "raft/raft.db", "raft/wal/wal-meta.db")
#: A client agent of Consul locks nothing, but keeps this file open.
_MEMBERS = "serf/local.snapshot"
#: Only a server has one of these.
_RAFT_DATA = ("raft/raft.db", "raft/wal", "raft/vote", "raft/backend")


@command(arguments=2)
def run(call: Call) -> None:
    """
    Usage: txconsul migrate copy OLD NEW

      Makes a data directory for txconsul from that of a stopped Consul agent, or
      the reverse. It copies the node's ID, its tokens, the gossip keys, and the
      services and checks that were registered over the API, with their modes and
      owners. The Raft data is not copied. OLD is not changed. NEW must be new or
      empty. Run the command as root or as the agent's user. If NEW already belongs
      to a user other than root, that user gets the files.

          $ txconsul migrate copy /var/lib/consul /var/lib/txconsul
    """
    if len(call.rest) < 2 or not all(call.rest):
        raise Failed("Must specify the old and the new data directory")
    old, new = (Path(os.path.realpath(path)) for path in call.rest)
    try:
        _validate_old(old)
        _validate_new(old, new)
        found = [name for name in _COPIED if exists(old / name) or (old / name).is_symlink()]
        is_from_group = had_other_servers(old)
        next_steps = [*_next_steps(old, new, found, is_from_group)]
        _copy(old, new, found, is_from_group)
    except OSError as error:
        advice = ". Run this command as root or as the agent's user" if isinstance(error, PermissionError) else ""
        raise Failed(f"Nothing was copied: {file_error(error, str(error.filename or new))}{advice}") from None
    call.print(f"Copied to {new}: {', '.join(found)}" if found else f"Created {new}. The agent has no files to copy.")
    call.print_lines(next_steps)


def _validate_old(old: Path) -> None:
    """Check the old data directory. @raise Failed: it is none, belongs to a secured agent, or is in use."""
    if not {"node-id", "serf", "raft"} & set(os.listdir(old)):
        raise Failed(f"{old} is not a data directory: it has neither node-id nor serf")
    if exists(old / SECURED_AGENT_FILE) or exists(old / LISTENERS_FILE):
        raise Failed(f"{old} belongs to a secured agent. Use 'txconsul operator export-for-consul'.")
    process = process_with_open_file(old / _MEMBERS)
    if process is not None or any(_is_locked(old / name) for name in _LOCKED):
        raise Failed(f"An agent runs on {old}{'' if process is None else f' (process {process})'}. Stop it first.")


def _is_locked(path: Path) -> bool:
    if not is_file(path):
        return False
    with path.open("rb") as file:
        return not lock_shared(file.fileno())


def _validate_new(old: Path, new: Path) -> None:
    """@raise Failed: it is not empty, or the copy would change the old directory."""
    if new.is_relative_to(old):
        raise Failed(f"{new} is {'the same as' if new == old else 'within'} {old}. Name another directory.")
    if exists(new) and set(os.listdir(new)) - {"lost+found"}:  # a new file system has this folder
        raise Failed(f"{new} is not empty. Name a new directory.")


def _copy(old: Path, new: Path, found: list[str], is_from_group: bool) -> None:
    """
    Copy these files and folders durably. If root copies them into the directory of a user, they belong to that user.

    @param is_from_group: also record that the server must not found a cluster alone.
    """
    parents = {Path(name).parent for name in found} - {Path()}
    paths = [*parents, *(name for root in found for name in _walk(old, Path(root)))]
    stats = {name: (old / name).lstat() for name in (Path(), *paths)}
    for name, status in stats.items():
        if not stat.S_ISREG(status.st_mode) and not stat.S_ISDIR(status.st_mode):
            raise Failed(f"Nothing was copied: {old / name} is a link or a special file. Put a plain one in its place.")
    new.mkdir(0o700, parents=True, exist_ok=True)
    has_other_owner = other_owner(new) is not None
    with as_owner(old) if has_other_owner else nullcontext(old) as source:
        contents = {name: _read(source / name, stats[name]) for name in paths if stat.S_ISREG(stats[name].st_mode)}
    with as_owner(new) as target:
        if has_other_owner:
            owner = target.stat()[stat.ST_UID : stat.ST_GID + 1]
            stats = {name: os.stat_result((*one[:4], *owner, *one[6:])) for name, one in stats.items()}
        _write(target, stats, contents, is_from_group)


def _write(new: Path, facts: dict[Path, os.stat_result], contents: dict[Path, bytes], is_from_group: bool) -> None:
    """Create the files and folders with these modes and owners. After an error, remove them."""
    names = [name for name in facts if name != Path()]
    try:
        if is_from_group:
            _record_group(new / PROTECTION_FILE, facts[Path()])
        for name in names:
            if stat.S_ISDIR(facts[name].st_mode):
                (new / name).mkdir(0o700)
            else:
                _create(new / name, contents[name])
        for name in reversed(facts):
            _finish(os.path.join(new, name), facts[name])  # keeps the ".", since as_owner may return a link
    except BaseException:
        with suppress(OSError):
            os.unlink(new / PROTECTION_FILE)
        for name in reversed(names):
            with suppress(OSError):
                (os.rmdir if stat.S_ISDIR(facts[name].st_mode) else os.unlink)(new / name)
        raise


def _record_group(path: Path, directory: os.stat_result) -> None:
    """Write the record durably, as a file that only the owner of the old directory can read."""
    _create(path, msgspec.json.encode(ProtectionRecord(copied_from_group=True)) + b"\n")
    _finish(path, os.stat_result((0o600, *directory[1:])))


def _walk(root: Path, name: Path) -> Iterator[Path]:
    """Yield a name and all names below it, each folder before its content. Links are not followed."""
    yield name
    if stat.S_ISDIR((root / name).lstat().st_mode):
        for child in sorted(os.listdir(root / name)):
            yield from _walk(root, name / child)


def _read(path: Path, expected: os.stat_result) -> bytes:
    """Return a file's content. @raise Failed: it is another file now, as when a link has replaced its folder."""
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
        if not os.path.samestat(os.fstat(file.fileno()), expected):
            raise Failed(f"Nothing was copied: {path} was replaced meanwhile")
        return file.read()


def _create(path: Path, content: bytes) -> None:
    """Create a file that only its owner can read."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(content)


def _finish(path: str | Path, original: os.stat_result) -> None:
    """Give a file or folder the owner and the mode of its original, and make it durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        try:
            os.fchown(descriptor, original.st_uid, original.st_gid)
        except PermissionError:
            # A user may own files of a group that is not theirs. The group's permissions then go to no other group.
            if os.fstat(descriptor).st_uid != original.st_uid:
                raise
            os.fchmod(descriptor, stat.S_IMODE(original.st_mode) & ~stat.S_IRWXG)
        else:
            os.fchmod(descriptor, stat.S_IMODE(original.st_mode))
        sync(descriptor)
    finally:
        os.close(descriptor)


def _next_steps(old: Path, new: Path, found: list[str], is_from_group: bool) -> Iterator[str]:
    program = "consul" if exists(old / "format") else "txconsul"
    is_server = any(exists(old / name) for name in _RAFT_DATA)
    yield from start_on_copy(
        program, str(new), has_tokens="acl-tokens.json" in found, is_server=is_server, is_from_group=is_from_group
    )
    yield f"Keep {old} until the migration is complete."
