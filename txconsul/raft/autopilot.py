"""
Autopilot: decides which servers of a Raft group become voters and which are removed.

These are pure functions. The leader collects what gossip and the servers report, calls them, and carries out the
changes that they return.

Source: Consul's documentation of Autopilot, and the behaviour of its leaders. A new server is a non-voter until it has
been healthy for a while. A failed server is removed only if a majority of the voters remains. A read replica
stays a non-voter. With redundancy zones, L{txconsul.raft.autopilot_zones} chooses the voters instead.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from txconsul.raft.stats import Stats
from txconsul.records.raft.log import Configuration, Server, Suffrage


class TooManyRemovals(Exception):
    """Adding a server would remove so many others that no majority would remain."""


class NodeStatus(Enum):
    """
    The status of a server in gossip. A leaving server counts as alive; otherwise it would be removed before it has
    finished.
    """

    UNKNOWN = "unknown"
    ALIVE = "alive"
    FAILED = "failed"
    LEFT = "left"


class AutopilotRole(Enum):
    """The role of a server in the Raft group."""

    LEADER = "leader"
    VOTER = "voter"
    NONVOTER = "non-voter"
    STAGING = "staging"


class AutopilotSettings(NamedTuple):
    """
    The operator's settings, see L{txconsul.records.operator.autopilot.AutopilotConfig}. Durations are in seconds.

    @ivar cleanup_dead_servers: whether failed servers are removed.
    @ivar last_contact_threshold: a server without contact to its leader for longer than this is unhealthy.
    @ivar max_trailing_logs: a server whose log is more than this many entries behind is unhealthy.
    @ivar min_quorum: no voter is removed if fewer voters than this would remain.
    @ivar server_stabilization_time: how long a server must have been healthy before it becomes a voter.
    @ivar zone_tag: the key of the node metadata that names a server's redundancy zone; empty without zones.
    """

    cleanup_dead_servers: bool = True
    last_contact_threshold: float = 0.2
    max_trailing_logs: int = 250
    min_quorum: int = 0
    server_stabilization_time: float = 10.0
    zone_tag: str = ""


class Known(NamedTuple):
    """
    A server as gossip reports it.

    @ivar address: its Raft address, C{host:port}.
    @ivar is_suspect: it is alive, but has missed a probe and not refuted that yet.
    """

    id: str
    name: str
    address: str
    status: NodeStatus
    version: str = ""
    read_replica: bool = False
    is_suspect: bool = False


class ServerHealth(NamedTuple):
    """
    The health of one server of the group.

    @ivar known: the server as gossip reports it; the last report if gossip no longer has it.
    @ivar stable_since: when C{healthy} last changed, on the clock that is passed to L{assess}.
    @ivar reported_at: when its last report was assessed; before its first one, when it was first assessed.
    @ivar zone: its redundancy zone; empty if it has none.
    @ivar is_zone_known: False until its agent has registered its metadata, with a zone or without.
    """

    id: str
    address: str
    role: AutopilotRole
    known: Known
    stats: Stats
    healthy: bool
    stable_since: float
    reported_at: float
    zone: str
    is_zone_known: bool

    @property
    def is_voter(self) -> bool:
        """Whether the server has a vote."""
        return self.role in (AutopilotRole.LEADER, AutopilotRole.VOTER)

    def is_stable_for(self, seconds: float, now: float) -> bool:
        """Whether it has been healthy for at least this many seconds."""
        return self.healthy and now - self.stable_since >= seconds


class Health(NamedTuple):
    """
    The health of the whole group.

    @ivar servers: by id.
    @ivar started_at: when this leader made its first assessment.
    @ivar failure_tolerance: how many healthy voters may fail while a majority remains.
    @ivar zone_tag: the setting with which the servers' zones were found.
    """

    servers: Mapping[str, ServerHealth] = {}
    started_at: float = 0.0
    healthy: bool = True
    failure_tolerance: int = 0
    leader: str = ""
    voters: tuple[str, ...] = ()
    zone_tag: str = ""


class ChangeKind(Enum):
    """What to do with a server."""

    ADD_NONVOTER = "add as non-voter"
    ADD_VOTER = "add as voter"
    DEMOTE = "demote to non-voter"
    TRANSFER = "transfer leadership from a read replica"
    HAND_OVER = "transfer leadership to a voter whose gossip works"
    REMOVE = "remove from the group"
    FORCE_LEAVE = "force leave in gossip, which removes it from the group"


class ServerChange(NamedTuple):
    """
    One change. Several changes are carried out one after the other.

    @ivar name: the node name, if gossip has the server.
    """

    kind: ChangeKind
    id: str
    address: str = ""
    name: str = ""


def quorum(voters: int) -> int:
    """The majority of so many voters."""
    return voters // 2 + 1


def _is_voter(server: Server) -> bool:
    return server.suffrage == Suffrage.VOTER


def has_gossip_quorum(configuration: Configuration, id: str, missing: Mapping[str, Collection[str]]) -> bool:
    """
    Return whether a server gossips with a majority of the voters, itself included.

    Two servers gossip unless one misses the other. A large pool misses a server long before that misses the voters.

    @param missing: by ID, the servers that each one misses in gossip, as far as that is known.
    """
    voters = [server.id for server in configuration.servers if _is_voter(server)]
    lost = [other for other in voters if other != id and (other in missing.get(id, ()) or id in missing.get(other, ()))]
    return len(voters) - len(lost) >= quorum(len(voters))


_ROLES = {
    Suffrage.VOTER: AutopilotRole.VOTER,
    Suffrage.NONVOTER: AutopilotRole.NONVOTER,
    Suffrage.STAGING: AutopilotRole.STAGING,
}


def assess(
    before: Health | None,
    settings: AutopilotSettings,
    configuration: Configuration,
    known: Mapping[str, Known],
    stats: Mapping[str, Stats],
    leader: str,
    last: Stats,
    now: float,
    zones: Mapping[str, str] = {},
) -> Health:
    """
    Assess the health of the group.

    @param before: this leader's previous assessment.
    @param known: the servers that gossip has, by id, including failed and left ones.
    @param stats: the servers' latest reports, by id. For a server without a report, its previous one counts.
    @param leader: the leader's id.
    @param last: the last term and index of the leader's log, read just before the servers were queried.
    @param zones: the servers' redundancy zones, by id. For a server that is missing, its previous one counts.
    """
    earlier = before.servers if before is not None else {}
    has_same_tag = before is not None and before.zone_tag == settings.zone_tag
    earlier_zones = {id: server.zone for id, server in earlier.items() if has_same_tag and server.is_zone_known}
    servers = {}
    for server in configuration.servers:
        old = earlier.get(server.id)
        reported = stats.get(server.id) or (old.stats if old is not None else Stats())
        gossiped = known.get(server.id)
        if gossiped is None:
            gossiped = old.known if old is not None else Known(server.id, "", server.address, NodeStatus.LEFT)
            gossiped = gossiped._replace(status=NodeStatus.LEFT)
        healthy = (
            last.last_index > 0
            and last.last_term > 0
            and gossiped.status is NodeStatus.ALIVE
            and 0 <= reported.last_contact <= settings.last_contact_threshold
            and reported.last_term == last.last_term
            and reported.last_index + settings.max_trailing_logs >= last.last_index
        )
        zone = zones.get(server.id, earlier_zones.get(server.id))
        is_unchanged = old is not None and old.healthy == healthy
        servers[server.id] = ServerHealth(
            id=server.id,
            address=server.address,
            role=AutopilotRole.LEADER if server.id == leader else _ROLES[Suffrage(server.suffrage)],
            known=gossiped,
            stats=reported,
            healthy=healthy,
            stable_since=old.stable_since if is_unchanged and old is not None else now,
            reported_at=now if old is None or server.id in stats else old.reported_at,
            zone=zone or "",
            is_zone_known=zone is not None,
        )
    voters = sorted((server for server in servers.values() if server.is_voter), key=_sort_key)
    healthy_voters = sum(voter.healthy for voter in voters)
    return Health(
        servers=servers,
        started_at=before.started_at if before is not None else now,
        healthy=all(server.healthy for server in servers.values()),
        failure_tolerance=max(0, healthy_voters - quorum(len(voters))),
        leader=leader if leader in servers else "",
        voters=tuple([voter.id for voter in voters]),
        zone_tag=settings.zone_tag,
    )


def _sort_key(server: ServerHealth) -> tuple[bool, bool, float, str]:
    """Sort key: the leader first, then healthy servers, the longest healthy first."""
    since = server.stable_since if server.healthy else -server.stable_since
    return server.role is not AutopilotRole.LEADER, not server.healthy, since, server.id


def stabilization_time(health: Health, settings: AutopilotSettings, now: float) -> float:
    """
    Return how long a non-voter must have been healthy to become a voter now.

    During the stabilization time after a leader's first assessment every healthy server counts as stable. So neither a
    new group nor a new leader has to wait.
    """
    return settings.server_stabilization_time if now - health.started_at > settings.server_stabilization_time else 0.0


def promotions(health: Health, settings: AutopilotSettings, now: float) -> list[ServerChange]:
    """Return the changes that give a vote to each non-voter that has been healthy for long enough."""
    wait = stabilization_time(health, settings, now)
    return [
        ServerChange(ChangeKind.ADD_VOTER, server.id, server.address, server.known.name)
        for server in health.servers.values()
        if server.role is AutopilotRole.NONVOTER and not server.known.read_replica and server.is_stable_for(wait, now)
    ]


def demotions(health: Health, settings: AutopilotSettings) -> list[ServerChange]:
    """
    Return the change for one voter that was restarted as a read replica. If it leads, a healthy voter takes over first.

    It keeps its vote while fewer than C{min_quorum} voters, or no healthy majority, would remain.
    """
    voters = [health.servers[id] for id in health.voters]
    replicas = [voter for voter in voters if voter.known.read_replica]
    successors = [voter for voter in voters if voter.healthy and not voter.known.read_replica]
    if not successors or len(voters) <= settings.min_quorum:
        return []
    for replica in replicas:
        if sum(voter.healthy for voter in voters if voter is not replica) >= quorum(len(voters) - 1):
            leads = replica.role is AutopilotRole.LEADER
            kind, server = (ChangeKind.TRANSFER, successors[0]) if leads else (ChangeKind.DEMOTE, replica)
            return [ServerChange(kind, server.id, server.address, server.known.name)]
    return []


def moves(configuration: Configuration, known: Iterable[Known]) -> list[ServerChange]:
    """
    Return the changes for servers that came back with another address.

    They are ordered so that two servers never have the same address: when machines swap addresses, a server whose new
    address is free goes first. A closed ring of swaps is left alone, see L{addition}.
    """
    servers = {server.id: server for server in configuration.servers}
    used_addresses = {server.address for server in configuration.servers}
    moved = [
        member
        for member in known
        if member.status is NodeStatus.ALIVE and member.id in servers and member.address != servers[member.id].address
    ]
    changes = []
    while movable := [member for member in moved if member.address not in used_addresses]:
        for member in movable:
            if member.address in used_addresses:  # gossip reports two servers with the same address
                continue
            server = servers[member.id]
            kind = ChangeKind.ADD_NONVOTER if server.suffrage == Suffrage.NONVOTER else ChangeKind.ADD_VOTER
            changes.append(ServerChange(kind, member.id, member.address, member.name))
            used_addresses.remove(server.address)
            used_addresses.add(member.address)
            moved.remove(member)
    return changes


def addition(configuration: Configuration, id: str, address: str) -> list[ServerChange]:
    """
    Return the changes that make a server from gossip a member of the group at its present address.

    @return: an empty list if it is a member already.
    @raise TooManyRemovals: other servers have this address, and without them no majority would remain.
    """
    voters = sum(map(_is_voter, configuration.servers))
    kind, replaced = ChangeKind.ADD_NONVOTER, []
    for server in configuration.servers:
        if server.id == id:
            if server.address == address:
                return []
            if server.suffrage != Suffrage.NONVOTER:
                kind = ChangeKind.ADD_VOTER  # it has a new address and keeps its vote
        elif server.address == address:
            replaced.append(server)
    if sum(map(_is_voter, replaced)) > voters - quorum(voters):
        raise TooManyRemovals(f"server {id} at {address} would replace so many voters that the group lost its majority")
    replaced.sort(key=lambda server: not _is_voter(server))
    return [
        *(ServerChange(ChangeKind.REMOVE, server.id, server.address) for server in replaced),
        ServerChange(kind, id, address),
    ]


def removals(
    configuration: Configuration, known: Iterable[Known], settings: AutopilotSettings, kept: Collection[str]
) -> list[ServerChange]:
    """
    Return the changes that remove servers: those that gossip no longer has, and those that failed or left.

    Fewer than half of the voters are removed at a time, and at least C{min_quorum} remain.

    @param kept: the IDs of servers that stay, whatever gossip says.
    """
    if not settings.cleanup_dead_servers:
        return []
    stale = {server.id: server for server in configuration.servers if server.id not in kept}
    failed: list[tuple[Server, Known]] = []
    for member in known:
        server = stale.pop(member.id, None)
        if server is not None and member.status is not NodeStatus.ALIVE:
            failed.append((server, member))
    failed.sort(key=lambda pair: pair[1].id)
    stale_changes = [
        (server, ServerChange(ChangeKind.REMOVE, server.id, server.address)) for _, server in sorted(stale.items())
    ]
    failed_changes = [
        (server, ServerChange(ChangeKind.FORCE_LEAVE, server.id, server.address, member.name))
        for server, member in failed
    ]
    changes = [change for server, change in [*failed_changes, *stale_changes] if not _is_voter(server)]
    voters = sum(map(_is_voter, configuration.servers))
    removable_count = min((voters - 1) // 2, voters - settings.min_quorum)
    voter_changes = [change for server, change in [*stale_changes, *failed_changes] if _is_voter(server)]
    return changes + voter_changes[: max(0, removable_count)]
