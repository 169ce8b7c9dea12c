"""
HTTP/1.1 to one agent, over persistent connections.

Source: RFC 9110 and RFC 9112.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple
from urllib.parse import SplitResult, urljoin, urlsplit

from txconsul.client.agents.response_lines import ResponseLines
from txconsul.client.errors import Unreachable
from txconsul.client.runtime.tasks import AgentStream, Runtime, Scope, Task
from txconsul.net.http_client import USER_AGENT
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.proxy_settings import authorization
from txconsul.net.http_client.redirects import REDIRECTS, REDIRECTS_MAX, method_and_body_after
from txconsul.net.http_client.request_head import encode_head, one_line
from txconsul.net.http_client.response import Response
from txconsul.net.http_client.response_reader import ResponseReader

#: While blocking queries wait, the agent is asked so often whether it is still there, and has as long to respond.
PROBE_SECONDS = 5.0
_METHOD = re.compile(r"[A-Za-z-]+")


class AgentAddress(NamedTuple):
    """
    How to reach an agent.

    @ivar proxy: the HTTP proxy in between.
    @ivar connect: makes a connection, or raises L{TransportFailed}.
    """

    settings: ClientSettings
    proxy: SplitResult | None
    connect: Callable[[], Awaitable[AgentStream]]


class KnowsNoLeader(Unreachable):
    """A query was ended because its agent knows no leader."""


class AgentConnections:
    """The connections to one agent."""

    def __init__(self, runtime: Runtime, address: AgentAddress, idle_max: int, connect_seconds: float | None) -> None:
        """@param connect_seconds: for making a connection; None for as long as the request may take."""
        settings = address.settings
        self._runtime = runtime
        self._address = address
        self._name = f"unix {settings.address}" if settings.unix else settings.address
        self._idle_max = idle_max
        self._connect_seconds = connect_seconds
        self._idle: list[AgentStream] = []
        self._probed: dict[Scope, bool] = {}  # whether each needs a leader
        self._probing: Task[None] | None = None
        self._origin = f"{settings.scheme}://{settings.host}"
        self._is_proxied = address.proxy is not None and settings.scheme == "http"
        self.use_credentials(settings)

    def use_credentials(self, settings: ClientSettings) -> None:
        """Send the token and the password of these settings with each request from now on."""
        headers, proxy = {"Host": settings.host, "User-Agent": USER_AGENT, **settings.credentials}, self._address.proxy
        if proxy is not None and self._is_proxied and proxy.username is not None:
            headers["Proxy-Authorization"] = authorization(proxy)
        self._headers = [one_line(f"{name}: {value}") for name, value in headers.items()]

    def close_idle(self) -> None:
        """Close the connections without a request."""
        while self._idle:
            self._idle.pop().close()

    async def request(self, method: str, target: str, body: bytes, seconds: float) -> Response:
        """
        Send a request, and follow redirects within the agent.

        @param target: path and query.
        @raise Unreachable: there is no response.
        """
        if not _METHOD.fullmatch(method):
            raise ValueError(f"invalid method {method!r}")
        what, exchange = f"{method} {target.partition('?')[0]}", _Exchange()
        target = self._address.settings.prefix + target
        try:
            with self._runtime.timeout(seconds):
                for _ in range(REDIRECTS_MAX):
                    response = await self._send(method, target, body, exchange, may_repeat=method in ("GET", "HEAD"))
                    if response.status not in REDIRECTS or "location" not in response.headers:
                        break
                    url = urlsplit(urljoin(self._origin + target, response.headers["location"]))
                    if f"{url.scheme}://{url.netloc}" != self._origin:
                        break
                    target = url._replace(scheme="", netloc="", fragment="").geturl()
                    method, body = method_and_body_after(response.status, method, body)
                return response
        except TimeoutError:
            cause = f"no response from {self._name} within {seconds:g} s"
            self.close_idle()
        except TransportFailed as error:
            cause = str(error)
        raise Unreachable(f"{what}: {cause}", exchange.was_sent)

    async def open_lines(self, path: str, body: bytes, seconds: float) -> ResponseLines:
        """
        Send a POST on a connection of its own, and return the lines of its response as they arrive.

        @param seconds: for the head of the response, and the longest silence afterwards.
        @raise Unreachable: there is no response.
        @raise Refused: its status is not 200.
        """
        lines = ResponseLines(self._runtime, f"POST {path}", self._name, seconds)
        await lines.open(self._address.connect, self._encode("POST", self._address.settings.prefix + path, body))
        return lines

    def _encode(self, method: str, target: str, body: bytes) -> bytes:
        target = one_line(f"{self._origin if self._is_proxied else ''}{target.replace(' ', '%20')}")
        length = [f"Content-Length: {len(body)}"] if body or method in ("PUT", "POST", "PATCH") else []
        return encode_head(method, target, self._headers + length) + body

    async def _send(self, method: str, target: str, body: bytes, exchange: _Exchange, may_repeat: bool) -> Response:
        data = self._encode(method, target, body)
        while self._idle and not self._idle[-1].is_idle:
            self._idle.pop().close()
        if self._idle:
            try:
                return await self._exchange(self._idle.pop(), exchange, data, method)
            except TransportFailed:  # the agent may have closed the idle connection, and still be healthy
                if exchange.has_received or not may_repeat:
                    raise
        try:
            with self._runtime.timeout(self._connect_seconds):
                stream = await self._address.connect()
        except TimeoutError:
            raise TransportFailed(f"no connection to {self._name} within {self._connect_seconds:g} s") from None
        return await self._exchange(stream, exchange, data, method)

    async def _exchange(self, stream: AgentStream, exchange: _Exchange, data: bytes, method: str) -> Response:
        try:
            response, is_reusable = await exchange.run(stream, data, has_body=method != "HEAD")
        except BaseException:
            stream.abort()
            raise
        if is_reusable and len(self._idle) < self._idle_max:
            self._idle.append(stream)
        else:
            stream.close()
        return response

    @contextmanager
    def probed(self, *, needs_leader: bool) -> Iterator[None]:
        """
        End a block with L{Unreachable} as soon as the agent stops responding. A blocking query alone would notice a cut
        link or a host without power only after its whole wait.

        @param needs_leader: also end it if the agent knows no leader, as when it is a server that is cut off.
        """
        with Scope(self._runtime) as scope:
            self._probed[scope] = needs_leader
            self._probing = self._probing or self._runtime.spawn(self._keep_probing())
            try:
                yield
            finally:
                del self._probed[scope]
                if not self._probed and self._probing is not None:
                    self._probing.cancel()
                    self._probing = None

    async def probe(self, method: str, seconds: float) -> Response:
        """
        Send a request that shows whether the agent runs; any status does. The system still accepts connections for a
        process that is paused, so other requests would wait for it.

        @param method: C{GET} also needs a server; the agent responds to C{OPTIONS} by itself.
        @raise TimeoutError: the agent is silent.
        @raise TransportFailed: the connection failed.
        """
        target = f"{self._address.settings.prefix}/v1/status/leader?stale"
        with self._runtime.timeout(seconds):
            return await self._send(method, target, b"", _Exchange(), may_repeat=False)

    async def _keep_probing(self) -> None:
        while True:
            await self._runtime.sleep(PROBE_SECONDS)
            try:
                response = await self.probe("GET", PROBE_SECONDS)
            except (TimeoutError, TransportFailed) as error:
                self.give_up(f"no response from {self._name}: {str(error) or 'i/o timeout'}")
                continue
            if response.body.strip() == b'""':
                for scope in [scope for scope, needs_leader in self._probed.items() if needs_leader]:
                    scope.fail(KnowsNoLeader(f"{self._name} knows no leader"))

    def give_up(self, cause: str) -> None:
        """Close the idle connections, and end the blocking queries with L{Unreachable}."""
        self.close_idle()
        for scope in self._probed:
            scope.fail(Unreachable(cause))


class _Exchange:
    """
    Sends a request and reads its response.

    @ivar was_sent: whether a request was written to any connection.
    @ivar has_received: whether any byte of the last response has come.
    """

    was_sent = has_received = False

    async def run(self, stream: AgentStream, data: bytes, has_body: bool) -> tuple[Response, bool]:
        """Return the response, and whether the connection can be used again."""
        self.was_sent, self.has_received = True, False
        stream.write(data)
        reader = ResponseReader(has_body)
        while not reader.is_complete:
            if received := await stream.read():
                self.has_received = True
                reader.feed(received)
            else:
                reader.connection_closed()
        body = b"".join(reader.body)
        return Response(reader.status, reader.reason, reader.headers, body, len(body)), reader.keeps_connection
