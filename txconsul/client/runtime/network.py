"""The runtime of a client with C{network=}: Twisted's clock and connections, real or simulated, and no thread."""

from __future__ import annotations

import threading
from collections import deque
from contextlib import suppress
from typing import cast
from urllib.parse import SplitResult

from twisted.internet.interfaces import IProtocol
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.client.runtime.tasks import AgentStream, Function, Future, Runtime, TaskCancelled
from txconsul.interfaces import INetwork
from txconsul.language.host_port import split_address
from txconsul.net.dialing import LOOPBACK, DialTarget, OutgoingTLS, TLSOptions, as_go_error, dial, factory_for
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.client import tunnel
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.proxy_settings import PORTS
from txconsul.net.http_client.tls_files import TLSFiles
from txconsul.net.tls.certificates import TLSUnusable, identity
from txconsul.system.reactor_types import IStreamTransport

#: Seconds for a connection, unless the request has less.
DIAL_SECONDS = 30.0
#: Seconds for which a connection waits for the TLS files. If the disk takes longer, it uses their former contents.
FILES_SECONDS = 1.0


class NetworkRuntime(Runtime):
    """Runs tasks as soon as they are ready, and users' callbacks after them."""

    def __init__(self, network: INetwork) -> None:
        super().__init__()
        self.network = network
        self._is_running = False
        self._outside: deque[Function] = deque()

    @property
    def is_inside(self) -> bool:
        return self._is_running

    def seconds(self) -> float:
        return float(self.network.clock.seconds())

    def submit(self, function: Function) -> None:
        self.call_soon(function)
        if self._is_running:
            return
        self._is_running = True
        try:
            self._run_ready()
        finally:
            self._is_running = False
        while self._outside:
            self._outside.popleft()()

    def call_outside(self, function: Function) -> bool:
        self._outside.append(function)
        return True

    def call_later(self, seconds: float, function: Function) -> Function:
        call = self.network.clock.callLater(seconds, self.submit, function)
        return lambda: call.active() and call.cancel()


class NetworkConnector:
    """Connects to one agent."""

    def __init__(self, runtime: NetworkRuntime, settings: ClientSettings, proxy: SplitResult | None) -> None:
        """@raise ValueError: the address or a file for TLS cannot be used."""
        self._runtime = runtime
        self._files = TLSFiles(settings, _tls_options)
        self._refreshed: Future[None] | None = None
        tls = self._files.value if settings.scheme == "https" else None
        self._uses_files = tls is not None and any(settings.tls_files)
        address = proxy.netloc.rpartition("@")[2] if proxy is not None and tls is None else settings.host
        host, port = split_address(address, PORTS[settings.scheme])
        self._target = DialTarget(host or LOOPBACK, port, tls, settings.address if settings.unix else "")
        self._tunnel = tunnel(runtime.network, proxy) if proxy is not None and tls is not None else None

    async def connect(self) -> AgentStream:
        """@raise TransportFailed: there is no connection."""
        runtime, target = self._runtime, self._target
        if self._uses_files:
            with suppress(TimeoutError), runtime.timeout(FILES_SECONDS):
                await self._refresh_files()
            target = target._replace(tls=self._files.value)
        stream, connected = _NetworkStream(runtime), Future[None](runtime)

        def finish(result: IProtocol | Failure) -> None:
            if isinstance(result, Failure):
                runtime.submit(lambda: connected.set_error(TransportFailed(result.getErrorMessage())))
            else:
                runtime.submit(lambda: connected.set_result(None))

        factory = factory_for(lambda: stream.protocol)
        dialing = dial(runtime.network, target, factory, DIAL_SECONDS, self._tunnel).addBoth(finish)
        try:
            await connected
        except TaskCancelled:
            dialing.cancel()
            stream.close()
            raise
        return stream

    async def _refresh_files(self) -> None:
        """Read changed TLS files in a thread, so that the reactor never waits for the disk. One runs at a time."""
        runtime, clock = self._runtime, self._runtime.network.clock
        if not hasattr(clock, "callFromThread"):  # a simulation has no threads
            self._files.refresh()
            return
        if self._refreshed is None or self._refreshed.is_done:
            self._refreshed = refreshed = Future[None](runtime)

            def run() -> None:
                try:
                    self._files.refresh()
                finally:
                    with suppress(RuntimeError):  # asyncio's loop has been closed
                        clock.callFromThread(runtime.submit, lambda: refreshed.set_result(None))

            try:
                threading.Thread(target=run, name="txconsul.client reading", daemon=True).start()
            except RuntimeError:  # the system allows no more threads
                refreshed.set_result(None)
        await self._refreshed


def _tls_options(settings: ClientSettings) -> TLSOptions:
    """Return the options for connections with these settings. @raise ValueError: a file cannot be used."""
    try:
        client_identity = identity(settings.client_cert, settings.client_key, settings.ca_file, settings.ca_path)
    except TLSUnusable as error:
        raise ValueError(str(error)) from None
    name = settings.server_name or ("localhost" if settings.unix else "")
    return TLSOptions(OutgoingTLS(client_identity, name), verify=settings.verify)


class _NetworkStream(AgentStream):
    def __init__(self, runtime: Runtime) -> None:
        super().__init__(runtime)
        self.protocol = _StreamProtocol(runtime, self)

    def write(self, data: bytes) -> None:
        assert self.protocol.transport is not None
        self.protocol.transport.write(data)

    def close(self) -> None:
        if not self._end and self.protocol.transport is not None:
            self.protocol.transport.loseConnection()
        self.connection_lost("the connection was closed")

    def abort(self) -> None:
        if not self._end:
            cast("IStreamTransport", self.protocol.transport).abortConnection()
        self.connection_lost("the connection was closed")


class _StreamProtocol(Protocol):
    def __init__(self, runtime: Runtime, stream: AgentStream) -> None:
        self._runtime = runtime
        self._stream = stream

    def dataReceived(self, data: bytes) -> None:
        self._runtime.submit(lambda: self._stream.data_received(data))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        cause = as_go_error(reason).getErrorMessage() or "EOF"
        self._runtime.submit(lambda: self._stream.connection_lost(cause))
