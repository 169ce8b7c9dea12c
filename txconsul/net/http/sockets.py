"""Blocking connections to an agent over TCP and Unix sockets, with Go's error messages."""

from __future__ import annotations

import socket
import sys

from txconsul.net.http.agent_settings import ClientSettings
from txconsul.net.http.errors import TransportFailed
from txconsul.net.os_errors import system_error

#: Seconds to wait for a connection, as Consul's client does.
DIAL_SECONDS = 30.0
#: Seconds without data before the first keepalive probe, and between probes; as in Go.
KEEPALIVE_SECONDS = 15
_PORTS = {"http": "80", "https": "443"}


def dial(settings: ClientSettings) -> socket.socket:
    """
    Connect to the agent over TCP or a Unix socket.

    @return: a socket without a time limit.
    @raise TransportFailed: the connection failed.
    """
    return _dial_unix(settings.address) if settings.unix else _dial_tcp(settings)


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
    host, port = host_and_port(settings)
    try:  # for a string, Python would import the codec of international names
        addresses = socket.getaddrinfo(host.encode() if host.isascii() else host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        raise TransportFailed(f"dial tcp: lookup {host}: no such host") from None
    failure = ""
    for family, kind, protocol, _, address in addresses:
        connection = socket.socket(family, kind, protocol)
        connection.settimeout(DIAL_SECONDS)
        try:
            connection.connect(address)
        except OSError as error:
            connection.close()
            name = _go_address(address)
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


def host_and_port(settings: ClientSettings) -> tuple[str, int]:
    """@raise TransportFailed: the address is malformed."""
    address, default = settings.address, _PORTS[settings.scheme]
    if address.startswith("["):
        host, _, rest = address[1:].partition("]")
        port = rest[1:] if rest.startswith(":") else default
    elif address.count(":") > 1:
        raise TransportFailed(f"dial tcp: address {address}: too many colons in address")
    else:
        host, _, port = address.partition(":")
        port = port or default
    if not (port.isascii() and port.isdigit() and int(port) < 65536):
        raise TransportFailed(f"dial tcp: address {port}: invalid port")
    return host or "localhost", int(port)


def _go_address(address: tuple[object, ...]) -> str:
    host, port = str(address[0]), address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def endpoints(connection: socket.socket) -> str:
    """Both addresses of a connection, as in Go's errors."""
    try:
        local, remote = connection.getsockname(), connection.getpeername()
    except OSError:
        return ""
    if isinstance(remote, tuple):
        return f"tcp {_go_address(local)}->{_go_address(remote)}"
    return f"unix {remote if isinstance(remote, str) else ''}".rstrip()
