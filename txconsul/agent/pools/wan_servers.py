"""The servers of the WAN pool by their addresses, for transports that choose a route by datacenter."""

from __future__ import annotations

from txconsul.serf.outputs import Event, EventKind, MemberEvent, MembersChanged
from txconsul.serf.server_members import server_of
from txconsul.transports.context import ServerName


class WANServers:
    """An index that follows the events of the WAN pool. Servers that failed or left stay until they are reaped."""

    def __init__(self) -> None:
        self._by_address: dict[tuple[str, int], ServerName] = {}
        self._by_member: dict[str, tuple[ServerName, list[tuple[str, int]]]] = {}

    def server_at(self, host: str, port: int) -> ServerName | None:
        """The server that has this gossip port or server port; None if there is none."""
        return self._by_address.get((host, port))

    def on_event(self, event: Event) -> None:
        """Update the index of server names by address for the members of a gossip event."""
        if not isinstance(event, MemberEvent | MembersChanged):
            return
        for member in (event.member,) if isinstance(event, MemberEvent) else event.members:
            self._remove(member.name)
            server = None if event.kind is EventKind.REAP else server_of(member)
            if server is None:
                continue
            name = ServerName(server.short_name, server.datacenter)
            addresses = [(server.host, member.port), (server.host, server.port)]
            self._by_member[member.name] = name, addresses
            for address in addresses:
                # A server that is gone does not take its former address from the one that has it now.
                if event.kind not in (EventKind.FAILED, EventKind.LEAVE) or address not in self._by_address:
                    self._by_address[address] = name

    def _remove(self, member: str) -> None:
        name, addresses = self._by_member.pop(member, (None, []))
        for address in addresses:
            if self._by_address.get(address) == name:
                del self._by_address[address]
