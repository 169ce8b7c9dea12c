"""
Notices that the agent is paused or frozen, while a request waits for its response.

The system still accepts connections for such a process, so a request would wait forever. A fixed time limit would end
requests that rightly take long, such as the restore of a snapshot. So the agent is asked on a second connection.
"""

from __future__ import annotations

import socket
import threading
from contextlib import suppress

from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.sockets import AgentDialer
lazy from txconsul.client.agents.connections import AgentAddress, AgentConnections
lazy from txconsul.client.runtime.call import BlockingCall
lazy from txconsul.client.runtime.sockets import SocketConnector
lazy from txconsul.client.runtime.thread import thread_runtime

#: Seconds without a response before the agent is asked whether it runs.
QUIET_SECONDS = 10.0
#: Seconds for its reply to that.
PROBE_SECONDS = 15.0


class Watchdog:
    """
    Shuts a connection down if the agent responds on no other one either. It runs until L{stop} is called.

    @ivar gave_up: it has done so.
    """

    def __init__(self, watched: socket.socket, dialer: AgentDialer) -> None:
        self._watched = watched
        self._dialer = dialer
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
        """Return whether a tokenless probe times out. A refusal is not silence: a stopping agent ends its requests."""
        runtime, settings = thread_runtime(), self._dialer.settings._replace(token="", auth=None)
        address = AgentAddress(settings, None, SocketConnector(self._dialer).connect)
        agent = AgentConnections(runtime, address, idle_max=0, connect_seconds=None)
        try:
            BlockingCall(runtime, agent.probe("OPTIONS", PROBE_SECONDS)).wait()
        except (TimeoutError, TransportFailed) as error:
            return isinstance(error, TimeoutError) or str(error).endswith("timeout")
        return False
