"""
Remembers when members of the datacenter have failed, and which servers were removed after that.

Autopilot forces a failed server to leave, and gossip then shows it like one that has left gracefully. But each server
has seen it fail first. So all of them remember it, and a change of the leader loses nothing. A file keeps the removed
servers over a restart.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec.structs import asdict, replace
from twisted.logger import Logger

from txconsul.gossip.pool import GossipPool
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import KnownServer, LostServer
from txconsul.records.raft.log import Server, Suffrage
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import ServerParts, server_of
from txconsul.storage.file_writer import Content, FileWriter
from txconsul.swim.messages import MemberState

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: The most servers that are remembered; the oldest is dropped.
SERVERS_MAX = 64
#: In the directory of the gossip pools' files.
FILE_NAME = "removed-servers.json"


def known_server(server: ServerParts) -> KnownServer:
    """Return the doctor's record of a server: its name, ID, address and version, and whether it is a read replica."""
    program, numbers = ("Consul", server.build) if server.is_consul else ("txconsul", server.release)
    return KnownServer(
        node=server.short_name,
        id=server.id,
        address=server.address,
        version=f"{program} {'.'.join(map(str, numbers))}",
        read_replica=server.read_replica,
    )


def zone_tag_of(server: ServerContext | None) -> str:
    """Return the C{redundancy_zone_tag} that is in effect; empty in a client agent."""
    config = None if server is None else server.store.tables.autopilot.rows.get("")
    return "" if config is None else config.zone_tag


class _Lost(NamedTuple):
    """
    @ivar needed: with so many voters and standbys in the Raft group, the server counts as replaced; for a read replica,
        with so many of these. It is 0 if the server was not in the group, or that is not known.
    """

    server: LostServer
    needed: int = 0

    @property
    def is_missed(self) -> bool:
        """Return whether the server was removed from the Raft group, and no other server has taken its place."""
        return self.server.removed_at is not None and not self.server.dismissed


class MemberHistory:
    """
    Remembers which servers and client agents have failed, from the events of the LAN gossip pool.

    @ivar failed_clients: the time at which each client agent failed, by its name, the oldest first. Only members of the
        gossip pool are listed, which limits the size.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        pool: GossipPool,
        wall_ns: Callable[[], int],
        server: ServerContext | None,
        directory: str,
        writer: FileWriter,
    ) -> None:
        """
        Load the removed servers that an earlier run has stored in the file.

        @param server: None in a client agent.
        @param directory: the directory of the file; empty if no file is kept.
        """
        self._pool = pool
        self._wall_ns = wall_ns
        self._server = server
        self.failed_clients: dict[str, bytes] = {}
        self._path = Path(directory, FILE_NAME) if directory else None
        self._writer = writer
        self._stored = self._read()
        self._lost = {lost.server.node: lost for lost in self._stored}

    def _group(self) -> Sequence[Server]:
        return () if self._server is None else self._server.consensus.configuration.servers

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """
        Update this agent's history of failed members when a member of the LAN pool joins, fails, leaves or is reaped.
        Ignore all other events.
        """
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
        elif self._lives_under_other_name(server):
            return
        elif kind is EventKind.FAILED:
            self._on_failed(server)
        elif kind is EventKind.LEAVE:
            self._on_left(server)
        else:
            self._on_reaped(server)
        self._store()

    def lost_servers(self) -> tuple[LostServer, ...]:
        """Return the servers that have failed, and have not come back."""
        self._dismiss_replaced()
        return tuple([lost.server for lost in self._lost.values()])

    def dismiss(self, name: str) -> str:
        """
        Mark the failed server C{name} as dismissed, so that the doctor stops reporting it as missing.

        @return: the server's ID; empty if the server was not missing.
        """
        lost = self._lost.get(name)
        if lost is None or lost.server.dismissed:
            return ""
        # The server stays in this agent's reports with the mark, since other servers may not know of the dismissal.
        self._lost[name] = lost._replace(server=replace(lost.server, dismissed=True))
        self._store()
        return lost.server.id

    def _read(self) -> list[_Lost]:
        try:
            return [] if self._path is None else msgspec.json.decode(self._path.read_bytes(), type=list[_Lost])
        except FileNotFoundError:
            return []
        except (OSError, ValueError, msgspec.MsgspecError) as error:
            self._log.warn("{path} is damaged, and is ignored: {error}", path=str(self._path), error=error)
            return []

    def _store(self) -> None:
        """
        Write the missing servers to the file. Dismissed servers are left out: after a long absence of this agent, they
        would hide a new failure.
        """
        missed = [lost for lost in self._lost.values() if lost.is_missed]
        if self._path is not None and missed != self._stored:
            self._stored = missed
            self._writer.write_unobserved({self._path: Content(msgspec.json.encode(missed)) if missed else None})

    def _now(self) -> bytes:
        return pack_time(self._wall_ns() // SECOND * SECOND)

    def _on_joined(self, member: Member) -> None:
        for name, lost in list(self._lost.items()):
            if name == member.name or lost.server.id == member.tags.get("id"):
                del self._lost[name]

    def _lives_under_other_name(self, server: ServerParts) -> bool:
        alive = (one for one in self._pool.core.members.servers() if one.status is MemberStatus.ALIVE)
        return any(one.tags.get("id") == server.id and one.name != server.name for one in alive)

    def _on_failed(self, server: ServerParts) -> None:
        record = LostServer(**asdict(known_server(server)), failed_at=self._now())
        is_in_group = any(member.id == server.id for member in self._group())
        self._lost[server.name] = _Lost(record, self._needed(record, server.expect) if is_in_group else 0)
        if len(self._lost) > SERVERS_MAX:
            del self._lost[next(iter(self._lost))]

    def _needed(self, server: LostServer, expected: int) -> int:
        """
        Return L{_Lost.needed} for a failed server. Four voters survive no more failures than three, so a fourth is
        taken for a successor that was started first. With redundancy zones, each server adds a reserve.

        @param expected: the server's C{bootstrap_expect}.
        """
        group_size = self._count_others(server) + 1
        if server.read_replica:
            return group_size
        earlier_sizes = [lost.needed for lost in self._lost.values() if lost.is_missed and not lost.server.read_replica]
        has_successor = group_size % 2 == 0 and group_size > max(expected, 2) and not zone_tag_of(self._server)
        return max([group_size - 1 if has_successor else group_size, *earlier_sizes])

    def _count_others(self, server: LostServer) -> int:
        """Count the other voters and standbys, or the other read replicas. A new voter has no vote at first."""
        others = [member for member in self._group() if member.id != server.id]
        if not server.read_replica and not zone_tag_of(self._server):
            return sum(member.suffrage == Suffrage.VOTER for member in others)
        servers = map(server_of, self._pool.core.members.servers())
        replica_ids = {one.id for one in servers if one is not None and one.read_replica}
        return sum((member.id in replica_ids) == server.read_replica for member in others)

    def _on_left(self, server: ServerParts) -> None:
        member = self._pool.core.swim.members.get(server.name)
        lost = self._lost.get(server.name)
        if member is not None and member.state is MemberState.LEFT:  # the server itself has announced its leave
            self._on_failed(server)
            self.dismiss(server.name)
        elif lost is not None and lost.needed:
            self._lost[server.name] = lost._replace(server=replace(lost.server, removed_at=self._now()))
            self._dismiss_replaced()

    def _on_reaped(self, server: ServerParts) -> None:
        """Only C{force-leave -prune} makes gossip forget a server early. Agents of Consul can do that, too."""
        lost = self._lost.get(server.name)
        limit = self._pool.core.settings.tombstone_timeout * SECOND
        if lost is not None and self._wall_ns() - unpack_time(lost.server.failed_at) < limit:
            self.dismiss(server.name)

    def _dismiss_replaced(self) -> None:
        for name, lost in list(self._lost.items()):
            if lost.is_missed and self._count_others(lost.server) >= lost.needed:
                self.dismiss(name)
