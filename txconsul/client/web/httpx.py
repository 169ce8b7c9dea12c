"""Transports for httpx that send requests for C{http://web.service.consul/} to a healthy instance of the service."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

try:
    import httpx
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("the transports need httpx: pip install httpx", name="httpx") from error

from txconsul.client import Client
from txconsul.client.web.attempts import ATTEMPTS, WATCHES_MAX, Attempts, RequestOutline, ServiceFinder, check_address
from txconsul.client.web.instance_lists import Address
from txconsul.client.web.pools import IDLE_SECONDS, VerifiedPools
from txconsul.errors import TxconsulError, Unavailable

if TYPE_CHECKING:
    from txconsul.client.web.pools import PoolName

__all__ = ["AsyncConsulTransport", "ConsulTransport", "NoHealthyInstance"]

_NOT_CONNECTED = (httpx.ConnectError, httpx.ConnectTimeout)
_CONNECTION_LOST = (httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError)
#: The defaults of httpx, except for the expiry.
_LIMITS = httpx.Limits(max_connections=100, max_keepalive_connections=20, keepalive_expiry=IDLE_SECONDS)


class NoHealthyInstance(httpx.ConnectError):
    """The service has no healthy instance, or none is known; the message has the cause. Nothing was sent."""


class _Transport[Pool: (httpx.HTTPTransport, httpx.AsyncHTTPTransport)]:
    """What both transports have in common."""

    _pool_class: type[Pool]

    def __init__(
        self,
        *,
        source: str | None = None,
        routing: bool | None = None,
        make_client: Callable[[], Client] = Client,
        domain: str = "consul",
        attempts: int = ATTEMPTS,
        watches_max: int = WATCHES_MAX,
        **options: Any,
    ) -> None:
        """
        Make a transport that starts its watches at the first request.

        @param source: the caller's own service. With it, services are called in the mesh, with its certificate.
        @param routing: in the mesh, False ignores resolvers and splitters. True chooses instances as Envoy does, even
            for a service that has neither.
        @param make_client: makes the client for the watches, which the transport closes.
        @param domain: the end of the names of services.
        @param attempts: for one request; with 1, none is sent again.
        @param watches_max: a further service ends the watch that was not used for the longest time.
        @param options: for C{httpx.HTTPTransport}, such as C{verify}, C{http2} and C{limits}.
        """
        self._finder = ServiceFinder(
            source=source,
            routing=routing,
            make_client=make_client,
            domain=domain,
            attempts=attempts,
            watches_max=watches_max,
        )
        pool_class = self._pool_class
        options.setdefault("limits", _LIMITS)

        def make_pool(name: PoolName) -> Pool:
            if isinstance(name, str):
                return pool_class(**options)
            context = name.context()
            pool = pool_class(**{**options, "verify": context, "cert": None})
            if pool._pool._ssl_context is not context:
                raise Unavailable("httpx is patched, and would not use the mesh's TLS context")
            return pool

        self._pools: VerifiedPools[Pool] = VerifiedPools(make_pool, watches_max)

    def _attempts(self, request: httpx.Request) -> Attempts | None:
        with _raising(httpx.ConnectError, request):
            return self._finder.attempts(_outline(request))


@contextmanager
def _raising(
    kind: type[httpx.NetworkError], request: httpx.Request | None = None, instead_of: type[Exception] = TxconsulError
) -> Iterator[None]:
    try:
        yield
    except instead_of as error:
        raise kind(str(error), request=request) from None


def _outline(request: httpx.Request) -> RequestOutline:
    url, is_streamed = request.url, not isinstance(request.stream, httpx.ByteStream)
    return RequestOutline(request.method, url.scheme, url.raw_host.decode(), url.port, is_streamed)


def _next_address(attempts: Attempts, error: httpx.TransportError) -> Address:
    is_unsent, is_lost = isinstance(error, _NOT_CONNECTED), isinstance(error, _CONNECTION_LOST)
    return attempts.after(error, is_unsent=is_unsent, is_lost=is_lost)


def _for_instance(request: httpx.Request, attempts: Attempts, address: Address) -> tuple[httpx.Request, PoolName]:
    """Return the request for an instance, and the name of its pool."""
    server_name = attempts.tls_name and (request.extensions.get("sni_hostname") or attempts.tls_name)
    with _raising(httpx.ConnectError, request, instead_of=ValueError):
        check_address(address)
    with _raising(httpx.ConnectError, request, instead_of=httpx.InvalidURL):
        url = request.url.copy_with(scheme=attempts.scheme, host=address[0], port=address[1])
    attempt = httpx.Request(
        request.method,
        url,
        headers=request.headers,  # with the Host of the original URL
        stream=request.stream,
        extensions={**request.extensions, "sni_hostname": server_name} if server_name else request.extensions,
    )
    attempts.add_headers(attempt.headers)
    return attempt, attempts.destination or server_name


def _connect_timeout(request: httpx.Request) -> float | None:
    seconds: float | None = request.extensions.get("timeout", {}).get("connect")
    return seconds


class ConsulTransport(_Transport[httpx.HTTPTransport], httpx.BaseTransport):
    """For C{httpx.Client}. Threads can share it."""

    _pool_class = httpx.HTTPTransport

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request to an instance if it names a service, and otherwise as it is."""
        attempts = self._attempts(request)
        if attempts is None:
            return self._pools.default.handle_request(request)
        with suppress(TimeoutError):
            attempts.ready.result(_connect_timeout(request))
        with _raising(NoHealthyInstance, request):
            address = attempts.first()
        while True:
            try:
                return self._send(*_for_instance(request, attempts, address))
            except httpx.TransportError as error:
                address = _next_address(attempts, error)

    def _send(self, request: httpx.Request, name: PoolName) -> httpx.Response:
        with _raising(httpx.ConnectError, request):
            pool = self._pools.acquire(name)
        body = _Body(self._pools, name)
        try:
            response = pool.handle_request(request)
        except BaseException:
            body.close()
            raise
        assert isinstance(response.stream, httpx.SyncByteStream)
        body.stream, response.stream = response.stream, body
        return response

    def close(self) -> None:
        """End the watches, and close all connections."""
        self._finder.lists.close()
        for pool in self._pools.all():
            pool.close()


class AsyncConsulTransport(_Transport[httpx.AsyncHTTPTransport], httpx.AsyncBaseTransport):
    """For C{httpx.AsyncClient}, with asyncio."""

    _pool_class = httpx.AsyncHTTPTransport

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request to an instance if it names a service, and otherwise as it is."""
        attempts = self._attempts(request)
        if attempts is None:
            return await self._pools.default.handle_async_request(request)
        if not attempts.ready.done():
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.wrap_future(attempts.ready), _connect_timeout(request))
        with _raising(NoHealthyInstance, request):
            address = attempts.first()
        while True:
            try:
                return await self._send(*_for_instance(request, attempts, address))
            except httpx.TransportError as error:
                address = _next_address(attempts, error)

    async def _send(self, request: httpx.Request, name: PoolName) -> httpx.Response:
        with _raising(httpx.ConnectError, request):
            pool = self._pools.acquire(name)
        body = _AsyncBody(self._pools, name)
        try:
            with _raising(httpx.ReadError, request, instead_of=ssl.SSLError):  # as the blocking pool does
                response = await pool.handle_async_request(request)
        except BaseException:
            await body.aclose()
            raise
        assert isinstance(response.stream, httpx.AsyncByteStream)
        body.stream, response.stream = response.stream, body
        return response

    async def aclose(self) -> None:
        """End the watches, and close all connections."""
        try:
            await asyncio.to_thread(self._finder.lists.close)
        finally:
            for pool in self._pools.all():
                await pool.aclose()


class _Body(httpx.SyncByteStream):
    """The body of a response. Its pool is in use until it is closed."""

    def __init__(self, pools: VerifiedPools[httpx.HTTPTransport], name: PoolName) -> None:
        self.stream: httpx.SyncByteStream = httpx.ByteStream(b"")
        self._pools = pools
        self._name = name

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.stream)

    def close(self) -> None:
        name, self._name = self._name, ""
        try:
            self.stream.close()
        finally:
            for pool in self._pools.release(name):
                pool.close()


class _AsyncBody(httpx.AsyncByteStream):
    """See L{_Body}."""

    def __init__(self, pools: VerifiedPools[httpx.AsyncHTTPTransport], name: PoolName) -> None:
        self.stream: httpx.AsyncByteStream = httpx.ByteStream(b"")
        self._pools = pools
        self._name = name

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _raising(httpx.ReadError, instead_of=ssl.SSLError):
            async for part in self.stream:
                yield part

    async def aclose(self) -> None:
        name, self._name = self._name, ""
        try:
            await self.stream.aclose()
        finally:
            for pool in self._pools.release(name):
                await pool.aclose()
