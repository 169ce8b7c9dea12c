"""
Mutual TLS between any two agents, for transports: which certificates are those of agents.

The service mesh CA signs any DNS name that a service requests, and it may chain to the agents' CA. But each of its
certificates has a SPIFFE ID. So that ID decides if there is one, and names count only without it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from weakref import WeakSet

from cryptography import x509
from OpenSSL import SSL, crypto
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IOpenSSLServerConnectionCreator
from zope.interface import implementer

from txconsul.connect.ca.certificate_parsing import BadCertificate, extension, uris_of
from txconsul.connect.ca.spiffe import AgentID, BadSpiffeID, SpiffeID, parse_spiffe_id
from txconsul.net.tls.authorities import CurrentAuthorities
from txconsul.net.tls.certificates import Identity
from txconsul.net.tls.chains import BOTH_USAGES, NEEDS_BOTH_USAGES, current_store, verified_chain
from txconsul.net.tls.contexts import server_options
from txconsul.net.tls.errors import set_untrusted, verify_callback
from txconsul.transports.context import Peers

#: OpenSSL's verification error for a certificate without the necessary extended key usage.
_INVALID_PURPOSE = 26
_MESH_URI = re.compile(r"spiffe://[^/]*\.consul(/|$)", re.IGNORECASE)


def identity_problem(own: Identity) -> str:
    """Return why an agent's certificate files are not enough for mutual TLS, or an empty string if they are."""
    if not own.chain:
        return "the agent has no certificate: set cert_file and key_file in tls.internal_rpc, or auto_encrypt.tls"
    if not own.trusted:
        return "the agent has no CA certificate: set ca_file or ca_path in tls.internal_rpc"
    try:
        usages = extension(own.chain[0].to_cryptography(), x509.ExtendedKeyUsage)
    except BadCertificate as error:
        return f"the agent's certificate is invalid: {error}"
    if usages is not None and not BOTH_USAGES.issubset(usages):
        return f"the agent's {NEEDS_BOTH_USAGES}"
    return ""


class MutualSettings:
    """The certificates and rules at one time. It is replaced when they change."""

    def __init__(
        self,
        own: Identity,
        mesh_roots: tuple[crypto.X509, ...],
        *,
        datacenter: str,
        domain: str,
        verify_names: bool,
        min_version: str,
        cipher_suites: tuple[str, ...],
        curves: tuple[str, ...] = (),
        protocols: tuple[bytes, ...] = (),
    ) -> None:
        """
        @param own: this agent's certificate, and the CAs of certificates from files.
        @param mesh_roots: the CAs of certificates from C{auto_encrypt}; empty if the datacenter does not use it.
        @param verify_names: C{verify_server_hostname}.
        @param protocols: those that are accepted by ALPN.
        """
        self.is_ready = bool(own.chain and own.trusted)
        self._own = own
        self._mesh_roots = mesh_roots
        self._datacenter = datacenter
        self._domain = domain
        self._verify_names = verify_names
        self._min_version = min_version
        self._cipher_suites = cipher_suites
        self._curves = curves
        self._protocols = protocols
        self._contexts: dict[Peers, SSL.Context] = {}
        self._authorities = CurrentAuthorities(self.trusted("datacenter"))
        #: The connections whose chains have one of the agents' CAs.
        self._of_agents_ca: WeakSet[SSL.Connection] = WeakSet()

    def context(self, peers: Peers) -> SSL.Context:
        """Return the cached TLS context for both directions. @raise TLSUnusable: there is no certificate."""
        if self._authorities.is_outdated:
            self._contexts.clear()
            self._authorities = CurrentAuthorities(self.trusted("datacenter"))
        if peers not in self._contexts:
            context = server_options(
                self._own._replace(trusted=self.trusted(peers)),
                verify_incoming=True,
                protocols=self._protocols,
                min_version=self._min_version,
                cipher_suites=self._cipher_suites,
                curves=self._curves,
            ).getContext()
            context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT, partial(self._verify, peers))
            # A resumed session would not be verified.
            context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
            context.set_options(SSL.OP_NO_TICKET | SSL.OP_NO_RENEGOTIATION)
            self._contexts[peers] = context
        return self._contexts[peers]

    def trusted(self, peers: Peers) -> tuple[crypto.X509, ...]:
        """Return the CAs of these peers."""
        return self._own.trusted + (self._mesh_roots if peers == "datacenter" else ())

    def verify_peer(self, peers: Peers, presented: Sequence[bytes]) -> None:
        """Check a peer's certificates without a handshake. @raise ValueError: they are refused."""
        chain = verified_chain(presented, current_store(self.trusted(peers)))
        try:
            problem = self._peer_problem(peers, chain[0], not self._agents_cas.isdisjoint(chain))
        except (BadCertificate, BadSpiffeID) as invalid:
            problem = f"certificate is invalid: {invalid}"
        if problem:
            raise ValueError(problem)

    @cached_property
    def _agents_cas(self) -> frozenset[x509.Certificate]:
        return frozenset(self._own.parsed_authorities())

    def _verify(
        self, peers: Peers, connection: SSL.Connection, certificate: crypto.X509, error: int, depth: int, good: int
    ) -> bool:
        """OpenSSL calls this for each certificate of the chain, from the trusted CA down to the peer's own."""
        if not good:
            verify_callback(connection, certificate, error, depth, good)
            if error == _INVALID_PURPOSE:
                set_untrusted(connection, NEEDS_BOTH_USAGES)
            return False
        try:
            parsed = certificate.to_cryptography()
            if parsed in self._agents_cas:
                self._of_agents_ca.add(connection)
            problem = "" if depth else self._peer_problem(peers, parsed, connection in self._of_agents_ca)
        except (BadCertificate, BadSpiffeID, ValueError, x509.InvalidVersion) as invalid:
            problem = f"certificate is invalid: {invalid}"
        if problem:
            set_untrusted(connection, problem)
        return not problem

    def _peer_problem(self, peers: Peers, certificate: x509.Certificate, is_of_agents_ca: bool) -> str:
        ids = _mesh_ids(certificate)
        for id in ids:
            if not isinstance(id, AgentID):
                return f"certificate is of the service mesh, not of an agent: {id}"
            if peers == "servers":
                return "certificate is not that of a server"
            if not self._mesh_roots:
                return "certificate is from auto_encrypt, which no server is known to allow"
            if id.datacenter != self._datacenter:
                return f"certificate is not that of an agent of {self._datacenter}"
        if ids:
            return ""
        if not is_of_agents_ca:
            return "certificate is not from a CA for agents"
        return self._name_problem(peers, certificate) if self._verify_names else ""

    def _name_problem(self, peers: Peers, certificate: x509.Certificate) -> str:
        names = extension(certificate, x509.SubjectAlternativeName) or x509.SubjectAlternativeName([])
        pattern = rf"(server|client|cli|\*)\.([^.]+)\.{re.escape(self._domain.lower())}"
        matches = [re.fullmatch(pattern, name.lower()) for name in names.get_values_for_type(x509.DNSName)]
        roles = [(match[1], match[2]) for match in matches if match]
        if peers == "servers":
            is_server = any(role in ("server", "*") for role, _ in roles)
            return "" if is_server else f"certificate is not valid for server.<datacenter>.{self._domain}"
        # The certificates of client agents need no particular name.
        if not roles or any(role != "cli" and datacenter == self._datacenter.lower() for role, datacenter in roles):
            return ""
        return f"certificate is not that of an agent of {self._datacenter}"


def _mesh_ids(certificate: x509.Certificate) -> list[SpiffeID]:
    """
    Return the service mesh's SPIFFE IDs in a certificate. The SPIFFE IDs of other systems are left out.

    @raise BadSpiffeID: an ID is in a trust domain of the mesh, but of an unknown kind.
    """
    ids = []
    for uri in uris_of(certificate):
        try:
            id = parse_spiffe_id(uri)
        except BadSpiffeID:
            if _MESH_URI.match(uri):
                raise
        else:
            ids.append(id)
    return ids


@implementer(IOpenSSLClientConnectionCreator, IOpenSSLServerConnectionCreator)
class MutualConnections:
    """A L{MutualTLS<txconsul.transports.context.MutualTLS>}."""

    def __init__(self, current: Callable[[], MutualSettings], peers: Peers) -> None:
        self._current = current
        self._peers = peers

    @property
    def is_ready(self) -> bool:
        """Whether the agent has its certificate."""
        return self._current().is_ready

    def verify_peer(self, chain: Sequence[bytes]) -> None:
        self._current().verify_peer(self._peers, chain)

    def clientConnectionForTLS(self, tlsProtocol: object) -> SSL.Connection:
        return SSL.Connection(self._current().context(self._peers), None)

    def serverConnectionForTLS(self, tlsProtocol: object) -> SSL.Connection:
        return SSL.Connection(self._current().context(self._peers), None)
