"""
The certificate authority (CA) of the service mesh, on the leader: it initializes the CA of a new cluster, rotates
roots, and renews intermediate certificates. L{LeafSigner} signs the certificates of services and agents.

All lasting data is in the replicated state, in the form of Consul's leaders, so any server can continue. Only requests
for certificates wait for the CA of a new cluster.

Source: Consul's documentation of its certificate authority and of root rotation.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import LoopingCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.methods.mesh.ca import StateReadOnly
from txconsul.api.methods.mesh.ca_rotation import KeyNotReplaced, RootsNotDropped
from txconsul.connect.ca import root_records
from txconsul.connect.ca.ca_settings import INTERMEDIATE_TTL, AuthoritySettings, changes_key, with_api_names
from txconsul.connect.ca.certificate_parsing import read_certificate, root_record
from txconsul.connect.ca.intermediate_certificates import read_intermediate_request
from txconsul.connect.ca.leaf_signing_requests import LeafSubject
from txconsul.connect.ca.spiffe import SpiffeID
from txconsul.door.server_context import CurrentTerm
from txconsul.errors import InvalidRequest, TxconsulError, Unavailable, error_text
from txconsul.interfaces import ICAProvider
from txconsul.language.duration import SECOND, format_duration
from txconsul.leader.mesh.ca_state import CAChanges, CAState
from txconsul.leader.mesh.leaf_signing import LeafSigner
from txconsul.leader.mesh.provider_maintenance import ProviderMaintenance
from txconsul.leader.mesh.root_replacement import end_replacement, replace_root, replace_root_if_due
from txconsul.leader.proposals import Propose
from txconsul.leader.waits import ObservedWaits
from txconsul.metrics.jobs import Job
from txconsul.providers.builtin_ca import BuiltinCA, provider_state
from txconsul.providers.ca_context import CAUnavailable
from txconsul.providers.ca_providers import CAPlugins, CAProviders
from txconsul.providers.plugin_calls import PluginTimedOut
from txconsul.providers.vault.settings import ConnectionSettings, read_settings
from txconsul.providers.verified_ca import VerifiedExternalCA, current_intermediate
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CARequest, CARoot
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.weak_decode import folded, plain_name
from txconsul.remedies.mesh import replace_foreign_root, skip_cross_signing
from txconsul.state.store import Store
from txconsul.storage.disk_thread import Worker

#: Seconds before a failed initialization is repeated.
RETRY_SECONDS = 5.0
#: Seconds between two checks, which replace and remove old roots, and renew the intermediate certificate.
CHECK_SECONDS = 3600.0
#: Seconds before a failed check is repeated.
CHECK_RETRY_SECONDS = 60.0
#: Seconds between two looks at the time of day. If that has jumped by more, as after a suspension, a check follows.
CLOCK_CHECK_SECONDS = 30.0


class CertificateAuthority(Service):
    """Signs certificates and rotates roots on the leader; see L{txconsul.door.server_parts.MeshAuthority}."""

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
        term: CurrentTerm,
    ) -> None:
        """
        @param domain: of DNS.
        @param first: the initial configuration of a cluster without a CA.
        @param worker: runs key generation and signing.
        @param entropy: returns this many unpredictable bytes.
        @param new_id: returns a random UUID as a string.
        @param now: the time of day, in seconds since 1970.
        """
        self._first = first
        self._new_id = new_id
        self._now = now
        self._clock = clock
        self._term = term
        self._waits = ObservedWaits(store, "mesh-roots", clock.seconds, now)
        self._job = Job("ca_maintenance", clock.seconds)
        provider_job = Job("ca_provider", clock.seconds)
        changes = CAChanges(propose, term)
        providers = CAProviders(
            plugins,
            datacenter=datacenter,
            is_primary=self._is_primary,
            rows=lambda: store.tables.ca_builtin.rows,
            change=changes.write,
            worker=worker,
            entropy=entropy,
            now=now,
            report=lambda error: provider_job.succeeded() if error is None else provider_job.failed(error),
        )
        self._has_token_dirs = bool(plugins.credential_directories)
        self._state = CAState(store, propose, providers, changes)
        self._signer = LeafSigner(
            self._state,
            datacenter=datacenter,
            domain=domain,
            worker=worker,
            entropy=entropy,
            now=now,
            clock=clock,
            check_provider=partial(self._check_within, RETRY_SECONDS),
        )
        self.is_configuring = False
        self._timer: IDelayedCall | None = None
        self._clock_check = LoopingCall(self._observe_time)
        self._clock_check.clock = clock
        #: The difference between the time of day and the reactor's clock at the last check.
        self._offset = 0.0
        self._maintenance = ProviderMaintenance(self._state.signer, provider_job)

    @property
    def jobs(self) -> list[Job]:
        """The periodic check, and the background work of an external provider."""
        return [self._job, *self._maintenance.jobs]

    # ---- start and stop ----

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self.is_configuring = True
        self._waits.resume()
        self._clock_check.start(CLOCK_CHECK_SECONDS, now=False)
        self._check()

    def stopService(self) -> None:
        """Leadership was lost. Writes in progress fail by themselves."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._clock_check.running:
            self._clock_check.stop()
        self.is_configuring = False
        self._maintenance.stop()
        super().stopService()

    def _observe_time(self) -> None:
        """Count the time of the replaced roots. Check the CA when one is due, and after a jump of the time of day."""
        replaced = root_records.replacements(self._state.roots())
        for request in self._waits.writes(replaced):
            writing = self._term().propose(Command.SYSTEM_METADATA, request)
            writing.addErrback(lambda reason: reason.trap(TxconsulError))  # the next call repeats it
        has_jumped = abs(self._now() - self._clock.seconds() - self._offset) > CLOCK_CHECK_SECONDS
        if has_jumped or (replaced and self._old_roots()):
            self._check_within(0)

    def _check(self) -> None:
        self._timer, self._offset = None, self._now() - self._clock.seconds()
        self._job.started()
        checked = self._state.changing.run(self._bring_up_to_date)
        checked.addCallbacks(self._on_checked, self._on_check_failure)

    def _on_checked(self, signing_error: TxconsulError | None) -> None:
        if signing_error is None:
            self._job.succeeded()
            self._check_within(CHECK_SECONDS)
        else:  # not only those who ask for a certificate should learn of a missing plugin
            self._log.warn("This leader cannot sign certificates: {error}", error=signing_error)
            self._job.failed(f"this leader cannot sign certificates: {signing_error}", lasting=True)
            self._check_within(CHECK_RETRY_SECONDS)

    def _on_check_failure(self, reason: Failure) -> None:
        if self._state.active_root() is None:
            problem, seconds = "Cannot initialize the certificate authority", RETRY_SECONDS
        else:
            problem, seconds = "Cannot check and renew the certificate authority", CHECK_RETRY_SECONDS
        if self.running:
            self._log.warn("{problem}: {error}", problem=problem, error=error_text(reason))
        self._job.failed(error_text(reason))
        self._check_within(seconds)

    def _check_within(self, seconds: float) -> None:
        if self.running and self._timer is None:
            self._timer = self._clock.callLater(seconds, self._check)
        elif self._timer is not None and self._timer.getTime() > self._clock.seconds() + seconds:
            self._timer.reset(seconds)

    async def _bring_up_to_date(self) -> TxconsulError | None:
        """Initialize or renew the CA. Return why this server has no provider that can sign, or else None."""
        active = self._state.active_root()
        await self._initialize()
        if not self.running or active is None:
            return None
        await self._remove_old_roots()
        try:
            await self._state.signer(self._state.configuration())
        except TxconsulError as error:
            return error
        await self._update_signer()
        return None

    async def _initialize(self) -> None:
        """Initialize the CA if necessary."""
        if self.running:
            await self._ensure_configuration()
            await self._ensure_root()

    async def _ensure_configuration(self) -> None:
        configuration = self._state.stored_configuration()
        try:
            if configuration is None:
                await self._state.change(CARequest(op="set-config", config=self._first_configuration()))
            elif "intermediatecertttl" not in map(folded, configuration.config or {}):
                settings = {**(configuration.config or {}), "IntermediateCertTTL": format_duration(INTERMEDIATE_TTL)}
                await self._state.change(CARequest(op="set-config", config=replace(configuration, config=settings)))
        finally:
            self.is_configuring = False
        self._maintain_provider()

    def _maintain_provider(self) -> None:
        if self.running:
            self._maintenance.follow(self._state.configuration())

    def _first_configuration(self) -> CAConfiguration:
        first = replace(self._first, cluster_id=self._first.cluster_id or self._new_id())
        return replace(first, state=provider_state(first))

    async def _ensure_root(self) -> None:
        """Create a root certificate if there is no active one, and end an interrupted replacement."""
        await end_replacement(self._state, self._now())
        if self._state.active_root() is None:
            configuration = self._state.configuration()
            root = await self._new_root(await self._state.provider(configuration), configuration)
            await self._activate(await self._with_signer(root, configuration), configuration, configuration)
            self._log.info(
                "Initialized the certificate authority trust_domain={domain}", domain=self._state.trust_domain()
            )

    # ---- changes ----

    async def _activate(self, root: CARoot, configuration: CAConfiguration, present: CAConfiguration) -> None:
        """
        Store the active root and the configuration, as far as they are new.

        @raise Unavailable: the stored configuration is not C{present} any more: another leader has changed it while
            this one waited for a provider.
        """
        if self._state.configuration() != present:
            raise Unavailable("the configuration of the CA was changed in the meantime")
        if root != self._state.active_root():
            await self._state.change(
                CARequest(
                    op="set-roots-config",
                    index=self._state.roots_index(),
                    roots=root_records.with_active(self._state.roots(), root, self._now()),
                    config=replace(configuration, modify_index=present.modify_index),
                )
            )
        elif not _has_same_settings(configuration, present):
            await self._state.change(CARequest(op="set-config", config=replace(configuration, modify_index=0)))
        self._maintain_provider()

    def could_disclose_file(self, requested: CAConfiguration) -> bool:
        if self._has_token_dirs:
            return False
        login = _login_with_files(requested)
        return login is not None and login != _login_with_files(self._state.stored_configuration())

    def configure(self, requested: CAConfiguration) -> Deferred[None]:
        return self._state.changing.run(self._configure, requested)

    async def _configure(self, requested: CAConfiguration) -> None:
        requested = replace(requested, config=with_api_names(requested.provider, requested.config))
        stored = self._state.stored_configuration()
        try:
            # The initialization may add a default setting, which would make a repeated request look like a change.
            if stored is None or self._state.active_root() is None or not self._is_unchanged(requested, stored):
                await self._initialize()
                if stored is not None and requested.modify_index == stored.modify_index:  # ignore the write above
                    requested = replace(requested, modify_index=self._state.configuration().modify_index)
        except InvalidRequest, Unavailable:
            # The first configuration does not work. The operator must be able to replace it.
            if _has_same_settings(requested, self._state.configuration()):
                raise
        present, active = self._state.configuration(), self._state.active_root()
        if requested.state and requested.state != present.state:
            raise StateReadOnly()
        if self._is_unchanged(requested, present):
            return
        state = present.state if requested.provider == present.provider else None
        requested = replace(requested, cluster_id=present.cluster_id, state=state, create_index=0)
        provider = await self._state.provider(requested)
        requested = replace(requested, state=provider_state(requested))
        try:
            await self._switch_provider(provider, requested, present, active)
        except TxconsulError:
            if isinstance(provider, VerifiedExternalCA):  # it may have replaced the present intermediate certificate
                self._check_within(0)
            raise

    def _is_unchanged(self, requested: CAConfiguration, present: CAConfiguration) -> bool:
        return _has_same_settings(requested, present)

    async def _switch_provider(
        self, provider: ICAProvider, requested: CAConfiguration, present: CAConfiguration, active: CARoot | None
    ) -> None:
        """Switch to a new provider. If that has another root certificate, rotate the root."""
        is_built_in, is_external = isinstance(provider, BuiltinCA), isinstance(provider, VerifiedExternalCA)
        try:
            root = await self._new_root(provider, requested)
        except InvalidRequest as error:
            # A plugin may fail although the key of the new configuration is the active one, which must stay.
            if is_built_in or (requested.provider != present.provider and not is_external):
                await self._forget(requested)
            raise InvalidRequest(f"error generating CA root certificate: {error}") from None
        # The built-in CA has its private key in the state, where it must not stay when a plugin takes the key over.
        leaves_built_in = present.provider == "consul" and not is_built_in
        if active is not None and active.id == root.id:
            if requested.modify_index not in (0, present.modify_index):  # as in Consul, a rotation ignores it
                raise InvalidRequest("ModifyIndex did not match existing: read the CA's configuration again")
            root = replace(active, root_cert=root.root_cert) if is_external else active
            root = await self._with_signer(root, requested, renew=changes_key(requested.config, present.config))
            await self._activate(root, requested, present)
            if leaves_built_in:
                await self._forget(present)
            return
        # Two roots of one key, such as a renewed certificate, may share their data.
        has_new_key = active is None or _public_key(active) != _public_key(root)
        try:
            if active is not None and not requested.force_without_cross_signing:
                root = root_records.with_cross_signed(root, await self._cross_sign(present, root), active)
            await self._activate(await self._with_signer(root, requested), requested, present)
        except InvalidRequest, CAUnavailable:
            if is_built_in or (has_new_key and not is_external):
                await self._forget(requested)
            raise
        self._log.info("The certificate authority has a new root")
        if active is not None and (has_new_key or leaves_built_in or is_built_in):
            await self._forget(present)

    async def _new_root(self, provider: ICAProvider, configuration: CAConfiguration) -> CARoot:
        return root_record(await provider.root(), configuration.provider, configuration.cluster_id)

    async def _cross_sign(self, present: CAConfiguration, root: CARoot) -> str:
        """Have a new root signed by the present provider."""
        try:
            pem: str = await (await self._state.provider(present)).cross_sign(read_certificate(root.root_cert))
        except (InvalidRequest, CAUnavailable, PluginTimedOut) as error:
            raise InvalidRequest(
                f"error having the old CA cross-sign the new root: {error}. To skip that, set ForceWithoutCrossSigning "
                f"in a request of the HTTP API, or {skip_cross_signing()}"
            ) from None
        return pem

    async def _forget(self, configuration: CAConfiguration) -> None:
        """Let the provider of an unused configuration delete its data. Nothing depends on that, so it may fail."""
        try:
            provider, active = await self._state.provider(configuration), self._state.active_root()
            if isinstance(provider, VerifiedExternalCA):
                pem = await current_intermediate(provider)
                if not pem or active is None or read_certificate(pem) == root_records.intermediate_of(active):
                    return  # it has nothing, or the present configuration uses its data
            elif isinstance(provider, BuiltinCA) and await self._is_in_use(provider):
                return
            await provider.forget()
        except TxconsulError as error:
            self._log.warn("Cannot delete the data of an unused CA provider: {error}", error=error)

    async def _is_in_use(self, provider: BuiltinCA) -> bool:
        """Return whether the stored configuration has the key of this provider too."""
        stored = self._state.configuration()
        if stored.provider != "consul" or self._state.active_root() is None:
            return False
        return provider.shares_key_with(await self._state.provider(stored))

    async def _forget_other_role(self, configuration: CAConfiguration) -> None:
        """Delete the key with which the built-in CA has signed before C{primary_datacenter} was changed."""
        if configuration.provider == "consul":
            with suppress(TxconsulError):  # nothing depends on it
                await (await self._state.provider(configuration, is_primary=not self._is_primary)).forget()

    async def _remove_old_roots(self) -> None:
        """Remove old roots when all of their leaf certificates have expired."""
        old = self._old_roots()
        await self._state.store_roots([root for root in self._state.roots() if root.id not in old])

    def _old_roots(self) -> set[str]:
        """Return the IDs of the roots that were replaced twice the lifetime of leaf certificates ago."""
        replaced, seconds = root_records.replacements(self._state.roots()), 2 * self._leaf_seconds()
        return {id for name, id in replaced.items() if self._waits.waited(name) >= seconds}

    def _leaf_seconds(self) -> float:
        return AuthoritySettings.read(self._state.configuration().config).leaf_cert_ttl / SECOND

    # ---- locking out old certificates ----

    def other_datacenters(self) -> list[str]:
        return []

    def replace_key(self) -> Deferred[None]:
        return self._state.changing.run(self._replace_key)

    async def _replace_key(self) -> None:
        await self._initialize()
        present = self._state.configuration()
        if await self._state.signs_as_secondary():
            raise KeyNotReplaced(f"{KeyNotReplaced.text}: this datacenter has not taken over as the primary yet")
        settings = AuthoritySettings.read(present.config)
        if present.provider != "consul" or settings.root_cert:
            raise KeyNotReplaced(f"{KeyNotReplaced.text}: {replace_foreign_root()}")
        if settings.private_key:  # a new root would get that key again
            config = {name: value for name, value in (present.config or {}).items() if plain_name(name) != "privatekey"}
            requested = replace(present, config=config, force_without_cross_signing=False)
            await (await self._state.provider(requested)).forget()  # or a key from an earlier time could return
            await self._configure(requested)
        else:
            provider = await self._state.provider(present)
            assert isinstance(provider, BuiltinCA)
            await replace_root(self._state, provider, self._now())

    def distrust(self, root_id: str, closing_mark: int) -> Deferred[None]:
        return self._state.changing.run(self._distrust, root_id, closing_mark)

    async def _distrust(self, root_id: str, closing_mark: int) -> None:
        await end_replacement(self._state, self._now())
        roots, active = self._state.roots(), self._state.active_root()
        if active is None or active.id != root_id:
            raise RootsNotDropped(f"{RootsNotDropped.text}: RootID is not the ID of the active root")
        if obstacle := root_records.distrust_obstacle(roots):
            raise RootsNotDropped(f"{RootsNotDropped.text}: {obstacle}")
        if len(roots) == 1:  # a repeated request closes no connections
            return
        await self._state.store_roots(root_records.without_old(active, closing_mark))
        if len(self._state.roots()) > 1:
            raise Unavailable("the roots were changed in the meantime")
        self._log.warn("The certificate authority has dropped its old roots, and trusts only id={id}", id=root_id)

    # ---- the intermediate certificate ----

    async def _update_signer(self) -> None:
        """
        Renew the certificate that signs: the root of the built-in provider, or the intermediate certificate of an
        external one. Also follow changes that others made there.
        """
        configuration, active = self._state.configuration(), self._state.active_root()
        provider = await self._state.provider(configuration)
        if isinstance(provider, BuiltinCA):
            await replace_root_if_due(self._state, provider, self._now())
        if active is None or not isinstance(provider, VerifiedExternalCA):
            return
        root = await self._new_root(provider, configuration)
        if root.id == active.id:
            root = replace(active, root_cert=root.root_cert)
        root = await self._with_signer(root, configuration)
        if root_records.is_due(root, self._now()):
            root = await self._with_signer(root, configuration, renew=True)
        await self._activate(root, configuration, configuration)
        if root.id != active.id:
            self._log.warn("The root was replaced at the CA provider. The new one is active, without cross-signing")

    async def _with_signer(self, root: CARoot, configuration: CAConfiguration, *, renew: bool = False) -> CARoot:
        """Return the record of a root, with the key that signs leaf certificates in the primary datacenter."""
        provider = await self._state.provider(configuration, root)
        if not isinstance(provider, VerifiedExternalCA):
            own_record = root_record(root.root_cert, configuration.provider, configuration.cluster_id)
            return replace(root, signing_key_id=own_record.signing_key_id)
        return await self._with_intermediate(provider, root, partial(self._sign_intermediate, provider), renew=renew)

    async def _with_intermediate(
        self, provider: ICAProvider, root: CARoot, ask: Callable[[str], Awaitable[str]], *, renew: bool
    ) -> CARoot:
        """
        Return the record of a root, with the intermediate certificate of a provider.

        @param ask: takes a signing request, and returns the signed intermediate certificate.
        @param renew: get a new intermediate certificate even if the provider has a usable one.
        """
        pem = await current_intermediate(provider)
        if renew or not root_records.can_sign_under(root, pem, self._now()):
            if renew and root_records.is_early(root, self._now()):
                ask = partial(self._ask_for_valid, ask)
            pem = await provider.renew(root.root_cert, ask)
            self._log.info("The certificate authority has a new intermediate certificate")
        return root_records.with_intermediate(root, pem, self._now())

    async def _ask_for_valid(self, ask: Callable[[str], Awaitable[str]], csr: str) -> str:
        """Refuse a certificate that is not valid yet either. Otherwise each check would renew all leaf certificates."""
        pem = await ask(csr)
        if self._now() < read_certificate(pem).not_valid_before_utc.timestamp():
            raise InvalidRequest("the new intermediate certificate is not valid yet: check the clocks")
        return pem

    # ---- signing ----

    async def parse_request(self, csr: str) -> LeafSubject:
        return await self._signer.parse_request(csr)

    async def sign(self, subject: LeafSubject) -> IssuedCert:
        return await self._signer.sign(subject)

    async def vouch(self, id: SpiffeID, name: str) -> tuple[str, str]:
        return await self._signer.vouch(id, name)

    async def probe(self, seconds: float) -> bool:
        return await self._signer.probe(seconds)

    async def sign_intermediate(self, csr: str) -> str:
        await self._state.wait_until_initialized()
        root = None
        if await self._state.signs_as_secondary() and (root := root_records.announced(self._state.roots())) is None:
            raise InvalidRequest("this datacenter has not taken over as the primary yet")
        return await self._sign_intermediate(await self._state.provider(self._state.configuration(), root), csr)

    async def _sign_intermediate(self, provider: ICAProvider, csr: str) -> str:
        pem: str = await provider.sign_intermediate(*read_intermediate_request(csr, self._state.trust_domain()))
        return pem


def _login_with_files(configuration: CAConfiguration | None) -> ConnectionSettings | None:
    """Return how the servers reach Vault and log in; None if the configuration is invalid or sends no file."""
    if configuration is None or configuration.provider != "vault":
        return None
    try:  # what is invalid for a secondary is invalid for a primary too
        connection = read_settings(with_api_names("vault", configuration.config) or {}, False, {}).connection
    except ValueError:
        return None
    return connection if connection.login is not None and connection.login.files else None


def _has_same_settings(first: CAConfiguration, second: CAConfiguration) -> bool:
    return (first.provider, first.config) == (second.provider, second.config)


def _public_key(root: CARoot) -> object:
    return read_certificate(root.root_cert).public_key()
