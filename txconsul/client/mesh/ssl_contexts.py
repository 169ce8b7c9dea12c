"""Mutual TLS in the mesh with the module C{ssl}, which httpx, requests and uvicorn use."""

from __future__ import annotations

import ssl
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from typing import Any, NamedTuple

from txconsul.client.mesh.credentials import MeshCredentials, MeshIdentity
from txconsul.client.mesh.lockout import CALLER_SECONDS, ROOT_DROPPED, Verification
from txconsul.client.mesh.subscriber import Subscriber
from txconsul.connect.proxies.unsupported_listeners import INBOUND, OUTBOUND
from txconsul.errors import TxconsulError, Unavailable
from txconsul.language.pem import certificate_blocks
from txconsul.net.tls.contexts import CIPHER_SUITES, TLSLimits
from txconsul.system.private_files import private_file

_CURVES = {"P-256": "prime256v1", "P-384": "secp384r1", "P-521": "secp521r1"}
_REPLACED = "a library such as truststore has replaced ssl.SSLContext, and may trust other authorities"


class LockoutCheck(NamedTuple):
    """Judges the connections of httpx and requests at each read and write, since no other thread may close them."""

    subscriber: Subscriber
    source: MeshIdentity

    def check(self, verification: Verification) -> None:
        """Keep the roots current. @raise ssl.SSLError: a connection was locked out L{CALLER_SECONDS} ago."""
        view = self.subscriber.view()
        view.subscribe(self.source.roots)
        view.subscribe(self.source.leaf)  # the agent judges the token by the leaf
        roots = view.plane.trusted_roots
        if verification.is_locked_out(roots) and view.plane.runtime.seconds() >= roots.dropped_at + CALLER_SECONDS:
            raise ssl.SSLError(ssl.SSL_ERROR_SSL, f"the connection is closed: {ROOT_DROPPED}")


class MeshDestination(NamedTuple):
    """
    Requests with equal values may share connections. The credentials are another object after each change.

    @ivar context_class: the present C{ssl.SSLContext}. gevent and eventlet may replace it at any time.
    """

    credentials: MeshCredentials
    service: str
    datacenter: str
    context_class: type[ssl.SSLContext]
    lockout: LockoutCheck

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
            check = self.verify(connection)
        except BaseException:
            connection.close()
            raise
        # gevent and eventlet have their own classes. A cycle would keep a forgotten socket open.
        reference, kind = weakref.ref(connection), type(connection)
        connection.read = lambda *args, **kwargs: _read(partial(kind.read, reference(), *args, **kwargs), check)
        connection.send = lambda *args, **kwargs: _write(partial(kind.send, reference(), *args, **kwargs), check)
        connection.is_verified_for_mesh = True
        return connection

    def wrap_bio(self, *args: Any, **kwargs: Any) -> _VerifiedObject:
        return _VerifiedObject(self._context.wrap_bio(*args, **kwargs), self)

    def verify(self, connection: Any) -> Callable[[], None]:
        """
        Complete the handshake, and return the connection's check for a lockout.

        @raise ssl.SSLError: the other side has not proved to be the destination.
        """
        credentials, service, datacenter, _, lockout = self._destination
        try:
            if connection.context is not self._context:
                raise Unavailable(_REPLACED)
            connection.do_handshake()
            uris = [value for kind, value in connection.getpeercert().get("subjectAltName", ()) if kind == "URI"]
            credentials.verify(uris, service, datacenter)
        except TxconsulError as error:
            raise ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, str(error)) from None
        return partial(lockout.check, Verification(connection, credentials.closing_mark))


def _read[T](read: Callable[[], T], check: Callable[[], None]) -> T:
    check()  # httpx ignores a refused write, and would wait for the response
    result = read()
    check()  # the read may have waited for long
    return result


def _write(write: Callable[[], int], check: Callable[[], None]) -> int:
    check()
    return write()


class _VerifiedObject:
    """Wraps an C{ssl.SSLObject}, and passes no data before it is verified or after it is locked out."""

    def __init__(self, connection: ssl.SSLObject, verifier: _Verifier) -> None:
        self._connection = connection
        self._verify = cache(partial(verifier.verify, connection))

    def do_handshake(self) -> None:
        self._verify()

    def read(self, *args: Any) -> Any:
        return _read(partial(self._connection.read, *args), check=self._verify())

    def write(self, data: bytes) -> int:
        return _write(partial(self._connection.write, data), check=self._verify())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)
