"""What the doctor's report says about an agent's certificates."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.listeners.https import ListenerCertificates
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.features.doctor.reports.certificates import (
    file_certificates,
    lifetime,
    mesh_certificates,
    secured_certificates,
)
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection
from txconsul.language.duration import SECOND
from txconsul.records.operator.doctor import ISSUED_CERTIFICATE, AgentReport, CertificateLife

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@dataclass
class CertificateSection(ReportSection):
    """
    Lists the validity periods of certificates.

    @ivar of_listeners: returns the certificates of listeners that nothing renews automatically.
    """

    configuration: AgentConfiguration
    server: ServerContext | None
    tls: InternalTLS
    of_listeners: Callable[[], Iterator[ListenerCertificates]]
    wall_ns: Callable[[], int]

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the periods of L{certificates}."""
        return AgentReport(certificates=tuple(self.certificates()))

    async def without_servers(self) -> AgentReport:
        """Return those periods, and that of an automatic certificate, which only servers can renew."""
        certificates, issued = [*self.certificates()], self.tls.certificate
        if self.configuration.tls.automatic and issued is not None:
            certificates.append(lifetime(ISSUED_CERTIFICATE, issued))
        return AgentReport(certificates=tuple(certificates))

    def certificates(self) -> Iterator[CertificateLife]:
        """
        Yield the validity period of each certificate that the doctor checks at this agent.

        These are the agent's TLS certificates from files and, at a server, the signing certificates of the service
        mesh. In a secured cluster, a certificate that the cluster has issued is included if it is not valid yet.
        """
        identity = self.tls.configured_identity
        chain = [] if self.configuration.tls.automatic else [entry.to_cryptography() for entry in identity.chain]
        trusted = identity.parsed_authorities()
        yield from file_certificates(chain, trusted, self.of_listeners())
        # A secured agent renews its certificates by itself, so their expiry needs no operator.
        if self.configuration.is_secured:
            yield from secured_certificates(self.tls.issued_identity, self.wall_ns() / SECOND)
        if self.server is not None and self.server.status.caught_up:
            yield from mesh_certificates(self.server.store.tables.ca_roots.rows.values())
