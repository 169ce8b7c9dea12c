"""
TLS for listeners, with the settings of Consul's configuration.

L{wrap} makes a factory for C{INetwork.listen}, so TLS works on every network.

Source: the C{tls} block of Consul's agent configuration; OpenSSL's names of cipher suites from its ciphers(1).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from OpenSSL import SSL, crypto
from twisted.internet.interfaces import IOpenSSLServerConnectionCreator, IProtocol, IProtocolFactory, IReactorTime
from twisted.internet.ssl import (
    Certificate,
    CertificateOptions,
    TLSVersion,
    trustRootFromCertificates,
)
from zope.interface import implementer

from txconsul.net.tls.authorities import CurrentAuthorities
from txconsul.net.tls.certificates import Identity, TLSUnusable
from txconsul.net.tls.curves import limit_curves
from txconsul.net.tls.errors import verify_callback
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.net.tls.sessions import SessionLifetime
from txconsul.net.tls.transport import TLSFactory

if TYPE_CHECKING:
    from constantly import NamedConstant  # type: ignore[import-untyped]

#: Values of Consul's C{tls_min_version}, including those from before 1.12.
TLS_VERSIONS = {
    "TLS_AUTO": TLSVersion.TLSv1_2,
    "TLSv1_0": TLSVersion.TLSv1_0,
    "TLSv1_1": TLSVersion.TLSv1_1,
    "TLSv1_2": TLSVersion.TLSv1_2,
    "TLSv1_3": TLSVersion.TLSv1_3,
    "tls10": TLSVersion.TLSv1_0,
    "tls11": TLSVersion.TLSv1_1,
    "tls12": TLSVersion.TLSv1_2,
    "tls13": TLSVersion.TLSv1_3,
}

#: Consul's C{tls_cipher_suites} (up to TLS 1.2) in OpenSSL's spelling.
CIPHER_SUITES = {
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
}

#: See L{SSL.Context.set_verify}.
_Verify = Callable[[SSL.Connection, crypto.X509, int, int, int], bool]


class TLSLimits(NamedTuple):
    """
    Limits on versions, ciphers and curves.

    @ivar lowest: a L{TLSVersion}, like C{highest}; None for the default.
    @ivar ciphers: OpenSSL's names, for TLS 1.2 and below; empty for the default.
    @ivar curves: see L{limit_curves}.
    """

    lowest: NamedConstant | None = None
    highest: NamedConstant | None = None
    ciphers: tuple[str, ...] = ()
    curves: tuple[str, ...] = ()

    def apply(self, context: SSL.Context) -> None:
        """Limit a context's new connections. @raise TLSUnusable: none of the curves can be used."""
        if self.lowest is not None:
            context.set_min_proto_version(_NUMBERS[self.lowest])
        if self.highest is not None:
            context.set_max_proto_version(_NUMBERS[self.highest])
        if self.ciphers or self.curves:  # the default ciphers include key exchanges without a curve
            context.set_cipher_list(":".join(self.ciphers or CIPHER_SUITES.values()).encode())
        limit_curves(context, self.curves)


_NUMBERS = {
    TLSVersion.TLSv1_0: SSL.TLS1_VERSION,
    TLSVersion.TLSv1_1: SSL.TLS1_1_VERSION,
    TLSVersion.TLSv1_2: SSL.TLS1_2_VERSION,
    TLSVersion.TLSv1_3: SSL.TLS1_3_VERSION,
}
UNLIMITED = TLSLimits()


def key_exchange_limits(cipher_suites: Sequence[str], curves: Sequence[str]) -> TLSLimits:
    """
    Return the limits for cipher suites with Consul's names, and for curves.

    @raise TLSUnusable: a cipher suite is unknown.
    """
    unknown = [name for name in cipher_suites if name not in CIPHER_SUITES]
    if unknown:
        raise TLSUnusable(f"tls_cipher_suites: unknown {', '.join(unknown)}; known are {', '.join(CIPHER_SUITES)}")
    return TLSLimits(ciphers=tuple(CIPHER_SUITES[name] for name in cipher_suites), curves=tuple(curves))


def server_options(
    identity: Identity,
    *,
    verify_incoming: bool,
    min_version: str = "",
    cipher_suites: Sequence[str] = (),
    curves: Sequence[str] = (),
    protocols: Sequence[bytes] = (b"http/1.1",),
    resume: bool = False,
    customize: Callable[[SSL.Context], object] = lambda context: None,
) -> CertificateOptions:
    """
    Return the TLS options of a listener. Their context is replaced when an authority expires, so do not change it.

    @param identity: must have a certificate; its authorities are used for C{verify_incoming} only.
    @param verify_incoming: accept only clients with a certificate of these authorities.
    @param min_version: a key of L{TLS_VERSIONS}; empty means TLS 1.2.
    @param cipher_suites: keys of L{CIPHER_SUITES}, for TLS 1.2 and below; empty means Twisted's default.
    @param curves: see L{limit_curves}.
    @param protocols: for ALPN.
    @param resume: let clients resume their sessions; see L{txconsul.net.tls.sessions}.
    @param customize: makes further settings in each new context.
    @raise TLSUnusable: something is missing, or a name is unknown.
    """
    if not identity.chain:
        raise TLSUnusable("TLS needs both cert_file and key_file")
    options, limits = version_arguments(min_version), key_exchange_limits(cipher_suites, curves)
    if verify_incoming and not identity.trusted:
        raise TLSUnusable("verify_incoming is set, but neither ca_file nor ca_path names a CA")
    trusted = identity.trusted if verify_incoming else ()

    def create(verify: _Verify, authorities: CurrentAuthorities) -> CertificateOptions:
        roots = {"trustRoot": trust_root(authorities)} if verify_incoming else {}
        certificate_options = CertificateOptions(**options, **roots, enableSessionTickets=resume)
        context = certificate_options.getContext()
        identity.load_into(context)
        limits.apply(context)
        certificate_options.certificate = identity.chain[0]  # only to be read: the context exists already
        context.set_alpn_select_callback(partial(select_protocol, tuple(protocols)))
        if verify_incoming:
            context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT, verify)
            trust_partial_chains(context)
        customize(context)
        return certificate_options

    return _ServerOptions(create, trusted, resume)


class _ServerOptions(CertificateOptions):
    """
    Options that replace their context when an authority has expired, or when its sessions must end. Only the context
    that has issued a ticket can decrypt it.
    """

    def __init__(
        self,
        create: Callable[[_Verify, CurrentAuthorities], CertificateOptions],
        trusted: Sequence[crypto.X509],
        resume: bool,
    ) -> None:
        super().__init__()
        self._resume = resume
        self._trusted = trusted
        self._create = create
        self._renew()

    def _renew(self) -> None:
        self._lifetime = SessionLifetime()
        self._authorities = CurrentAuthorities(self._trusted)
        verify = partial(_verify_for, self._lifetime) if self._resume else verify_callback
        self._current = self._create(verify, self._authorities)
        self.certificate = self._current.certificate

    def getContext(self) -> SSL.Context:
        if (self._resume and self._lifetime.is_over) or self._authorities.is_outdated:
            self._renew()
        return self._current.getContext()


def _verify_for(
    lifetime: SessionLifetime, connection: SSL.Connection, certificate: crypto.X509, number: int, depth: int, good: int
) -> bool:
    if good:
        lifetime.limit_to(certificate)
    return verify_callback(connection, certificate, number, depth, good)


def set_protocols(connection: SSL.Connection, protocols: Sequence[bytes]) -> None:
    """Set the ALPN protocols of one connection: those that a client offers, or that L{select_protocol} accepts."""
    connection.set_alpn_protos(list(protocols))
    vars(connection)["own_protocols"] = protocols


def select_protocol(ours: Sequence[bytes], connection: SSL.Connection, theirs: Sequence[bytes]) -> Any:
    """
    For L{SSL.Context.set_alpn_select_callback}: the first of our protocols that the client offers. Without a common
    one, the client decides whether to continue.
    """
    ours = getattr(connection, "__dict__", {}).get("own_protocols", ours)
    withheld = getattr(connection, "__dict__", {}).get("withheld_protocol")
    return next((one for one in ours if one in theirs and one != withheld), SSL.NO_OVERLAPPING_PROTOCOLS)


def withhold_protocol(connection: SSL.Connection, protocol: bytes) -> None:
    """Keep L{select_protocol} from choosing a protocol for one connection, before its handshake."""
    vars(connection)["withheld_protocol"] = protocol


def trust_partial_chains(context: SSL.Context) -> None:
    """Trust an intermediate authority without its root certificate, as Go does."""
    store = context.get_cert_store()
    assert store is not None
    store.set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)


def trust_root(authorities: CurrentAuthorities) -> Any:
    """Return the authorities in the form for L{CertificateOptions}."""
    return trustRootFromCertificates([Certificate(certificate) for certificate in authorities.certificates])


def version_arguments(min_version: str) -> dict[str, Any]:
    """
    Return the minimum version as arguments of L{CertificateOptions}; see L{server_options}.

    @raise TLSUnusable: the version is unknown.
    """
    version = TLS_VERSIONS.get(min_version or "TLS_AUTO")
    if version is None:
        raise TLSUnusable(f"tls_min_version {min_version!r} is unknown; known are {', '.join(TLS_VERSIONS)}")
    # Twisted's own minimum may rise; Consul's default is documented.
    return {"raiseMinimumTo" if version is TLSVersion.TLSv1_3 else "insecurelyLowerMinimumTo": version}


@implementer(IOpenSSLServerConnectionCreator)
class RenewableOptions:
    """
    The TLS options of a listener, which can be replaced while it listens.

    @ivar options: see L{server_options}; used for new connections.
    """

    def __init__(self, options: CertificateOptions) -> None:
        self.options = options

    def serverConnectionForTLS(self, tlsProtocol: IProtocol) -> SSL.Connection:
        return SSL.Connection(self.options.getContext(), None)


def wrap(
    options: CertificateOptions | RenewableOptions,
    factory: IProtocolFactory,
    clock: IReactorTime,
    plain_response: bytes = b"",
) -> TLSFactory:
    """
    Wrap the factory of a listener in TLS.

    @param options: see L{server_options}.
    @param clock: an L{IReactorTime}.
    @param plain_response: see L{txconsul.net.tls.transport.TLSTransport}.
    """
    return TLSFactory(
        options, factory, is_client=False, handshakes=HandshakeQueue(clock), plain_response=plain_response
    )
