"""
C{auto_encrypt}: client agents get their certificates from the servers, so that only servers need certificate files.

A client requests its first certificate without having one, and renews it over normal RPC. It stores nothing on disk:
after a restart, it requests a new one. Servers accept every certificate that the service mesh CA has issued.

Source: C{auto_encrypt} in Consul's "Agent configuration file reference"; docs/internals/wire/rpc.md, section 9.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from ipaddress import ip_address

from msgspec.structs import replace
from OpenSSL.crypto import X509
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.configuration.agent_configuration import Configuration
from txconsul.agent.mesh.leaf_certificates import LeafCertificates, SigningContext, Subject
from txconsul.agent.timers import cancel, in_background
from txconsul.agent.tokens import AgentTokens
from txconsul.connect import signing
from txconsul.connect.ca_settings import AuthoritySettings
from txconsul.connect.spiffe import UNKNOWN_DOMAIN
from txconsul.endpoints.mesh.ca import sign_agent_certificate
from txconsul.errors import TxconsulError
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.leader.state_watcher import StateWatcher
from txconsul.net.tls.certificates import TLSUnusable, certificates, pair
from txconsul.records.mesh.certificate_requests import CASignRequest, IndexedCARoots, IssuedCert, SignedResponse
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.rpc_api.methods import WITHOUT_CERTIFICATE
from txconsul.state.db.watches import table
from txconsul.state.store import Store

#: Timeout in seconds for the request of the first certificate.
RESPONSE_SECONDS = 15.0
#: Pause in seconds before the next attempt. It doubles each time, and up to half of it is added at random.
PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX = 1.0, 60.0
#: Seconds between two checks whether the certificate has expired.
CHECK_SECONDS = 60.0
_SIGN = sign_agent_certificate.name
#: Names and addresses in every agent's certificate.
_NAMES = ("localhost",)
_ADDRESSES = ("127.0.0.1", "::1")


class AutoEncrypt(Service):
    """
    Requests a client agent's certificate, and renews it while this service runs.

    @ivar first: fires when there is a certificate for the first time.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: Configuration,
        tls: InternalTLS,
        dialer: Dialer,
        leaves: LeafCertificates,
        servers: Callable[[], Awaitable[list[str]]],
        signing_context: SigningContext,
        renewed: Callable[[], object],
    ) -> None:
        """
        @param tls: gets the certificate and the trusted CAs.
        @param leaves: renews the certificate.
        @param servers: finds the addresses of servers.
        @param renewed: called when the certificate or the trusted CAs have changed.
        """
        self._configuration = configuration
        self._tls = tls
        self._dialer = dialer
        self._leaves = leaves
        self._servers = servers
        self._signing_context = signing_context
        self._clock = signing_context.clock
        settings = configuration.auto_encrypt
        self._subject = Subject(
            node=configuration.node_name,
            names=(*_NAMES, *settings.dns_san),
            addresses=tuple([ip_address(address) for address in (*_ADDRESSES, *settings.ip_san)]),
            token=AgentTokens(configuration.acl.tokens).agent,
        )
        self._signed = SignedResponse()
        self._work: Deferred[None] | None = None
        self.first: Deferred[None] = Deferred()
        self._renewed = renewed

    def startService(self) -> None:
        """Request a certificate, and keep it valid."""
        super().startService()
        self._work = in_background(
            self._keep_certificate_valid(), self._log, "The renewal of the agent's certificate stopped"
        )

    def stopService(self) -> None:
        """Stop requesting certificates."""
        super().stopService()
        cancel(self._work)

    async def _keep_certificate_valid(self) -> None:
        while True:
            signed = await self._request_first()
            if not self.first.called:
                self.first.callback(None)
            self._leaves.adopt(self._subject, signed.issued_cert, self._on_renewal)
            while (
                left := unpack_time(self._signed.issued_cert.valid_before) / SECOND - self._signing_context.now()
            ) > 0:
                await deferLater(self._clock, min(left, CHECK_SECONDS))  # the wall clock may be set in the meantime
            self._log.warn("The agent's certificate has expired before it could be renewed")

    async def _request_first(self) -> SignedResponse:
        """Request the first certificate from the servers, until one responds."""
        pause = PAUSE_SECONDS_MIN
        while True:
            key, csr = await self._new_request()
            addresses = await self._servers()
            for address in addresses:
                try:
                    signed = await self._request_from(address, csr)
                    signed = replace(signed, issued_cert=replace(signed.issued_cert, private_key_pem=key))
                    self._use(signed)
                except TxconsulError as error:
                    self._log.warn(
                        "Cannot get a certificate from a server address={address}: {error}",
                        address=address,
                        error=error,
                    )
                else:
                    self._log.info("Received the agent's certificate from a server address={address}", address=address)
                    return signed
            if addresses:
                self._log.error("No server issued a certificate for this agent, which needs one for all other requests")
            else:
                self._log.error("No server is known that could issue this agent's certificate: check retry_join")
            await deferLater(self._clock, pause * (1 + self._signing_context.rng.random() / 2))
            pause = min(2 * pause, PAUSE_SECONDS_MAX)

    async def _request_from(self, address: str, csr: str) -> SignedResponse:
        datacenter = self._configuration.datacenter
        request = CASignRequest(csr=csr, datacenter=datacenter)
        row = WITHOUT_CERTIFICATE[_SIGN]
        body = row.request.encode(request, self._subject.token)
        response = await one_shot_call(
            self._dialer, self._clock, Peer(address, address, datacenter), _SIGN, body, RESPONSE_SECONDS
        )
        signed: SignedResponse = row.reply.decode(response, request)
        return signed

    async def _new_request(self) -> tuple[str, str]:
        """Return a new private key and its certificate signing request, as PEM."""
        settings = AuthoritySettings.read(self._configuration.connect.ca_config)
        key, pem = await self._signing_context.worker.run(
            signing.new_key, settings.private_key_type, settings.private_key_bits, self._signing_context.entropy
        )
        subject = self._subject
        id = subject.id(UNKNOWN_DOMAIN, self._configuration.datacenter)
        return pem, signing.new_request(id, key, subject.names, subject.addresses)

    def _use(self, signed: SignedResponse) -> None:
        """
        Use a new certificate and its CAs for connections to servers.

        @raise TLSUnusable: the certificate is malformed, or does not match the private key.
        """
        issued = signed.issued_cert
        servers = tuple(_parse_certificates(signed.manual_ca_roots or ()))
        mesh = tuple(_parse_certificates(root.root_cert for root in signed.connect_ca_roots.roots))
        identity = pair(issued.cert_pem.encode(), issued.private_key_pem.encode())
        identity = identity._replace(trusted=(*servers, *mesh))
        self._tls.receive(identity, servers, verify_server_hostname=signed.verify_server_hostname)
        self._signed = signed
        self._renewed()

    def _on_renewal(self, issued: IssuedCert, roots: IndexedCARoots) -> None:
        """The certificate or the trusted CAs have changed."""
        try:
            self._use(replace(self._signed, issued_cert=issued, connect_ca_roots=roots))
        except TLSUnusable as error:
            self._log.error("The agent's new certificate cannot be used: {error}", error=error)


def _parse_certificates(pems: Iterable[str]) -> Iterable[X509]:
    return (certificate for pem in pems for certificate in certificates(pem.encode()))


class MeshTrust(StateWatcher):
    """On a server: accept the certificates of the service mesh CA, also after its root was replaced."""

    _log = Logger("txconsul.agent")

    def __init__(self, store: Store, clock: IReactorTime, tls: InternalTLS) -> None:
        super().__init__(store, clock)
        self._tls = tls

    def _check(self) -> None:
        """Trust the current roots."""
        self._watch_keys(table("connect-ca-roots"))
        try:
            self._tls.trust(_parse_certificates(root.root_cert for root in self._store.tables.ca_roots.rows.values()))
        except TLSUnusable as error:
            self._log.error("A root certificate of the mesh cannot be used: {error}", error=error)
