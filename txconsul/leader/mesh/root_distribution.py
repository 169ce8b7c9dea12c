"""Finds out which datacenters and cluster peers do not trust a root certificate yet, and which still sign under one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.interfaces import IReactorTime

from txconsul.api.methods.acl.queries import replication_status
from txconsul.api.methods.mesh import ca
from txconsul.connect.ca.root_records import is_of_secondary
from txconsul.connect.ca.spiffe import trust_domain
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import Method, call_method
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.certificate_requests import IndexedCARoots
from txconsul.records.query import Context, QueryOptions
from txconsul.remedies.datacenters import forget_datacenter
from txconsul.remedies.mesh import distribute_new_root
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts
from txconsul.state.secure import secure_state
from txconsul.state.store import Store

#: Seconds after which a datacenter counts as not responding.
RESPONSE_SECONDS = 5.0


class Uninformed(NamedTuple):
    """
    A datacenter or peer that may not trust a root.

    @ivar text: its name and the reason, for the operator.
    @ivar is_certain: whether it is known to lack the root, and gets it as soon as it follows this datacenter.
    """

    text: str
    is_certain: bool = False


class RootDistribution:
    """Asks the other datacenters for their roots."""

    def __init__(
        self,
        store: Store,
        ask: Ask,
        agreement: PrimaryAgreement,
        disconnected_peers: Callable[[], int],
        clock: IReactorTime,
    ) -> None:
        self._store = store
        self._ask = ask
        self._agreement = agreement
        self._disconnected_peers = disconnected_peers
        self._clock = clock

    async def uninformed(self, root: CARoot, *, is_followed: bool) -> list[Uninformed]:
        """
        Return the datacenters and cluster peers that may not trust a root certificate yet.

        Consul's servers copy a root only when it becomes active, so it is enough that they follow this datacenter.

        @param is_followed: whether a datacenter has asked for an intermediate certificate. A former primary with Consul
            does that, and cannot sign until the root is active.
        """
        own, datacenters = self._agreement.datacenter, self._datacenters()
        found, unresponsive = [], []
        for name, theirs in (await self._roots_in(datacenters)).items():
            if theirs is None:
                unresponsive.append(name)
            elif theirs.trust_domain != trust_domain(root.external_trust_domain):
                continue  # another mesh
            elif any(other.id == root.id for other in theirs.roots):
                continue
            elif all(server.primary_datacenter for server in datacenters[name] if server.status is MemberStatus.ALIVE):
                found.append(Uninformed(f'datacenter {name} needs primary_datacenter = "{own}"', is_certain=True))
            elif is_followed and not any(other.active and is_of_secondary(other) for other in theirs.roots):
                continue
            elif not await self._replicates_from_here(name):
                text = f"datacenter {name} runs Consul, and is not known to follow {own}"
                found.append(Uninformed(text))
        awaited = self._awaited(unresponsive, datacenters)
        found += [Uninformed(f"datacenter {name} does not respond") for name in awaited]
        if peers := self._disconnected_peers():  # their names need a permission
            found.append(Uninformed(f"{peers} of the cluster peers are not connected"))
        return found

    def _awaited(self, silent: list[str], datacenters: Mapping[str, list[ServerParts]]) -> list[str]:
        """Return the silent datacenters without the lost primary, and without those that have left or are forgotten."""
        lost = [name for name in silent if all(one.primary_datacenter in ("", name) for one in datacenters[name])]
        if replaced := self._agreement.replaced():
            lost = [name for name in lost if name == replaced]
        # Forgotten datacenters are left out only now. Otherwise another one could be taken for the lost primary.
        return self._remaining([name for name in silent if lost != [name]], datacenters)

    def other_datacenters(self) -> list[str]:
        """Return the other datacenters, without those that have left or are forgotten."""
        datacenters = self._datacenters()
        return self._remaining(datacenters, datacenters)

    def _remaining(self, names: Iterable[str], datacenters: Mapping[str, list[ServerParts]]) -> list[str]:
        cluster = secure_state(self._store).cluster
        forgotten = () if cluster is None else [other.name for other in cluster.forgotten]
        return [
            name
            for name in names
            if name not in forgotten and {server.status for server in datacenters[name]} != {MemberStatus.LEFT}
        ]

    def advice(self) -> str:
        """Return what an operator can do while the new root waits."""
        is_secured = secure_state(self._store).cluster is not None
        return distribute_new_root(self._agreement.datacenter, forget_datacenter() if is_secured else "")

    async def active_roots(self) -> set[str]:
        """The IDs of the roots under which other datacenters sign."""
        return {roots.active_root_id for roots in (await self._roots_in(self._datacenters())).values() if roots}

    def _datacenters(self) -> dict[str, list[ServerParts]]:
        """
        The other datacenters with their servers. A restarted server does not learn of failed servers by gossip, so the
        federation states count, too.
        """
        members: dict[str, list[ServerParts]] = {name: [] for name in self._store.tables.federation_states.rows}
        for server in self._agreement.wan():
            members.setdefault(server.datacenter, []).append(server)
        members.pop(self._agreement.datacenter, None)
        return dict(sorted(members.items()))

    async def _roots_in(self, datacenters: Iterable[str]) -> dict[str, IndexedCARoots | None]:
        """The roots of each datacenter; None if it does not respond. Those without a mesh have no roots."""
        calls = {
            name: self._call(ca.roots, name).addCallbacks(
                lambda response: response.value,
                lambda reason: IndexedCARoots() if ca.ConnectDisabled.text in reason.getErrorMessage() else None,
            )
            for name in datacenters
        }
        return dict(zip(calls, await gatherResults(calls.values()), strict=True))

    def _replicates_from_here(self, datacenter: str) -> Deferred[bool]:
        return self._call(replication_status, datacenter).addCallbacks(
            lambda status: status.source_datacenter == self._agreement.datacenter, lambda _: False
        )

    def _call[T](self, method: Method[DCSpecificRequest, T], datacenter: str) -> Deferred[T]:
        request = DCSpecificRequest(datacenter=datacenter, options=QueryOptions(allow_stale=method is ca.roots))
        return call_method(self._ask, method, request, Context()).addTimeout(RESPONSE_SECONDS, self._clock)
