"""Reads a socket so that Ctrl-C works. On Windows no signal interrupts a read, and a blocking query takes minutes."""

from __future__ import annotations

import socket

from txconsul.cli.interrupts import POLL_SECONDS


def receive(sock: socket.socket, size: int) -> bytes:
    """Wait for data in short steps, between which Python runs signal handlers."""
    sock.settimeout(POLL_SECONDS)
    while True:
        try:
            data = sock.recv(size)
        except TimeoutError as error:
            if error.errno is not None:  # not our time limit: the host is dead
                raise
        else:
            sock.settimeout(None)
            return data
