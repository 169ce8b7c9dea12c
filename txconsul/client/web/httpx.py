"""Transports for httpx that send requests for C{http://web.service.consul/} to a healthy instance of the service."""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Generic, TypeVar

try:
    import httpx
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("the transports need httpx: pip install httpx", name="httpx") from error

from txconsul.client import Client
from txconsul.client.web.attempts import Attempts, NoHealthyInstance, service_of, tls_name
from txconsul.client.web.instance_lists import InstanceList, InstanceLists, InstanceQuery
from txconsul.dns.query_names import ParsedName
from txconsul.errors import TxconsulError

if TYPE_CHECKING:
    from txconsul.client.mesh.ssl_contexts import MeshDestination
    from txconsul.client.web.mesh_lists import MeshLists

    #: What the connections of a pool were verified for.
    _Name = str | MeshDestination

__all__ = ["AsyncConsulTransport", "ConsulTransport", "NoHealthyInstance"]

#: Attempts for one request.
ATTEMPTS = 3
#: Services that are watched at a time. Each watch needs a connection, and an agent accepts 200 from one address.
WATCHES_MAX = 32

Pool = TypeVar("Pool", httpx.HTTPTransport, httpx.AsyncHTTPTransport)


class _Pools(Generic[Pool]):
    """
    A pool of connections for each TLS name or service in the mesh, and one with the empty name for other requests.

    httpx finds a connection by address and port. With one pool, a connection whose certificate was verified for one
    service would get the requests for another service at that address.
    """

    def __init__(self, make: Callable[[_Name], Pool], names_max: int) -> None:
        self._make: Callable[[_Name], Pool] = make
        self._names_max = names_max
        self._lock = threading.Lock()
        self.default: Pool = make("")
        self._named: OrderedDict[_Name, Pool] = OrderedDict()
        self._users: Counter[_Name] = Counter()

    def acquire(self, name: _Name) -> Pool:
        """The pool for a name. It stays open until L{release}."""
        if not name:
            return self.default
        with self._lock:
            if name not in self._named:
                self._named[name] = self._make(name)
            self._named.move_to_end(name)
            self._users[name] += 1
            return self._named[name]

    def release(self, name: _Name) -> list[Pool]:
        """@return: unused pools beyond the limit, which the caller closes."""
        if not name:
            return []
        with self._lock:
            self._users -= Counter([name])
            unused = [other for other in self._named if other not in self._users]
            return [self._named.pop(other) for other in unused[: max(0, len(self._named) - self._names_max)]]

    def all(self) -> list[Pool]:
        """All pools."""
        with self._lock:
            return [self.default] + [self._named[name] for name in self._named]


class _Transport(Generic[Pool]):
    """What both transports have in common."""

    _pool_class: type[Pool]

    def __init__(
        self,
        *,
        source: str | None = None,
        routing: bool = False,
        make_client: Callable[[], Client] = Client,
        domain: str = "consul",
        attempts: int = ATTEMPTS,
        watches_max: int = WATCHES_MAX,
        **options: Any,
    ) -> None:
        """
        Make a transport that starts its watches at the first request.

        @param source: the caller's own service. With it, services are called in the mesh, with its certificate.
        @param routing: in the mesh, obey the resolver and the splitter of each service.
        @param make_client: makes the client for the watches, which the transport closes.
        @param domain: the end of the names of services.
        @param attempts: for one request; with 1, none is sent again.
        @param watches_max: a further service ends the watch that was not used for the longest time.
        @param options: for C{httpx.HTTPTransport}, such as C{verify}, C{http2} and C{limits}.
        """
        for argument, value in (("attempts", attempts), ("watches_max", watches_max)):
            if value < 1:
                raise ValueError(f"{argument} must be at least 1, not {value}")
        if source == "":
            raise ValueError("source must be the name of a service")
        if routing and source is None:
            raise ValueError("routing needs source, since it applies only in the mesh")
        self._source = source
        self._domain = domain.strip(".").lower()
        self._attempts = attempts
        pool_class = self._pool_class

        def make_pool(name: _Name) -> Pool:
            own = {} if isinstance(name, str) else {"verify": name.context(), "cert": None}
            return pool_class(**{**options, **own})

        self._pools: _Pools[Pool] = _Pools(make_pool, watches_max)
        self._lists: InstanceLists | MeshLists
        if source is None:
            self._lists = InstanceLists(make_client, watches_max)
        else:
            from txconsul.client.web import mesh_lists  # it loads Twisted

            self._lists = mesh_lists.MeshLists(make_client, source, routing=routing)
        weakref.finalize(self, self._lists.close, wait=False).atexit = False

    def _service_of(self, request: httpx.Request) -> ParsedName | None:
        name, host = service_of(request.url, self._domain), request.url.host
        if name is None and self._source and host.removesuffix(".").endswith(f".{self._domain}"):
            raise httpx.ConnectError(f"{host} is not the name of a service in the mesh", request=request)
        return name

    def _instances(self, name: ParsedName) -> InstanceList:
        return self._lists.get(InstanceQuery(name.name, name.tag, name.datacenter))


@contextmanager
def _as_connect_error(request: httpx.Request) -> Iterator[None]:
    try:
        yield
    except TxconsulError as error:
        raise httpx.ConnectError(str(error), request=request) from None


def _connect_timeout(request: httpx.Request) -> float | None:
    seconds: float | None = request.extensions.get("timeout", {}).get("connect")
    return seconds


class ConsulTransport(_Transport[httpx.HTTPTransport], httpx.BaseTransport):
    """For C{httpx.Client}. Threads can share it."""

    _pool_class = httpx.HTTPTransport

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request to an instance if it names a service, and otherwise as it is."""
        name = self._service_of(request)
        if name is None:
            return self._pools.default.handle_request(request)
        instances = self._instances(name)
        with suppress(TimeoutError):
            instances.ready.result(_connect_timeout(request))
        attempts = Attempts(request, name, instances, self._attempts)
        attempt = attempts.first()
        while True:
            try:
                return self._send(attempt, attempts.destination or tls_name(attempt))
            except httpx.TransportError as error:
                attempt = attempts.after(error)

    def _send(self, request: httpx.Request, name: _Name) -> httpx.Response:
        with _as_connect_error(request):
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
        self._lists.close()
        for pool in self._pools.all():
            pool.close()


class AsyncConsulTransport(_Transport[httpx.AsyncHTTPTransport], httpx.AsyncBaseTransport):
    """For C{httpx.AsyncClient}, with asyncio."""

    _pool_class = httpx.AsyncHTTPTransport

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request to an instance if it names a service, and otherwise as it is."""
        name = self._service_of(request)
        if name is None:
            return await self._pools.default.handle_async_request(request)
        instances = self._instances(name)
        if not instances.ready.done():
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.wrap_future(instances.ready), _connect_timeout(request))
        attempts = Attempts(request, name, instances, self._attempts)
        attempt = attempts.first()
        while True:
            try:
                return await self._send(attempt, attempts.destination or tls_name(attempt))
            except httpx.TransportError as error:
                attempt = attempts.after(error)

    async def _send(self, request: httpx.Request, name: _Name) -> httpx.Response:
        with _as_connect_error(request):
            pool = self._pools.acquire(name)
        body = _AsyncBody(self._pools, name)
        try:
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
            await asyncio.to_thread(self._lists.close)
        finally:
            for pool in self._pools.all():
                await pool.aclose()


class _Body(httpx.SyncByteStream):
    """The body of a response. Its pool is in use until it is closed."""

    def __init__(self, pools: _Pools[httpx.HTTPTransport], name: _Name) -> None:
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

    def __init__(self, pools: _Pools[httpx.AsyncHTTPTransport], name: _Name) -> None:
        self.stream: httpx.AsyncByteStream = httpx.ByteStream(b"")
        self._pools = pools
        self._name = name

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self.stream)

    async def aclose(self) -> None:
        name, self._name = self._name, ""
        try:
            await self.stream.aclose()
        finally:
            for pool in self._pools.release(name):
                await pool.aclose()
