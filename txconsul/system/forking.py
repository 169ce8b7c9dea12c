"""What L{txconsul.testing.preloaded} needs of Linux. On macOS, a fork without exec may crash in system libraries."""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import struct
import sys

#: C{struct ucred}: process, user, group.
_CREDENTIALS = struct.Struct("3i")


def abstract_address(name: str) -> bytes:
    """An address in the abstract namespace of Unix sockets, for this user and container."""
    return f"\0{name} {os.getuid()} {os.stat('/proc/self/ns/mnt').st_ino}".encode()


def peer_user(connection: socket.socket) -> int:
    """The user at the other end of a Unix socket."""
    if sys.platform == "linux":
        option = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        user: int = _CREDENTIALS.unpack(option)[1]
        return user
    raise OSError("only Linux has SO_PEERCRED")


def kill_on_close(connection: socket.socket, pid: int) -> None:
    """
    Let the kernel kill a process when the other end of a connection closes.

    The signal is then sent before anyone learns that the other end is gone. A signal from a supervising process comes
    later, and an agent could serve requests in between.
    """
    if sys.platform == "linux":
        fcntl.fcntl(connection, fcntl.F_SETOWN, pid)
        fcntl.fcntl(connection, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(connection, fcntl.F_SETFL, fcntl.fcntl(connection, fcntl.F_GETFL) | os.O_ASYNC)
    else:
        raise OSError("only Linux has F_SETSIG")
