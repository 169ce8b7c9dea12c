"""
Notices that the agent is paused or frozen, while a request waits for its response.

The system still accepts connections for such a process, so a request would wait forever. A fixed time limit would end
requests that rightly take long, such as the restore of a snapshot. So the agent is asked on a second connection.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from txconsul.cli.api_client import Request
from txconsul.cli.http_messages import encode_request
from txconsul.net.http.errors import TransportFailed

#: Seconds without a response before the agent is asked whether it runs.
QUIET_SECONDS = 10.0
#: Seconds for its reply to that.
PROBE_SECONDS = 15.0


class Watchdog:
    """
    Shuts a connection down if the agent responds on no other one either. It runs until L{stop} is called.

    @ivar gave_up: it has done so.
    """

    def __init__(self, watched: socket.socket, open_connection: Callable[[], socket.socket], host: str) -> None:
        """@param host: for the Host header."""
        self._watched = watched
        self._open_connection = open_connection
        self._host = host
        self._stopped = threading.Event()
        self.gave_up = False
        threading.Thread(target=self._watch, daemon=True).start()

    def stop(self) -> None:
        """The response has begun, or the request has failed."""
        self._stopped.set()

    def _watch(self) -> None:
        while not self._stopped.wait(QUIET_SECONDS):
            if self._is_silent() and not self._stopped.is_set():
                self.gave_up = True
                with suppress(OSError):  # it may be closed already
                    # SSLSocket's own method ends TLS first, so the other thread could send the rest unencrypted.
                    socket.socket.shutdown(self._watched, socket.SHUT_RDWR)
                return

    def _is_silent(self) -> bool:
        """Any response is a sign of life, and so is a refusal: an agent that stops still ends its requests."""
        try:
            with self._open_connection() as probe:
                probe.settimeout(PROBE_SECONDS)
                probe.sendall(b"".join(encode_request(Request("OPTIONS", "/v1/status/leader", "", {}), self._host)))
                probe.recv(1)
        except TransportFailed as error:
            return str(error).endswith("timeout")
        except OSError as error:
            return isinstance(error, TimeoutError)
        return False
