"""Reads a socket so that Ctrl-C works. On Windows no signal interrupts a read, and a blocking query takes minutes."""

from __future__ import annotations

import socket
from itertools import count

from txconsul.cli.interrupts import POLL_SECONDS


def receive(sock: socket.socket, size: int) -> bytes:
    """Wait for data in short steps, between which Python runs signal handlers."""
    patience = sock.gettimeout()
    sock.settimeout(POLL_SECONDS)
    for polls in count(1):
        try:
            data = sock.recv(size)
        except TimeoutError as error:
            # With an error number it is not our time limit: the host is dead.
            if error.errno is not None or (patience and polls * POLL_SECONDS >= patience):
                raise
        else:
            break
    sock.settimeout(patience)
    return data
