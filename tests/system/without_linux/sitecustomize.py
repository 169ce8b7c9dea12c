"""
With this directory in C{PYTHONPATH}, Python lacks what only Linux has; see script/without-linux. The kernel is still
Linux, and psutil may still read /proc.
"""

import errno
import fcntl
import os
import re
import select
import signal
import socket
import sys
import time

#: By module, a pattern of the names that macOS lacks.
REMOVED = {
    os: "fdatasync|posix_fa.*|POSIX_FADV_.*|pidfd_open|P_PIDFD|memfd_create|eventfd.*|timerfd.*|pipe2|splice"
    "|copy_file_range|sched_[gs]et.*|getrandom|.*xattr|[gs]etres[ug]id|unshare|setns|O_(DIRECT|TMPFILE|PATH|NOATIME)",
    select: "epoll|EPOLL.*",
    signal: "pidfd_send_signal|sigtimedwait|sigwaitinfo|SIGRT.*|SIGPWR|SIGPOLL",
    socket: "AF_NETLINK|SOCK_NONBLOCK|SOCK_CLOEXEC|MSG_NOSIGNAL|MSG_MORE|SO_PEERCRED|SO_PASSCRED|SO_MARK"
    "|TCP_(QUICKACK|KEEPIDLE|CORK|USER_TIMEOUT|INFO|DEFER_ACCEPT)",
    fcntl: "F_[GS]ETSIG|F_[GS]ETPIPE_SZ|F_OFD_.*",
    time: "CLOCK_BOOTTIME",
}


def refuse_proc(event: str, arguments: tuple[object, ...]) -> None:
    """An audit hook: for txconsul, /proc and /sys do not exist."""
    if event in ("open", "os.listdir", "os.scandir") and re.match("/(proc|sys)(/|$)", str(arguments[0])):
        frame = sys._getframe(1)
        while frame and frame.f_globals.get("__name__", "").partition(".")[0] in sys.stdlib_module_names:
            frame = frame.f_back
        if frame and frame.f_globals.get("__name__", "").startswith("txconsul"):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


for module, pattern in REMOVED.items():
    for name in list(filter(re.compile(pattern).fullmatch, vars(module))):
        delattr(module, name)
        if name in getattr(module, "__all__", ()):
            module.__all__.remove(name)
# socket has imported it, and found epoll.
sys.modules.pop("selectors", None)
# Linux refuses this command, as some file systems of macOS do.
fcntl.F_FULLFSYNC = 51
sys.addaudithook(refuse_proc)

from twisted.python.runtime import Platform  # noqa: E402

# Twisted then chooses its reactor as on macOS.
Platform.isLinux = lambda self: False
Platform.isMacOSX = lambda self: True
