"""A worker's second HTTP server, for the exposed paths. It has no TLS, and shares no limit with the mesh's server."""

from __future__ import annotations

import asyncio
import time
from copy import copy
from functools import partial
from typing import Any

import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol

from txconsul.client.web.asgi import Application, Message, Receive, Send
from txconsul.client.web.exposure import Exposure
from txconsul.client.web.guarded_app import HEADER, respond

#: The most open connections of a worker, and the most requests that run in it.
CONNECTIONS_MAX = 64
#: The seconds from the start of a connection, or from its last response, until a request has arrived; and until its
#: response is sent.
REQUEST_SECONDS, RESPONSE_SECONDS = 5, 60
#: The seconds that running requests get when the worker stops.
STOP_SECONDS = 2

#: Anybody can send these. Bodies are dropped, since uvicorn would hold one of any size in memory for WSGI.
_DROPPED_HEADERS = (HEADER, b"content-length", b"transfer-encoding", b"expect")


class ExposedServer:
    """Passes GET and HEAD for the exposed paths to an application, without a caller and without a body."""

    def __init__(self, app: Application, exposure: Exposure, config: uvicorn.Config) -> None:
        """Prepare the server. @param config: the loaded one of the mesh's server."""
        self._app, self._listener = app, exposure.listener
        self._raw_paths = {(config.root_path + path).encode() for path in exposure.paths}
        exposed_config = copy(config)
        exposed_config.loaded_app, exposed_config.timeout_keep_alive = self._serve_request, REQUEST_SECONDS
        exposed_config.ws_protocol_class = exposed_config.limit_concurrency = exposed_config.limit_max_requests = None
        self._server = uvicorn.Server(exposed_config)
        self._state: Any = self._server.server_state
        self._accepting: asyncio.Server | None = None

    def during_lifespan(self, app: Application) -> Application:
        """Return an application that also runs this server, from the end of its startup until its shutdown."""

        async def run_lifespan(scope: Message, receive: Receive, send: Send) -> None:
            async def send_event(message: Message) -> None:
                if message["type"] == "lifespan.startup.complete":
                    connect = partial(_ExposedConnection, self._server.config, self._state, scope["state"])
                    self._accepting = await asyncio.get_running_loop().create_server(connect, sock=self._listener)
                await send(message)

            async def receive_event() -> Message:
                if (message := await receive())["type"] == "lifespan.shutdown":
                    await self._stop()
                return message

            updating_headers = asyncio.create_task(self._server.main_loop())
            try:
                await app(scope, receive_event, send_event)
            finally:
                updating_headers.cancel()

        return lambda scope, receive, send: (run_lifespan if scope["type"] == "lifespan" else app)(scope, receive, send)

    async def _stop(self) -> None:
        if self._accepting is not None:
            self._accepting.close()
        await asyncio.sleep(0.1)  # a check that has just connected sends its request, and must not fail
        if self._state.tasks:
            await asyncio.wait(self._state.tasks, timeout=STOP_SECONDS)
        for connection in [*self._state.connections]:
            connection.transport.abort()

    async def _serve_request(self, scope: Message, receive: Receive, send: Send) -> None:
        headers = scope["headers"]
        is_websocket = any(name == b"upgrade" and b"websocket" in value.lower() for name, value in headers)
        if is_websocket or scope["method"] not in ("GET", "HEAD") or scope["raw_path"] not in self._raw_paths:
            return await respond(scope, send, 404, text=b"Not Found")
        if len(self._state.tasks) > CONNECTIONS_MAX:  # a request goes on after its connection has ended
            return await respond(scope, send, 503, text=b"Too many requests run at the exposed port")
        scope["headers"] = [header for header in headers if header[0].replace(b"_", b"-") not in _DROPPED_HEADERS]
        unread: list[Message] = [{"type": "http.request", "body": b"", "more_body": False}]

        async def receive_without_body() -> Message:
            while not unread:
                if (message := await receive())["type"] == "http.disconnect":
                    return message
            return unread.pop()

        return await self._app(scope, receive_without_body, send)


class _ExposedConnection(H11Protocol):
    """At the limit, the longest idle connection is closed, so that idle ones cannot make the health check fail."""

    _timer: asyncio.TimerHandle

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._wait_for_request()
        if len(self.connections) > CONNECTIONS_MAX:
            idle = [one for one in self.connections if isinstance(one, _ExposedConnection) and one._is_idle()]
            oldest = min(idle, key=lambda one: one._idle_since)
            self.connections.discard(oldest)
            oldest.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        super().connection_lost(exc)

    def on_response_complete(self) -> None:
        self._timer.cancel()
        self._wait_for_request()
        super().on_response_complete()

    def _should_upgrade(self) -> bool:
        return False  # uvicorn would advise to install a library for WebSockets

    def _is_idle(self) -> bool:
        return self.cycle is None or self.cycle.response_complete

    def _wait_for_request(self) -> None:
        self._idle_since = time.perf_counter()
        self._timer = self.loop.call_later(REQUEST_SECONDS, self._close_if_idle)

    def _close_if_idle(self) -> None:
        self._timer = self.loop.call_later(RESPONSE_SECONDS - REQUEST_SECONDS, self.transport.abort)
        if self._is_idle():
            self.transport.close()
