"""
What the HTTP API shows of gossip pools: members, statistics, and the coordinates of servers.

Source: Consul's documentation of the agent HTTP API and of C{/v1/coordinate/datacenters}.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address
from socket import inet_ntoa

from txconsul.gossip.pool import GossipPool
from txconsul.records.catalog.coordinates import Coordinate, DatacenterMap
from txconsul.records.codec.json import PlainMap
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of

#: The six version bytes of a member, in order.
_VERSIONS = ("ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur")
#: The name of the WAN pool's area.
AREA = "wan"


def format_member(member: Member) -> dict[str, object]:
    """Return a member as C{/v1/agent/members} shows it."""
    address = inet_ntoa(member.addr) if len(member.addr) == 4 else str(ip_address(member.addr))
    shown = PlainMap(Name=member.name, Addr=address, Port=member.port, Tags=member.tags, Status=int(member.status))
    shown.update(zip(_VERSIONS, member.vsn, strict=False))
    return shown


def members_of(pool: GossipPool) -> Iterator[dict[str, object]]:
    """Yield all members that are known, sorted by name; none before the pool is open."""
    if pool.node is not None:
        for member in sorted(pool.node.members, key=lambda member: member.name):
            yield format_member(member)


def member_of(pool: GossipPool) -> dict[str, object]:
    """Format this node itself; empty before the pool is open."""
    own = None if pool.node is None else pool.node.members.get(str(pool.name))
    return {} if own is None else format_member(own)


def stats_of(pool: GossipPool) -> dict[str, str]:
    """Return the statistics of an open pool, with the names of Consul's C{/v1/agent/self}."""
    node = pool.core
    member_time, event_time, query_time = node.l_times()
    intents, queries, events = (len(queue) for queue in node.queues)
    stats: dict[str, object] = {
        "members": len(node.members),
        "failed": len(node.members.failed),
        "left": len(node.members.left),
        "health_score": node.swim.health_score,
        "member_time": member_time,
        "event_time": event_time,
        "query_time": query_time,
        "intent_queue": intents,
        "event_queue": events,
        "query_queue": queries,
        "encrypted": str(pool.keyring is not None).lower(),
        "coordinate_resets": 0 if node.vivaldi is None else node.vivaldi.resets,
    }
    return {name: str(number) for name, number in stats.items()}


def server_coordinates(wan: GossipPool | None) -> list[DatacenterMap]:
    """
    Return the servers that have not left and have coordinates, by datacenter. Their names are without the datacenter.
    """
    if wan is None or wan.node is None:
        return []
    node = wan.node
    by_datacenter: dict[str, list[Coordinate]] = {}
    for member in sorted(node.members, key=lambda member: member.name):
        server = None if member.status is MemberStatus.LEFT else server_of(member)
        position = node.positions.get(member.name)
        if position is None and member.name == node.name and node.vivaldi is not None:
            position = node.vivaldi.position
        if server is not None and position is not None:
            by_datacenter.setdefault(server.datacenter, []).append(Coordinate(coord=position, node=server.short_name))
    return [
        DatacenterMap(area_id=AREA, coordinates=tuple(coordinates), datacenter=datacenter)
        for datacenter, coordinates in sorted(by_datacenter.items())
    ]
