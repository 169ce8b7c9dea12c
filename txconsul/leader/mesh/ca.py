"""
The certificate authority (CA) of the service mesh, on the leader: it signs certificates, initializes the CA of a new
cluster, and rotates roots.

All lasting data is in the replicated state, in the form of Consul's leaders, so any server can continue. Only requests
for certificates wait for the CA of a new cluster.

Source: Consul's documentation of its certificate authority and of root rotation.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from cryptography import x509
from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred, DeferredLock
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.connect import signing
from txconsul.connect.ca_settings import INTERMEDIATE_TTL, AuthoritySettings
from txconsul.connect.certificate_parsing import hex_text, nanoseconds, read_certificate, root_record
from txconsul.connect.intermediate_certificates import read_intermediate_request
from txconsul.connect.leaf_signing_requests import LeafSubject, read_leaf_subject
from txconsul.connect.spiffe import AgentID, GatewayID, ServiceID, SpiffeID, trust_domain
from txconsul.endpoints.mesh.ca import NotInitialized, SigningTooOften, StateReadOnly
from txconsul.errors import InvalidRequest, TxconsulError, Unavailable
from txconsul.interfaces import ICAProvider
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.time import format_time, pack_time, unpack_time
from txconsul.leader.mesh.concurrency_limit import ConcurrencyLimit
from txconsul.leader.proposals import Propose
from txconsul.providers.builtin_ca import BuiltinCA, provider_state
from txconsul.providers.ca_providers import CAPlugins, CAProviders
from txconsul.providers.plugin_calls import PluginTimedOut
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CALeafRequest, CARequest, CARoot
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.raft.log import NO_TIME
from txconsul.state.commands import encode_command
from txconsul.state.mesh.ca import ROOTS
from txconsul.storage.disk_thread import Worker

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: Seconds before a failed initialization is repeated.
RETRY_SECONDS = 5.0
#: Seconds between two removals of old roots.
PRUNE_SECONDS = 3600.0
#: Seconds before a failed removal is repeated.
PRUNE_RETRY_SECONDS = 300.0
#: The longest time in seconds that a request waits because of the signing rate limit.
TURN_SECONDS_MAX = 0.5
#: Leaf certificates that are signed at the same time.
SIGNING_MAX = 16


class CertificateAuthority(Service):
    """Signs certificates and rotates roots while this server leads; see L{txconsul.door.server_context.Authority}."""

    name = "certificate authority"
    #: Whether this is the primary datacenter, which has its own root certificates.
    _is_primary = True
    _log = Logger("txconsul.leader")

    def __init__(
        self,
        store: Store,
        propose: Propose,
        *,
        datacenter: str,
        domain: str,
        first: CAConfiguration,
        worker: Worker,
        plugins: CAPlugins,
        entropy: Callable[[int], bytes],
        new_id: Callable[[], str],
        now: Callable[[], float],
        clock: IReactorTime,
    ) -> None:
        """
        @param domain: of DNS.
        @param first: the initial configuration of a cluster without a CA.
        @param worker: runs key generation and signing.
        @param entropy: returns this many unpredictable bytes.
        @param new_id: returns a random UUID as a string.
        @param now: the time of day, in seconds since 1970.
        """
        self._store = store
        self._propose = propose
        self._datacenter = datacenter
        self._domain = domain
        self._first = first
        self._worker = worker
        self._entropy = entropy
        self._new_id = new_id
        self._now = now
        self._clock = clock
        self._providers = CAProviders(
            plugins,
            datacenter=datacenter,
            is_primary=self._is_primary,
            rows=lambda: store.tables.ca_builtin.rows,
            change=self._propose_change,
            worker=worker,
            entropy=entropy,
            now=now,
        )
        #: Held during each change of the CA.
        self._changing = DeferredLock()
        self.is_configuring = False
        self._timer: IDelayedCall | None = None
        self._next_turn = 0.0
        self._parsing = ConcurrencyLimit(SIGNING_MAX, clock)
        self._signing = ConcurrencyLimit(SIGNING_MAX, clock)

    # ---- start and stop ----

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self.is_configuring = True
        self._try_initialize()

    def stopService(self) -> None:
        """Leadership was lost. Writes in progress fail by themselves."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.is_configuring = False
        super().stopService()

    def _try_initialize(self) -> None:
        self._timer = None
        self._changing.run(self._initialize).addCallbacks(self._on_initialized, self._on_initialize_failure)

    def _on_initialized(self, _: object) -> None:
        self._schedule(PRUNE_SECONDS, self._prune_roots)
        if self.running:
            Deferred.fromCoroutine(self._warn_if_unusable())

    async def _warn_if_unusable(self) -> None:
        """Report a missing plugin when the leadership begins, and not only to those who ask for a certificate."""
        try:
            await self._provider(self._require_configuration())
        except TxconsulError as error:
            self._log.warn("This leader cannot sign certificates: {error}", error=error)

    def _on_initialize_failure(self, reason: Failure) -> None:
        if self.running:
            self._log.warn("Cannot initialize the certificate authority: {error}", error=reason.getErrorMessage())
        self._schedule(RETRY_SECONDS, self._try_initialize)

    def _schedule(self, seconds: float, call: Callable[[], object]) -> None:
        if self.running and self._timer is None:
            self._timer = self._clock.callLater(seconds, call)

    async def _initialize(self) -> None:
        """Initialize the CA if necessary."""
        if self.running:
            await self._ensure_configuration()
            await self._ensure_root()

    async def _ensure_configuration(self) -> None:
        configuration = self._configuration()
        try:
            if configuration is None:
                await self._propose_change(CARequest(op="set-config", config=self._first_configuration()))
            elif "IntermediateCertTTL" not in (configuration.config or {}):
                settings = {**(configuration.config or {}), "IntermediateCertTTL": format_duration(INTERMEDIATE_TTL)}
                await self._propose_change(CARequest(op="set-config", config=replace(configuration, config=settings)))
        finally:
            self.is_configuring = False

    def _first_configuration(self) -> CAConfiguration:
        first = replace(self._first, cluster_id=self._first.cluster_id or self._new_id())
        return replace(first, state=provider_state(first))

    async def _ensure_root(self) -> None:
        """Create a root certificate if there is no active one."""
        if self._active_root() is None:
            configuration = self._require_configuration()
            root = await self._new_root(await self._provider(configuration), configuration)
            self._require_unchanged(configuration)
            await self._write_roots((*self._roots(), root), configuration)
            self._log.info("Initialized the certificate authority trust_domain={domain}", domain=self._trust_domain())

    # ---- present state ----

    def _configuration(self) -> CAConfiguration | None:
        return self._store.tables.ca_config.rows.get("")

    def _require_configuration(self) -> CAConfiguration:
        """@raise InvalidRequest: the CA is not initialized."""
        configuration = self._configuration()
        if configuration is None:
            raise NotInitialized()
        return configuration

    def _roots(self) -> tuple[CARoot, ...]:
        return tuple(self._store.tables.ca_roots.rows.values())

    def _active_root(self) -> CARoot | None:
        return next((root for root in self._roots() if root.active), None)

    def _trust_domain(self) -> str:
        return trust_domain(self._require_configuration().cluster_id)

    async def _provider(self, configuration: CAConfiguration) -> ICAProvider:
        """
        Return the provider for a configuration.

        @raise InvalidRequest: there is none, or its settings are invalid.
        """
        root, is_stored = self._active_root(), configuration.provider == self._require_configuration().provider
        return await self._providers.create(configuration, root.root_cert if root else "", is_stored=is_stored)

    # ---- changes ----

    def _propose_change(self, request: CARequest) -> Deferred[object]:
        return self._propose(encode_command(Command.CONNECT_CA, request), request)

    async def _write_roots(self, roots: tuple[CARoot, ...], configuration: CAConfiguration) -> None:
        present = self._require_configuration()
        await self._propose_change(
            CARequest(
                op="set-roots-config",
                index=self._store.tables.index(ROOTS),
                roots=roots,
                config=replace(configuration, modify_index=present.modify_index),
            )
        )

    def configure(self, requested: CAConfiguration) -> Deferred[None]:
        return self._changing.run(self._configure, requested)

    async def _configure(self, requested: CAConfiguration) -> None:
        try:
            await self._initialize()
        except (InvalidRequest, Unavailable):
            # The first configuration does not work. The operator must be able to replace it.
            if _has_same_settings(requested, self._require_configuration()):
                raise
        present, active = self._require_configuration(), self._active_root()
        if requested.state and requested.state != present.state:
            raise StateReadOnly()
        if _has_same_settings(requested, present):
            return
        state = present.state if requested.provider == present.provider else None
        requested = replace(requested, cluster_id=present.cluster_id, state=state, create_index=0, modify_index=0)
        provider = await self._provider(requested)
        requested = replace(requested, state=provider_state(requested))
        if await self._switch_provider(provider, requested, present, active):
            self._log.info("The certificate authority has a new root")

    async def _switch_provider(
        self, provider: ICAProvider, requested: CAConfiguration, present: CAConfiguration, active: CARoot | None
    ) -> bool:
        """
        Switch to a new provider.

        @return: whether its root certificate is a new one.
        """
        try:
            root = await self._new_root(provider, requested)
        except InvalidRequest as error:
            # A plugin may fail although the key of the new configuration is the active one, which must stay.
            if requested.provider != present.provider or isinstance(provider, BuiltinCA):
                await self._forget(requested)
            raise InvalidRequest(f"error generating CA root certificate: {error}") from None
        # The built-in CA has its private key in the state, where it must not stay when a plugin takes the key over.
        leaves_built_in = present.provider == "consul" and not isinstance(provider, BuiltinCA)
        if active is not None and active.id == root.id:
            self._require_unchanged(present)
            await self._propose_change(CARequest(op="set-config", config=requested))
            if leaves_built_in:
                await self._forget(present)
            return False
        # Two roots of one key, such as a renewed certificate, may share their data.
        has_new_key = active is None or _public_key(active) != _public_key(root)
        try:
            if active is not None and not requested.force_without_cross_signing:
                root = replace(root, intermediate_certs=(await self._cross_sign(present, root),))
            self._require_unchanged(present)
            now = pack_time(int(self._now() * SECOND))
            others = [other for other in self._roots() if other.id != root.id]
            before = [replace(other, active=False, rotated_out_at=now) if other.active else other for other in others]
            await self._write_roots((*before, root), requested)
        except InvalidRequest:
            if has_new_key or isinstance(provider, BuiltinCA):
                await self._forget(requested)
            raise
        if active is not None and (has_new_key or leaves_built_in or isinstance(provider, BuiltinCA)):
            await self._forget(present)
        return True

    async def _new_root(self, provider: ICAProvider, configuration: CAConfiguration) -> CARoot:
        return root_record(await provider.root(), configuration.provider, configuration.cluster_id)

    async def _cross_sign(self, present: CAConfiguration, root: CARoot) -> str:
        """Have a new root signed by the present provider."""
        try:
            pem: str = await (await self._provider(present)).cross_sign(read_certificate(root.root_cert))
        except (InvalidRequest, PluginTimedOut) as error:
            raise InvalidRequest(
                f"error having the old CA cross-sign the new root: {error} (ForceWithoutCrossSigning skips this)"
            ) from None
        return pem

    def _require_unchanged(self, configuration: CAConfiguration) -> None:
        """@raise Unavailable: another leader has changed the configuration while this one waited for a provider."""
        if self._require_configuration() != configuration:
            raise Unavailable("the configuration of the CA was changed in the meantime")

    async def _forget(self, configuration: CAConfiguration) -> None:
        """Let the provider of an unused configuration delete its data. Nothing depends on that, so it may fail."""
        try:
            await (await self._provider(configuration)).forget()
        except TxconsulError as error:
            self._log.warn("Cannot delete the data of an unused CA provider: {error}", error=error)

    def _prune_roots(self) -> None:
        self._timer = None
        self._changing.run(self._remove_old_roots).addBoth(self._prune_done)

    def _prune_done(self, result: object) -> None:
        if isinstance(result, Failure) and self.running:
            self._log.warn("Cannot remove old root certificates: {error}", error=result.getErrorMessage())
        self._schedule(PRUNE_RETRY_SECONDS if isinstance(result, Failure) else PRUNE_SECONDS, self._prune_roots)

    async def _remove_old_roots(self) -> None:
        """Remove old roots when all of their leaf certificates have expired."""
        lifetime = AuthoritySettings.read(self._require_configuration().config).leaf_cert_ttl
        oldest = int(self._now() * SECOND) - 2 * lifetime
        roots = self._roots()
        remaining = tuple(
            root
            for root in roots
            if root.active or root.rotated_out_at == NO_TIME or unpack_time(root.rotated_out_at) > oldest
        )
        if len(remaining) < len(roots):
            await self._propose_change(
                CARequest(op="set-roots", index=self._store.tables.index(ROOTS), roots=remaining)
            )

    # ---- signing ----

    async def _wait_until_initialized(self) -> None:
        """
        Wait until the CA is initialized.

        @raise NotInitialized: that is not possible yet.
        """
        if self._active_root() is None:
            await self._changing.run(lambda: None)
            if self._active_root() is None:
                raise NotInitialized()

    async def parse_request(self, csr: str) -> LeafSubject:
        """Validate the signing request for a leaf certificate, and return its subject."""
        await self._wait_until_initialized()
        async with self._parsing:
            return await self._worker.run(read_leaf_subject, csr, self._datacenter, self._domain, self._trust_domain())

    async def sign(self, subject: LeafSubject) -> IssuedCert:
        """Sign a leaf certificate, within the rate limit."""
        await self._wait_for_rate_limit(AuthoritySettings.read(self._require_configuration().config).csr_max_per_second)
        async with self._signing:
            return await self._sign_leaf(subject)

    async def _sign_leaf(self, subject: LeafSubject) -> IssuedCert:
        configuration, root = self._require_configuration(), self._active_root()
        if root is None:
            raise NotInitialized()
        self._check_not_expired("root", root.not_after)
        pem = await (await self._provider(configuration)).sign(subject.request, subject.names)
        pem = _with_intermediates(pem, root)
        request = CALeafRequest(op="increment-index", datacenter=self._datacenter)
        index = await self._propose(encode_command(Command.CONNECT_CA_LEAF, request, ignorable=True), request)
        assert isinstance(index, int)
        return _issued_certificate(pem, subject, index)

    async def vouch(self, id: SpiffeID, name: str) -> tuple[str, str]:
        """
        Make a certificate and a key for this server itself, as PEM. This does not change the state, so a follower can
        do it, too.
        """
        configuration, root = self._require_configuration(), self._active_root()
        if root is None:
            raise NotInitialized()
        key, key_pem = await self._worker.run(signing.new_key, "ec", 256, self._entropy)
        names = [x509.DNSName(name), x509.UniformResourceIdentifier(str(id))]
        provider = await self._provider(configuration)
        pem = await provider.vouch(key.public_key(), x509.SubjectAlternativeName(names))
        return _with_intermediates(pem, root), key_pem

    def _check_not_expired(self, kind: str, until: bytes) -> None:
        """@raise InvalidRequest: the signing certificate has expired."""
        if unpack_time(until) < self._now() * SECOND:
            raise InvalidRequest(f"{kind} expired: certificate expired, expiration date: {format_time(until)}")

    async def sign_intermediate(self, csr: str) -> str:
        await self._wait_until_initialized()
        request, names = read_intermediate_request(csr, self._trust_domain())
        provider = await self._provider(self._require_configuration())
        pem: str = await provider.sign_intermediate(request, names)
        return pem

    async def _wait_for_rate_limit(self, rate: float) -> None:
        """
        Wait for the signing rate limit.

        @param rate: certificates per second; 0 for no limit.
        @raise SigningTooOften: the wait would be too long.
        """
        if rate <= 0:
            return
        now = self._clock.seconds()
        turn = max(now, self._next_turn)
        if turn > now + TURN_SECONDS_MAX:
            raise SigningTooOften()
        self._next_turn = turn + 1 / rate
        if turn > now:
            await deferLater(self._clock, turn - now)


def _has_same_settings(first: CAConfiguration, second: CAConfiguration) -> bool:
    return (first.provider, first.config) == (second.provider, second.config)


def _public_key(root: CARoot) -> object:
    return read_certificate(root.root_cert).public_key()


def _with_intermediates(pem: str, root: CARoot) -> str:
    """Return a certificate with its intermediate certificates."""
    for cert in root.intermediate_certs or ():
        if cert.strip() not in pem:
            pem += cert if cert.endswith("\n") else f"{cert}\n"
    return pem


def _issued_certificate(pem: str, subject: LeafSubject, index: int) -> IssuedCert:
    """Return the description of a new certificate."""
    certificate, id = read_certificate(pem), subject.id
    uri = str(id)
    if isinstance(id, ServiceID):
        subject_fields = {"service": id.service, "service_uri": uri}
    elif isinstance(id, AgentID):
        subject_fields = {"agent": id.node, "agent_uri": uri}
    elif isinstance(id, GatewayID):
        subject_fields = {"kind": "mesh-gateway", "kind_uri": uri}
    else:
        subject_fields = {"server_uri": uri}
    number = certificate.serial_number
    return IssuedCert(
        cert_pem=pem,
        create_index=index,
        modify_index=index,
        serial_number=hex_text(number.to_bytes((number.bit_length() + 7) // 8, "big")),
        valid_after=pack_time(nanoseconds(certificate.not_valid_before_utc)),
        valid_before=pack_time(nanoseconds(certificate.not_valid_after_utc)),
        **subject_fields,
    )
