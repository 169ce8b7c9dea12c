"""
The functions of Windows that Python's library lacks: job objects and the console.

Source: Microsoft's reference of jobapi2.h, winnt.h and the console's functions.
"""

from __future__ import annotations

import ctypes
import sys
from ctypes import Structure, byref, c_int32, c_int64, c_size_t, c_uint32, c_uint64, c_void_p, sizeof
from typing import TYPE_CHECKING

assert sys.platform == "win32" or not TYPE_CHECKING  # mypy skips the rest for other systems

if sys.platform == "win32":
    _kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
    _kernel32.CreateJobObjectW.restype = _kernel32.OpenProcess.restype = _kernel32.GetStdHandle.restype = c_void_p
    _ntdll = ctypes.WinDLL("ntdll")

#: JobObjectBasicAccountingInformation and JobObjectExtendedLimitInformation.
_ACCOUNTING, _LIMITS = 1, 9
_KILL_ON_JOB_CLOSE = 0x2000
#: PROCESS_TERMINATE, PROCESS_SET_QUOTA and PROCESS_SUSPEND_RESUME.
_PROCESS_ACCESS = 0x0001 | 0x0100 | 0x0800
_CTRL_BREAK_EVENT = 1
_STD_OUTPUT_HANDLE = -11
_ENABLE_VIRTUAL_TERMINAL_PROCESSING = 0x0004


class _Accounting(Structure):
    """JOBOBJECT_BASIC_ACCOUNTING_INFORMATION."""

    _fields_ = (
        ("times", c_int64 * 4),
        ("page_faults", c_uint32),
        ("total_processes", c_uint32),
        ("active_processes", c_uint32),
        ("terminated_processes", c_uint32),
    )


class _BasicLimits(Structure):
    """JOBOBJECT_BASIC_LIMIT_INFORMATION."""

    _fields_ = (
        ("times", c_int64 * 2),
        ("flags", c_uint32),
        ("working_set", c_size_t * 2),
        ("active_processes", c_uint32),
        ("affinity", c_size_t),
        ("priority_class", c_uint32),
        ("scheduling_class", c_uint32),
    )


class _Limits(Structure):
    """JOBOBJECT_EXTENDED_LIMIT_INFORMATION."""

    _fields_ = (("basic", _BasicLimits), ("io_counters", c_uint64 * 6), ("memory", c_size_t * 4))


def _checked(result: int | None) -> int:
    """@raise OSError: the result is that of a call that failed."""
    if not result:
        raise ctypes.WinError(ctypes.get_last_error())
    return result


class JobObject:
    """A job object: a program and all processes that it starts. Each method may raise L{OSError}."""

    def __init__(self) -> None:
        self._handle = c_void_p(_checked(_kernel32.CreateJobObjectW(None, None)))

    def add_and_resume(self, pid: int) -> None:
        """Add a process that was created suspended, so that it has started no other yet. Then let it run."""
        process = c_void_p(_checked(_kernel32.OpenProcess(_PROCESS_ACCESS, False, pid)))
        try:
            _checked(_kernel32.AssignProcessToJobObject(self._handle, process))
            # ResumeThread needs the handle of the first thread, which subprocess has closed.
            if status := _ntdll.NtResumeProcess(process):
                raise ctypes.WinError(_ntdll.RtlNtStatusToDosError(status))
        finally:
            _kernel32.CloseHandle(process)

    def kill_on_close(self, enabled: bool) -> None:
        """Choose whether Windows kills the processes when the job is closed, also by the end of this process."""
        limits = _Limits(_BasicLimits(flags=_KILL_ON_JOB_CLOSE if enabled else 0))
        _checked(_kernel32.SetInformationJobObject(self._handle, _LIMITS, byref(limits), sizeof(limits)))

    def is_running(self) -> bool:
        """Whether one of the processes is still running."""
        counts = _Accounting()
        _checked(_kernel32.QueryInformationJobObject(self._handle, _ACCOUNTING, byref(counts), sizeof(counts), None))
        return bool(counts.active_processes)

    def kill(self) -> None:
        """Kill all processes. Their exit status is 1."""
        _checked(_kernel32.TerminateJobObject(self._handle, 1))

    def close(self) -> None:
        """Release the job."""
        _kernel32.CloseHandle(self._handle)


def send_ctrl_break(group: int) -> bool:
    """
    Ask a process group to end.

    @return: false if that is impossible, as without a console.
    """
    return bool(_kernel32.GenerateConsoleCtrlEvent(_CTRL_BREAK_EVENT, group))


def enable_escape_sequences() -> bool:
    """Let the console of standard output interpret escape sequences, and return whether it does."""
    console, mode = c_void_p(_kernel32.GetStdHandle(c_int32(_STD_OUTPUT_HANDLE))), c_uint32()
    return bool(
        _kernel32.GetConsoleMode(console, byref(mode))
        and _kernel32.SetConsoleMode(console, mode.value | _ENABLE_VIRTUAL_TERMINAL_PROCESSING)
    )
