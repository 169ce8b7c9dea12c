"""Reads a socket so that Ctrl-C works. On Windows no signal interrupts a read, and a blocking query takes minutes."""

from __future__ import annotations

import socket
from io import RawIOBase
from typing import TYPE_CHECKING

from txconsul.cli.interrupts import POLL_SECONDS

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer


class SocketReader(RawIOBase):
    """Waits for data in short steps, between which Python runs signal handlers. Closing it leaves the socket open."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        self._socket.settimeout(POLL_SECONDS)
        while True:
            try:
                size = self._socket.recv_into(buffer)
            except TimeoutError as error:
                if error.errno is not None:  # not our time limit: the host is dead
                    raise
            else:
                self._socket.settimeout(None)
                return size
