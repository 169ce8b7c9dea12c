"""What a service needs for connections in the mesh: its certificate, the trusted roots, and the requirements."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import Any

from OpenSSL import SSL
from twisted.internet.ssl import CertificateOptions

from txconsul.client.mesh.connection_requirements import NO_ENTRY, Entry, Requirements
from txconsul.client.mesh.lockout import closing_mark_of
from txconsul.client.mesh.subscriber import PlaneView
from txconsul.connect.ca.spiffe import ServiceID, SpiffeID, parse_spiffe_id
from txconsul.connect.proxies.unsupported_listeners import INBOUND, OUTBOUND
from txconsul.errors import PermissionDenied, Unavailable
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.tls.certificates import Identity, TLSUnusable, certificates, pair
from txconsul.net.tls.contexts import server_options
from txconsul.records.mesh import subscriptions as kinds
from txconsul.records.mesh.subscriptions import MeshSubscription


class UnusableCertificate(Unavailable):
    """The certificate that the agent has sent is not valid, or has ended."""


class MeshCredentials:
    """
    The certificates and the requirements of a service at one time. Each change makes a new object.

    @ivar leaf: the certificate and its key as PEM, like C{roots}.
    @ivar expires_at: the end of the certificate, in seconds since 1970.
    @ivar closing_mark: that of the roots; see L{Verification<txconsul.client.mesh.lockout.Verification>}.
    """

    def __init__(
        self, service: str, roots: Mapping[str, Any], leaf: Mapping[str, Any], *entries: Entry, network: object = None
    ) -> None:
        """
        Read the agent's responses.

        @param entries: those for L{Requirements}.
        @param network: of the client. If it has a simulated date, certificates are checked by that.
        @raise UnusableCertificate: the certificates are not valid.
        """
        self.service = service
        self._network = network
        self.requirements = Requirements(*entries)
        self.leaf = (leaf["CertPEM"].encode(), leaf["PrivateKeyPEM"].encode())
        self.roots = "\n".join(root["RootCert"] for root in roots["Roots"] or ()).encode()
        self.closing_mark = closing_mark_of(roots)
        self.uri = leaf["ServiceURI"]
        self.trust_domain = roots["TrustDomain"].lower()
        try:
            self._identity = pair(*self.leaf)._replace(trusted=certificates(self.roots), is_complete=True)
        except TLSUnusable as error:
            raise UnusableCertificate(f"the agent has sent no valid certificates: {error}") from None
        self.expires_at = datetime.fromisoformat(leaf["ValidBefore"]).timestamp()
        self._outgoing = lru_cache(1)(partial(_outgoing, self._identity, self.requirements))
        self._incoming = lru_cache(1)(partial(_incoming, self._identity, self.requirements, self.closing_mark))

    @property
    def simulated_date(self) -> float | None:
        """The date in a simulated network, in seconds since 1970; None in a real one."""
        return getattr(self._network, "simulated_date", None)

    @property
    def outgoing(self) -> OutgoingTLS:
        """Twisted's settings for a new connection to an upstream."""
        return self._outgoing(self.simulated_date)

    @property
    def incoming(self) -> CertificateOptions:
        """Twisted's settings for a new connection to a listener. Their context's app data is C{closing_mark}."""
        return self._incoming(self.simulated_date)

    def check_direction(self, direction: str, upstream: str = "", registered: Entry = NO_ENTRY) -> None:
        """
        Check that connections in one direction can meet their requirements. See L{Requirements.refusal_reason}.

        @raise PermissionDenied: only Envoy supports a requirement for connections in this direction.
        """
        if reason := self.requirements.refusal_reason(direction, upstream, registered):
            raise PermissionDenied(f"{direction.lower()} connections are refused: {reason}")

    def identify(self, uris: Sequence[str]) -> ServiceID:
        """
        Return the service that the URIs of a verified certificate name. One root may sign for several trust domains.

        @raise TxconsulError: it is not a service of this trust domain.
        """
        peer: SpiffeID = parse_spiffe_id(uris[0] if uris else "")
        if not isinstance(peer, ServiceID) or peer.host.lower() != self.trust_domain:
            raise PermissionDenied(f"{peer} is not a service of the trust domain {self.trust_domain}")
        return peer

    def verify(self, uris: Sequence[str], service: str, datacenter: str) -> None:
        """
        Verify that the other side of a connection is the expected upstream.

        @raise TxconsulError: the URIs of a verified certificate are not those of this upstream.
        """
        peer = self.identify(uris)
        if peer != (expected := ServiceID(peer.host, datacenter.lower(), service)):
            raise PermissionDenied(f"{peer} answers instead of {expected.path()}")


def _outgoing(identity: Identity, requirements: Requirements, date: float | None) -> OutgoingTLS:
    return OutgoingTLS(identity, "", requirements.limits(OUTBOUND), now=date)


def _incoming(identity: Identity, requirements: Requirements, mark: int, date: float | None) -> CertificateOptions:
    def customize(context: SSL.Context) -> None:
        requirements.limits(INBOUND).apply(context)
        context.set_app_data(mark)
        if date is not None and (store := context.get_cert_store()) is not None:
            store.set_time(datetime.fromtimestamp(date, UTC))

    return server_options(identity, verify_incoming=True, protocols=(), customize=customize)


class MeshIdentity:
    """
    The subscriptions for the credentials of one service. Servers, callers and proxies of a process share their values.

    @ivar defaults: those of C{proxy-defaults} and C{service-defaults}, which are among the C{keys}, like C{roots}
        and C{leaf}.
    """

    def __init__(self, service: str, proxy_id: str = "", now_utc: Callable[[], float] | None = None) -> None:
        """
        Name the subscriptions.

        @param proxy_id: that of a built-in proxy's registration. The agent then keeps all that this proxy needs.
        @param now_utc: returns seconds since 1970. By default the date is the real one, or that of a simulated network.
        """
        self.service = service
        self._now_utc = now_utc
        self.leaf = MeshSubscription(kind=kinds.LEAF, name=service, proxy_id=proxy_id)
        self.roots = MeshSubscription(kind=kinds.ROOTS)
        self._basic = self.roots, self.leaf, MeshSubscription(kind=kinds.MESH, name="mesh")
        self.defaults = (
            MeshSubscription(kind=kinds.PROXY_DEFAULTS, name="global"),
            MeshSubscription(kind=kinds.SERVICE_DEFAULTS, name=service),
        )
        self.keys = (*self._basic, *self.defaults)

    def credentials(self, view: PlaneView, *, needs_defaults: bool = True) -> MeshCredentials:
        """
        Return the present credentials.

        @raise Unavailable: they are missing, or the certificate has ended. See L{PlaneView.values}.
        """
        if needs_defaults:
            values = view.values(*self.keys)
        else:
            values = [*view.values(*self._basic), *(view.subscribe(key).value or NO_ENTRY for key in self.defaults)]
        make = partial(MeshCredentials, self.service, network=view.plane.connection.network)
        credentials = view.derived(self.leaf, make, *values)
        if self.has_ended(credentials):
            cause = f"the agent is away: {view.plane.absence}" if view.plane.absence else "the agent has no new one"
            raise UnusableCertificate(f"the certificate of {self.service} has ended, and {cause}")
        return credentials

    def has_ended(self, credentials: MeshCredentials) -> bool:
        """Return whether the certificate of some credentials is no longer valid."""
        now = self._now_utc() if self._now_utc else credentials.simulated_date or time.time()
        return credentials.expires_at <= now
