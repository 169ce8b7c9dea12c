"""Create the TLS options of the listeners for HTTPS and gRPC from the agent's configuration."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from cryptography.x509 import Certificate
from OpenSSL import SSL
from twisted.internet.ssl import CertificateOptions

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.cluster import TLSProtocol
from txconsul.net.tls.certificates import ANONYMOUS, Identity, identity
from txconsul.net.tls.contexts import RenewableOptions, select_protocol, server_options, version_arguments

_HTTP1, _HTTP2 = b"http/1.1", b"h2"
_USE_HTTPS = b"Client sent an HTTP request to an HTTPS server. Begin the address with https://\n"
#: The response to a request without TLS. Its first sentence is that of Go's server, which users search for.
PLAIN_RESPONSE = b"HTTP/1.0 400 Bad Request\r\nContent-Length: %d\r\n\r\n%b" % (len(_USE_HTTPS), _USE_HTTPS)
#: The files from which options were made, and their C{verify_incoming}. A TLS context does not tell them.
_FILES: WeakKeyDictionary[CertificateOptions, tuple[Identity, bool]] = WeakKeyDictionary()


class ListenerCertificates(NamedTuple):
    """
    What a listener has read from its files.

    @ivar protocol: C{HTTPS} or C{gRPC}.
    @ivar chain: its certificate and the intermediate ones; empty if it has none from a file.
    @ivar trusted: those of C{ca_file} and C{ca_path}.
    """

    protocol: str
    chain: Sequence[Certificate]
    trusted: Sequence[Certificate]
    verifies_clients: bool


class HTTPSOptions(RenewableOptions):
    """
    The options from C{tls.https}. Without a configured certificate, the mesh's CA provides one, as in Consul: clients
    get it by C{auto_encrypt}, and servers sign their own. Every handshake fails while there is none.
    """

    def __init__(self, configuration: AgentConfiguration, issued: Identity = ANONYMOUS) -> None:
        """The parameters and errors are those of L{prepare}."""
        self._signed = ANONYMOUS
        self._protocols = (_HTTP1,) if configuration.http.disable_http2 else (_HTTP2, _HTTP1)
        self.prepare(configuration, issued)()

    def prepare(self, configuration: AgentConfiguration, issued: Identity) -> Callable[[], None]:
        """
        Read the certificate files of C{tls.https}.

        @param issued: the certificate that the servers issued for this client.
        @return: a function that applies the new TLS options.
        @raise TLSUnusable: a file or a setting is invalid.
        """
        settings = configuration.tls.https
        own = _read_identity(settings)
        options = _tls_options(settings, own, issued if issued.chain else self._signed, self._protocols, resume=True)

        def apply() -> None:
            self._settings, self._own, self.options = settings, own, options

        return apply

    def use(self, signed: Identity) -> None:
        """Use this server's new certificate from the mesh's CA, unless one is configured."""
        self._signed = signed
        self.options = _tls_options(self._settings, self._own, signed, self._protocols, resume=True)


def serves_envoys(configuration: AgentConfiguration) -> bool:
    """Whether C{tls.grpc} has a certificate for Envoys, and C{ports.grpc_tls} a port."""
    settings = configuration.tls.grpc
    has_certificate = bool(settings.cert_file) or (settings.use_auto_cert and configuration.tls.automatic)
    return has_certificate and bool(configuration.grpc_tls_addresses)


def grpc_options(
    configuration: AgentConfiguration, issued: Identity, customize: Callable[[SSL.Context], object]
) -> CertificateOptions:
    """Return the options from C{tls.grpc}; see L{HTTPSOptions.prepare} and L{server_options}."""
    settings = configuration.tls.grpc
    issued = issued if settings.use_auto_cert else ANONYMOUS
    return _tls_options(settings, _read_identity(settings), issued, (_HTTP2,), customize=customize)


def _read_identity(settings: TLSProtocol) -> Identity:
    return identity(settings.cert_file, settings.key_file, settings.ca_file, settings.ca_path)


def _tls_options(
    settings: TLSProtocol,
    own: Identity,
    issued: Identity,
    protocols: Sequence[bytes],
    *,
    resume: bool = False,
    customize: Callable[[SSL.Context], object] = lambda context: None,
) -> CertificateOptions:
    server_identity = own if own.chain else issued
    if not server_identity.chain:
        options = CertificateOptions(**version_arguments(settings.tls_min_version))
        # Twisted's own callback raises an exception for each connection that is not one of Twisted's.
        options.getContext().set_alpn_select_callback(partial(select_protocol, protocols))
        customize(options.getContext())
        return options
    options = server_options(
        server_identity._replace(trusted=(*own.trusted, *issued.trusted)),
        verify_incoming=settings.verify_incoming,
        min_version=settings.tls_min_version,
        cipher_suites=settings.tls_cipher_suites,
        curves=settings.curves,
        protocols=protocols,
        resume=resume,
        customize=customize,
    )
    _FILES[options] = own, settings.verify_incoming
    return options


def certificates_of(protocol: str, options: CertificateOptions) -> ListenerCertificates:
    """@param options: from this module."""
    own, verifies_clients = _FILES.get(options, (ANONYMOUS, False))
    chain, trusted = [entry.to_cryptography() for entry in own.chain], own.parsed_authorities()
    return ListenerCertificates(protocol, chain, trusted, verifies_clients)
