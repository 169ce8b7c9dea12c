"""Free ports for tests."""

from __future__ import annotations

import socket

from txconsul.system import IS_LINUX

#: The ports of the open reservations of this process.
_reserved: set[int] = set()


class PortReservation:
    """
    A port that the kernel chose, and that is free for TCP and UDP.

    On Linux, a bound socket keeps the kernel from giving the TCP port to another program, while a socket with
    C{SO_REUSEADDR} can listen on it. macOS does not allow that listener, so there the port is only kept from other
    reservations of this process.

    @ivar number: the port.
    """

    def __init__(self, host: str) -> None:
        rejected: list[socket.socket] = []  # kept open meanwhile, so that the kernel chooses others
        try:
            while True:
                rejected.append(candidate := socket.socket())
                candidate.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, IS_LINUX)
                candidate.bind((host, 0))
                self.number: int = candidate.getsockname()[1]
                if self.number not in _reserved and _is_free_for_udp(host, self.number):
                    break
            self._socket = rejected.pop() if IS_LINUX else None
            _reserved.add(self.number)
        finally:
            for candidate in rejected:
                candidate.close()

    def close(self) -> None:
        """Release the port."""
        _reserved.discard(self.number)
        if self._socket is not None:
            self._socket.close()


def _is_free_for_udp(host: str, port: int) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        try:
            datagrams.bind((host, port))
        except OSError:
            return False
    return True
