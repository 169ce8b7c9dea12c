"""
Makes this process's Python look like that of Windows to txconsul's modules. It is Linux all the same: the standard
library and Twisted keep their calls, and the functions of kernel32 are imitated with process groups.

C{python imitation.py CODE ARGUMENTS...} runs Python code so. With the variable C{NO_CONSOLE},
Ctrl-Break cannot be sent. The file that C{GUARD_FILE} names is created once a job would be killed with this process.
"""

import builtins
import ctypes
import errno
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

#: Stands for SIGBREAK, which Ctrl-Break causes.
BREAK = signal.SIGUSR1

_MODULES = {"fcntl", "grp", "posix", "pty", "pwd", "readline", "resource", "syslog", "termios", "tty"}
#: How the names start that Windows lacks.
_MISSING = {
    os: "CLD_ O_ASYNC O_CLOEXEC O_DIRECTORY O_NOCTTY O_NOFOLLOW O_NONBLOCK P_PID WEXITED WIF WNO WSTOP WUNTRACED chown"
    " fchmod fchown fdatasync fork getegid geteuid getgid getloadavg getpg getuid killpg memfd_ mkfifo pidfd_ pipe2"
    " posix_ pread pwrite sched_ set_blocking setpg setsid statvfs sysconf tcgetpgrp tcsetpgrp uname waitid"
    " register_at_fork",
    signal: "ITIMER_ SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGPROF SIGQUIT SIGSTOP SIGTT SIGUSR SIGWINCH"
    " SIG_BLOCK SIG_SETMASK alarm pause pthread_ setitimer sigwait",
    select: "EPOLL POLL epoll poll",
    socket: "AF_NETLINK AF_UNIX CMSG_ MSG_DONTWAIT MSG_NOSIGNAL SOCK_CLOEXEC SOCK_NONBLOCK SO_PEERCRED SO_REUSEPORT",
    time: "CLOCK_ clock_ tzset",
}
_SIGNALS = {signal.SIGINT, signal.SIGTERM, BREAK}
_SUSPENDED, _NEW_PROCESS_GROUP, _KILL_ON_JOB_CLOSE = 0x4, 0x200, 0x2000


def _is_for_txconsul() -> bool:
    """Whether the caller's caller is one of txconsul's modules."""
    name = sys._getframe(2).f_globals.get("__name__", "")
    return name.startswith(("txconsul", "twisted.plugins.txconsul"))


def _disguise(module: ModuleType, missing: str = "", **replaced: object) -> None:
    prefixes = tuple(missing.split())

    class Disguised(ModuleType):
        def __getattribute__(self, name: str) -> object:
            if name in replaced and _is_for_txconsul():
                return replaced[name]
            if name.startswith(prefixes) and _is_for_txconsul():
                raise AttributeError(f"module {module.__name__!r} has no attribute {name!r} on Windows")
            return super().__getattribute__(name)

    module.__class__ = Disguised


def _open(path: str, *arguments: int) -> int:
    if os.path.isdir(path):
        raise PermissionError(errno.EACCES, "Permission denied", path)
    return os.open(path, *arguments)


def _popen(words: Any, *, creationflags: int, **more: Any) -> subprocess.Popen[bytes]:
    """Start a process that stops itself at once. A command line for cmd.exe goes to sh."""
    assert creationflags == _SUSPENDED | _NEW_PROCESS_GROUP
    if isinstance(words, str):
        assert words.startswith('"cmd.exe" /d /s /c "') and words.endswith('"'), words
        words = ["/bin/sh", "-c", words.partition('/c "')[2][:-1]]
    os.stat(words[0])
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)
    try:
        process = subprocess.Popen(["/bin/sh", "-c", 'kill -STOP $$; exec "$@"', "sh", *words], process_group=0, **more)
    finally:
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    os.waitpid(process.pid, os.WUNTRACED)
    return process


class _Job:
    """The one job object that a command has at a time. Offsets and sizes are those of 64-bit Windows."""

    group = 0
    guard: subprocess.Popen[bytes] | None = None

    def assign(self, job: object, process: ctypes.c_void_p) -> int:
        self.group = process.value or 0
        return 1

    def send(self, number: int) -> int:
        assert self.group
        with suppress(ProcessLookupError):
            os.killpg(self.group, number)
        return 1

    def set_limits(self, job: object, kind: int, limits: Any, size: int) -> int:
        assert (kind, size) == (9, 144)
        if struct.unpack_from("I", limits._obj, 16)[0] & _KILL_ON_JOB_CLOSE:
            script = 'read _; kill -KILL "-$0"'
            self.guard = subprocess.Popen(["/bin/sh", "-c", script, str(self.group)], stdin=subprocess.PIPE)
            Path(os.environ.get("GUARD_FILE", os.devnull)).write_text("")
        elif self.guard is not None:
            self.guard.kill()
            self.guard.communicate()
            self.guard = None
        return 1

    def query(self, job: object, kind: int, counts: Any, size: int, written: None) -> int:
        assert (kind, size) == (1, 48)
        running = 0
        for entry in Path("/proc").glob("[0-9]*/stat"):
            with suppress(OSError):
                state, _, group = entry.read_bytes().rpartition(b")")[2].split()[:3]
                running += int(group) == self.group and state != b"Z"
        struct.pack_into("I", counts._obj, 40, running)
        return 1


def _library() -> SimpleNamespace:
    job, has_console = _Job(), "NO_CONSOLE" not in os.environ
    return SimpleNamespace(
        CreateJobObjectW=lambda *_: 1,
        OpenProcess=lambda access, inherit, pid: pid,
        AssignProcessToJobObject=job.assign,
        NtResumeProcess=lambda process: os.kill(process.value, signal.SIGCONT),
        SetInformationJobObject=job.set_limits,
        QueryInformationJobObject=job.query,
        TerminateJobObject=lambda *_: job.send(signal.SIGKILL),
        GenerateConsoleCtrlEvent=lambda event, group: has_console and event == 1 and job.send(BREAK),
        CloseHandle=lambda handle: 1,
        GetStdHandle=lambda number: 1,
        GetConsoleMode=lambda *_: os.isatty(1),
        SetConsoleMode=lambda *_: 1,
    )


def imitate_windows() -> None:
    """Change this process for good."""
    library, real_import = _library(), builtins.__import__

    def import_(name: str, *arguments: Any, **more: Any) -> ModuleType:
        if name in _MODULES and _is_for_txconsul():
            raise ModuleNotFoundError(f"No module named {name!r} on Windows", name=name)
        if name == "msvcrt" and _is_for_txconsul():
            return ModuleType(name)  # it can be imported, but its functions are not imitated
        return real_import(name, *arguments, **more)

    builtins.__import__ = import_
    _disguise(sys, platform="win32")
    _disguise(ctypes, WinDLL=lambda *_, **__: library)
    _disguise(subprocess, Popen=_popen)
    more = {os: {"name": "nt", "open": _open}, signal: {"SIGBREAK": BREAK}}
    for module, missing in _MISSING.items():
        _disguise(module, missing, **more.get(module, {}))
    # As on Windows, another thread gets the signals, so they interrupt no call of the main thread.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


if __name__ == "__main__":
    imitate_windows()
    del sys.argv[0]
    exec(sys.argv[0])
