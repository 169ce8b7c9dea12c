"""
The certificate authority (CA) of a secondary datacenter, on its leader.

All datacenters trust the primary's roots. A secondary one signs with its own key, for which the primary's leader has
signed an intermediate certificate. It requests a new one in time, and whenever the primary has a new active root. While
the primary cannot be reached, the certificate in the state is used as long as it is valid.

A new primary datacenter announces its root before that becomes active; see L{txconsul.leader.mesh.primary_ca}. Until
then a secondary trusts the root, and signs with the key that it has: its intermediate certificate's, or, in the former
primary, that of the old root.

Source: Consul's documentation of its certificate authority in several datacenters.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.mesh import ca
from txconsul.basics.backoff import Backoff
from txconsul.connect.ca import root_records
from txconsul.connect.ca.ca_settings import changes_key
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.errors import InvalidRequest, TxconsulError, Unavailable
from txconsul.interfaces import ICAProvider
from txconsul.language.duration import SECOND
from txconsul.leader.mesh.ca import RETRY_SECONDS, CertificateAuthority
from txconsul.leader.proposals import Propose
from txconsul.leader.replication import ReplicationSource
from txconsul.leader.replication_reads import consistent
from txconsul.metrics.jobs import Job
from txconsul.providers.builtin_ca import provider_state
from txconsul.providers.verified_ca import VerifiedExternalCA, current_intermediate
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.mesh.certificate_requests import CASignRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.state.store import Store
from txconsul.system.scheduling.query_loop import ServersBack, follow

#: How long the blocking query for the primary's roots may take, in seconds.
ROOTS_SECONDS = 40


class SecondaryAuthority(CertificateAuthority):
    """The certificate authority that signs with an intermediate certificate from the primary datacenter."""

    _is_primary = False

    def __init__(
        self,
        ask: Ask,
        primary: str,
        replication_token: Callable[[], str],
        store: Store,
        propose: Propose,
        *,
        check_role: Callable[[], object],
        source: Callable[[], ReplicationSource],
        listen_to_tokens: Callable[[Callable[[], object]], object] = lambda listener: None,
        **arguments: Any,
    ) -> None:
        """
        @param ask: sends requests to the C{primary} datacenter.
        @param check_role: raises an error while this datacenter must not follow another.
        @param source: returns what verifies that the roots are those of the known primary.
        @param listen_to_tokens: adds a function that is called whenever the replication token may have changed.
        @param arguments: as L{CertificateAuthority}.
        """
        super().__init__(store, propose, **arguments)
        self._ask = ask
        self._primary = primary
        self._replication_token = replication_token
        self._check_role = check_role
        self._source = source
        #: The roots of the primary datacenter, once they are known.
        self._primary_roots: tuple[CARoot, ...] = ()
        self._following: Deferred[None] | None = None
        self._following_job = Job("secondary_ca", self._clock.seconds)
        #: Ends the pause after an error, since the primary may sign for a new token.
        self._retries = ServersBack(self._clock)
        listen_to_tokens(self._retries.announce)

    @property
    def jobs(self) -> list[Job]:
        """Also the query for the primary's roots."""
        return [*super().jobs, self._following_job]

    def startService(self) -> None:
        """Leadership was gained."""
        self._primary_roots = ()  # may be outdated
        super().startService()
        warn = partial(
            self._log.warn, "Cannot get an intermediate certificate from the primary datacenter yet: {error}"
        )
        backoff = Backoff(RETRY_SECONDS, RETRY_SECONDS)
        self._following = follow(
            self._update_root, self._clock, backoff, job=self._following_job, warn=warn, servers=self._retries
        )

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        if self._following is not None:
            self._following.cancel()
            self._following = None

    # ---- the primary datacenter ----

    async def _update_root(self, index: int) -> int:
        """Wait for new roots of the primary, and get an intermediate certificate for the active one."""
        self._check_role()
        options = QueryOptions(min_query_index=index, max_query_time=ROOTS_SECONDS * SECOND)
        request = consistent(DCSpecificRequest(datacenter=self._primary, options=options))
        version = await self._source().before_query(index)
        response = await call_method(self._ask, ca.roots, request, Context())
        await self._source().before_applying(version)
        self._primary_roots = tuple(response.value.roots)
        await self._state.changing.run(self._update_signer)
        return response.index

    def _primary_root(self) -> CARoot | None:
        """The root under which the primary signs intermediate certificates."""
        active = next((root for root in self._primary_roots if root.active), None)
        announced = root_records.announced(self._primary_roots)
        return active if announced is None else replace(announced, active=True)

    def _waits_for_new_root(self) -> bool:
        """Whether other datacenters may not trust the primary's root yet, and the present key can go on signing."""
        active, announced = self._state.active_root(), root_records.announced(self._primary_roots)
        if active is None or announced is None or active.external_trust_domain != announced.external_trust_domain:
            return False
        return active.id != announced.id and root_records.signer_ends(active) > self._now() + self._leaf_seconds()

    async def _trust_primary_roots(self) -> None:
        """Trust all roots of the primary: other datacenters may sign under any of them."""
        if (active := self._state.active_root()) is not None:
            listed = [
                root for root in self._primary_roots if root.external_trust_domain == active.external_trust_domain
            ]
            await self._state.store_roots(root_records.with_trusted(self._state.roots(), listed, self._now()))

    def _old_roots(self) -> set[str]:
        listed = {root.id for root in self._primary_roots}
        return super()._old_roots() - listed if listed else set()  # otherwise it is not known which are in use

    async def _distrust(self, root_id: str, closing_mark: int) -> None:
        """Refuse while the primary may still list the old roots, since they would be copied again."""
        if len(self._primary_roots) != 1:
            raise Unavailable("this datacenter has not seen the primary datacenter drop the old roots")
        await super()._distrust(root_id, closing_mark)

    # ---- the intermediate certificate ----

    def _first_configuration(self) -> CAConfiguration:
        return self._first  # the cluster id comes from the primary datacenter

    async def _ensure_root(self) -> None:
        if self._state.active_root() is None and self._primary_roots:
            await self._use(self._state.configuration())

    async def _update_signer(self) -> None:
        """Get an intermediate certificate for the primary's active root, if there is none or it is due."""
        if not (self.running and self._primary_roots):
            return
        await self._ensure_configuration()
        await self._trust_primary_roots()
        if self._waits_for_new_root():
            return
        await self._use(self._state.configuration())
        if (active := self._state.active_root()) is not None and root_records.is_due(active, self._now()):
            await self._use(self._state.configuration(), renew=True)
        await self._trust_primary_roots()

    async def _use(self, requested: CAConfiguration, renew: bool = False) -> None:
        """
        Activate a configuration of the CA, with an intermediate certificate for the primary's active root.

        @param renew: get a new certificate even if the present one is still good.
        @raise TxconsulError: this failed; nothing has changed.
        """
        primary_root, present = self._primary_root(), self._state.configuration()
        if primary_root is None:
            raise InvalidRequest("primary datacenter does not have an active root CA for Connect")
        requested = replace(requested, cluster_id=primary_root.external_trust_domain, state=provider_state(requested))
        root, active = primary_root, self._state.active_root()
        if active is not None and active.id == primary_root.id:
            root = replace(active, root_cert=primary_root.root_cert)
        provider = await self._state.provider(requested, root)
        root = await self._with_intermediate(provider, root, self._request_signature, renew=renew)
        was_primary = not await self._state.signs_as_secondary()
        await self._activate(root, requested, present)
        if was_primary:
            await self._forget_other_role(present)

    async def _request_signature(self, csr: str) -> str:
        request = CASignRequest(csr=csr, datacenter=self._primary)
        while True:
            token = self._replication_token()
            try:
                return await call_method(self._ask, ca.sign_intermediate, request, Context(token=token))
            except TxconsulError:
                if token == self._replication_token():  # a token that has arrived meanwhile is tried without a pause
                    raise

    # ---- differences from the primary ----

    async def _switch_provider(
        self, provider: ICAProvider, requested: CAConfiguration, present: CAConfiguration, active: CARoot | None
    ) -> None:
        if self._waits_for_new_root():
            raise InvalidRequest("the primary datacenter is distributing a new root. Try again when that is active")
        renew = isinstance(provider, VerifiedExternalCA) and changes_key(requested.config, present.config)
        try:
            if not (self._primary_roots or renew) and active is not None and await self._keeps_signer(provider, active):
                await self._activate(active, requested, present)  # this leader has not reached the primary yet
            else:
                await self._use(requested, renew)
        except TxconsulError as error:
            raise InvalidRequest(f"Error updating secondary datacenter CA config: {error}") from None
        with suppress(TxconsulError):  # the old provider may be missing or broken
            if await current_intermediate(await self._state.provider(present)) != await current_intermediate(provider):
                await self._forget(present)

    async def _keeps_signer(self, provider: ICAProvider, active: CARoot) -> bool:
        """Return whether a provider has the intermediate certificate that signs here, which the primary has issued."""
        pem = await current_intermediate(provider) if await self._state.signs_as_secondary() else ""
        return bool(pem) and root_records.with_intermediate(active, pem, self._now()) == active
