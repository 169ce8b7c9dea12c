"""
Connections to an agent over TCP, Unix sockets and TLS, with Go's error messages.

A file or folder of authorities replaces the system's, as in Consul. A chain may end at any certificate in it, also at
an intermediate one.
"""

from __future__ import annotations

import os
import socket
import ssl

from txconsul.cli.api_client import TransportFailed
from txconsul.net.http.agent_settings import BadSettings, Settings
from txconsul.net.os_errors import file_error, system_error

#: Seconds to wait for a connection, and for the handshake of TLS, as Consul's client does.
DIAL_SECONDS = 30.0
HANDSHAKE_SECONDS = 10.0
#: Seconds without data before the first keepalive probe, and between probes; as in Go.
KEEPALIVE_SECONDS = 15
_PORTS = {"http": "80", "https": "443"}


def dial(settings: Settings, context: ssl.SSLContext | None) -> socket.socket:
    """
    Connect to the agent over TCP or a Unix socket.

    @param context: None for a connection without TLS.
    @return: a socket without a time limit.
    @raise TransportFailed: the connection failed.
    """
    plain = _dial_unix(settings.address) if settings.unix else _dial_tcp(settings)
    if context is None:
        return plain
    host = settings.server_name or ("localhost" if settings.unix else _host_and_port(settings)[0])
    try:
        plain.settimeout(HANDSHAKE_SECONDS)
        tls_socket = context.wrap_socket(plain, server_hostname=host)
        tls_socket.settimeout(None)
        return tls_socket
    except TimeoutError:
        plain.close()
        raise TransportFailed("net/http: TLS handshake timeout") from None
    except ssl.SSLError as error:
        plain.close()
        raise TransportFailed(tls_failure(error, host)) from None
    except (OSError, ValueError) as error:
        plain.close()
        raise TransportFailed(system_error(error) if isinstance(error, OSError) else f"tls: {error}") from None


def _dial_unix(path: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.connect(path)
    except OSError as error:  # also for a path that is too long
        connection.close()
        raise TransportFailed(f"dial unix {path}: connect: {system_error(error)}") from None
    return connection


def _dial_tcp(settings: Settings) -> socket.socket:
    """Connect to each address of the host in turn. If all fail, report the first error."""
    host, port = _host_and_port(settings)
    try:
        addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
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
    for option in ("TCP_KEEPIDLE", "TCP_KEEPINTVL"):  # not every system has them
        if hasattr(socket, option):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), KEEPALIVE_SECONDS)


def _host_and_port(settings: Settings) -> tuple[str, int]:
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


#: X509_V_ERR codes of OpenSSL (x509_vfy.h).
_EXPIRED, _NOT_YET_VALID = 10, 9
_NAME_MISMATCH, _ADDRESS_MISMATCH = 62, 64


def tls_context(settings: Settings) -> ssl.SSLContext:
    """
    The context for connections with these settings.

    @raise BadSettings: a file cannot be read, or has no certificate or key.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    _load_certificate(context, settings)
    if settings.ca_file:
        _trust_file(context, settings.ca_file, "Error loading CA File: ")
    elif settings.ca_path:
        for name in _files_below(settings.ca_path):
            _trust_file(context, name, "Error loading CA Path: ")
    elif settings.verify:
        context.load_default_certs()
    if not settings.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def _load_certificate(context: ssl.SSLContext, settings: Settings) -> None:
    certificate, key = settings.client_cert, settings.client_key
    if not certificate and not key:
        return
    if not certificate or not key:
        raise BadSettings("both client cert and client key must be provided")
    for name in (certificate, key):
        _read_file(name, "")
    try:
        # refuse an encrypted key instead of asking for its pass phrase
        context.load_cert_chain(certificate, key, password=lambda: b"")
    except (ssl.SSLError, ValueError) as error:
        reason = error.reason if isinstance(error, ssl.SSLError) and error.reason else str(error)
        raise BadSettings(f"tls: {certificate} and {key} are no certificate and its key: {reason}") from None


def _trust_file(context: ssl.SSLContext, name: str, what: str) -> None:
    text = _read_file(name, what).decode("ascii", "replace")
    try:
        context.load_verify_locations(cadata=text)
    except (ssl.SSLError, ValueError):
        raise BadSettings(f"{what}Couldn't parse PEM in: {name}") from None


def _files_below(folder: str) -> list[str]:
    if not os.path.isdir(folder):
        return [folder]
    return sorted(os.path.join(where, name) for where, _, names in os.walk(folder) for name in names)


def _read_file(name: str, what: str) -> bytes:
    try:
        with open(os.fsencode(name), "rb") as file:
            return file.read()
    except OSError as error:
        raise BadSettings(what + file_error(error, name)) from None


def tls_failure(error: ssl.SSLError, host: str) -> str:
    """The message for a TLS error, in Go's words if there is one."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return "tls: failed to verify certificate: x509: " + _verification_failure(error, host)
    if error.reason in ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "PACKET_LENGTH_TOO_LONG", "RECORD_LAYER_FAILURE"):
        return "http: server gave HTTP response to HTTPS client"
    reason = (error.reason or str(error)).lower().replace("_", " ")
    alert = "alert "
    if alert in reason:
        return "remote error: tls: " + reason.partition(alert)[2]
    return "tls: " + reason


def _verification_failure(error: ssl.SSLCertVerificationError, host: str) -> str:
    code = error.verify_code
    if code in (_NAME_MISMATCH, _ADDRESS_MISMATCH):
        return f"certificate is not valid for {host}"
    if code in (_EXPIRED, _NOT_YET_VALID):
        return "certificate has expired or is not yet valid"
    if "certificate" in error.verify_message and ("issuer" in error.verify_message or "self" in error.verify_message):
        return "certificate signed by unknown authority"
    return error.verify_message
