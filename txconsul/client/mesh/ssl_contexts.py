"""Mutual TLS in the mesh with the module C{ssl}, which httpx, requests and uvicorn use."""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Any, NamedTuple

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.connect.proxies.unsupported_listeners import INBOUND, OUTBOUND
from txconsul.errors import TxconsulError, Unavailable
from txconsul.language.pem import certificate_blocks
from txconsul.net.tls.contexts import CIPHER_SUITES, TLSLimits
from txconsul.system.private_files import private_file

_CURVES = {"P-256": "prime256v1", "P-384": "secp384r1", "P-521": "secp521r1"}
_REPLACED = "a library such as truststore has replaced ssl.SSLContext, and may trust other authorities"


class MeshDestination(NamedTuple):
    """
    Requests with equal values may share connections. The credentials are another object after each change.

    @ivar context_class: the present C{ssl.SSLContext}. gevent and eventlet may replace it at any time.
    """

    credentials: MeshCredentials
    service: str
    datacenter: str
    context_class: type[ssl.SSLContext]

    def context(self) -> ssl.SSLContext:
        """
        Return a context whose handshakes fail unless the other side is this service.

        It has no roots itself, and leaves its connections to a L{_Verifier}. So a library that bypasses the verifier
        completes no handshake, and one that changes the context does not change whom the verifier trusts.

        @raise Unavailable: it cannot load the credentials, or keep the limits of the C{mesh} entry.
        """
        try:
            verifier = _Verifier(self)
        except OSError as error:
            raise Unavailable(f"cannot set up TLS for the mesh: {error}") from None
        context = self.context_class(ssl.PROTOCOL_TLS_CLIENT)
        for method in "wrap_socket", "wrap_bio", "set_alpn_protocols":
            setattr(context, method, getattr(verifier, method))
        return context


def server_context(credentials: MeshCredentials, protocols: list[str]) -> ssl.SSLContext:
    """
    Return a context whose handshakes need a certificate of the mesh. It issues no tickets, so each is checked anew.

    @param protocols: for ALPN.
    @raise Unavailable: it cannot keep the limits of the C{mesh} entry, or would trust other authorities.
    """
    if ssl.SSLContext.__module__ != "ssl":
        raise Unavailable(_REPLACED)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode, context.num_tickets = ssl.CERT_REQUIRED, 0
    context.options |= ssl.OP_NO_TICKET
    context.set_alpn_protocols(protocols)
    _load(credentials, INBOUND, context)
    return context


def _load(credentials: MeshCredentials, direction: str, context: ssl.SSLContext) -> None:
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=b"".join(certificate_blocks(credentials.roots)).decode())  # only ASCII
    with private_file(b"\n".join(credentials.leaf)) as path:
        context.load_cert_chain(path)
    _apply(credentials.requirements.limits(direction), context)


def _apply(limits: TLSLimits, context: ssl.SSLContext) -> None:
    if limits.lowest is not None:
        context.minimum_version = ssl.TLSVersion[limits.lowest.name.removesuffix("_0")]
    if limits.highest is not None:
        context.maximum_version = ssl.TLSVersion[limits.highest.name.removesuffix("_0")]
    if limits.ciphers or limits.curves:
        context.set_ciphers(":".join(limits.ciphers or CIPHER_SUITES.values()))
    for curve in limits.curves:  # the module takes only one
        with suppress(ValueError, ssl.SSLError):
            context.set_ecdh_curve(_CURVES.get(curve, curve))
            return
    if limits.curves:
        raise Unavailable(f"Python's module ssl has none of the curves {', '.join(limits.curves)}")


class _Verifier:
    """Makes the TLS connections to one destination, with a context that no HTTP library gets."""

    def __init__(self, destination: MeshDestination) -> None:
        self._destination = destination
        self._context = destination.context_class(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        _load(destination.credentials, OUTBOUND, self._context)
        self.set_alpn_protocols = self._context.set_alpn_protocols

    def wrap_socket(self, *args: Any, **kwargs: Any) -> Any:
        """Return a socket only after it is verified, and mark it with C{is_verified_for_mesh}."""
        connection: Any = self._context.wrap_socket(*args, **kwargs)
        try:
            self.verify(connection)
        except BaseException:
            connection.close()
            raise
        connection.is_verified_for_mesh = True
        return connection

    def wrap_bio(self, *args: Any, **kwargs: Any) -> _VerifiedObject:
        return _VerifiedObject(self._context.wrap_bio(*args, **kwargs), self)

    def verify(self, connection: Any) -> None:
        """Complete the handshake. @raise ssl.SSLError: the other side has not proved to be the destination."""
        credentials, service, datacenter, _ = self._destination
        try:
            if connection.context is not self._context:
                raise Unavailable(_REPLACED)
            connection.do_handshake()
            uris = [value for kind, value in connection.getpeercert().get("subjectAltName", ()) if kind == "URI"]
            credentials.verify(uris, service, datacenter)
        except TxconsulError as error:
            raise ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, str(error)) from None


class _VerifiedObject:
    """Wraps an C{ssl.SSLObject}, and writes nothing before it is verified."""

    def __init__(self, connection: ssl.SSLObject, verifier: _Verifier) -> None:
        self._connection = connection
        self._verifier = verifier
        self._is_verified = False

    def do_handshake(self) -> None:
        self._verifier.verify(self._connection)
        self._is_verified = True

    def write(self, data: bytes) -> int:
        if not self._is_verified:
            self.do_handshake()
        return self._connection.write(data)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)
