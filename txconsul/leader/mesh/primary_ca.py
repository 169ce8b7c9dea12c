"""
The certificate authority (CA) of a primary datacenter, which may have been a secondary one before.

Such a datacenter has no key of the active root, and its intermediate certificate cannot cross-sign a new root, because
its path length is 0. So it changes the root in two steps. First it adds its own root as an inactive one, which proxies,
peers and the following datacenters then trust. It signs with the intermediate certificate until they all do. Then it
makes its root the active one. Each step is one write, from which any leader can continue.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from txconsul.connect.ca import root_records
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.interfaces import ICAProvider
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.leader.mesh.ca import CertificateAuthority
from txconsul.leader.mesh.root_distribution import RootDistribution
from txconsul.leader.proposals import Propose
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.metrics.jobs import Job
from txconsul.providers.verified_ca import VerifiedExternalCA, current_intermediate
from txconsul.records.mesh.ca import CAConfiguration, CARequest, CARoot
from txconsul.state.store import Store

#: Seconds between two checks while the own root is not active.
WAITING_CHECK_SECONDS = 2.0
#: Seconds in which a root gets from the servers to all proxies, also if a query for it has just failed.
PROXY_SECONDS = 12.0


class PrimaryAuthority(CertificateAuthority):
    """The certificate authority that has a root of its own, or is getting one."""

    def __init__(
        self,
        agreement: PrimaryAgreement,
        distribution: RootDistribution,
        store: Store,
        propose: Propose,
        **arguments: Any,
    ) -> None:
        """@param arguments: as L{CertificateAuthority}."""
        super().__init__(store, propose, **arguments)
        self._agreement = agreement
        self._distribution = distribution
        self._root_job = Job("new_root", self._clock.seconds)
        #: Those for whom the new root waits; empty for none.
        self._awaited = ""
        #: Since when all datacenters and peers have the new root, on the reactor's clock.
        self._distributed_at: float | None = None
        #: Since when this leader waits for the distribution, on the same clock.
        self._waiting_since = 0.0
        #: Whether a datacenter has asked for an intermediate certificate.
        self._is_followed = False

    @property
    def jobs(self) -> list[Job]:
        """Also the new root, while it waits for others."""
        return [*super().jobs, *([self._root_job] if self._awaited else ())]

    def startService(self) -> None:
        """Leadership was gained."""
        self._awaited, self._distributed_at, self._waiting_since = "", None, self._clock.seconds()
        super().startService()

    async def _ensure_root(self) -> None:
        if self._state.active_root() is None:
            if self._agreement.is_changing():
                raise Unavailable("this datacenter is not the primary yet")
            configuration = self._state.configuration()
            if not configuration.cluster_id:  # a secondary that has never reached its primary
                configuration = replace(configuration, cluster_id=self._new_id())
                await self._state.change(CARequest(op="set-config", config=configuration))
        await super()._ensure_root()

    async def _update_signer(self) -> None:
        if not await self._state.signs_as_secondary():
            await super()._update_signer()
        elif not (self._has_taken_over() and await self._continue_takeover()):
            self._check_within(WAITING_CHECK_SECONDS)

    def _has_taken_over(self) -> bool:
        return self._agreement.stored() == self._agreement.datacenter or not self._agreement.missing_voters()

    async def sign_intermediate(self, csr: str) -> str:
        self._is_followed = True
        return await super().sign_intermediate(csr)

    def other_datacenters(self) -> list[str]:
        return self._distribution.other_datacenters()

    # ---- the own root ----

    async def _continue_takeover(self) -> bool:
        """Take the next step of announcing and activating this datacenter's own root. Return whether it is active."""
        configuration, active = self._state.configuration(), self._state.active_root()
        assert active is not None
        provider = await self._state.provider(configuration)
        root = await self._new_root(provider, configuration)
        if root.id != active.id:  # both datacenters may use one root, in Vault or from their settings
            announced = root_records.announced(self._state.roots())
            if announced is None or announced.id != root.id:
                await self._state.store_roots(root_records.with_announced(self._state.roots(), root, self._now()))
                self._log.info("The certificate authority has a root of its own, and distributes it before it signs")
                self._distributed_at, self._waiting_since = None, self._clock.seconds()
                return False
            if not await self._must_activate(provider, root, active) and not await self._is_distributed(root):
                return False
        await self._activate_own(root, configuration, configuration)
        return True

    async def _must_activate(self, provider: ICAProvider, root: CARoot, active: CARoot) -> bool:
        """Whether the old intermediate certificate ends before a new leaf would, or a leader has replaced it."""
        if root_records.signer_ends(active) < self._now() + self._leaf_seconds():
            return True
        is_external = isinstance(provider, VerifiedExternalCA)
        return is_external and root_records.can_sign_under(root, await current_intermediate(provider), self._now())

    async def _is_distributed(self, root: CARoot) -> bool:
        uninformed = await self._distribution.uninformed(root, is_followed=self._is_followed)
        if self._clock.seconds() > self._waiting_since + self._leaf_seconds():
            uninformed = [one for one in uninformed if one.is_certain]
        awaited = "; ".join(one.text for one in uninformed)
        if awaited and awaited != self._awaited:
            self._log.warn("The new root of the mesh is not active yet: {awaited}", awaited=awaited)
        self._awaited, now = awaited, self._clock.seconds()
        if awaited:
            self._root_job.advice = self._distribution.advice()
            self._root_job.failed(awaited, lasting=True)
            self._distributed_at = None
            return False
        self._root_job.idle()
        if self._distributed_at is None:
            self._distributed_at = now
        return bool(self.running) and now >= self._distributed_at + PROXY_SECONDS

    async def _activate_own(self, root: CARoot, requested: CAConfiguration, present: CAConfiguration) -> None:
        active = self._state.active_root()
        if active is not None and active.id == root.id:
            root = replace(active, root_cert=root.root_cert)
        await self._activate(await self._with_signer(root, requested, renew=True), requested, present)
        self._awaited = ""
        self._log.info("The certificate authority signs under its own root now")
        await self._forget_other_role(present)

    async def _switch_provider(
        self, provider: ICAProvider, requested: CAConfiguration, present: CAConfiguration, active: CARoot | None
    ) -> None:
        if active is None and self._agreement.is_changing():
            raise InvalidRequest("this datacenter is not the primary yet")
        if active is None or not await self._state.signs_as_secondary():
            await super()._switch_provider(provider, requested, present, active)
        elif requested.force_without_cross_signing and self._has_taken_over():
            await self._activate_own(await self._new_root(provider, requested), requested, present)
        else:
            signer = await self._state.provider(requested, is_primary=False)
            if not root_records.can_sign_under(active, await current_intermediate(signer), self._now()):
                raise InvalidRequest(
                    "this datacenter still signs with the intermediate certificate from the former primary, which these"
                    " settings cannot use. Change them when its own root is active"
                )
            await self._activate(active, requested, present)
            self._check_within(0)

    def _is_unchanged(self, requested: CAConfiguration, present: CAConfiguration) -> bool:
        ends_waiting = requested.force_without_cross_signing and root_records.announced(self._state.roots())
        return not ends_waiting and super()._is_unchanged(requested, present)

    # ---- the root of the former primary ----

    async def _remove_old_roots(self) -> None:
        """The time after which the former primary's root is removed starts when no datacenter signs under it."""
        former = {root.id for root in self._state.roots() if not root.active and root_records.is_of_secondary(root)}
        if former and (used := former & await self._distribution.active_roots()):
            now, roots = pack_time(int(self._now() * SECOND)), self._state.roots()
            await self._state.store_roots([replace(r, rotated_out_at=now) if r.id in used else r for r in roots])
        await super()._remove_old_roots()
