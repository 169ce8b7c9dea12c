"""
Listening TCP sockets.

A socket can be opened long before connections are accepted: clients that connect meanwhile wait and are not refused.
"""

from __future__ import annotations

import socket

from txconsul.net.dual_stack import open_socket
from txconsul.system.sockets import set_keepalive

#: Connections that may wait to be accepted. The kernel's limit is net.core.somaxconn, usually 4096.
BACKLOG = 4096
#: Seconds of silence until the first TCP keepalive probe, and between probes; after nine without a response the
#: connection is lost. Go's servers use the same values.
KEEPALIVE_SECONDS = 15
KEEPALIVE_PROBES = 9


def set_keepalive_times(listener: socket.socket) -> None:
    """Set the times of keepalive probes on a TCP socket. Its connections inherit them."""
    set_keepalive(listener, KEEPALIVE_SECONDS, KEEPALIVE_PROBES)


def open_listener(interface: str, port: int, backlog: int = BACKLOG) -> socket.socket:
    """
    Open a listening TCP socket, with keepalive probes for its connections.

    @param interface: see L{open_socket}.
    @raise OSError: the address is in use, or not of this machine.
    """

    def listen(listener: socket.socket, address: tuple[object, ...]) -> None:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        set_keepalive_times(listener)
        listener.bind(address)
        listener.listen(backlog)

    return open_socket(socket.SOCK_STREAM, interface, port, listen)
