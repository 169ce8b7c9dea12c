"""
The certificate authority (CA) of a secondary datacenter, on its leader.

All datacenters trust the primary's roots. A secondary one signs with its own key, for which the primary's leader has
signed an intermediate certificate. It requests a new one in time, and whenever the primary has a new active root. While
the primary cannot be reached, the certificate in the state is used as long as it is valid.

Source: Consul's documentation of its certificate authority in several datacenters.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.connect.certificate_parsing import nanoseconds, read_certificate, signing_key_id
from txconsul.connect.intermediate_certificates import half_over
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.endpoints.mesh import ca
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.interfaces import ICAProvider
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.leader.mesh.ca import RETRY_SECONDS, CertificateAuthority
from txconsul.leader.proposals import Propose
from txconsul.providers.builtin_ca import provider_state
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest, CARoot
from txconsul.records.mesh.certificate_requests import CASignRequest, IssuedCert
from txconsul.records.query import Context, QueryOptions

if TYPE_CHECKING:
    from txconsul.connect.leaf_signing_requests import LeafSubject
    from txconsul.state.store import Store

#: How long the blocking query for the primary's roots may take, in seconds.
ROOTS_SECONDS = 600


class SecondaryAuthority(CertificateAuthority):
    """While leading: see L{Authority<txconsul.door.server_context.Authority>}."""

    _is_primary = False

    def __init__(
        self,
        ask: Ask,
        primary: str,
        replication_token: Callable[[], str],
        store: Store,
        propose: Propose,
        **arguments: Any,
    ) -> None:
        """
        @param ask: sends requests to the C{primary} datacenter.
        @param arguments: as L{CertificateAuthority}.
        """
        super().__init__(store, propose, **arguments)
        self._ask = ask
        self._primary = primary
        self._replication_token = replication_token
        #: The active root of the primary datacenter, once it is known.
        self._theirs: CARoot | None = None
        self._following: Deferred[None] | None = None

    def startService(self) -> None:
        """Leadership was gained."""
        self._theirs = None  # may be outdated
        super().startService()
        self._following = Deferred.fromCoroutine(self._follow())
        self._following.addErrback(self._not_following)

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        if self._following is not None:
            self._following.cancel()
            self._following = None

    # ---- the primary datacenter ----

    def _not_following(self, reason: Failure) -> None:
        if self.running:  # otherwise it was cancelled
            self._log.failure("Stopped following the primary datacenter's roots after an error", reason)

    async def _follow(self) -> None:
        """Follow the primary's roots while this server leads."""
        index = 0
        while True:
            options = QueryOptions(min_query_index=index, max_query_time=ROOTS_SECONDS * SECOND)
            try:
                request = DCSpecificRequest(datacenter=self._primary, options=options)
                response = await call_method(self._ask, ca.roots, request, Context())
                self._theirs = next((root for root in response.value.roots if root.active), None)
                await self._changing.run(self._update_intermediate)
            except TxconsulError as error:
                self._log.warn(
                    "Cannot get an intermediate certificate from the primary datacenter yet: {error}", error=error
                )
                await deferLater(self._clock, RETRY_SECONDS)
                continue
            if response.index <= index:  # do not repeat the query without a pause
                await deferLater(self._clock, RETRY_SECONDS)
            index = response.index if response.index >= index else 0

    # ---- the intermediate certificate ----

    def _first_configuration(self) -> CAConfiguration:
        return self._first  # the cluster id comes from the primary datacenter

    async def _have_root(self) -> None:
        if self._active() is None and self._theirs is not None:
            await self._use(self._configured())

    async def _update_intermediate(self) -> None:
        """Get an intermediate certificate for the primary's active root, if necessary."""
        if self.running:
            await self._have_configuration()
            await self._use(self._configured())

    async def _use(self, wanted: CAConfiguration, renew: bool = False) -> None:
        """
        Use a configuration, with an intermediate certificate for the primary's active root.

        @param renew: get a new certificate even if the present one is still good.
        @raise TxconsulError: this failed; nothing has changed.
        """
        theirs = self._theirs
        if theirs is None:
            raise InvalidRequest("primary datacenter does not have an active root CA for Connect")
        wanted = replace(wanted, cluster_id=theirs.external_trust_domain, state=provider_state(wanted))
        provider = self._provider(wanted)
        pem = provider.intermediate()
        mine = next((root for root in self._roots() if root.active and root.id == theirs.id), None)
        if mine and pem and signing_key_id(read_certificate(pem)) == mine.signing_key_id and not renew:
            present = self._configured()
            if (wanted.provider, wanted.config) != (present.provider, present.config):
                await self._change(CARequest(op="set-config", config=wanted))
            return
        pem = await provider.renew(theirs.root_cert, self._signed)
        known = (mine or theirs).intermediate_certs or ()
        root = replace(
            theirs,
            intermediate_certs=(*(certificate for certificate in known if self._is_valid(certificate)), pem),
            signing_key_id=signing_key_id(read_certificate(pem)),
        )
        now = pack_time(int(self._now() * SECOND))
        others = [other for other in self._roots() if other.id != root.id]
        before = [replace(other, active=False, rotated_out_at=now) if other.active else other for other in others]
        await self._write_roots((*before, root), wanted)
        self._log.info("Received an intermediate certificate from the primary datacenter")

    async def _signed(self, csr: str) -> str:
        request = CASignRequest(csr=csr, datacenter=self._primary)
        return await call_method(self._ask, ca.sign_intermediate, request, Context(token=self._replication_token()))

    def _is_valid(self, pem: str) -> bool:
        return nanoseconds(read_certificate(pem).not_valid_after_utc) > self._now() * SECOND

    # ---- differences from the primary ----

    async def _takes_over(
        self, provider: ICAProvider, wanted: CAConfiguration, present: CAConfiguration, active: CARoot | None
    ) -> bool:
        old = self._provider(present) if present.provider == wanted.provider else None
        try:
            await self._use(wanted)
        except TxconsulError as error:
            raise InvalidRequest(f"Error updating secondary datacenter CA config: {error}") from None
        if old is not None and old.intermediate() != provider.intermediate():
            await old.forget()
        return False

    async def _remove_old_roots(self) -> None:
        await super()._remove_old_roots()
        pem = self._provider(self._configured()).intermediate()
        if pem and half_over(read_certificate(pem), self._now()):
            await self._use(self._configured(), renew=True)

    async def sign(self, wanted: LeafSubject) -> IssuedCert:
        pem = self._provider(self._configured()).intermediate()
        if pem:
            self._check_time("intermediate", pack_time(nanoseconds(read_certificate(pem).not_valid_after_utc)))
        return await super().sign(wanted)
