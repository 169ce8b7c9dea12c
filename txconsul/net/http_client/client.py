"""
An HTTP client. L{HTTPClient} sends requests to URLs through the proxies that the environment names. It reuses a
connection and follows redirects. L{request} sends one request to an agent's HTTP API.

Source: RFC 9110; the documentation of Go's C{net/http.Client}, whose behaviour Consul's users know.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import SplitResult, quote, urljoin, urlsplit

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IProtocol, IProtocolFactory
from twisted.python.failure import Failure

from txconsul.basics.credentials import without_password
from txconsul.errors import PeerMisbehaved
from txconsul.interfaces import INetwork
from txconsul.language.host_port import split_address
from txconsul.net.dial_errors import as_cancelled
from txconsul.net.dialing import LOOPBACK, CannotDial, Connect, DialTarget, TLSOptions, as_go_error, dial, factory_for
from txconsul.net.http_client import USER_AGENT
from txconsul.net.http_client.http1 import HTTPClientProtocol, Response
from txconsul.net.http_client.proxy_handshake import TunnelProxy
from txconsul.net.http_client.proxy_settings import PORTS, authorization, proxy_for
from txconsul.net.http_client.redirects import REDIRECTS, REDIRECTS_MAX, method_and_body_after
from txconsul.net.http_client.request_head import encode_head, one_line
from txconsul.net.http_client.tunnels import ProxyError, open_tunnel
from txconsul.net.tls.transport import TLSFactory

#: A token of RFC 9110, section 5.6.2.
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
#: A path that Go sends as it is.
_ESCAPED_PATH = re.compile(r"[-0-9A-Za-z._~/%$&+,:;=@!'()*\[\]]*")
#: Headers that are not sent to another host after a redirect.
_SAME_HOST_ONLY = frozenset({"authorization", "cookie", "host", "x-consul-token"})
#: Headers that the client sets itself.
_OWN_HEADERS = ("host", "content-length", "transfer-encoding", "connection")

#: Several values a name.
Headers = Mapping[str, tuple[str, ...] | None]
_NONE: Headers = {}
#: Whether a redirect from one URL to another is followed.
MayFollow = Callable[[SplitResult, SplitResult], bool]
_FACTORY = factory_for(HTTPClientProtocol)


class OutgoingRequest(NamedTuple):
    """
    A request of an L{HTTPClient}.

    @ivar data: its encoding.
    @ivar target: the server, or its proxy.
    @ivar connect: opens a tunnel through a proxy; None for a direct connection.
    """

    url: SplitResult
    method: str
    headers: Headers
    body: bytes
    data: bytes
    target: DialTarget
    connect: Connect | None


def same_host(before: SplitResult, after: SplitResult) -> bool:
    """Whether a redirect keeps the scheme, the host and the port."""
    return (after.scheme, after.netloc) == (before.scheme, before.netloc)


def _escape_path(path: str) -> str:
    """Escape a path as Go does, but always keep its own escapes: Go turns C{%2F} beside a space into a slash."""
    return path if _ESCAPED_PATH.fullmatch(path) else quote(path, safe="/%$&+,:;=@", errors="surrogateescape")


class HTTPRequestEncoder:
    """Encodes requests, and finds where they are to be sent."""

    def __init__(
        self, network: INetwork, tls: TLSOptions, environment: Mapping[str, str], defaults: Mapping[str, str]
    ) -> None:
        """
        @param tls: for URLs with C{https}.
        @param environment: may name proxies; see L{txconsul.net.http_client.proxy_settings}.
        @param defaults: headers of each request that does not have its own of the same name. There is always a
            C{User-Agent}, because web firewalls refuse requests without one.
        """
        self._network = network
        self._tls = tls
        self._environment = environment
        has_own = "user-agent" in map(str.lower, defaults)
        self._defaults = defaults if has_own else {"User-Agent": USER_AGENT, **defaults}

    def prepare(
        self, raw_url: str, method: str = "GET", headers: Headers = _NONE, body: bytes = b""
    ) -> OutgoingRequest:
        """
        Encode a request, which can then be sent any number of times.

        @raise ValueError: the URL, the method or a header is invalid.
        """
        url = _parse_url(raw_url)
        proxy = proxy_for(url, self._environment)
        data = self._encode_request(url, method, headers, body, proxy)
        host, port = split_address(url.netloc.rpartition("@")[2], PORTS[url.scheme])
        tls = self._tls if url.scheme == "https" else None
        connect = None
        if proxy is not None and tls is None:
            host, port = split_address(proxy.netloc.rpartition("@")[2], PORTS["http"])
        elif proxy is not None:
            connect = tunnel(self._network, proxy)
        return OutgoingRequest(url, method, headers, body, data, DialTarget(host or LOOPBACK, port, tls), connect)

    def _encode_request(
        self, url: SplitResult, method: str, headers: Headers, body: bytes, proxy: SplitResult | None
    ) -> bytes:
        """
        Encode a request, with the default headers and those for authentication.

        @raise ValueError: the method or a header is invalid.
        """
        if not _TOKEN.fullmatch(method):
            raise ValueError(f'net/http: invalid method "{method}"')
        address = url.netloc.rpartition("@")[2]
        path = _escape_path(url.path or "/")
        if url.query:
            path += f"?{url.query}"
        to_proxy = proxy is not None and url.scheme == "http"
        if to_proxy:
            path = f"http://{address}{path}"
        custom_headers = {name.lower(): values for name, values in headers.items() if values}
        lines = [f"Host: {custom_headers.get('host', (address,))[0]}"]
        lines += [f"{name}: {value}" for name, value in self._defaults.items() if name.lower() not in custom_headers]
        if url.username is not None and "authorization" not in custom_headers:
            lines.append(f"Authorization: {authorization(url)}")
        if proxy is not None and to_proxy and proxy.username is not None:
            lines.append(f"Proxy-Authorization: {authorization(proxy)}")
        if body or method in ("PUT", "POST", "PATCH"):
            lines.append(f"Content-Length: {len(body)}")
        for name, values in headers.items():
            if not _TOKEN.fullmatch(name):
                raise ValueError(f'net/http: invalid header field name "{name}"')
            if name.lower() not in _OWN_HEADERS:
                lines.extend(f"{name}: {value}" for value in values or ())
        return encode_head(method, one_line(path), [*map(one_line, lines)]) + body


class HTTPClient(HTTPRequestEncoder):
    """Sends one request at a time, and keeps the connection for the next one."""

    def __init__(
        self,
        network: INetwork,
        tls: TLSOptions,
        environment: Mapping[str, str],
        may_follow: MayFollow,
        *,
        timeout: float,
        body_size_max: int,
        defaults: Mapping[str, str],
    ) -> None:
        """
        See L{HTTPRequestEncoder} for the other arguments.

        @param timeout: seconds for connecting.
        @param body_size_max: bytes of a response's body that are kept: the last ones.
        """
        super().__init__(network, tls, environment, defaults)
        self._may_follow = may_follow
        self._timeout = timeout
        self._body_size_max = body_size_max
        self._connected_to: tuple[str, ...] = ()
        self._connection: HTTPClientProtocol | None = None

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def request(self, raw_url: str, method: str = "GET", headers: Headers = _NONE, body: bytes = b"") -> Response:
        """Send a request; see L{prepare} and L{send}."""
        return await self.send(self.prepare(raw_url, method, headers, body))

    async def send(self, request: OutgoingRequest) -> Response:
        """
        Send a request, and follow redirects.

        @raise ValueError: the URL of a redirect is invalid.
        @raise CannotDial: there is no connection.
        @raise PeerMisbehaved: there is no valid response.
        """
        response = await self._send_once(request)
        for _ in range(REDIRECTS_MAX):
            redirected = self._redirect(request, response) if response.status in REDIRECTS else None
            if redirected is None:
                break
            request, response = redirected, await self._send_once(redirected)
        return response

    def _redirect(self, request: OutgoingRequest, response: Response) -> OutgoingRequest | None:
        """Return the request that follows a redirect; None if it is not followed."""
        url, method, headers, body = request.url, request.method, request.headers, request.body
        location = response.headers.get("location")
        if not location:
            return None
        raw_url = urljoin(url.geturl(), location)
        target = _parse_url(raw_url)
        if not self._may_follow(url, target):
            return None
        if target.hostname != url.hostname:
            headers = {name: values for name, values in headers.items() if name.lower() not in _SAME_HOST_ONLY}
        method, body = method_and_body_after(response.status, method, body)
        return self.prepare(raw_url, method, headers, body)

    async def _send_once(self, request: OutgoingRequest) -> Response:
        origin = request.url[:2]
        connection = self._connection
        if connection is not None and connection.usable and self._connected_to == origin:
            try:
                return await self._write(connection, request)
            except PeerMisbehaved:
                # The server may have closed the idle connection, which says nothing about its health.
                if connection.has_received or request.method not in ("GET", "HEAD"):
                    raise
        self.close()
        self._connection = connection = await dial(
            self._network, request.target, _FACTORY, self._timeout, request.connect
        )
        self._connected_to = origin
        return await self._write(connection, request)

    def _write(self, connection: HTTPClientProtocol, request: OutgoingRequest) -> Deferred[Response]:
        sent = connection.request(request.data, body_size_max=self._body_size_max, head_only=request.method == "HEAD")
        return sent.addErrback(as_go_error)


def tunnel(network: INetwork, proxy: SplitResult) -> Connect:
    """Return a function for L{txconsul.net.dialing.dial} that connects through an HTTP proxy, with C{CONNECT}."""
    settings = TunnelProxy.of_url(proxy)

    def connect(target: DialTarget, factory: IProtocolFactory) -> Deferred[IProtocol]:
        return open_tunnel(network, settings, target.host, target.port, factory).addErrback(_as_go_refusal)

    return connect


def _as_go_refusal(reason: Failure) -> Failure:
    """Go's programs show only the reason phrase of a proxy's refusal."""
    if isinstance(reason.value, ProxyError) and reason.value.phrase:
        raise CannotDial(reason.value.phrase)
    return reason


def _parse_url(raw_url: str) -> SplitResult:
    """Split a URL. @raise ValueError: it is invalid. The error has no part of a password."""
    if without_password(raw_url) != raw_url:
        try:
            _ = urlsplit(raw_url).port
        except ValueError:
            raise ValueError("invalid URL: check its port, and escape its password, such as / as %2F") from None
    url = urlsplit(raw_url)
    if url.scheme not in PORTS:
        raise ValueError(f'unsupported protocol scheme "{url.scheme}"')
    if not url.netloc.rpartition("@")[2]:
        raise ValueError("no Host in request URL")
    return url


def request(
    network: INetwork,
    description: str,
    method: str,
    target: str,
    body: bytes | str | Mapping[str, object] | Sequence[object] = b"",
    headers: Mapping[str, str] | None = None,
    tls: IOpenSSLClientConnectionCreator | None = None,
) -> Deferred[Response]:
    """
    Send a request to an agent, on a connection of its own.

    @param description: where it listens, such as C{tcp:127.0.0.1:8500}.
    @param target: path and query: C{/v1/kv/a?raw}.
    @param body: bytes, text, or what is to be encoded as JSON.
    @param tls: creates the TLS connection; None for no TLS.
    @return: fails if there is no connection (L{ConnectError<twisted.internet.error.ConnectError>}) or if it ends
        before the response does (L{ConnectionLost<twisted.internet.error.ConnectionLost>},
        L{ConnectionDone<twisted.internet.error.ConnectionDone>}): the agent may have carried out the request all the
        same. Cancelling it closes the connection.
    @raise ValueError: see L{encode_head}.
    """
    if not isinstance(body, bytes | bytearray | str):
        body = json.dumps(body)
    data = body.encode() if isinstance(body, str) else body
    lines = ["Host: agent", f"Content-Length: {len(data)}", "Connection: close"]
    lines += [f"{name}: {value}" for name, value in (headers or {}).items()]
    connection = HTTPClientProtocol()
    factory: IProtocolFactory = factory_for(lambda: connection)
    if tls is not None:
        factory = TLSFactory(tls, factory, is_client=True)
    encoded = encode_head(method, target, lines, "latin-1") + data
    connecting: Deferred[IProtocol] = network.connect(description, factory)
    return connecting.addCallbacks(
        lambda _: connection.request(encoded, head_only=method == "HEAD").addBoth(_close_connection, connection),
        as_cancelled,
    )


def _close_connection(result: Response | Failure, connection: HTTPClientProtocol) -> Response | Failure:
    connection.close()
    return result
