"""Mutual TLS in the mesh with the module C{ssl}, which httpx, requests and uvicorn use."""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Any, NamedTuple

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.errors import TxconsulError, Unavailable
from txconsul.net.tls.contexts import CIPHER_SUITES, TLSLimits
from txconsul.system.private_files import private_file
from txconsul.xds.unsupported_listeners import INBOUND, OUTBOUND

_CURVES = {"P-256": "prime256v1", "P-384": "secp384r1", "P-521": "secp521r1"}


class MeshDestination(NamedTuple):
    """Requests with equal values may share connections. The credentials are another object after each change."""

    credentials: MeshCredentials
    service: str
    datacenter: str

    def context(self) -> ssl.SSLContext:
        """
        Return a context whose handshakes fail unless the other side is this service.

        @raise Unavailable: it cannot keep the limits of the C{mesh} entry, or would not check the identity.
        """
        context = _Context(ssl.PROTOCOL_TLS_CLIENT)
        context.destination, context.check_hostname = self, False
        if not isinstance(context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO()), _Object):
            raise Unavailable("a library such as truststore has replaced ssl.SSLContext, so identities are not checked")
        _load(self.credentials, OUTBOUND, context)
        return context


def server_context(credentials: MeshCredentials, protocols: list[str]) -> ssl.SSLContext:
    """
    Return a context whose handshakes need a certificate of the mesh. It issues no tickets, so each is checked anew.

    @param protocols: for ALPN.
    @raise Unavailable: it cannot keep the limits of the C{mesh} entry, or would trust other authorities.
    """
    if ssl.SSLContext.__module__ != "ssl":
        raise Unavailable("a library such as truststore has replaced ssl.SSLContext, and may trust other authorities")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode, context.num_tickets = ssl.CERT_REQUIRED, 0
    context.options |= ssl.OP_NO_TICKET
    context.set_alpn_protocols(protocols)
    _load(credentials, INBOUND, context)
    return context


def _load(credentials: MeshCredentials, direction: str, context: ssl.SSLContext) -> None:
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=credentials.roots.decode())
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


def _verify(connection: Any) -> None:
    credentials, service, datacenter = connection.context.destination
    uris = [value for kind, value in connection.getpeercert().get("subjectAltName", ()) if kind == "URI"]
    try:
        credentials.verify(uris, service, datacenter)
    except TxconsulError as error:
        raise ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, str(error)) from None


class _Socket(ssl.SSLSocket):
    def do_handshake(self, *args: Any, **kwargs: Any) -> None:
        super().do_handshake(*args, **kwargs)
        _verify(self)


class _Object(ssl.SSLObject):
    def do_handshake(self) -> None:
        super().do_handshake()
        _verify(self)


class _Context(ssl.SSLContext):
    sslsocket_class = _Socket
    sslobject_class = _Object
    destination: MeshDestination
