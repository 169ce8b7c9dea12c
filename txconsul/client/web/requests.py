"""An adapter for the library requests, which sends those for C{http://web.service.consul/} to a healthy instance."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

try:
    import requests
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("the adapter needs requests: pip install requests", name="requests") from error

import urllib3
from requests.adapters import BaseAdapter, HTTPAdapter
from urllib3.connection import HTTPSConnection
from urllib3.exceptions import ConnectTimeoutError, MaxRetryError, ProtocolError, SSLError
from urllib3.util.ssl_match_hostname import CertificateError

from txconsul.client import Client
from txconsul.client.web.attempts import ATTEMPTS, WATCHES_MAX, Attempts, RequestOutline, ServiceFinder, check_address
from txconsul.client.web.instance_lists import Address
from txconsul.client.web.pools import IDLE_SECONDS, VerifiedPools
from txconsul.errors import TxconsulError
from txconsul.language.host_port import join_address

if TYPE_CHECKING:
    from txconsul.client.web.pools import PoolName

__all__ = ["ConsulAdapter", "NoInstanceError"]

#: The addresses to which one pool keeps connections. With requests' 10, a larger service would keep few of them.
_ADDRESSES_MAX = 100


class NoInstanceError(requests.ConnectionError):
    """The service has no healthy instance, or none is known; the message has the cause. Nothing was sent."""


class ConsulAdapter(BaseAdapter):
    """
    For a C{requests.Session}. Mount it for both C{http://} and C{https://}. Threads can share it.

    Apply eventlet's monkey patches before you create the adapter. Those of gevent may also come afterwards.
    """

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
        Make an adapter that starts its watches at the first request.

        @param source: the caller's own service. With it, services are called in the mesh, with its certificate.
        @param routing: in the mesh, False ignores resolvers and splitters. True chooses instances as Envoy does, even
            for a service that has neither.
        @param make_client: makes the client for the watches, which the adapter closes.
        @param domain: the end of the names of services.
        @param attempts: for one request; with 1, none is sent again.
        @param watches_max: a further service ends the watch that was not used for the longest time.
        @param options: for C{HTTPAdapter}, such as C{pool_maxsize}. C{max_retries} applies only to other hosts.
        """
        super().__init__()
        self._finder = ServiceFinder(
            source=source,
            routing=routing,
            make_client=make_client,
            domain=domain,
            attempts=attempts,
            watches_max=watches_max,
        )
        self._others = HTTPAdapter(**options)
        pool_args = {"pool_connections": _ADDRESSES_MAX, **options, "max_retries": 0}
        self._pools: VerifiedPools[HTTPAdapter] = VerifiedPools(lambda name: _make_pool(name, pool_args), watches_max)

    def send(
        self,
        request: requests.PreparedRequest,
        stream: bool = False,
        timeout: Any = None,
        verify: Any = True,
        cert: Any = None,
        proxies: Any = None,
    ) -> requests.Response:
        """Send a request to an instance if it names a service, and otherwise as it is. Only the latter uses proxies."""
        with _raising(requests.ConnectionError, request):
            attempts = self._finder.attempts(_outline(request))
        if attempts is None:
            response = self._others.send(request, stream, timeout, verify, cert, proxies)
        else:
            raw = self._send_to_service(request, attempts, timeout=timeout, verify=verify, cert=cert).raw
            response = self._others.build_response(request, raw)  # its URL and its cookies have the service's name
        response.connection = self  # type: ignore[assignment]  # digest authentication sends its second request here
        return response

    def _send_to_service(
        self, request: requests.PreparedRequest, attempts: Attempts, **settings: Any
    ) -> requests.Response:
        with suppress(TimeoutError):
            attempts.ready.result(_connect_timeout(settings["timeout"]))
        with _raising(NoInstanceError, request):
            address = attempts.first()
        name = attempts.destination or attempts.tls_name
        with _raising(requests.ConnectionError, request):
            pool = self._pools.acquire(name)
        try:
            while True:
                try:
                    return pool.send(_for_instance(request, attempts, address), **settings)
                except requests.RequestException as error:
                    error.request = request
                    address = _next_address(attempts, error)
        finally:
            for unused in self._pools.release(name):
                unused.close()  # this leaves the connections open whose responses are still read

    def close(self) -> None:
        """End the watches, and close all connections."""
        self._finder.lists.close()
        for pool in (self._others, *self._pools.all()):
            pool.close()


@contextmanager
def _raising(kind: type[requests.ConnectionError], request: requests.PreparedRequest) -> Iterator[None]:
    try:
        yield
    except TxconsulError as error:
        raise kind(str(error), request=request) from None


def _outline(request: requests.PreparedRequest) -> RequestOutline:
    url, is_streamed = urlsplit(request.url or ""), not isinstance(request.body, bytes | str | None)
    return RequestOutline(request.method or "", url.scheme, url.hostname or "", url.port, is_streamed)


def _connect_timeout(timeout: Any) -> float | None:
    seconds = timeout[0] if isinstance(timeout, tuple) else getattr(timeout, "connect_timeout", timeout)
    return seconds if isinstance(seconds, int | float) else None


def _for_instance(request: requests.PreparedRequest, attempts: Attempts, address: Address) -> requests.PreparedRequest:
    """Return a copy for an instance. The session makes redirects from the original, which must not get a C{Host}."""
    attempt = request.copy()
    attempt.url = f"{attempts.scheme}://{join_address(*address)}{request.path_url}"
    try:
        check_address(address)
        urlsplit(attempt.url).port  # noqa: B018
    except ValueError as error:
        raise requests.ConnectionError(ConnectTimeoutError(f"the instance's address is invalid: {error}")) from None
    attempt.headers.setdefault("Host", urlsplit(request.url or "").netloc.rpartition("@")[2])
    attempt.headers.pop("Proxy-Authorization", None)  # at a redirect, the session adds the password of HTTP_PROXY
    attempts.add_headers(attempt.headers)
    return attempt


def _next_address(attempts: Attempts, error: requests.RequestException) -> Address:
    cause = error.args[0] if error.args else None
    cause = cause.reason if isinstance(cause, MaxRetryError) else cause
    is_unsent = isinstance(cause, ConnectTimeoutError | _NoHandshake)  # also a refused connection is of the first kind
    is_write_timeout = isinstance(cause, ProtocolError) and isinstance(cause.args[-1], TimeoutError)
    is_lost = isinstance(error, requests.ConnectionError) and not is_unsent and not is_write_timeout
    return attempts.after(error, is_unsent=is_unsent, is_lost=is_lost)


def _make_pool(name: PoolName, options: dict[str, Any]) -> HTTPAdapter:
    """Return the adapter for the instances that are verified for one name."""
    if isinstance(name, str):
        pool, tls = HTTPAdapter(**options), dict[str, Any](server_hostname=name)
    else:  # the context verifies the identity
        pool, tls = _MeshPool(**options), {"ssl_context": name.context(), "assert_hostname": False}
    if name:
        pool.poolmanager.connection_pool_kw.update(tls)
    pool.poolmanager.pool_classes_by_scheme = {
        "http": _Connections,
        "https": _TLSConnections if isinstance(name, str) else _MeshConnections,
    }
    return pool


class _MeshPool(HTTPAdapter):
    """Ignores C{verify} and C{cert}, which urllib3 would write into the mesh's context."""

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        """Do nothing, where requests adds roots and a certificate, or turns the verification off."""

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> tuple[Any, Any]:
        """Return the address of an instance, and no settings for TLS."""
        return super().build_connection_pool_key_attributes(request, True)[0], {}


class _Connections(urllib3.HTTPConnectionPool):
    """Connects anew instead of using a connection that was idle for over L{IDLE_SECONDS}."""

    def _put_conn(self, conn: Any) -> None:
        if conn is not None:
            conn.idle_since = monotonic()
        super()._put_conn(conn)

    def _get_conn(self, timeout: float | None = None) -> Any:
        connection = super()._get_conn(timeout)
        if monotonic() - getattr(connection, "idle_since", inf) > IDLE_SECONDS:
            connection.close()
        return connection


class _NoHandshake(SSLError):
    """The TLS handshake has failed, so nothing was sent."""


class _TLSConnection(HTTPSConnection):
    """Gives a failed handshake its own errors. urllib3 raises the same ones before and after it has sent a request."""

    def connect(self) -> None:
        try:
            super().connect()
        except TimeoutError as error:
            raise ConnectTimeoutError(self, f"the TLS handshake with {self.host} timed out") from error
        except (OSError, CertificateError) as error:
            raise _NoHandshake(error) from error


class _TLSConnections(_Connections, urllib3.HTTPSConnectionPool):
    ConnectionCls = _TLSConnection


class _MeshConnection(_TLSConnection):
    """Sends nothing on a socket that the mesh's context has not verified."""

    def send(self, data: Any) -> None:
        if not getattr(self.sock, "is_verified_for_mesh", False):
            raise _NoHandshake("requests has not used the mesh's TLS context: it is patched, or older than 2.32.3")
        super().send(data)


class _MeshConnections(_TLSConnections):
    ConnectionCls = _MeshConnection
