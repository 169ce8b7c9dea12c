"""Blocking connections to an agent over TCP and Unix sockets, with Go's error messages."""

from __future__ import annotations

import socket
import sys
from typing import TYPE_CHECKING
from urllib.parse import SplitResult

from txconsul.language.host_port import is_port, join_address, split_host_port
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.os_errors import system_error

if TYPE_CHECKING:
    from ssl import SSLContext

    from txconsul.net.http_client.tls_files import TLSFiles

#: Seconds to wait for a connection and for a handshake, as Consul's client does.
DIAL_SECONDS = 30.0
HANDSHAKE_SECONDS = 10.0
#: Seconds without data before the first keepalive probe, and between probes; as in Go.
KEEPALIVE_SECONDS = 15
_PORTS = {"http": "80", "https": "443"}


class AgentDialer:
    """Makes connections to one agent, each with the present TLS files. TLS is imported only if it is configured."""

    def __init__(self, settings: ClientSettings, proxy: SplitResult | None = None) -> None:
        """
        @param proxy: an HTTP proxy. With TLS it is asked for a tunnel; otherwise it gets the requests.
        @raise BadSettings: TLS files cannot be used. They are read even if the scheme is http, as in Consul.
        """
        self.settings = settings
        self._tls: TLSFiles[SSLContext] | None = None
        self._proxy = proxy
        if settings.scheme == "https" or any(settings.tls_files):
            from txconsul.net.http_client import socket_tls, tls_files

            files = tls_files.TLSFiles(settings, socket_tls.tls_context)
            self._tls = files if settings.scheme == "https" else None

    def dial(self) -> socket.socket:
        """
        Connect to the agent.

        @return: a socket without a time limit.
        @raise TransportFailed: the connection failed.
        """
        settings, proxy = self.settings, self._proxy
        first_hop = settings if proxy is None else ClientSettings(proxy.netloc.rpartition("@")[2])
        sock = _dial_unix(first_hop.address) if first_hop.unix else _dial_tcp(first_hop)
        if self._tls is None:
            return sock
        from txconsul.net.http_client.socket_tls import start_tls

        with sock:  # TLS takes its descriptor over
            sock.settimeout(HANDSHAKE_SECONDS)
            if proxy is not None:
                _open_tunnel(sock, proxy, *_host_and_port(settings))
            name = settings.server_name or ("localhost" if settings.unix else _host_and_port(settings)[0])
            return start_tls(sock, self._tls.refresh(), name)

    def tls_error_text(self, error: OSError) -> str:
        """Return the message for an error of TLS after the handshake; empty for any other error."""
        if self._tls is None:
            return ""
        from txconsul.net.http_client.socket_tls import tls_error_text

        return tls_error_text(error, self.settings)


def _open_tunnel(sock: socket.socket, url: SplitResult, host: str, port: int) -> None:
    from txconsul.net.http_client.proxy_handshake import RESPONSE_BYTES_MAX, ProxyHandshake, TunnelProxy, TunnelRefused

    try:
        handshake = ProxyHandshake(TunnelProxy.of_url(url), host, port)
        handshake.start(sock.sendall)
        while data := sock.recv(RESPONSE_BYTES_MAX):
            if handshake.feed(data):  # nothing follows before the handshake of TLS begins
                return
        problem = "EOF"
    except TunnelRefused as error:
        problem = error.args[0]
    except OSError as error:
        problem = "i/o timeout" if isinstance(error, TimeoutError) else system_error(error)
    raise TransportFailed(f"proxy {url.hostname}: {problem}")


def _dial_unix(path: str) -> socket.socket:
    if sys.platform == "win32":
        raise TransportFailed(f"dial unix {path}: Python has no Unix sockets on Windows, so use HOST:PORT")
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.connect(path)
    except OSError as error:  # also for a path that is too long
        connection.close()
        raise TransportFailed(f"dial unix {path}: connect: {system_error(error)}") from None
    return connection


def _dial_tcp(settings: ClientSettings) -> socket.socket:
    """Connect to each address of the host in turn. If all fail, report the first error."""
    host, port = _host_and_port(settings)
    try:  # for a string, Python would import the codec of international names
        addresses = socket.getaddrinfo(host.encode() if host.isascii() else host, port, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        raise TransportFailed(f"dial tcp: lookup {host}: no such host") from None
    failure = ""
    for family, kind, protocol, _, address in addresses:
        connection = socket.socket(family, kind, protocol)
        connection.settimeout(DIAL_SECONDS)
        try:
            connection.connect(address)
        except OSError as error:
            connection.close()
            name = join_address(*address[:2])
            reason = "i/o timeout" if isinstance(error, TimeoutError) else f"connect: {system_error(error)}"
            failure = failure or f"dial tcp {name}: {reason}"
            continue
        connection.settimeout(None)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        _enable_keepalive(connection)
        return connection
    raise TransportFailed(failure or f"dial tcp: lookup {host}: no such host")


def _enable_keepalive(connection: socket.socket) -> None:
    """Detect a dead host, since a blocking query may wait for minutes without data."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in ("TCP_KEEPIDLE", "TCP_KEEPALIVE", "TCP_KEEPINTVL"):  # the second is macOS's name for the first
        if hasattr(socket, option):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), KEEPALIVE_SECONDS)


def _host_and_port(settings: ClientSettings) -> tuple[str, int]:
    """Split the agent's address. @raise TransportFailed: it is malformed."""
    address = settings.address
    has_port = address.rfind(":") > address.rfind("]")
    try:
        host, port = split_host_port(address if has_port else f"{address}:")
    except ValueError as error:
        raise TransportFailed(f"dial tcp: {error}") from None
    port = port or _PORTS[settings.scheme]
    if not is_port(port):
        raise TransportFailed(f"dial tcp: address {port}: invalid port")
    return host or "localhost", int(port)


def endpoints(connection: socket.socket) -> str:
    """Format the local and remote addresses of a connection as Go's errors do."""
    try:
        local, remote = connection.getsockname(), connection.getpeername()
    except OSError:
        return ""
    if isinstance(remote, tuple):
        return f"tcp {join_address(*local[:2])}->{join_address(*remote[:2])}"
    return f"unix {remote if isinstance(remote, str) else ''}".rstrip()
