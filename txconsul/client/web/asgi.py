"""
An ASGI application that is registered while it is served.

uvicorn closes its listener before it sends C{lifespan.shutdown}, which is too late to deregister. So the signals that
stop it are held back until callers have had time to notice.

While the instance drains, responses have C{Connection: close}. Workers that do not share their lock file deregister the
instance when one of them ends, and it is then missing for up to a third of C{ttl}.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import threading
from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import suppress
from types import FrameType
from typing import Any

from txconsul.client import Client, ClientError, Registration

__all__ = ["RegisteredApp"]

#: Seconds between the deregistration and the end of the listener.
DRAIN = 2.0
#: Seconds after which the instance of a killed or blocked application is critical.
TTL = 10.0
#: Seconds for the deregistration. An agent that hangs must not keep the server from stopping.
DEREGISTER_SECONDS = 5.0
#: Seconds after the agent has refused the instance.
RETRY_SECONDS = 2.0
#: Seconds between two looks at whether the server listens.
_POLL_SECONDS = 0.02
_STOP_SIGNALS = [getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGBREAK") if hasattr(signal, name)]

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Message, Receive, Send], Awaitable[None]]

_log = logging.getLogger(__name__)


class RegisteredApp:
    """Registers an application when it is ready, and deregisters it before its server stops to listen."""

    #: Whether the server is known to serve an application that raises an exception in its startup.
    _is_lifespan_optional = False

    def __init__(
        self,
        app: Application,
        name: str,
        port: int = 0,
        *,
        drain: float = DRAIN,
        ttl: float = TTL,
        client: Client | None = None,
        **options: Any,
    ) -> None:
        """
        @param name: of the service.
        @param port: at which callers reach the server. ASGI does not tell it before the first request.
        @param drain: seconds for which requests are still served after the signal to stop.
        @param ttl: seconds after which the instance is critical if no worker reports to the agent.
        @param client: by default one with the settings of the environment.
        @param options: for L{Services.registered<txconsul.client.services.Services.registered>}, such as C{tags}.
        """
        agent_client = Client() if client is None else client
        registration = agent_client.services.registered(name, port, drain=0, ttl=ttl, **options)
        self._set_up(app, agent_client, registration, drain, owns_client=client is None)

    def _set_up(
        self, app: Application, client: Client, registration: Registration, drain: float, *, owns_client: bool
    ) -> None:
        self.app = app
        self._client, self._owns_client = client, owns_client
        self._registration = registration
        self._drain = drain
        self._worker: _Worker | None = None
        self._has_warned = False

    def _is_ready(self) -> bool:
        """Return whether the server may begin to listen, and the instance may then be registered."""
        return True

    @property
    def registration(self) -> Registration:
        """The registration, with which the application can report its status."""
        return self._registration

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """See the specification of ASGI."""
        worker = self._worker
        if scope["type"] == "lifespan":
            await self._run_lifespan(scope, receive, send)
            return
        if worker is None:
            if not self._has_warned:
                self._has_warned = True
                _log.warning("service %s is not registered: the server sends no lifespan events", self._registration.id)
        elif scope["type"] == "http" and scope.get("http_version", "1.1").startswith("1"):
            send = worker.closing_connections(send)
        await self.app(scope, receive, send)

    async def _run_lifespan(self, scope: Message, receive: Receive, send: Send) -> None:
        try:
            worker = self._worker = _Worker(self._registration, self._drain, self._is_ready)
        except RuntimeError:
            self._has_warned = True
            _log.error("service %s is not registered: the server does not use asyncio", self._registration.id)
            return await self.app(scope, receive, send)
        events: list[str] = []

        async def stop() -> None:
            """Stop once. After the last event nothing may be awaited, since Hypercorn cancels this task at once."""
            if not worker.is_stopped:
                await worker.stop()
                if self._owns_client:
                    await self._client.close()

        async def receive_event() -> Message:
            message = await receive()
            events.append(message["type"])
            if message["type"] == "lifespan.shutdown":
                await stop()
            return message

        async def send_event(message: Message) -> None:
            events.append(message["type"])
            if not message["type"].startswith("lifespan."):
                raise RuntimeError(f"{message['type']} is no response to an event of the lifespan")
            if message["type"] == "lifespan.startup.complete":
                await worker.start()
            else:
                await stop()
            await send(message)

        try:
            try:
                await self.app(scope, receive_event, send_event)
            except Exception as error:
                # Django raises before it takes an event. Some applications respond as if to a request.
                if not events or not events[-1].startswith("lifespan."):
                    _log.debug("the application has no lifespan: %r", error)
                elif events == ["lifespan.startup"] and self._is_lifespan_optional:
                    _log.warning("the application is served without its lifespan, which has raised %r", error)
                else:
                    raise
            # Respond to the events that the application has left.
            for event in ("lifespan.startup", "lifespan.shutdown"):
                if event not in events:
                    await receive_event()
                if f"{event}.failed" in events:
                    break
                if f"{event}.complete" not in events:
                    await send_event({"type": f"{event}.complete"})
        finally:
            await stop()


class _Worker:
    """One process of the server, from the startup of its application to the shutdown."""

    def __init__(self, registration: Registration, drain: float, is_ready: Callable[[], bool]) -> None:
        self._registration = registration
        self._is_ready = is_ready
        self._drain = drain
        self.is_stopped = False
        self._loop = asyncio.get_running_loop()
        #: The server's own handlers, while ours are installed.
        self._handlers: dict[int, Callable[[int, FrameType | None], object] | int] = {}
        self._signals: list[int] = []
        self._registering: asyncio.Task[None] | None = None
        self._is_stopping = asyncio.Event()
        self._draining: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Take over the signals, and wait until the server may listen or must stop. Other workers serve meanwhile."""
        if threading.current_thread() is threading.main_thread():
            for number in _STOP_SIGNALS:
                # Hypercorn's workers have no handler, and their parent sends SIGTERM to all when the first has ended.
                if (handler := signal.getsignal(number)) is not None and handler != signal.SIG_IGN:
                    self._handlers[number] = handler
                    signal.signal(number, self._signal_received)
        server = getattr(self._handlers.get(signal.SIGTERM), "__self__", None)
        while not (self._is_ready() or self._signals or getattr(server, "should_exit", False)):
            await asyncio.sleep(_POLL_SECONDS)
        if self._signals:
            self._pass_signal_on()  # there is nothing to drain
        else:
            self._registering = self._loop.create_task(self._keep_registered(server))

    async def stop(self) -> None:
        """Deregister and restore the signal handlers. The listener is closed, so it is too late to drain."""
        self.is_stopped = True
        if self._draining is not None:
            self._draining.cancel()
        try:
            await self._deregister()
        finally:
            self._restore_handlers()

    def closing_connections(self, send: Send) -> Send:
        """
        While the worker drains, each response ends its connection. Otherwise the server would close it later, perhaps
        just when the caller sends another request.
        """

        def send_response(message: Message) -> Awaitable[None]:
            if self._signals and message["type"] == "http.response.start" and message["status"] >= 200:
                headers = [header for header in message.get("headers", ()) if header[0].lower() != b"connection"]
                message = {**message, "headers": [*headers, (b"connection", b"close")]}
            return send(message)

        return send_response

    async def _keep_registered(self, server: object) -> None:
        """Keep the instance registered until the stop. If C{server} is uvicorn's, first wait until it listens."""
        logged_error = ""
        while not self._is_stopping.is_set():
            if not getattr(server, "started", True) or getattr(server, "should_exit", False) or not self._is_ready():
                await self._wait_for_stop(_POLL_SECONDS)
                continue
            try:
                async with self._registration:
                    await self._is_stopping.wait()
            except ClientError as error:
                if logged_error != str(error):
                    logged_error = str(error)
                    _log.error("service %s is not registered: %s", self._registration.id, error)
                await self._wait_for_stop(RETRY_SECONDS)

    async def _wait_for_stop(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._is_stopping.wait(), seconds)

    async def _deregister(self) -> None:
        self._is_stopping.set()
        task = self._registering
        if task is not None and not (await asyncio.wait([task], timeout=DEREGISTER_SECONDS))[0]:
            self._registering = None
            task.cancel()
            _log.warning("service %s is not deregistered: the agent does not respond", self._registration.id)

    # ---- signals ----

    def _signal_received(self, number: int, frame: FrameType | None) -> None:
        # A worker often gets two signals for one stop: from the terminal or from systemd, and from its parent.
        is_second_interrupt = number == signal.SIGINT and number in self._signals
        self._signals.append(number)
        if is_second_interrupt:
            self._pass_signal_on()
        elif len(self._signals) == 1:
            self._loop.call_soon_threadsafe(self._start_draining)

    def _start_draining(self) -> None:
        if not self.is_stopped:
            self._draining = self._loop.create_task(self._drain_and_stop_server())

    async def _drain_and_stop_server(self) -> None:
        await self._deregister()
        # Also if other workers remain: they may be stopping too, and this one's connections have to end.
        await asyncio.sleep(self._drain)
        self._pass_signal_on()

    def _pass_signal_on(self) -> None:
        handler = self._handlers.get(self._signals[0])
        self._restore_handlers()
        if callable(handler):
            handler(self._signals[0], None)
        elif handler is not None:
            signal.raise_signal(self._signals[0])

    def _restore_handlers(self) -> None:
        handlers, self._handlers = self._handlers, {}
        for number, handler in handlers.items():
            if signal.getsignal(number) == self._signal_received:
                signal.signal(number, handler)
