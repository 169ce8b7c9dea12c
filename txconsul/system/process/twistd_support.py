"""
What a service needs from C{twist} and C{twistd} beyond C{IService}: an exit status, and the user that it will run as.

C{twistd} reports a daemon as started when C{startService} returns, but an agent opens its ports later.
"""

from __future__ import annotations

import atexit
import inspect
import os
import pwd
import stat
import sys
from contextlib import suppress
from functools import cache
from typing import Any

from twisted.application.service import IProcess

import twisted
from txconsul.errors import ConfigurationError
from txconsul.system.process.own_process import stop_once
from txconsul.system.reactor_types import IReactor

#: The most seconds for which the command of a daemon waits. Some agents open their ports only when a server responds.
START_SECONDS = 15


def _calling_twistd() -> Any:
    """Return the runner of C{twistd} among the callers, or None. Twisted does not pass it to a service."""
    module, frame = sys.modules.get("twisted.application.app"), inspect.currentframe()
    while module is not None and frame is not None:
        if frame.f_code is module.ApplicationRunner.run.__code__:
            return frame.f_locals["self"]
        frame = frame.f_back
    return None


def give_to_user(data_dir: str) -> None:
    """
    Give a new data directory, which the validation has created as root, to the user that C{twistd} will switch to.
    Call this in C{privilegedStartService}. Any other directory keeps its owner.
    """
    if (twistd := _calling_twistd()) is None or not data_dir:
        return
    options, process = twistd.config, IProcess(twistd.application)
    uid = process.uid if options["uid"] is None else options["uid"]
    gid = process.gid if options["gid"] is None else options["gid"]
    if uid is None:
        return
    with suppress(OSError):  # reported when the agent opens the directory
        directory = os.open(os.path.normpath(data_dir), os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            status = os.fstat(directory)
            if (status.st_uid, stat.S_IMODE(status.st_mode)) == (0, 0o700) and not os.listdir(directory):
                os.fchown(directory, uid, pwd.getpwuid(uid).pw_gid if gid is None else gid)
        finally:
            os.close(directory)


def check_own_code() -> None:
    """
    Check that this process can still import modules, after C{twistd} may have switched to another user.

    @raise ConfigurationError: that user cannot read Python's library or this program.
    """
    for folder in map(os.path.dirname, (os.__file__, twisted.__file__, __file__)):
        try:
            os.listdir(folder)
        except PermissionError:
            raise ConfigurationError(
                f"the user with the ID {os.geteuid()} cannot read {folder}. Install Python and txconsul in a place"
                " that this user can read, such as /opt"
            ) from None


class ProcessStatus:
    """The result of the process's start, and its exit status. Get it from L{process_status} in C{startService}."""

    def __init__(self, reactor: IReactor, twistd: Any) -> None:
        """
        Take over the report of a daemon's start, if its command waits for one.

        @param twistd: its runner; None under another program.
        """
        self._reactor = reactor
        self._twistd = twistd
        self._starting = 0
        self._has_failed = False
        #: The command of a daemon waits for this pipe. A reactor that runs is past twistd's own report.
        self._pipe = None if twistd is None or reactor.running else twistd.config.pop("statusPipe", None)
        if self._pipe is not None:
            atexit.register(self._report, "1 the application has ended during its start")
            reactor.addSystemEventTrigger("before", "shutdown", self._report_start)
            reactor.callWhenRunning(reactor.callLater, START_SECONDS, self._report_start)

    def starting(self) -> None:
        """Let the command of a daemon wait for one more call of L{started}."""
        self._starting += 1

    def started(self) -> None:
        """Report that a service has opened its ports."""
        self._reactor.callWhenRunning(self._count_start)  # until then, more services may start or fail

    def fail(self, reason: str) -> None:
        """Stop the reactor, and exit with status 1 when all services have stopped. Exit handlers do not run."""
        self._has_failed = True
        self._reactor.addSystemEventTrigger("after", "shutdown", self._exit, reason)
        self._reactor.callWhenRunning(stop_once, self._reactor)

    def _count_start(self) -> None:
        self._starting -= 1
        if not self._starting:
            self._report_start()

    def _report_start(self) -> None:
        if not self._has_failed:
            self._report("0")

    def _report(self, status: str) -> None:
        pipe, self._pipe = self._pipe, None
        if pipe is not None:
            with suppress(OSError):  # the command was interrupted
                os.write(pipe, status.encode("ascii", "backslashreplace")[:100])  # it reads no more
            os.close(pipe)

    def _exit(self, reason: str) -> None:
        if self._twistd is not None:
            self._twistd.removePID(self._twistd.config["pidfile"])
        self._report(f"1 {reason}")
        sys.stdout.flush()
        os._exit(1)


@cache
def process_status(reactor: IReactor) -> ProcessStatus:
    """Return the status that all services of this process share."""
    return ProcessStatus(reactor, _calling_twistd())
