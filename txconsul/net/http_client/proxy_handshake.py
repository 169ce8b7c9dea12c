"""
Asks a proxy for a tunnel, without I/O: an HTTP proxy with C{CONNECT}, or one for SOCKS5.

Source: RFC 9110, section 9.3.6 (CONNECT); RFC 7617 (Basic); RFC 1928 (SOCKS5); RFC 1929 (its passwords).
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address
from typing import Literal
from urllib.parse import SplitResult, unquote_to_bytes

from txconsul.language.host_port import join_address, split_address
from txconsul.language.ip_addresses import parse_ip
from txconsul.net.http_client import USER_AGENT
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.proxy_settings import PORTS
from txconsul.net.http_client.request_head import encode_head
from txconsul.net.http_client.response_reader import ResponseReader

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
_PRINTABLE = re.compile("[ -~]{0,100}")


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

    @classmethod
    def of_url(cls, url: SplitResult) -> TunnelProxy:
        """Make an HTTP proxy of a URL such as that of C{HTTPS_PROXY}."""
        host, port = split_address(url.netloc.rpartition("@")[2], PORTS["http"])
        user = None if url.username is None else unquote_to_bytes(url.username)
        return cls("http", host, port, user, unquote_to_bytes(url.password or ""))

    def __str__(self) -> str:
        return f"{self.scheme}://{join_address(self.host, self.port)}"


class TunnelRefused(Exception):
    """There is no tunnel. The arguments are the problem and, if an HTTP proxy has refused, its reason phrase."""


class ProxyHandshake:
    """
    The conversation with a proxy until the tunnel is open.

    @ivar unread: what was received after it.
    """

    def __init__(self, proxy: TunnelProxy, host: str, port: int) -> None:
        """@raise TunnelRefused: the host is invalid."""
        try:
            self._arguments = proxy, _parse_host(host), port
        except ValueError:
            raise TunnelRefused(f"invalid host {host!r}") from None
        self.unread = b""
        self._bytes_left = RESPONSE_BYTES_MAX

    def start(self, send: Callable[[bytes], object]) -> None:
        """Send the first message, and later all others, with this function."""
        steps = _http_handshake if self._arguments[0].scheme == "http" else _socks_handshake
        self._steps = steps(*self._arguments, send)
        self._needed = next(self._steps)

    def feed(self, data: bytes) -> bool:
        """
        Process received bytes, and return whether the tunnel is open.

        @raise TunnelRefused: the handshake has failed.
        """
        self.unread += data
        while True:
            size = self._needed or self.unread.find(b"\n") + 1 or len(self.unread) + 1
            if size > self._bytes_left:
                raise TunnelRefused("the response is too long")
            if size > len(self.unread):
                return False
            self._bytes_left -= size
            part, self.unread = self.unread[:size], self.unread[size:]
            try:
                self._needed = self._steps.send(part)
            except StopIteration:
                return True

    def close(self) -> None:
        """Forget the function that sends, which may refer to this object."""
        self._steps.close()


_Host = IPv4Address | IPv6Address | str
#: Talks to a proxy. It yields the number of bytes that it needs next, or L{_LINE}, and is sent those bytes.
_Handshake = Generator[int | None, bytes]
_LINE = None


def _parse_host(host: str) -> _Host:
    """Parse an IP address or host name. @raise ValueError: it is neither, so it could change a request's meaning."""
    if ":" in host and "%" not in host:  # a zone has no meaning on the proxy's machine
        return IPv6Address(host)
    name = host.encode("idna").decode()
    if not re.fullmatch(rf"[\w.-]{{1,{SOCKS_FIELD_BYTES_MAX}}}", name):
        raise ValueError(host)
    return parse_ip(name) or name


def _http_handshake(proxy: TunnelProxy, host: _Host, port: int, send: Callable[[bytes], object]) -> _Handshake:
    authority = join_address(host, port)
    lines = [f"Host: {authority}", f"User-Agent: {USER_AGENT}"]
    if proxy.user is not None:
        lines.append(f"Proxy-Authorization: Basic {b64encode(proxy.user + b':' + proxy.password).decode()}")
    send(encode_head("CONNECT", authority, lines))
    status = 0
    while not status:  # interim responses
        response, line = ResponseReader(has_body=False), (yield _LINE)
        try:
            response.feed(line + b"\r\n")  # the status line alone, so that a refusal is known at once
        except TransportFailed:
            raise TunnelRefused("the response is not HTTP") from None
        finally:
            response.close()
        if (status := response.status) and not 200 <= status < 300:
            has_password = proxy.password and proxy.password in line
            phrase = "" if has_password else _PRINTABLE.findall(response.reason)[0].strip()
            raise TunnelRefused(f"{status} {phrase}".strip(), phrase or str(status))
        while (yield _LINE).strip():  # no header matters: these responses have no body
            pass


def _socks_handshake(proxy: TunnelProxy, host: _Host, port: int, send: Callable[[bytes], object]) -> _Handshake:
    methods = bytes([_SOCKS_ANONYMOUS] if proxy.user is None else [_SOCKS_ANONYMOUS, _SOCKS_PASSWORD])
    send(bytes([_SOCKS_VERSION]) + _with_length(methods))
    version, method = yield 2
    if version != _SOCKS_VERSION:
        raise TunnelRefused("the response is not SOCKS5")
    if method not in methods:
        hint = "; it may need a user and a password" if proxy.user is None else ""
        raise TunnelRefused(f"no acceptable authentication method{hint}")
    if method == _SOCKS_PASSWORD:
        send(bytes([_SOCKS_PASSWORD_VERSION]) + _with_length(proxy.user or b"") + _with_length(proxy.password))
        _, status = yield 2
        if status:
            raise TunnelRefused("the user or the password is refused")

    if isinstance(host, str):
        address = bytes([_SOCKS_NAME]) + _with_length(host.encode())
    else:
        address = bytes([_SOCKS_IPV4 if host.version == 4 else _SOCKS_IPV6]) + host.packed
    send(bytes([_SOCKS_VERSION, _SOCKS_CONNECT, 0]) + address + port.to_bytes(2, "big"))
    version, code = yield 2
    if version == _SOCKS_VERSION and code:
        raise TunnelRefused(f"{_SOCKS_ERRORS.get(code, 'unknown error')} (SOCKS5 code {code})")
    _, address_type = yield 2
    if version != _SOCKS_VERSION or address_type not in (_SOCKS_IPV4, _SOCKS_IPV6, _SOCKS_NAME):
        raise TunnelRefused("the response is not SOCKS5")
    size = (yield 1)[0] if address_type == _SOCKS_NAME else 4 if address_type == _SOCKS_IPV4 else 16
    yield size + 2  # the proxy's own address and port


def _with_length(data: bytes) -> bytes:
    return bytes([len(data)]) + data
