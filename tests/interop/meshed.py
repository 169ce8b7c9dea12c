"""A program of the mesh, and an agent beside it, for tests of proxies."""

import select
import socket
import threading
import time
from typing import Any

from tests.real.process import DEADLINE_SECONDS, ProcessTestCase

#: A program that is not reached yet is tried again after so many seconds.
TRY_AGAIN_SECONDS = 0.2


class MeshTestCase(ProcessTestCase):
    """
    The program C{db}, which answers in capitals, and its clients.

    @ivar program: its port.
    @ivar agent: the agent's process.
    """

    def start(self, **more: Any) -> None:
        """Start it, and an agent. @param more: keys of its configuration."""
        self.agent = self.started(**more)
        program = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(program.close)
        self.program = program.getsockname()[1]
        threading.Thread(target=self.serve, args=(program,), daemon=True).start()

    def serve(self, program: socket.socket) -> None:
        """Answer, one after the other, until the test ends."""
        while True:
            try:
                one, _ = program.accept()
            except OSError:
                return
            with one:
                while data := one.recv(1 << 16):
                    one.sendall(data.upper())

    def heard(self, place: tuple[str, int]) -> bytes:
        """Send data, and return the answer. It is empty if the connection is closed."""
        try:
            with socket.create_connection(place, DEADLINE_SECONDS) as one:
                one.sendall(b"hello")
                return one.recv(100)
        except ConnectionError:
            return b""

    def hears(self, place: tuple[str, int], wanted: bytes) -> None:
        """Wait for this answer."""
        until = time.monotonic() + DEADLINE_SECONDS
        while (heard := self.heard(place)) != wanted and time.monotonic() < until:
            select.select([], [], [], TRY_AGAIN_SECONDS)
        self.assertEqual(heard, wanted)
