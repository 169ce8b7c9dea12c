"""What a service needs for connections in the mesh: its certificate, the trusted roots, and the requirements."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from twisted.logger import Logger

from txconsul.client.mesh.connection_requirements import Requirements
from txconsul.connect.spiffe import ServiceID, SpiffeID, parse_spiffe_id
from txconsul.errors import PermissionDenied
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.tls.certificates import Identity, TLSUnusable, certificates, pair
from txconsul.watches.plan import Plan, parse
from txconsul.xds.unsupported_listeners import OUTBOUND


class MeshCredentials:
    """
    The agent's latest responses for one service. Subclasses fetch them.

    @ivar leaf: the certificate and its key as PEM, like C{roots}.
    @ivar outgoing: for outgoing connections; None until the certificates have arrived. Each change replaces it.
    """

    _log = Logger("txconsul.proxy")

    def __init__(self, service: str) -> None:
        self.service = service
        self.requirements = Requirements(service)
        self.leaf: tuple[bytes, bytes] | None = None
        self.roots = b""
        self.outgoing: OutgoingTLS | None = None
        self._trust_domain = ""

    def check_direction(self, direction: str, upstream: str = "") -> None:
        """
        Check that connections in one direction can meet their requirements.

        @raise PermissionDenied: only Envoy supports a requirement for connections in this direction.
        """
        if reason := self.requirements.refusal_reason(direction, upstream):
            raise PermissionDenied(f"{direction.lower()} connections are refused: {reason}")

    def identify(self, uris: Sequence[str]) -> ServiceID:
        """
        Return the service that the URIs of a verified certificate name. One root may sign for several trust domains.

        @raise TxconsulError: it is not a service of this trust domain.
        """
        peer: SpiffeID = parse_spiffe_id(uris[0] if uris else "")
        if not isinstance(peer, ServiceID) or peer.host.lower() != self._trust_domain:
            raise PermissionDenied(f"{peer} is not a service of the trust domain {self._trust_domain}")
        return peer

    def verify(self, uris: Sequence[str], service: str, datacenter: str) -> None:
        """
        Verify that the other side of a connection is the expected upstream.

        @raise TxconsulError: the URIs of a verified certificate are not those of this upstream.
        """
        peer = self.identify(uris)
        if peer != (expected := ServiceID(peer.host, datacenter.lower(), service)):
            raise PermissionDenied(f"{peer} answers instead of {expected.path()}")

    def _plans(self, proxy_id: str = "") -> list[Plan]:
        """Return the reads that both directions need. Each response must be passed to L{_update}."""
        leaf = parse({"type": "connect_leaf", "service": self.service})
        leaf = replace(leaf, params={"proxy-id": proxy_id} if proxy_id else {})
        return [parse({"type": "connect_roots"}), leaf, *self.requirements.entry_plans()]

    def _update(self, plan: Plan, data: Any) -> Identity | None:
        """Use a response for new connections. Return the certificates, if they are complete and valid."""
        if plan.type == "connect_roots":
            self.roots = "\n".join(root["RootCert"] for root in data["Roots"] or ()).encode()
            self._trust_domain = data["TrustDomain"].lower()
        elif plan.type == "connect_leaf":
            self.leaf = (data["CertPEM"].encode(), data["PrivateKeyPEM"].encode())
        else:
            self.requirements.update(plan, data)
        if self.leaf is None or not self.roots or not self.requirements.has_mesh:
            return None
        try:
            identity = pair(*self.leaf)._replace(trusted=certificates(self.roots))
        except TLSUnusable as error:
            self._log.error("The agent sent invalid certificates: {error}", error=error)
            return None
        self.outgoing = OutgoingTLS(identity, "", self.requirements.limits(OUTBOUND))
        return identity
