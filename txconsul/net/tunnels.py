"""
Connections through a proxy: HTTP with C{CONNECT}, or SOCKS5.

Source: RFC 9110, section 9.3.6 (CONNECT); RFC 7617 (Basic); RFC 1928 (SOCKS5); RFC 1929 (its passwords).
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Literal, NoReturn

from twisted.internet.defer import Deferred, fail
from twisted.internet.error import ConnectError, NoProtocol
from twisted.internet.interfaces import IProtocol, IProtocolFactory
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from txconsul.interfaces import INetwork
from txconsul.net.dial_errors import as_cancelled, dial_error
from txconsul.net.dialing import DialTarget, factory_for
from txconsul.net.protocol_switch import ProtocolSwitch

#: Bytes that a proxy may send before the tunnel is open.
RESPONSE_BYTES_MAX = 16 * 1024
#: The longest user name, password or host name of SOCKS5.
SOCKS_FIELD_BYTES_MAX = 255

_SOCKS_VERSION, _SOCKS_CONNECT, _SOCKS_PASSWORD_VERSION = 5, 1, 1
_SOCKS_ANONYMOUS, _SOCKS_PASSWORD = 0, 2
_SOCKS_IPV4, _SOCKS_NAME, _SOCKS_IPV6 = 1, 3, 4
_SOCKS_ERRORS = {
    1: "general failure",
    2: "connection not allowed by ruleset",
    3: "network unreachable",
    4: "host unreachable",
    5: "connection refused",
    6: "TTL expired",
    7: "command not supported",
    8: "address type not supported",
}
_STATUS_LINE = re.compile(rb"HTTP/1\.\d (\d{3})(?: +([ -~]{0,100}).*)?\s*")


@dataclass(frozen=True)
class TunnelProxy:
    """
    A proxy. As a string, it is its URL without user and password.

    @ivar user: None for no authentication.
    """

    scheme: Literal["http", "socks5"]
    host: str
    port: int
    user: bytes | None = None
    password: bytes = field(default=b"", repr=False)

    def __str__(self) -> str:
        return f"{self.scheme}://{_join(self.host, self.port)}"


class ProxyError(ConnectError):
    """
    A proxy has not opened a tunnel. The text names the proxy, and never has its password.

    @ivar problem: the text without the proxy.
    @ivar phrase: the reason phrase, or else the status, if an HTTP proxy has refused; otherwise empty.
    """

    def __init__(self, proxy: TunnelProxy, problem: str, phrase: str = "") -> None:
        super().__init__(string=f"proxy {proxy}: {problem}")
        self.problem = problem
        self.phrase = phrase

    def __str__(self) -> str:
        return str(self.args[0])


def open_tunnel(
    network: INetwork, proxy: TunnelProxy, host: str, port: int, factory: IProtocolFactory
) -> Deferred[IProtocol]:
    """
    Connect a protocol through a proxy. The peer address of its transport is that of the proxy.

    @param host: an address, or a name, which the proxy resolves.
    @return: a Deferred of the protocol, or failing with L{ProxyError}. It has no timeout; cancelling it closes the
        connection.
    """
    try:
        destination = _parse_host(host)
    except ValueError:
        return fail(ProxyError(proxy, f"invalid host {host!r}"))
    address = DialTarget(proxy.host, proxy.port)
    tunnel = _Tunnel(proxy, destination, port, factory)

    def raise_unreachable(reason: Failure) -> NoReturn:
        why = dial_error(reason, str(address), proxy.host)
        if why is None:
            reason.raiseException()
        raise ProxyError(proxy, why)

    connecting: Deferred[IProtocol] = network.connect(address.description(), factory_for(lambda: tunnel))
    return connecting.addErrback(as_cancelled).addCallbacks(lambda _: tunnel.opened, raise_unreachable)


_Host = IPv4Address | IPv6Address | str
#: Talks to a proxy. It yields the number of bytes that it needs next, or L{_LINE}, and is sent those bytes.
_Handshake = Generator[int | None, bytes, None]
_LINE = None


def _parse_host(host: str) -> _Host:
    """@raise ValueError: it is no address or host name, so it could change the meaning of a request."""
    if ":" in host and "%" not in host:  # a zone has no meaning on the proxy's machine
        return IPv6Address(host)
    name = host.encode("idna").decode()
    if not re.fullmatch(rf"[\w.-]{{1,{SOCKS_FIELD_BYTES_MAX}}}", name):
        raise ValueError(host)
    try:
        return ip_address(name)
    except ValueError:
        return name


def _join(host: _Host, port: int) -> str:
    return f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}"


def _http_handshake(proxy: TunnelProxy, host: _Host, port: int, send: Callable[[bytes], None]) -> _Handshake:
    authority = _join(host, port)
    lines = [f"CONNECT {authority} HTTP/1.1", f"Host: {authority}"]
    if proxy.user is not None:
        lines.append(f"Proxy-Authorization: Basic {b64encode(proxy.user + b':' + proxy.password).decode()}")
    send("\r\n".join((*lines, "", "")).encode())
    status = 100
    while 100 <= status < 200:  # interim responses
        match = _STATUS_LINE.fullmatch((yield _LINE))
        if match is None:
            raise ProxyError(proxy, "the response is not HTTP")
        status = int(match[1])
        if not 100 <= status < 300:
            phrase = "" if proxy.password and proxy.password in match[0] else (match[2] or b"").decode().strip()
            raise ProxyError(proxy, f"{status} {phrase}".strip(), phrase or str(status))
        while (yield _LINE).strip():  # no header matters: these responses have no body
            pass


def _socks_handshake(proxy: TunnelProxy, host: _Host, port: int, send: Callable[[bytes], None]) -> _Handshake:
    methods = bytes([_SOCKS_ANONYMOUS] if proxy.user is None else [_SOCKS_ANONYMOUS, _SOCKS_PASSWORD])
    send(bytes([_SOCKS_VERSION]) + _with_length(methods))
    version, method = yield 2
    if version != _SOCKS_VERSION:
        raise ProxyError(proxy, "the response is not SOCKS5")
    if method not in methods:
        hint = "; it may need a user and a password" if proxy.user is None else ""
        raise ProxyError(proxy, f"no acceptable authentication method{hint}")
    if method == _SOCKS_PASSWORD:
        send(bytes([_SOCKS_PASSWORD_VERSION]) + _with_length(proxy.user or b"") + _with_length(proxy.password))
        _, status = yield 2
        if status:
            raise ProxyError(proxy, "the user or the password is refused")

    if isinstance(host, str):
        address = bytes([_SOCKS_NAME]) + _with_length(host.encode())
    else:
        address = bytes([_SOCKS_IPV4 if host.version == 4 else _SOCKS_IPV6]) + host.packed
    send(bytes([_SOCKS_VERSION, _SOCKS_CONNECT, 0]) + address + port.to_bytes(2, "big"))
    version, code = yield 2
    if version == _SOCKS_VERSION and code:
        raise ProxyError(proxy, f"{_SOCKS_ERRORS.get(code, 'unknown error')} (SOCKS5 code {code})")
    _, address_type = yield 2
    if version != _SOCKS_VERSION or address_type not in (_SOCKS_IPV4, _SOCKS_IPV6, _SOCKS_NAME):
        raise ProxyError(proxy, "the response is not SOCKS5")
    size = (yield 1)[0] if address_type == _SOCKS_NAME else 4 if address_type == _SOCKS_IPV4 else 16
    yield size + 2  # the proxy's own address and port


def _with_length(data: bytes) -> bytes:
    return bytes([len(data)]) + data


class _Tunnel(ProtocolSwitch):
    """
    Runs the handshake with a proxy, then hands the connection over.

    @ivar opened: fires with the protocol inside.
    """

    def __init__(self, proxy: TunnelProxy, host: _Host, port: int, factory: IProtocolFactory) -> None:
        self.opened: Deferred[IProtocol] = Deferred(lambda _: self.transport.abortConnection())
        self._proxy = proxy
        self._factory = factory
        handshake = _http_handshake if proxy.scheme == "http" else _socks_handshake
        self._handshake = handshake(proxy, host, port, lambda data: self.transport.write(data))
        self._unread = b""
        self._bytes_left = RESPONSE_BYTES_MAX

    def connectionMade(self) -> None:
        self._needed = next(self._handshake)

    def dataReceived(self, data: bytes) -> None:
        if self.inner is not None:
            self.inner.dataReceived(data)  # looked up each time: that protocol may hand the connection over in turn
        elif not self.opened.called:  # otherwise the connection is being aborted
            self._continue_opening(data)

    def _continue_opening(self, data: bytes) -> None:
        try:
            if not self._feed_handshake(data):
                return
            protocol = self._factory.buildProtocol(self.transport.getPeer())
            if protocol is None:
                raise NoProtocol()
            self.inner = protocol
            protocol.makeConnection(self.transport)
        except Exception:  # also of the protocol inside: the caller gets it, as from Twisted's endpoints
            self.transport.abortConnection()
            self.opened.errback()
            return
        early, self._unread = self._unread, b""
        if not self.opened.called:  # the protocol may have cancelled it
            self.opened.callback(protocol)
        if early and not self.transport.disconnecting:
            protocol.dataReceived(early)

    def _feed_handshake(self, data: bytes) -> bool:
        """
        Pass received bytes to the handshake, and return whether it is complete.

        @raise ProxyError: it has failed.
        """
        self._unread += data
        while True:
            size = self._needed or self._unread.find(b"\n") + 1 or len(self._unread) + 1
            if size > self._bytes_left:
                raise ProxyError(self._proxy, "the response is too long")
            if size > len(self._unread):
                return False
            self._bytes_left -= size
            part, self._unread = self._unread[:size], self._unread[size:]
            try:
                self._needed = self._handshake.send(part)
            except StopIteration:
                return True

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._handshake.close()  # it refers to this object: break the cycle
        if not self.opened.called:
            self.opened.errback(ProxyError(self._proxy, "the connection was closed before the tunnel was open"))
        super().connectionLost(reason)
