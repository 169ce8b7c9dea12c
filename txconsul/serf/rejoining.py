"""
Decides whether a node may join an address by itself, since that address may lead to another cluster by now.

The node first looks at the other pool, without showing its own. The servers there announce the ID of their Raft group,
which is the ID of their cluster. This is a pure core, and nothing of it is stored.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from txconsul.serf.members import SERVER_ROLE, Member, MemberStates
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import group_of
from txconsul.swim.members import Address

#: Seconds in which another cluster must respond, and the agent's own must not, before the agent follows it. A restart
#: of all servers fits into this time.
FOLLOW_SECONDS = 60.0
#: The same for a cluster at the former addresses of the agent's servers. Its own cluster has this time to respond too.
FOLLOW_REBUILT_SECONDS = 1.0
#: After so many seconds without a response of the other cluster, the wait begins anew: the network may have failed.
SILENCE_SECONDS = 10.0
#: The most names of datacenters that a server remembers. The oldest goes first.
SEEN_NAMES_MAX = 1024

_NO_SERVER = "the address leads to an unknown agent that has no server"


class LookedAtPool(NamedTuple):
    """
    What a node has seen at an address.

    @ivar servers: the living servers of that pool.
    @ivar stored: the addresses of the members in the node's snapshot that only an earlier run has known, by name.
    """

    address: Address
    servers: Sequence[Member]
    stored: Mapping[str, Address]


class OtherCluster(NamedTuple):
    """
    A cluster that an agent was led to, and has not joined.

    @ivar address: where it responds. C{server} is the name of one of its servers.
    @ivar since: the time of its first response, and C{until} of its last one.
    @ivar wait: the seconds after which the agent follows it; None for never.
    """

    address: Address
    server: str
    since: float
    until: float
    wait: float | None


class RejoinRule:
    """
    Refuses a pool only while its servers and the living servers of this pool have different IDs.

    That is enough where keys keep other clusters away.
    """

    def member_changed(self, member: Member, now: float) -> None:
        """Take note of a member that has joined, changed, failed or left."""

    def looks_first(self, members: MemberStates) -> bool:
        """Return whether the node knows an ID with which it can compare another pool."""
        return any(map(group_of, members.servers()))

    def refusal(self, members: MemberStates, pool: LookedAtPool, now: float) -> str:
        """Return why the node must not join a pool; empty if it may."""
        our_servers, their_servers = [*filter(group_of, members.servers())], [*filter(group_of, pool.servers)]
        if _have_common_machine(our_servers, their_servers):
            return ""
        for their_server in their_servers:
            our_ids = {group_of(ours) for ours in our_servers if ours.tags.get("dc") == their_server.tags.get("dc")}
            if our_ids and our_ids.isdisjoint(map(group_of, their_servers)):
                return _leads_to(their_server)
        return ""


class OwnFederation(RejoinRule):
    """
    The rule for the WAN pool: an address must also lead to a datacenter whose name the server knows.

    So a rebuilt datacenter returns with its new ID, and an unrelated one at its address stays out.
    """

    def __init__(self, datacenter: str, configured: Iterable[str]) -> None:
        """Begin with the server's own datacenter, and those that its configuration names."""
        self._datacenter = datacenter
        self._configured = {*configured}
        self._seen: deque[str] = deque(maxlen=SEEN_NAMES_MAX)

    def member_changed(self, member: Member, now: float) -> None:
        """Remember the member's datacenter, also for the time after gossip has forgotten its servers."""
        if (name := member.tags.get("dc", "")) not in self._seen:
            self._seen.append(name)

    def looks_first(self, members: MemberStates) -> bool:
        return True

    def refusal(self, members: MemberStates, pool: LookedAtPool, now: float) -> str:
        # Unrelated clusters often share a name such as dc1. So the server's own name proves nothing, nor do those of
        # the datacenters with which the responding server is federated. Behind NAT, it is unknown which one responds.
        stored_datacenters = [name.rpartition(".")[2] for name in pool.stored]
        known_datacenters = {*self._configured, *self._seen, *stored_datacenters} - {self._datacenter, ""}
        responding = [server for server in pool.servers if server.address == pool.address] or pool.servers
        if any(server.tags.get("dc") in known_datacenters for server in responding) or _has_known_server(members, pool):
            return super().refusal(members, pool, now)
        return _leads_to(responding[0]) if responding else _NO_SERVER


class OwnCluster(RejoinRule):
    """
    The rule for the LAN pool of an open cluster: an agent remembers its cluster's ID, also while it has no server.

    It joins that ID at once. A server with Raft data never joins another one. Any other agent follows another cluster
    only while none of its servers lives, and after a wait. An address without an ID may have an empty server of any
    cluster, so it is joined only where Consul would join it.

    @ivar id: that of the agent's cluster; empty until a server has announced one.
    @ivar has_met: whether the pool has had another server with this ID.
    @ivar has_unfinished_join: whether the agent has a C{retry_join} that has not yet succeeded in this run.
    """

    def __init__(self, name: str) -> None:
        """
        Begin without a known cluster.

        @param name: of this agent.
        """
        self.id = ""
        self.has_met = self.has_unfinished_join = False
        self._name = name
        self._has_raft_data = False
        #: The other servers that are alive, by name.
        self._living: dict[str, Member] = {}
        #: When each of the last servers was lost, by its address.
        self._lost_at: dict[Address, float] = {}
        #: By their IDs.
        self._others: dict[str, OtherCluster] = {}

    # ---- the agent's own cluster ----

    def member_changed(self, member: Member, now: float) -> None:
        """Follow the servers of the pool, and take the ID that they announce."""
        if member.name == self._name:
            if own_id := group_of(member):
                self.id, self._has_raft_data = own_id, True
        elif member.status is MemberStatus.ALIVE and member.tags.get("role") == SERVER_ROLE:
            self._living[member.name] = member
            self._others.clear()
        elif (lost_server := self._living.pop(member.name, None)) is not None:
            # The address of a server that the cluster has long outlived says nothing about who responds there now.
            self._lost_at = {address: at for address, at in self._lost_at.items() if now - at < FOLLOW_SECONDS}
            self._lost_at[lost_server.address] = now
        else:
            return
        announced_ids = [*filter(None, map(group_of, self._living.values()))]
        if announced_ids and self.id not in announced_ids and not self._has_raft_data:
            self.id = announced_ids[0]
        self.has_met |= self.id in announced_ids

    def last_servers(self) -> Collection[Address]:
        """Return the addresses of the servers that the agent has lost last."""
        return self._lost_at.keys()

    # ---- other pools ----

    def looks_first(self, members: MemberStates) -> bool:
        return bool(self.id)

    def refusal(self, members: MemberStates, pool: LookedAtPool, now: float) -> str:
        cluster_ids = sorted(filter(None, map(group_of, pool.servers)))
        if self.id in cluster_ids:
            if not self._has_raft_data:  # a server may have looked at itself
                self._others.clear()
            return ""
        is_at_former_address = any(server.address in self._lost_at for server in pool.servers)
        if not cluster_ids and self._joins_without_id(members, pool, is_at_former_address):
            return ""
        if not pool.servers:
            return _NO_SERVER
        refusal = _leads_to(pool.servers[0])
        if self._living and not self._has_raft_data:
            return "" if _have_common_machine(self._living.values(), pool.servers) else refusal
        wait = None if self._has_raft_data else FOLLOW_REBUILT_SECONDS if is_at_former_address else FOLLOW_SECONDS
        responding_since = self._note_response(cluster_ids[0] if cluster_ids else "", pool, wait, now)
        return "" if wait is not None and now - responding_since >= wait else refusal

    def _joins_without_id(self, members: MemberStates, pool: LookedAtPool, is_at_former_address: bool) -> bool:
        """Return whether to join a pool that shows no ID at once."""
        if pool.address in pool.stored.values():
            return True
        statuses = {member.status for member in members if member.address == pool.address}
        if not (self._has_raft_data or self._living):  # its servers may have left, to be rebuilt
            return bool(statuses) or is_at_former_address
        return self.has_unfinished_join or not statuses.isdisjoint((MemberStatus.ALIVE, MemberStatus.FAILED))

    def _note_response(self, id: str, pool: LookedAtPool, wait: float | None, now: float) -> float:
        """Remember that another cluster has responded, and return since when it does."""
        self._others = {key: other for key, other in self._others.items() if _still_responds(other, now)}
        since = self._others[id].since if id in self._others else now
        self._others[id] = OtherCluster(pool.address, pool.servers[0].name, since, now, wait)
        return since

    def other_clusters(self, now: float) -> list[OtherCluster]:
        """Return the clusters that the agent was led to in the last seconds, and has not joined."""
        return [other for other in self._others.values() if _still_responds(other, now)]


def _still_responds(other: OtherCluster, now: float) -> bool:
    return now - other.until < SILENCE_SECONDS


def _have_common_machine(own: Collection[Member], theirs: Collection[Member]) -> bool:
    """Return whether a name and address is in both pools. The tags of that machine may be outdated in one of them."""
    return not {(one.name, one.address) for one in own}.isdisjoint((one.name, one.address) for one in theirs)


def _has_known_server(members: MemberStates, pool: LookedAtPool) -> bool:
    """Return whether a server of a pool has the ID of a living member, or the name and address of any known one."""
    ids = {*filter(None, map(group_of, members.servers()))}
    addresses = {**pool.stored, **{one.name: one.address for one in members.servers()}}
    return any(group_of(one) in ids or addresses.get(one.name) == one.address for one in pool.servers)


def _leads_to(server: Member) -> str:
    return f"the address leads to server {server.name} of another cluster"
