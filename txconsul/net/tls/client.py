"""
TLS for clients: one OpenSSL context for all connections with the same settings; names are verified per connection.

A context with the system's authorities takes milliseconds and hundreds of kilobytes: too much for one per health check.

Source: RFC 6125 and RFC 9525 (names), RFC 6066, section 3 (no server name for addresses), RFC 7301 (ALPN).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from weakref import WeakKeyDictionary

from OpenSSL import SSL
from service_identity import VerificationError
from service_identity.pyopenssl import verify_hostname, verify_ip_address
from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IProtocol
from twisted.internet.ssl import CertificateOptions, platformTrust
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.tls.certificates import ANONYMOUS, Identity
from txconsul.net.tls.contexts import (
    UNLIMITED,
    TLSLimits,
    protocol_arguments,
    trust_partial_chains,
    trust_root,
)
from txconsul.net.tls.errors import set_untrusted, untrusted_reason, verify_callback


class CertificateError(Exception):
    """The server's certificate is not valid; the message says why."""


class ClientTLS:
    """The TLS settings of connections to servers."""

    def __init__(
        self,
        identity: Identity = ANONYMOUS,
        *,
        verify: bool = True,
        protocols: Sequence[bytes] = (),
        min_version: str = "",
        cipher_suites: Sequence[str] = (),
        now: float | None = None,
        limits: TLSLimits = UNLIMITED,
    ) -> None:
        """
        @param verify: whether the certificate must be of a trusted authority and have the expected name.
        @param protocols: for ALPN, the preferred one first.
        @param min_version: as for L{server_options<txconsul.net.tls.contexts.server_options>}, like C{cipher_suites}.
        @param now: when certificates must be valid, in seconds since 1970; None for the time of each handshake.
        @raise TLSUnusable: a version or cipher suite is unknown.
        """
        options = protocol_arguments(min_version, cipher_suites)
        if verify:
            options["trustRoot"] = trust_root(identity) if identity.trusted else platformTrust()
        self._verify = verify
        self._protocols = list(protocols)
        self._context = CertificateOptions(**options).getContext()
        identity.load_into(self._context)
        limits.apply(self._context)
        if verify:
            self._context.set_verify(SSL.VERIFY_PEER, verify_callback)
            trust_partial_chains(self._context)
            store = self._context.get_cert_store()
            if now is not None and store is not None:
                store.set_time(datetime.fromtimestamp(now, UTC))
        self._context.set_info_callback(_info_callback)

    def creator(self, name: str | None) -> _Creator:
        """
        Creates connections for L{twisted.protocols.tls.TLSMemoryBIOFactory}.

        @param name: the host name or address that the certificate must have; None for any.
        """
        return _Creator(self._context, name, self._verify, self._protocols)


#: The names to verify. Kept here because the connections' application data is Twisted's.
_names: WeakKeyDictionary[SSL.Connection, str] = WeakKeyDictionary()


@implementer(IOpenSSLClientConnectionCreator)
class _Creator:
    def __init__(self, context: SSL.Context, name: str | None, verify: bool, protocols: list[bytes]) -> None:
        self._context = context
        self._name = name
        self._verify = verify
        self._protocols = protocols

    def clientConnectionForTLS(self, protocol: IProtocol) -> SSL.Connection:
        connection = SSL.Connection(self._context, None)
        connection.set_app_data(protocol)
        if self._protocols:
            connection.set_alpn_protos(self._protocols)
        if self._verify and self._name is not None:
            _names[connection] = self._name
        if self._name and not _is_address(self._name):
            # An invalid name fails later, when the certificate is verified.
            with suppress(UnicodeError):
                connection.set_tlsext_host_name(self._name.encode("idna"))
        return connection


def _is_address(name: str) -> bool:
    return isIPAddress(name) or isIPv6Address(name)


def _info_callback(connection: SSL.Connection, where: int, ret: int) -> None:
    """Verifies the name when the handshake is done. OpenSSL calls this, so it must not raise."""
    name = _names.get(connection)
    if not where & SSL.SSL_CB_HANDSHAKE_DONE or name is None or untrusted_reason(connection):
        return
    try:
        (verify_ip_address if _is_address(name) else verify_hostname)(connection, name)
    except (VerificationError, ValueError, UnicodeError):
        why = f"certificate is not valid for {name}"
    except Exception as error:
        why = str(error)
    else:
        return
    set_untrusted(connection, why)
    connection.get_app_data().failVerification(Failure(CertificateError(why)))
