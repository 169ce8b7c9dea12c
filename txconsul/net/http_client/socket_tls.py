"""
TLS for blocking connections to an agent, with Go's error messages.

A file or folder of authorities replaces the system's, as in Consul. A chain may end at any certificate in it, also at
an intermediate one.
"""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from txconsul.language.pem import certificate_blocks, is_plain_pem, plain_pem
from txconsul.net.http_client.agent_settings import BadSettings, ClientSettings
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.tls_files import files_below
from txconsul.net.os_errors import file_error, system_error
from txconsul.system.authorities import trust_system
from txconsul.system.files import read_whole
lazy from txconsul.system.private_files import private_file

#: X509_V_ERR codes of OpenSSL (x509_vfy.h).
_EXPIRED, _NOT_YET_VALID = 10, 9
_NAME_MISMATCH, _ADDRESS_MISMATCH = 62, 64


def start_tls(plain: socket.socket, context: ssl.SSLContext, host: str) -> socket.socket:
    """
    Make the TLS handshake within the socket's timeout, and return a TLS socket that has no timeout.

    @raise TransportFailed: the handshake failed.
    """
    context.__class__ = ssl.SSLContext  # gevent may have replaced the class since the context was made
    try:
        tls_socket = context.wrap_socket(plain, server_hostname=host.removesuffix("."))
        tls_socket.settimeout(None)
        return tls_socket
    except TimeoutError:
        raise TransportFailed("net/http: TLS handshake timeout") from None
    except ssl.SSLError as error:
        raise TransportFailed(_tls_failure(error, host)) from None
    except (OSError, ValueError) as error:
        raise TransportFailed(system_error(error) if isinstance(error, OSError) else f"tls: {error}") from None


def tls_error_text(error: OSError, settings: ClientSettings) -> str:
    """The message for an error of TLS after the handshake; empty for any other error."""
    if isinstance(error, ssl.SSLEOFError):
        return "EOF"
    return _tls_failure(error, settings.server_name or settings.host) if isinstance(error, ssl.SSLError) else ""


def tls_context(settings: ClientSettings) -> ssl.SSLContext:
    """
    Return the TLS context for connections with these settings.

    @raise BadSettings: a file cannot be read, or has no certificate or key.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    _load_certificate(context, settings)
    if settings.ca_file:
        _trust_file(context, settings.ca_file, "Error loading CA File: ")
    elif settings.ca_path:
        for name in files_below(settings.ca_path):
            _trust_file(context, name, "Error loading CA Path: ")
    elif settings.verify:
        trust_system(context)
    if not settings.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def _load_certificate(context: ssl.SSLContext, settings: ClientSettings) -> None:
    certificate, key = settings.client_cert, settings.client_key
    if not certificate and not key:
        return
    if not certificate or not key:
        raise BadSettings("both client cert and client key must be provided")
    try:
        with _plain_file(certificate) as plain_certificate, _plain_file(key) as plain_key:
            # refuse an encrypted key instead of asking for its pass phrase
            context.load_cert_chain(plain_certificate, plain_key, password=lambda: b"")
    except (ssl.SSLError, ValueError) as error:
        reason = error.reason if isinstance(error, ssl.SSLError) and error.reason else str(error)
        raise BadSettings(f"tls: {certificate} and {key} are no certificate and its key: {reason}") from None


@contextmanager
def _plain_file(name: str) -> Iterator[str]:
    """
    Yield the name of a PEM file that OpenSSL reads whole; L{ssl} takes a certificate and its key only from files.

    If the lines of its blocks need repair, that is a temporary copy which only this user can read.
    """
    data = _read_file(name, "")
    if is_plain_pem(data):
        yield name
        return
    with ExitStack() as stack:
        try:
            copy = stack.enter_context(private_file(plain_pem(data)))
        except OSError as error:
            raise BadSettings(f"{name} is not plain PEM, and cannot be converted: {system_error(error)}") from None
        yield copy


def _trust_file(context: ssl.SSLContext, name: str, what: str) -> None:
    pem = b"".join(certificate_blocks(_read_file(name, what)))
    try:
        context.load_verify_locations(cadata=pem.decode("ascii"))
    except ssl.SSLError, ValueError:
        raise BadSettings(f"{what}Couldn't parse PEM in: {name}") from None


def _read_file(name: str, what: str) -> bytes:
    try:
        with open(os.fsencode(name), "rb") as file:
            return read_whole(file)
    except OSError as error:
        raise BadSettings(what + file_error(error, name)) from None


def _tls_failure(error: ssl.SSLError, host: str) -> str:
    """Return the message for a TLS error, in Go's words if there is one."""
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
