"""The replicated state of the certificate authority (CA), and the provider that it names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.mesh.ca import NotInitialized
from txconsul.connect.ca.ca_settings import exceeds_limits
from txconsul.connect.ca.root_records import intermediate_of, is_of_secondary
from txconsul.connect.ca.spiffe import trust_domain
from txconsul.door.server_context import CurrentTerm, Term
from txconsul.errors import InvalidRequest
from txconsul.interfaces import ICAProvider
from txconsul.leader.proposals import Propose
from txconsul.providers.ca_providers import CAProviders
from txconsul.providers.verified_ca import VerifiedExternalCA
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CALeafRequest, CARequest, CARoot
from txconsul.state.commands import encode_command
from txconsul.state.schema.names import ROOTS
from txconsul.state.store import Store
from txconsul.system.scheduling.flat_lock import FlatLock


class CAChanges:
    """
    Runs the changes of the CA, one at a time.

    All writes of a change belong to one term. After a restore, they could activate a root whose private key is gone.
    """

    def __init__(self, propose: Propose, term: CurrentTerm) -> None:
        self._propose = propose
        self._term = term
        self._lock = FlatLock()
        self._began_in: Term | None = None

    @property
    def locked(self) -> bool:
        """Whether a change is running."""
        return self._lock.locked

    def run[T](self, change: Callable[..., Awaitable[T]], *arguments: object) -> Deferred[T]:
        """Run a change after those that have begun."""

        async def begin() -> T:
            self._began_in = self._term()
            try:
                return await change(*arguments)
            finally:
                self._began_in = None

        return self._lock.run(begin)

    def wait(self) -> Deferred[None]:
        """Wait for the changes that have begun."""
        return self._lock.run(lambda: None)

    def write(self, request: CARequest) -> Deferred[object]:
        """Write to the log. Leaf certificates get their serial numbers beside a change."""
        if self._began_in is not None and request.op != "increment-provider-serial":
            return self._began_in.propose(Command.CONNECT_CA, request)
        return self._propose(encode_command(Command.CONNECT_CA, request), request)


class CAState:
    """
    Reads and changes it.

    @ivar changing: runs each change of the CA.
    """

    def __init__(self, store: Store, propose: Propose, providers: CAProviders, changing: CAChanges) -> None:
        self._store = store
        self._propose = propose
        self._providers = providers
        self.changing = changing

    def stored_configuration(self) -> CAConfiguration | None:
        """The configuration; None in a new cluster. An old Consul without a mesh has a blank one in its snapshots."""
        configuration = self._store.tables.ca_config.rows.get("")
        return configuration if configuration is not None and configuration.provider else None

    def configuration(self) -> CAConfiguration:
        """@raise NotInitialized: there is none yet."""
        configuration = self.stored_configuration()
        if configuration is None:
            raise NotInitialized()
        return configuration

    def roots(self) -> tuple[CARoot, ...]:
        """All trusted roots."""
        return tuple(self._store.tables.ca_roots.rows.values())

    def roots_index(self) -> int:
        """The index of their last change."""
        return self._store.tables.index(ROOTS)

    def active_root(self) -> CARoot | None:
        """The root of new certificates; None in a new cluster."""
        return next((root for root in self.roots() if root.active), None)

    def trust_domain(self) -> str:
        """That of this cluster."""
        return trust_domain(self.configuration().cluster_id)

    async def provider(
        self, configuration: CAConfiguration, root: CARoot | None = None, *, is_primary: bool | None = None
    ) -> ICAProvider:
        """
        Return the provider for a configuration.

        @param root: under which it must issue certificates; by default the active one.
        @param is_primary: its role; by default the one that this server's configuration gives the datacenter.
        @raise InvalidRequest: there is none, or its settings are invalid.
        """
        active, stored = self.active_root(), self.configuration()
        root, is_stored = root or active, configuration.provider == stored.provider
        create = partial(
            self._providers.create, root=root.root_cert if root else "", is_stored=is_stored, is_primary=is_primary
        )
        try:
            return await create(configuration)
        except InvalidRequest:
            is_in_use = active is not None and is_stored and configuration.config == stored.config
            if not (is_in_use and exceeds_limits(configuration.config)):
                raise
        # An older Consul had other limits. They apply to new settings only.
        return await create(replace(configuration, config={**(configuration.config or {}), "SkipValidate": True}))

    async def signer(self, configuration: CAConfiguration) -> ICAProvider:
        """
        Return the provider that signs leaf certificates. Its role follows from the active root: after a change of
        C{primary_datacenter}, the key of the former role signs until the datacenter has another.
        """
        return await self.provider(configuration, is_primary=not await self.signs_as_secondary())

    async def signs_as_secondary(self) -> bool:
        """Whether another datacenter has issued the certificate that signs leaf certificates here."""
        root, is_primary = self.active_root(), self._providers.is_primary
        if root is None:
            return not is_primary
        if intermediate_of(root) is None:
            return False
        if not is_primary or is_of_secondary(root):
            return True
        # Only an external provider has an intermediate certificate in the primary datacenter.
        return not isinstance(await self.provider(self.configuration()), VerifiedExternalCA)

    def change(self, request: CARequest) -> Deferred[object]:
        """Write a change to the log."""
        return self.changing.write(request)

    async def store_roots(self, roots: Sequence[CARoot]) -> None:
        """Replace the roots, if these differ."""
        if set(roots) != set(self.roots()):
            await self.change(CARequest(op="set-roots", index=self.roots_index(), roots=tuple(roots)))

    async def next_leaf_index(self, datacenter: str) -> int:
        """The index for a new leaf certificate."""
        request = CALeafRequest(op="increment-index", datacenter=datacenter)
        index = await self._propose(encode_command(Command.CONNECT_CA_LEAF, request, ignorable=True), request)
        assert isinstance(index, int)
        return index

    async def wait_for_changes(self) -> None:
        """Wait for the changes that have begun."""
        await self.changing.wait()

    async def wait_until_initialized(self) -> None:
        """@raise NotInitialized: the attempt to initialize the CA has failed, or has not begun."""
        if self.active_root() is None:
            await self.wait_for_changes()
            if self.active_root() is None:
                raise NotInitialized()
