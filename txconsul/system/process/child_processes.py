"""
Start the programs that users configure: watch handlers, script checks, commands.

Each gets its own process group (setpgid(2)), so that it can be ended together with its child processes.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO

from txconsul.errors import TxconsulError
from txconsul.language.go.quote import quote
from txconsul.system.private_files import unnamed_file
from txconsul.system.processes import has_running_member

#: Sets the limit of open files, then executes the program. Python could do this between fork and exec (preexec_fn). But
#: forking a process of a gigabyte then takes a quarter of a second, while subprocess otherwise shares the memory until
#: exec.
_LIMITED = 'ulimit -S -n "$0"; exec "$@"'

#: They describe the sockets that this process has inherited, which programs do not get (sd_listen_fds(3)).
_SOCKET_VARIABLES = ("LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "LISTEN_PIDFDID")
#: May have an agent's invitation to a secured cluster. Programs do not get it, since it may have more uses.
INVITATION_VARIABLE = "TXCONSUL_INVITATION"

_File = int | IO[bytes] | None
_file_limit: int | None = None


class CannotStartProgram(TxconsulError):
    """The program does not exist or cannot be executed. The text has its name and the reason."""


def set_child_file_limit(soft: int) -> None:
    """
    Use this limit of open files for programs that are started from now on. This process raises its own limit, which
    they should not inherit.
    """
    global _file_limit
    _file_limit = soft


def start_program(
    arguments: Sequence[str],
    environment: Mapping[str, str] | None = None,
    *,
    stdin: _File = subprocess.DEVNULL,
    stdout: _File = None,
    stderr: _File = None,
    close_fds: bool = True,
) -> subprocess.Popen[bytes]:
    """
    Start a program as the leader of a new process group.

    @param environment: replaces the environment of this process.
    @param close_fds: false to pass on the descriptors that this process has inherited. Those it has opened are closed.
    @raise CannotStartProgram: it cannot be executed.
    """
    program = arguments[0]
    variables = dict(os.environ if environment is None else environment)
    for name in (*_SOCKET_VARIABLES, INVITATION_VARIABLE):
        variables.pop(name, None)
    try:
        if _file_limit is not None:
            _check_executable(program, variables)
            command = [*_env_arguments(program, variables), _not_an_option(program, variables), *arguments[1:]]
            arguments = ["/bin/sh", "-c", _LIMITED, str(_file_limit), *command]
        return subprocess.Popen(
            arguments, env=variables, stdin=stdin, stdout=stdout, stderr=stderr, close_fds=close_fds, process_group=0
        )
    except FileNotFoundError as error:
        if os.sep in program:
            raise CannotStartProgram(f"fork/exec {program}: no such file or directory") from error
        raise CannotStartProgram(f"exec: {quote(program)}: executable file not found in $PATH") from error
    except OSError as error:
        raise CannotStartProgram(f"fork/exec {program}: {(error.strerror or str(error)).lower()}") from error
    except ValueError as error:  # an argument contains a NUL
        raise CannotStartProgram(f"fork/exec {program}: invalid argument") from error


def input_file(data: bytes) -> IO[bytes]:
    """An unnamed file for a program's standard input: unlike a pipe, it need not be read."""
    file = unnamed_file()
    file.write(data)
    file.seek(0)
    return file


def signal_group(process: subprocess.Popen[bytes], number: int) -> None:
    """Send a signal to a program and to the child processes in its group."""
    # they may have ended, or run as another user
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, number)


def is_group_running(process: subprocess.Popen[bytes]) -> bool:
    """Return whether the program or a child process in its group is still running."""
    try:
        os.killpg(process.pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass
    # Ended processes stay in the group until their parent collects their status. In a container, this may never happen.
    return has_running_member(process.pid)


def _check_executable(program: str, environment: Mapping[str, str]) -> None:
    """Raise L{OSError} if a program cannot be executed. The shell would write that into the program's output."""
    if os.sep in program:
        os.stat(program)
        if not os.access(program, os.X_OK) or os.path.isdir(program):
            raise PermissionError(13, "Permission denied")
    elif shutil.which(program, path=environment.get("PATH")) is None:
        raise FileNotFoundError(program)


def _not_an_option(program: str, environment: Mapping[str, str]) -> str:
    """Return a name of a program that does not start with a hyphen."""
    if not program.startswith("-"):
        return program
    return os.path.join(os.curdir, shutil.which(program, path=environment.get("PATH")) or program)


def _env_arguments(program: str, environment: Mapping[str, str]) -> list[str]:
    """
    Return arguments for env(1) that set the variables whose names are not valid in a shell, such as C{spring.profile}.
    The shell drops them.
    """
    pairs = [f"{name}={value}" for name, value in environment.items() if not (name.isascii() and name.isidentifier())]
    if not pairs:
        return []
    env, nice = (shutil.which(name, path=os.defpath) or name for name in ("env", "nice"))
    # env would take a program with "=" for one more variable. nice executes it, and changes nothing.
    return [env, "--", *pairs, *([nice, "-n", "0"] if "=" in program else [])]
