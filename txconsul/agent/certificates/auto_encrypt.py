"""
C{auto_encrypt}: client agents get their certificates from the servers, so that only servers need certificate files.

Servers accept every certificate that the service mesh CA has issued.

Source: C{auto_encrypt} in Consul's "Agent configuration file reference"; docs/internals/wire/rpc.md, section 9.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from msgspec.structs import replace
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.certificates.automatic import RESPONSE_SECONDS
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.api.methods.mesh.ca import sign_agent_certificate
from txconsul.api.rpc.methods import WITHOUT_CERTIFICATE
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.net.tls.certificates import TLSUnusable, certificates
from txconsul.records.mesh.certificate_requests import CASignRequest, SignedResponse
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.state.db.watches import table
from txconsul.state.store import Store

_SIGN = sign_agent_certificate.name


class AutoEncryptRequest:
    """The L{InitialRequest<txconsul.agent.certificates.automatic.InitialRequest>} of C{auto_encrypt}."""

    feature = "auto_encrypt"
    addresses_key = "retry_join"

    def __init__(
        self,
        datacenter: str,
        dialer: Dialer,
        clock: IReactorTime,
        tokens: AgentTokens,
        servers: Callable[[], Awaitable[list[str]]],
    ) -> None:
        """@param servers: finds the addresses of servers."""
        self._datacenter = datacenter
        self._dialer = dialer
        self._clock = clock
        self._tokens = tokens
        self._servers = servers

    async def servers(self) -> list[str]:
        return await self._servers()

    async def send(self, address: str, csr: str, key: str) -> SignedResponse:
        request = CASignRequest(csr=csr, datacenter=self._datacenter)
        row = WITHOUT_CERTIFICATE[_SIGN]
        body = row.request.encode(request, self._tokens.agent)
        response = await one_shot_call(
            self._dialer, self._clock, Peer(address, address, self._datacenter), _SIGN, body, RESPONSE_SECONDS
        )
        signed: SignedResponse = row.reply.decode(response, request)
        return replace(signed, issued_cert=replace(signed.issued_cert, private_key_pem=key))

    def stored(self) -> None:
        """It has no file of its own."""

    def store(self, signed: SignedResponse) -> None:
        """It has no file of its own."""


class MeshTrust(StateWatcher):
    """On a server: accept the certificates of the service mesh CA, also after its root was replaced."""

    _log = Logger("txconsul.agent")

    def __init__(
        self, store: Store, clock: IReactorTime, tls: InternalTLS, first_roots: Callable[[], object] = lambda: None
    ) -> None:
        """@param first_roots: called when there are roots. Until then, gossip over TLS with such agents has failed."""
        super().__init__(store, clock)
        self._job = Job("mesh_roots", clock.seconds)
        self.jobs = [self._job]
        self._tls = tls
        self._first_roots: Callable[[], object] | None = first_roots

    def _check(self) -> None:
        """Trust the current roots."""
        self._watch_keys(table("connect-ca-roots"))
        roots = self._store.tables.ca_roots.rows.values()
        try:
            self._tls.trust(certificate for root in roots for certificate in certificates(root.root_cert.encode()))
        except TLSUnusable as error:
            self._log.error("A root certificate of the mesh cannot be used: {error}", error=error)
            self._job.failed(error, lasting=True)
        else:
            self._job.succeeded()
            if roots and self._first_roots is not None:
                first_roots, self._first_roots = self._first_roots, None
                first_roots()
