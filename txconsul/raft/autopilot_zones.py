"""
Redundancy zones: decides which servers vote, so that each zone has one voter and its other servers stand by.

These are pure functions, like those of L{txconsul.raft.autopilot}. The rules:

  - Each zone has one voter. The leader is that of its zone, so it never has to give up its vote.
  - A server without a zone is a voter, and a read replica is not.
  - A server whose zone is not known yet waits for up to L{ZONE_SECONDS}, unless there are too few voters.
  - A zone without a working server is lost. Until it returns, another zone has an extra voter.
  - There are at least L{VOTERS_MIN} voters, or C{min_quorum}. A voter loses its vote after its successor has got one.
  - After each change, a majority of the voters works.

Source: Consul's documentation of redundancy zones and of C{/v1/operator/autopilot/state}.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import NamedTuple

from txconsul.raft.autopilot import (
    AutopilotRole,
    AutopilotSettings,
    ChangeKind,
    Health,
    Known,
    NodeStatus,
    ServerChange,
    ServerHealth,
    quorum,
    removals,
    stabilization_time,
)
from txconsul.records.raft.log import Configuration, Suffrage

#: Fewer voters could not lose one.
VOTERS_MIN = 3
#: A server works only if its last report is at most so many seconds old. Gossip needs longer to notice a failure.
REPORT_SECONDS = 5.0
#: A voter that gossip has as alive is replaced when it has not worked for so many seconds.
DOWN_SECONDS = 15.0
#: A healthy server that has not registered its metadata for so many seconds counts as one without a zone.
ZONE_SECONDS = 60.0


class ZoneChange(NamedTuple):
    """
    A change of the voters.

    @ivar needed: the working voters after it. They must confirm that they still work, immediately before the change.
    """

    change: ServerChange
    needed: tuple[Known, ...]


class _Member(NamedTuple):
    """
    A server of the group.

    @ivar works: it is healthy, and has reported that a moment ago.
    @ivar is_down: it has failed, or has not worked for some time. After a change, a server is neither for a while.
    @ivar can_vote: it may keep its vote, or get one.
    @ivar awaits_zone: it has no vote, and its zone may still become known.
    """

    known: Known
    zone: str
    leads: bool
    votes: bool
    works: bool
    is_down: bool
    can_vote: bool
    awaits_zone: bool = False


def minimum_of_voters(settings: AutopilotSettings) -> int:
    """No voter loses its vote if fewer than so many would remain."""
    return max(VOTERS_MIN, settings.min_quorum)


def _members(
    configuration: Configuration,
    health: Health,
    settings: AutopilotSettings,
    now: float,
    leaving: str,
    kept: Collection[str],
) -> list[_Member]:
    """Return each server's zone, vote and fitness. Votes are from C{configuration}, as C{health} may be older."""
    stable_seconds, members = 0.0 if leaving else stabilization_time(health, settings, now), []
    for server in configuration.servers:
        last = health.servers.get(server.id)
        votes = server.suffrage == Suffrage.VOTER
        if last is None:
            known = Known(server.id, "", server.address, NodeStatus.UNKNOWN)
            members.append(_Member(known, "", leads=False, votes=votes, works=False, is_down=False, can_vote=votes))
            continue
        leads, silence = last.role is AutopilotRole.LEADER, now - last.reported_at
        is_gone = last.known.status is not NodeStatus.ALIVE or server.id == leaving
        works = leads or (last.healthy and not is_gone and silence <= REPORT_SECONDS)
        is_down = not works and (is_gone or max(silence, 0 if last.healthy else now - last.stable_since) > DOWN_SECONDS)
        if votes and server.id in kept and server.id != leaving:
            is_down = False
        is_fit = not is_down if votes else works and last.is_stable_for(stable_seconds, now)
        known = last.known._replace(address=server.address)
        can_vote = is_fit and not known.read_replica
        awaits_zone = not (votes or last.is_zone_known or last.is_stable_for(ZONE_SECONDS, now))
        members.append(_Member(known, last.zone, leads, votes, works, is_down, can_vote, awaits_zone))
    return members


def _wanted_voters(members: Collection[_Member], minimum: int) -> list[_Member]:
    """Choose the voters: one per zone, all servers without a zone, then extras from the zones with the fewest."""
    wanted = [member for member in members if member.can_vote and not member.zone and not member.awaits_zone]
    candidates = [member for member in members if member.can_vote and member.zone]
    zones = {member.zone for member in candidates}
    lost_zones = _zones(members) - _zones(member for member in members if not member.is_down)
    count = max(minimum, len(wanted) + len(zones) + len(lost_zones))
    while candidates and len(wanted) < count:
        per_zone = Counter(member.zone for member in wanted)
        best = min(candidates, key=lambda one: (per_zone[one.zone], not one.leads, not one.votes, not one.works))
        candidates.remove(best)
        wanted.append(best)
    waiting = [member for member in members if member.can_vote and member.awaits_zone]
    return wanted + waiting[: max(0, minimum - len(wanted))]


def _zones(members: Iterable[_Member]) -> set[str]:
    return {member.zone for member in members if member.zone and not member.known.read_replica}


def _safe(kind: ChangeKind, member: _Member, voters: Collection[_Member]) -> ZoneChange | None:
    """Return a change, if a majority works of the voters that the group has after it."""
    working = tuple([voter.known for voter in voters if voter.works])
    if len(working) < quorum(len(voters)):
        return None
    known = member.known
    return ZoneChange(ServerChange(kind, known.id, known.address, known.name), working)


def next_change(
    configuration: Configuration,
    health: Health,
    settings: AutopilotSettings,
    now: float,
    leaving: str = "",
    *,
    kept: Collection[str],
) -> ZoneChange | None:
    """
    Return the next change of the voters; None if they are right, or no change is safe now.

    @param leaving: the ID of a server that is about to be removed, and so counts as failed. Its successor need not
        be stable yet.
    @param kept: the IDs of servers that only gossip has lost. A voter among them is not replaced.
    """
    members = _members(configuration, health, settings, now, leaving, kept)
    minimum = minimum_of_voters(settings)
    wanted = _wanted_voters(members, minimum)
    voters = [member for member in members if member.votes]
    # A zone counts also while its first server becomes stable, so that an extra voter stays until that has a vote.
    target_count = max(minimum, len(_zones(members)) + sum(not member.zone for member in wanted))

    def demotion(voter: _Member) -> ZoneChange | None:
        others = [other for other in voters if other is not voter]
        if voter.leads:  # a read replica
            return _safe(ChangeKind.TRANSFER, next(other for other in wanted if other.votes), voters)
        return _safe(ChangeKind.DEMOTE, voter, others)

    surplus = sorted([voter for voter in voters if voter not in wanted], key=lambda voter: (voter.works, voter.leads))
    if surplus and surplus[0].is_down and len(voters) > target_count and (change := demotion(surplus[0])):
        return change
    for member in wanted:
        if not member.votes:
            return _safe(ChangeKind.ADD_VOTER, member, [*voters, member])
    for voter in surplus if len(voters) > minimum else ():
        is_dead = settings.cleanup_dead_servers and voter.known.status is not NodeStatus.ALIVE
        # A vote that works stays while one that should replace it does not.
        is_replaced = len(voters) > target_count and bool(wanted) and all(member.works for member in wanted)
        if (is_dead and not voter.leads) or is_replaced:
            return demotion(voter)
    return None


def standby_removals(
    configuration: Configuration,
    known: Collection[Known],
    health: Health,
    settings: AutopilotSettings,
    kept: Collection[str],
) -> list[ServerChange]:
    """
    Return the changes that remove dead servers. Voters are not among them: L{next_change} takes their votes first.

    The failed servers of a lost zone stay in the group, so that each leader knows that this zone is missing. Gossip
    notices their failures one after the other, so a zone counts as living only by a report in the latest assessment.
    """
    zones = {id: server.zone for id, server in health.servers.items() if server.zone and not server.known.read_replica}
    latest = max((server.reported_at for server in health.servers.values()), default=0.0)
    living = {zones.get(id) for id, one in health.servers.items() if one.reported_at == latest and one.stats.last_term}
    failed = {server.id for server in known if server.status is NodeStatus.FAILED}
    staying = {id for id, zone in zones.items() if id in failed and zone not in living}
    staying |= {server.id for server in configuration.servers if server.suffrage == Suffrage.VOTER}
    return [change for change in removals(configuration, known, settings, kept) if change.id not in staying]


def servers_by_zone(health: Health) -> dict[str, list[ServerHealth]]:
    """Return the servers of each zone that vote or stand by. The voter of a zone comes first."""
    zones: dict[str, list[ServerHealth]] = {}
    for id in dict.fromkeys([*health.voters, *health.servers]):
        server = health.servers[id]
        if server.zone and not server.known.read_replica:
            zones.setdefault(server.zone, []).append(server)
    return dict(sorted(zones.items()))


def optimistic_failure_tolerance(health: Health) -> int:
    """How many servers may fail, if standbys have time to take over in between."""
    healthy = sum(server.healthy for server in health.servers.values() if server.is_voter or _stands_by(server))
    return max(0, healthy - quorum(len(health.voters)))


def _stands_by(server: ServerHealth) -> bool:
    return bool(server.zone) and not server.known.read_replica
