"""
Errors of TLS connections, with the messages of Go's programs.

OpenSSL's error says only that the verification failed. The reason is passed to L{verify_callback} during the handshake,
and kept here per connection.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from weakref import WeakKeyDictionary

from OpenSSL import SSL, crypto
from twisted.internet.interfaces import ITransport
from twisted.python.failure import Failure

#: OpenSSL's verification errors (X509_verify_cert_error_string(3)), and their messages.
_REASONS = {
    **dict.fromkeys((2, 7, 18, 19, 20, 21, 27), "certificate signed by unknown authority"),
    **dict.fromkeys((9, 10), "certificate has expired or is not yet valid"),
    25: "too many intermediates for path length constraint",
    **dict.fromkeys((26, 39), "certificate specifies an incompatible key usage"),
    **dict.fromkeys((32, 79), "an issuer's key usage or basic constraints do not allow it to sign certificates"),
    34: "unhandled critical extension",
    **dict.fromkeys((47, 48), "an issuer's name constraints do not allow the certificate's names"),
    66: "certificate's key is too short",
    67: "an issuer's key is too short",
    68: "certificate is signed with an insecure algorithm",
}
#: OpenSSL's errors for a peer that does not speak TLS.
_NO_TLS = frozenset({"wrong version number", "http request", "packet length too long", "record layer failure"})

#: Kept here because the connections' application data is their transport.
_untrusted: WeakKeyDictionary[SSL.Connection, str] = WeakKeyDictionary()


def verify_callback(connection: SSL.Connection, certificate: crypto.X509, number: int, depth: int, good: int) -> bool:
    """For L{SSL.Context.set_verify}: accept OpenSSL's verdict, and keep the reason for a refusal."""
    if not good:
        set_untrusted(connection, _REASONS.get(number, f"certificate is invalid (OpenSSL's verify error {number})"))
    return bool(good)


def set_untrusted(connection: SSL.Connection, why: str) -> None:
    """Keep the reason why the peer's certificate is refused."""
    _untrusted[connection] = why


def untrusted_reason(connection: SSL.Connection) -> str:
    """Why the peer's certificate was refused; empty if it was not."""
    return _untrusted.get(connection, "")


def clear_error_queue() -> None:
    """
    Remove the errors that OpenSSL has queued for this thread. Some calls of pyOpenSSL leave theirs behind, and the next
    connection that waits for the rest of a record would take them for its own.
    """
    with suppress(KeyError, AttributeError):  # pyOpenSSL has no public name for this
        sys.modules["OpenSSL._util"].lib.ERR_clear_error()


def tls_connection(transport: ITransport) -> SSL.Connection:
    """Return OpenSSL's connection of a transport, which must be one with TLS."""
    return transport.getHandle()  # type: ignore[attr-defined, no-any-return]


def tls_error(reason: Failure, transport: ITransport | None = None) -> str | None:
    """
    Return Go's error message for a connection that was lost because of TLS.

    @param transport: of the protocol inside TLS, if it had one.
    @return: None if the reason is not an error of TLS.
    """
    untrusted = untrusted_reason(tls_connection(transport)) if transport is not None else ""
    if untrusted:
        return f"tls: failed to verify certificate: x509: {untrusted}"
    if not isinstance(reason.value, SSL.Error):
        return None
    entries = reason.value.args[0] if reason.value.args else ()
    text = entries[0][-1] if entries and isinstance(entries, list) else ""
    if text in _NO_TLS:
        return "tls: first record does not look like a TLS handshake"
    if " alert " in text:
        return f"remote error: tls: {text.partition(' alert ')[2]}"
    return f"tls: {text or 'handshake failed'}"
