"""What a server knows about the servers of other datacenters, and which datacenters are closed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.language.host_port import join_address
from txconsul.rpc.dialer import Peer
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import closed_datacenters, server_of

if TYPE_CHECKING:
    from txconsul.records.secure.cluster import KnownDatacenter
    from txconsul.serf.members import Member


class RemoteServer(NamedTuple):
    """A server of another datacenter. @ivar is_member: whether gossip has it; otherwise it is from the stored list."""

    peer: Peer
    gossip_address: str
    is_member: bool = False
    is_alive: bool = False


class RemoteServers:
    """
    The servers of other datacenters. A client agent knows none.

    @ivar closed: the datacenters in which any server has C{dial_out}, possibly with this server's own.
    """

    def __init__(self, datacenter: str, has_setting: bool) -> None:
        """
        Begin without known servers.

        @param has_setting: whether this server has C{dial_out}.
        """
        self.servers: dict[LinkTarget, RemoteServer] = {}
        self.closed: set[str] = set()
        self._datacenter = datacenter
        self._has_setting = has_setting

    def read(self, members: Sequence[Member], stored: Iterable[KnownDatacenter]) -> None:
        """Take the servers from the WAN pool. The stored list of a secured cluster adds those that it lacks."""
        self.servers = {}
        self.closed = closed_datacenters(members)
        for parts in filter(None, map(server_of, members)):
            if parts.datacenter != self._datacenter:
                self.servers[LinkTarget(parts.datacenter, parts.short_name)] = RemoteServer(
                    Peer(parts.short_name, parts.address, parts.datacenter),
                    join_address(parts.host, parts.lan_join_port),
                    is_member=parts.status is not MemberStatus.LEFT,
                    is_alive=parts.status is MemberStatus.ALIVE,
                )
        for known in stored:
            for one in known.servers:
                name = LinkTarget(known.name, one.name)
                if name not in self.servers or not self.servers[name].is_member:
                    self.servers[name] = RemoteServer(Peer(one.name, one.rpc, known.name), one.wan)
                    if one.dials_out:
                        self.closed.add(known.name)
        if self._has_setting:
            self.closed.add(self._datacenter)

    @property
    def dials_out(self) -> bool:
        """Whether this server's datacenter is closed."""
        return self._datacenter in self.closed

    @property
    def datacenters(self) -> set[str]:
        """The names of the other datacenters."""
        return {name.datacenter for name in self.servers}

    def is_alive(self, name: LinkTarget) -> bool:
        """Return whether gossip shows a server alive."""
        return name in self.servers and self.servers[name].is_alive

    def closed_members(self) -> list[LinkTarget]:
        """Return the WAN pool's members in other datacenters that are closed."""
        return [name for name, one in self.servers.items() if one.is_member and name.datacenter in self.closed]

    def open_members(self) -> list[Peer]:
        """Return the WAN pool's members in other datacenters that are open."""
        return [one.peer for name, one in self.servers.items() if one.is_member and name.datacenter not in self.closed]
