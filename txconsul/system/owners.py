"""The owners of files, and how root acts as one of them."""

from __future__ import annotations

import os
import shlex
import stat
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from txconsul.system.file_locks import user_id

#: The group without rights.
_NO_GROUP = 65534


def user_name(user: int) -> str:
    """Return the name of a user, or the number if there is none."""
    if sys.platform != "win32":
        import pwd

        with suppress(KeyError):
            return pwd.getpwuid(user).pw_name
    return str(user)


def other_owner(directory: str | Path) -> str | None:
    """Return the name of a directory's owner, if this process is root and the owner is not."""
    with suppress(OSError):
        if user_id() == 0 and (owner := os.stat(directory).st_uid):
            return user_name(owner)
    return None


def explain_denial(path: str | Path) -> str:
    """Return the message for a file that this process may not use, with its owner, this user and the repair."""
    user, file = user_name(user_id()), Path(path).absolute()
    for place in (file, *file.parents):  # a folder may hide the file, or refuse a new one
        with suppress(OSError):
            status = place.stat()
            return (
                f"{path}: Permission denied: {'it' if place == file else place} belongs to"
                f" {user_name(status.st_uid)} and has mode {stat.S_IMODE(status.st_mode):04o}, and txconsul runs as"
                f" {user}. The agent's user must own the data directory and all its files, and be able to reach, read"
                " and write them: use chown -R or chmod"
            )
    return f"{path}: Permission denied for {user}"


def chown_command(user: str, directory: str | Path) -> str:
    """Return the shell command that gives a directory's files to a user. It follows no link among them."""
    return shlex.join(["chown", "-R", user, os.path.realpath(directory)])


@contextmanager
def as_owner(directory: Path) -> Iterator[Path]:
    """
    Run a block with only the rights of a directory's owner, if this process is root. This affects all threads.

    Import modules before the block: the owner may be unable to read them.

    @return: the directory. It has another path if the owner cannot pass its parents, as with a container's volume.
    """
    with ExitStack() as undo:
        if sys.platform != "win32" and other_owner(directory):
            import glob  # noqa: F401  pathlib imports it at its first use
            import pwd
            import shutil  # noqa: F401  likewise

            descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
            undo.callback(os.close, descriptor)
            status = os.fstat(descriptor)
            try:
                user = pwd.getpwuid(status.st_uid)
                groups = os.getgrouplist(user.pw_name, user.pw_gid)
            except KeyError:
                groups = [status.st_gid or _NO_GROUP]
            undo.callback(os.setgroups, os.getgroups())
            os.setgroups(groups)
            undo.callback(os.setegid, os.getegid())
            os.setegid(status.st_gid if status.st_gid in groups else groups[0])
            undo.callback(os.seteuid, 0)
            os.seteuid(status.st_uid)
            if not os.path.isdir(directory.absolute()) and os.path.isdir(opened := f"/proc/self/fd/{descriptor}"):
                directory = Path(opened)
        yield directory
