"""
Remembers when members of the datacenter have failed, and which servers were removed after that.

Autopilot forces a failed server to leave, and gossip then shows it like one that has left gracefully. But each server
has seen it fail first. So all of them remember it, and a change of the leader loses nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import asdict, replace

from txconsul.gossip.pool import GossipPool
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.doctor import KnownServer, LostServer
from txconsul.records.raft.log import Server, Suffrage
from txconsul.serf.members import Member
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import ServerParts, server_of
from txconsul.swim.messages import State

#: The most servers that are remembered; the oldest is dropped.
SERVERS_MAX = 64


def known_server(server: ServerParts) -> KnownServer:
    """Describe a server for the doctor."""
    program, numbers = ("txconsul", server.release) if any(server.release) else ("Consul", server.build)
    return KnownServer(
        node=server.short_name,
        id=server.id,
        address=server.address,
        version=f"{program} {'.'.join(map(str, numbers))}",
        read_replica=server.read_replica,
    )


class _Lost(NamedTuple):
    """
    @ivar since: the time of the failure, on the reactor's clock.
    @ivar suffrage: the server's in the Raft group; None if it was not in the group, or that is not known.
    @ivar group_size: how many servers had this suffrage.
    """

    server: LostServer
    since: float
    suffrage: Suffrage | None = None
    group_size: int = 0


class MemberHistory:
    """
    Follows the events of the LAN pool.

    @ivar failed_clients: the times of their failures by name, the oldest first. Gossip limits their number.
    """

    def __init__(self, pool: GossipPool, wall_ns: Callable[[], int], group: Callable[[], Sequence[Server]]) -> None:
        """@param group: returns the Raft group; empty in a client agent."""
        self._pool = pool
        self._wall_ns = wall_ns
        self._group = group
        self.failed_clients: dict[str, bytes] = {}
        self._lost: dict[str, _Lost] = {}

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """See L{txconsul.agent.pools.pools.Pools.listen}."""
        if pool is not self._pool or not isinstance(event, MemberEvent) or event.kind is EventKind.UPDATE:
            return
        member, kind = event.member, event.kind
        self.failed_clients.pop(member.name, None)
        server = server_of(member)
        if server is not None:
            self._dismiss_replaced()
        if kind is EventKind.JOIN:
            self._on_joined(member)
        elif server is None:
            if kind is EventKind.FAILED:
                self.failed_clients[member.name] = self._now()
        elif kind is EventKind.FAILED:
            self._on_failed(server)
        elif kind is EventKind.LEAVE:
            self._on_left(server)
        else:
            self._on_reaped(server)

    def lost_servers(self) -> tuple[LostServer, ...]:
        """The servers that have failed, and have not come back."""
        self._dismiss_replaced()
        return tuple([lost.server for lost in self._lost.values()])

    def dismiss(self, name: str) -> str:
        """
        Stop missing a server. It stays in the reports, since other servers may not have learned of this.

        @return: its ID; empty if it was not missed.
        """
        lost = self._lost.get(name)
        if lost is None or lost.server.dismissed:
            return ""
        self._lost[name] = lost._replace(server=replace(lost.server, dismissed=True))
        return lost.server.id

    def _now(self) -> bytes:
        return pack_time(self._wall_ns() // SECOND * SECOND)

    def _on_joined(self, member: Member) -> None:
        for name, lost in list(self._lost.items()):
            if name == member.name or lost.server.id == member.tags.get("id"):
                del self._lost[name]

    def _on_failed(self, server: ServerParts) -> None:
        group = self._group()
        suffrage = next((Suffrage(member.suffrage) for member in group if member.id == server.id), None)
        self._lost[server.name] = _Lost(
            LostServer(**asdict(known_server(server)), failed_at=self._now()),
            self._pool.clock.seconds(),
            suffrage,
            sum(member.suffrage == suffrage for member in group),
        )
        if len(self._lost) > SERVERS_MAX:
            del self._lost[next(iter(self._lost))]

    def _on_left(self, server: ServerParts) -> None:
        member = self._pool.core.swim.members.get(server.name)
        lost = self._lost.get(server.name)
        if member is not None and member.state is State.LEFT:  # it has said so itself
            self._on_failed(server)
            self.dismiss(server.name)
        elif lost is not None and lost.suffrage is not None:
            self._lost[server.name] = lost._replace(server=replace(lost.server, removed_at=self._now()))

    def _on_reaped(self, server: ServerParts) -> None:
        """Only C{force-leave -prune} makes gossip forget a server early. Agents of Consul can do that, too."""
        lost = self._lost.get(server.name)
        if lost is not None and self._pool.clock.seconds() - lost.since < self._pool.core.settings.tombstone_timeout:
            self.dismiss(server.name)

    def _dismiss_replaced(self) -> None:
        """A removed server is replaced when the group has its former size."""
        group = self._group()
        for name, lost in list(self._lost.items()):
            size = sum(member.suffrage == lost.suffrage for member in group if member.id != lost.server.id)
            if lost.server.removed_at and size >= lost.group_size:
                self.dismiss(name)
