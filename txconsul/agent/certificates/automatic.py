"""
The certificate that a client agent gets from the servers, by C{auto_encrypt} or C{auto_config}.

The I{initial request} needs no certificate. Renewals are normal RPC calls with the agent's token. If the certificate
expires nevertheless, the initial request is repeated.

After a restart, a stored certificate is used at once. The initial request replaces it if the servers refuse it or are
another cluster, or if the settings have changed. The same check follows whenever TLS with a server fails.

Source: C{auto_encrypt} and C{auto_config} in Consul's "Agent configuration file reference".
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Coroutine
from ipaddress import ip_address
from math import inf
from typing import Any

from msgspec.structs import replace
from OpenSSL.crypto import X509
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.task import deferLater
from twisted.logger import Logger, LogLevel

from txconsul.agent.cache.leaves.leaf_certificates import LeafCertificates
from txconsul.agent.cache.leaves.leaf_requests import SigningContext, Subject
from txconsul.agent.certificates.acceptance import Acceptance, AcceptanceCheck
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.certificates.stored_certificate import StoredCertificate
from txconsul.basics.backoff import Backoff
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.connect.ca import signing
from txconsul.connect.ca.ca_settings import AuthoritySettings
from txconsul.connect.ca.spiffe import UNKNOWN_DOMAIN
from txconsul.errors import ServerUnreachable, TxconsulError, error_text, is_tls_error
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.metrics.jobs import Job
from txconsul.net.tls.certificates import Identity, TLSUnusable, certificates, pair
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert, SignedResponse
from txconsul.rpc.dialer import Peer
from txconsul.system.scheduling.timers import ReportingMultiService, cancel, in_background

#: Timeout in seconds for the initial request to one server.
RESPONSE_SECONDS = 15.0
#: The pauses between attempts.
RETRY = Backoff(1.0, 60.0, jitter=0.5)
#: Those while no server can be reached. They are short, since the agent can do nothing without a certificate.
RETRY_UNREACHABLE = Backoff(1.0, 6.0, jitter=0.5)
#: Of those attempts, only the first so many are logged, and then one in so many.
LOGGED_ATTEMPTS = 8
#: The pauses between the questions whether the servers accept a stored certificate.
CHECK_PAUSES = Backoff(1.0, 8.0, factor=1.5, jitter=0.25)
#: Seconds for which servers must refuse a stored certificate. They also do so briefly after their own start.
REFUSED_SECONDS = 5.0
#: Seconds between two checks whether the certificate has expired.
CHECK_SECONDS = 60.0
#: Names and addresses in every agent's certificate.
_NAMES = ("localhost",)
_ADDRESSES = ("127.0.0.1", "::1")

_log = Logger("txconsul.agent")


class InitialRequest(typing.Protocol):
    """
    How an agent without a valid certificate gets one, and where it keeps that.

    @ivar feature: the name of its settings, for the log.
    @ivar addresses_key: the setting with the addresses of servers, for the log.
    """

    feature: str
    addresses_key: str

    async def servers(self) -> list[str]:
        """Find the addresses of servers."""

    async def send(self, address: str, csr: str, key: str) -> SignedResponse:
        """
        Ask one server.

        @param csr: the signing request, and C{key} its private key, as PEM.
        @return: the response, with the private key.
        @raise TxconsulError: the server cannot be reached, or refuses.
        """

    def stored(self) -> SignedResponse | None:
        """The certificate in a file of the feature's own, if it has one."""

    def store(self, signed: SignedResponse) -> None:
        """Keep a new certificate or new CAs in that file."""


def own_subject(configuration: AgentConfiguration) -> Subject:
    """Return the node name, DNS names and IP addresses for this agent's certificate."""
    encrypt, config = configuration.auto_encrypt, configuration.auto_config
    names, addresses = (config.dns_sans, config.ip_sans) if config.enabled else (encrypt.dns_san, encrypt.ip_san)
    return Subject(
        node=configuration.node_name,
        names=(*_NAMES, *names),
        addresses=tuple([ip_address(address) for address in (*_ADDRESSES, *addresses)]),
    )


async def request_until_issued(
    request: InitialRequest,
    configuration: AgentConfiguration,
    context: SigningContext,
    use: Callable[[SignedResponse], object],
    is_needed: Callable[[], bool],
    *,
    once: bool = False,
) -> None:
    """
    Ask one server after the other for this agent's certificate, in rounds with pauses, until a server issues it.

    @param use: is called with the response, and may refuse the response by raising a L{TxconsulError}.
    @param is_needed: False ends the attempts. A cancellation may not, since a cancelled call fails like others.
    @param once: ask each server only once.
    """
    settings, subject = AuthoritySettings.read(configuration.connect.ca_config), own_subject(configuration)
    key, key_pem = await context.worker.run(
        signing.new_key, settings.private_key_type, settings.private_key_bits, context.entropy
    )
    csr = signing.new_request(
        subject.id(UNKNOWN_DOMAIN, configuration.datacenter), key, subject.names, subject.addresses
    )
    attempt = 1
    while is_needed():
        addresses = await request.servers()
        is_unreachable = bool(addresses)
        is_logged = attempt <= LOGGED_ATTEMPTS or attempt % LOGGED_ATTEMPTS == 0
        for address in addresses:
            if not is_needed():
                return
            try:
                use(await request.send(address, csr, key_pem))
            except TxconsulError as error:
                is_unreachable &= isinstance(error, ServerUnreachable) and not is_tls_error(error)
                _log.emit(
                    LogLevel.warn if is_logged or not is_unreachable else LogLevel.debug,
                    "{feature}: cannot get a certificate from a server address={address}: {error}",
                    feature=request.feature,
                    address=address,
                    error=error_text(error),
                )
            else:
                _log.info(
                    "{feature}: received the agent's certificate from a server address={address}",
                    feature=request.feature,
                    address=address,
                )
                return
        if once or not is_needed():
            return
        pause = (RETRY_UNREACHABLE if is_unreachable else RETRY).pause(attempt, context.rng) + context.spread()
        _log.emit(
            LogLevel.error if is_logged or not is_unreachable else LogLevel.debug,
            "{feature}: {problem}. Attempt {attempt} has failed; the next one is in {pause:.0f}s",
            feature=request.feature,
            problem="no server issued a certificate for this agent, which needs one for all other requests"
            if addresses
            else f"no server is known that could issue this agent's certificate: check {request.addresses_key}",
            attempt=attempt,
            pause=pause,
        )
        await deferLater(context.clock, pause)
        attempt += 1


def read_identity(signed: SignedResponse) -> tuple[Identity, tuple[X509, ...]]:
    """
    Parse the certificates of a response.

    @return: the agent's certificate with all CAs, and the CAs of the servers' own certificates.
    @raise TLSUnusable: a certificate is malformed, or does not match the private key.
    """
    issued = signed.issued_cert
    server_cas = tuple(one for pem in signed.manual_ca_roots or () for one in certificates(pem.encode()))
    mesh_cas = (one for root in signed.connect_ca_roots.roots for one in certificates(root.root_cert.encode()))
    identity = pair(issued.cert_pem.encode(), issued.private_key_pem.encode())
    return identity._replace(trusted=(*server_cas, *mesh_cas)), server_cas


class AutomaticCertificate(ReportingMultiService):
    """
    Keeps a client agent's certificate valid while this service runs.

    @ivar first: fires when there is a certificate for the first time.
    @ivar leaves: renews the certificate.
    @ivar is_refused: TLS to the servers fails with the stored certificate or the stored CAs.
    """

    def __init__(
        self,
        configuration: AgentConfiguration,
        tls: InternalTLS,
        request: InitialRequest,
        cache: ICaller,
        signing_context: SigningContext,
        changed: Callable[[], object],
        stored: StoredCertificate,
        acceptance: AcceptanceCheck,
    ) -> None:
        """
        @param tls: gets the certificate and the trusted CAs.
        @param cache: sends the renewals, with the agent's present token.
        @param changed: called when the certificate or the trusted CAs have changed.
        """
        super().__init__()
        self._configuration = configuration
        self._tls = tls
        self._request = request
        self._signing_context = signing_context
        self._changed = tls.on_ca_removed = changed
        self._stored = stored
        self._acceptance = acceptance
        self._signed: SignedResponse | None = None
        #: Whether the response to the last initial request was stored; and whether no server has accepted it since.
        self._is_loaded = self._is_unconfirmed = False
        self._replacing: Deferred[None] | None = None
        self.is_refused = False
        stored.on_other_cluster(self._save_again)
        self._job = Job("agent_certificate", signing_context.clock.seconds)
        self.leaves = LeafCertificates(
            configuration.datacenter, cache, signing_context, wait=configuration.default_query_time, job=self._job
        )
        self.leaves.setServiceParent(self)
        self._work: Deferred[None] | None = None
        self.first: Deferred[None] = Deferred()

    def startService(self) -> None:
        """Use or request a certificate, and keep it valid."""
        super().startService()
        self._work = in_background(self._keep_valid(), _log, "The renewal of the agent's certificate stopped")

    def stopService(self) -> Deferred[object]:
        """Stop requesting certificates."""
        stopped = maybeDeferred(super().stopService)
        cancel(self._work)
        cancel(self._replacing)
        return stopped

    def _needs_request(self) -> bool:
        return bool(self.running) and self._seconds_left() <= 0

    def _seconds_left(self) -> float:
        if self._signed is None:
            return 0.0
        return _end_of(self._signed) - self._signing_context.now()

    async def _keep_valid(self) -> None:
        await self._stored.when_loaded()
        if self.running:
            self._load()
        while True:
            if self._needs_request():
                if self._signed is not None:
                    _log.warn("The agent's certificate has expired before it could be renewed")
                    self._job.failed("the certificate has expired before it could be renewed", lasting=True)
                # A renewal may still succeed, on a connection that is open.
                await request_until_issued(
                    self._request, self._configuration, self._signing_context, self._on_response, self._needs_request
                )
            if not self.running:
                return
            # The wall clock may be set in the meantime. If it is wrong, even a new certificate has expired.
            left = self._seconds_left()
            await deferLater(self._signing_context.clock, left if 0 < left < CHECK_SECONDS else CHECK_SECONDS)

    # ---- a stored certificate ----

    def _load(self) -> None:
        """Use the stored certificate. An expired one is used only with auto_config, whose settings came with it."""
        signed = self._stored.load(self._request.stored())
        if signed is None:
            return
        if not self._stored.has_own_file and _end_of(signed) <= self._signing_context.now():
            self._stored.delete()
            return
        self._is_loaded = self._is_unconfirmed = True
        try:
            self._adopt(signed)
        except TxconsulError as error:
            self._signed, self._is_loaded, self._is_unconfirmed = None, False, False
            self._stored.drop_damaged(error)
            return
        if not self._stored.has_own_file:
            _log.info("{feature}: using the stored certificate", feature=self._request.feature)
        self._stored.report_use()
        self._start_replacing(self._check_stored())

    def on_tls_error(self, server: Peer) -> None:
        """Check the certificate like a stored one. Its root may have been dropped while this agent was cut off."""
        if self.running and self._signed is not None and (self._replacing is None or self._replacing.called):
            self._is_loaded = True
            self._start_replacing(self._check_stored())

    def _start_replacing(self, work: Coroutine[Any, Any, None]) -> None:
        self._replacing = in_background(work, _log, "The check of the agent's stored certificate stopped")

    def _uses_loaded(self) -> bool:
        return bool(self.running) and self._is_loaded and self._seconds_left() > 0

    async def _check_stored(self) -> None:
        """Ask the servers repeatedly whether they accept the stored certificate, until they accept or replace it."""
        context, refused_until, attempt, replacement_attempts = self._signing_context, inf, 0, 0
        if self._stored.is_outdated:
            await self._replace("the settings have changed")
        while self._uses_loaded():
            attempt += 1
            await deferLater(context.clock, CHECK_PAUSES.pause(attempt, context.rng) + context.spread())
            assert self._signed is not None
            trust_domain = self._signed.connect_ca_roots.trust_domain
            result = await self._acceptance.run(await self._request.servers(), trust_domain, self._uses_loaded)
            if not self._uses_loaded():
                return
            self.is_refused, now = result is Acceptance.REFUSED, context.clock.seconds()
            if result in (Acceptance.ACCEPTED, Acceptance.NO_ROOTS):
                self._is_unconfirmed = False
                self._stored.save(self._signed, from_server=result is Acceptance.ACCEPTED)
                return
            if result is Acceptance.OTHER_CLUSTER:
                self._stored.delete()
                await self._replace("the servers are another cluster")
            elif not self.is_refused:
                refused_until = inf
            elif refused_until == inf:
                refused_until, attempt = now + REFUSED_SECONDS, 0
            elif now >= refused_until:  # ask only once: a server that gets a leader may accept the stored certificate
                await self._replace("the servers refuse it", once=True)
                replacement_attempts += 1
                refused_until = context.clock.seconds() + RETRY.pause(replacement_attempts, context.rng)

    async def _replace(self, reason: str, once: bool = False) -> None:
        _log.info(
            "{feature}: replacing the stored certificate, since {reason}", feature=self._request.feature, reason=reason
        )
        await request_until_issued(
            self._request, self._configuration, self._signing_context, self._on_response, self._uses_loaded, once=once
        )

    def _save_again(self) -> None:
        """The first certificate of a new cluster comes before the stored data of the old one is deleted."""
        if self._signed is not None and not self._is_unconfirmed:
            self._stored.save(self._signed, from_server=False)

    # ---- a new certificate ----

    def _on_response(self, signed: SignedResponse) -> None:
        self._adopt(signed)
        self._is_loaded = self._is_unconfirmed = self.is_refused = False
        self._stored.note_request()
        self._stored.save(signed, from_server=True)

    def _adopt(self, signed: SignedResponse) -> None:
        """Use the response to an initial request, and renew its certificate from now on."""
        self._use(signed)
        self.leaves.adopt(own_subject(self._configuration), signed.issued_cert, self._on_renewal)
        if not self.first.called:
            self.first.callback(None)

    def _use(self, signed: SignedResponse) -> None:
        """@raise TLSUnusable: see L{read_identity}."""
        self._tls.receive(*read_identity(signed), verify_server_hostname=signed.verify_server_hostname)
        self._signed = signed
        self._request.store(signed)
        self._changed()

    def _on_renewal(self, issued: IssuedCert, roots: IndexedCARoots) -> None:
        """Use and store the agent's certificate and the trusted CAs after either has changed."""
        assert self._signed is not None
        is_new = issued != self._signed.issued_cert
        if not is_new and roots.trust_domain != self._signed.connect_ca_roots.trust_domain:
            return  # the cache may still have the roots of another cluster
        try:
            self._use(replace(self._signed, issued_cert=issued, connect_ca_roots=roots))
        except TLSUnusable as error:
            _log.error("The agent's new certificate cannot be used: {error}", error=error)
            self._job.failed(error, lasting=True)
            return
        self._stored.save(self._signed, from_server=is_new)
        is_idle = self._replacing is None or self._replacing.called
        if is_new and self._is_loaded and is_idle and not self._stored.has_own_file:
            # A renewal does not bring the servers' TLS settings, so the stored ones would count for ever.
            self._start_replacing(self._replace("the servers' settings may have changed"))


def _end_of(signed: SignedResponse) -> float:
    """When a certificate expires, in seconds since 1970."""
    return unpack_time(signed.issued_cert.valid_before) / SECOND
