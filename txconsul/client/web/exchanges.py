"""
Whether uvicorn still serves a request, and how that is ended without harm to other requests.

This uses the I{cycle}, uvicorn's object for one request. C{txconsul.client.web.uvicorn} checks its names at the start.
"""

from __future__ import annotations

from typing import Any

from txconsul.client.web.asgi import Message, Receive
from txconsul.client.web.mesh_connection import MeshConnection
from txconsul.system.sockets import is_send_buffer_full


class ServedExchange:
    """
    A request and its response, which have a connection to themselves.

    @ivar channel: what carries them. A later exchange with the same channel shows that this one is over.
    """

    def __init__(self, connection: MeshConnection) -> None:
        self.connection = connection
        self.channel: object = connection

    def is_running(self) -> bool:
        """Return whether the caller may still get data. That can outlast the application's handler."""
        return self.connection.is_open()

    def end(self) -> None:
        """Send no more data, and tell the application that the caller has disconnected."""
        self.connection.abort()


class _HTTP1Exchange(ServedExchange):
    def __init__(self, connection: MeshConnection, cycle: Any) -> None:
        super().__init__(connection)
        self._cycle = cycle
        self._has_backlog = False

    def is_running(self) -> bool:
        if not self.connection.is_open():
            return False
        if not self._cycle.response_complete:
            return True
        # Nothing shows when the event loop has sent the rest of a large response.
        self._has_backlog = self._has_backlog or is_send_buffer_full(self.connection.socket.fileno())
        return self._has_backlog


class _HTTP2Exchange(ServedExchange):
    def __init__(self, connection: MeshConnection, cycle: Any) -> None:
        super().__init__(connection)
        self.channel = self._cycle = cycle

    def is_running(self) -> bool:
        cycle = self._cycle
        if cycle.disconnected or not self.connection.is_open():
            return False
        return not cycle.response_complete or bool(cycle.stream.pending_bytes)

    def end(self) -> None:
        """Reset the stream, and let uvicorn clean up as if the caller had done that."""
        if (protocol := self.connection.protocol) is None:
            super().end()
            return
        self._cycle.abort_stream()
        self._cycle.message_event.set()
        protocol.handle_rst_stream(self._cycle.stream)  # it reads only the stream_id of its event


def exchange_of(connection: MeshConnection, scope: Message, receive: Receive) -> ServedExchange:
    """Return the exchange of a request or a WebSocket. @param receive: as uvicorn has passed it."""
    if scope["type"] == "websocket":
        connection.is_websocket = True
        return ServedExchange(connection)
    kind = _HTTP2Exchange if scope["http_version"] == "2" else _HTTP1Exchange
    return kind(connection, receive.__self__)  # type: ignore[attr-defined]
