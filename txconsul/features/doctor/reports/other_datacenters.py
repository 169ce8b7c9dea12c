"""Asks the other datacenters whether they replicate, and whether each is a single cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from twisted.internet.defer import Deferred, DeferredList, gatherResults
from twisted.python.failure import Failure

from txconsul.agent.pools.pools import Pools
from txconsul.agent.timed_calls import error_message, within
from txconsul.api.methods.acl.queries import replication_status
from txconsul.api.methods.operator import status
from txconsul.api.methods.operator.cluster import replication_state
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import as_server, call_method
from txconsul.errors import TxconsulError
from txconsul.features.doctor.rules.datacenters import replication_of_acls
from txconsul.metrics.jobs import public_text
from txconsul.net.shared_results import SharedResults
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.datacenter_links import (
    COPYING_UNKNOWN,
    NOTHING_TO_COPY,
    DatacenterLink,
    ReplicationState,
)
from txconsul.records.operator.doctor import NamedCluster, PrimaryChoice
from txconsul.records.query import Context
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, group_of, server_of
from txconsul.state.secure import secure_state

#: Seconds for a response, and for which all requests share it.
ASK_SECONDS, SHARED_SECONDS = 2.5, 1.5
_ANONYMOUS = Context(source="probe")


class OtherDatacenters:
    """
    Asks the other datacenters whether they replicate from their primary datacenter. The RPC calls need no token, so
    they work even if no ACL tokens were replicated.
    """

    def __init__(
        self, pools: Pools, context: DoorContext, forwarder: Forwarder, primaries: Callable[[], Sequence[PrimaryChoice]]
    ) -> None:
        """
        Prepare to ask the other datacenters. Concurrent requests will share one round of calls.

        @param primaries: returns the primary datacenters that the servers of all datacenters are known to have.
        """
        self._pools = pools
        self._context = context
        self._forwarder = forwarder
        self._primaries = primaries
        self._rounds: SharedResults[list[DatacenterLink]] = SharedResults(
            context.clock, lambda _: SHARED_SECONDS, 2 * ASK_SECONDS
        )

    def links(self, skipped: frozenset[str]) -> Deferred[list[DatacenterLink]]:
        """
        Ask every other datacenter for its state, and return one record per datacenter, sorted by name. A client agent
        returns an empty list.

        Each record has the datacenter's numbers of servers, the name of its primary datacenter, and whether its
        replication works. Its fields for probe results are left empty.

        @param skipped: the datacenters that are not asked. Their replication is unknown.
        """
        return self._rounds.get(skipped, lambda: self._ask_all(skipped))

    async def same_named(self) -> tuple[NamedCluster, ...]:
        """
        Return the clusters in the WAN pool that share their datacenter's name with another one.

        Their servers must confirm their IDs: after a datacenter was rebuilt, gossip shows the former IDs for a while.
        """
        wan = self._pools.wan
        members = () if wan is None or wan.node is None else wan.node.members.servers()
        announced = _with_shared_name([(server, group_of(one)) for one in members if (server := server_of(one))])
        calls = [self._forwarder.ask(server, status.raft_stats.name, DCSpecificRequest()) for server, _ in announced]
        timed_calls = [within(ASK_SECONDS, self._context.clock, call) for call in calls]
        replies = zip(announced, await DeferredList(timed_calls, consumeErrors=True), strict=True)
        confirmed = [(server, id) for (server, id), (ok, stats) in replies if ok and stats.group_id.startswith(id)]
        clusters: dict[tuple[str, str], list[str]] = {}
        for server, id in _with_shared_name(confirmed):
            clusters.setdefault((server.datacenter, id), []).append(server.short_name)
        return tuple([NamedCluster(datacenter=dc, servers=tuple(sorted(names))) for (dc, _), names in clusters.items()])

    def _ask_all(self, skipped: frozenset[str]) -> Deferred[list[DatacenterLink]]:
        wan = self._pools.wan
        servers: dict[str, list[ServerParts]] = {}
        for server in map(server_of, () if wan is None or wan.node is None else wan.node.members):
            if server is not None and server.status is not MemberStatus.LEFT:
                servers.setdefault(server.datacenter, []).append(server)
        for name in self._unseen():
            servers[name] = []
        servers.pop(self._context.status.datacenter, None)
        choices = sorted(self._primaries(), key=lambda choice: len(choice.servers))
        primaries = {choice.datacenter: choice.primary for choice in choices}
        links = [self._link(name, servers[name], primaries.get(name, ""), name in skipped) for name in sorted(servers)]
        return gatherResults([Deferred.fromCoroutine(link) for link in links], consumeErrors=True)

    def _unseen(self) -> set[str]:
        """Return the datacenters that a secured one trusts, and of which the WAN pool has no member."""
        server, wan = as_server(self._context), self._pools.wan
        cluster = None if server is None or server.secure is None else secure_state(server.store).cluster
        if cluster is None or wan is None or wan.node is None:
            return set()
        return {known.name for known in cluster.datacenters} - {one.tags.get("dc", "") for one in wan.node.members}

    async def _link(self, name: str, servers: Sequence[ServerParts], primary: str, is_skipped: bool) -> DatacenterLink:
        alive = [server for server in servers if server.status is MemberStatus.ALIVE]
        is_primary = name == (primary or self._context.primary)
        assumed_state = ReplicationState(state=NOTHING_TO_COPY if is_primary else COPYING_UNKNOWN)
        return DatacenterLink(
            name=name,
            primary=primary,
            is_primary=is_primary,
            servers=len(servers),
            alive_servers=len(alive),
            replication=assumed_state if is_primary or is_skipped else await self._replication(name, alive),
        )

    async def _replication(self, name: str, alive: Sequence[ServerParts]) -> ReplicationState:
        if not alive:
            return ReplicationState(state=COPYING_UNKNOWN, error="none of its servers is alive")
        try:
            return await within(ASK_SECONDS, self._context.clock, Deferred.fromCoroutine(self._ask(name, alive)))
        except TxconsulError as error:
            return ReplicationState(state=COPYING_UNKNOWN, error=public_text(error_message(Failure(error))))

    async def _ask(self, name: str, alive: Sequence[ServerParts]) -> ReplicationState:
        ask, request = self._context.ask, DCSpecificRequest(datacenter=name)
        if all(server.has_extensions for server in alive):
            return await call_method(ask, replication_state, request, _ANONYMOUS)
        return replication_of_acls(await call_method(ask, replication_status, request, _ANONYMOUS))


def _with_shared_name(servers: Sequence[tuple[ServerParts, str]]) -> list[tuple[ServerParts, str]]:
    """Return those pairs of a server and its group's ID whose datacenter has several IDs."""
    counts = Counter(datacenter for datacenter, _ in {(server.datacenter, id) for server, id in servers if id})
    return [(server, id) for server, id in servers if id and counts[server.datacenter] > 1]
