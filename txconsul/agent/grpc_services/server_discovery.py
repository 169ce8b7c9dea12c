"""
C{ServerDiscoveryService}: the servers that a dataplane can connect to.

Source: Consul's public protobuf definitions.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from txconsul.agent.grpc_services.broadcast import Broadcast
from txconsul.agent.grpc_services.calls import parse_request
from txconsul.language.host_port import split_address
from txconsul.net.grpc.server import ResponseSource, Serve, ServerCall
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.serf.messages import MemberStatus
from txconsul.system.scheduling.alarm import Alarm

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: Seconds between two looks at autopilot's results.
CHECK_SECONDS = 1.0

_MESSAGES = declare_messages(
    "hashicorp.consul.serverdiscovery",
    """
WatchServersRequest: 1 wan bool
WatchServersResponse: 1 servers Server*
Server: 1 id, 2 address, 3 version
""",
)


class ReadyServer(NamedTuple):
    """A server that can serve dataplanes. Its addresses have no port."""

    id: str
    address: str
    wan_address: str
    version: str


def ready_servers(server: ServerContext) -> list[ReadyServer]:
    """
    Return the servers that autopilot finds healthy, sorted by their IDs. Voters that are alive count too: a voter that
    falls behind for a moment must not cause a message to every dataplane.

    A server that reaches no majority may be cut off itself. It names all servers, so that its dataplanes can leave it.
    """
    servers = server.autopilot.reply().servers or ()
    alive_voters = {health.id for health in servers if health.voter and health.serf_status == MemberStatus.ALIVE.value}
    is_minority = 2 * len(alive_voters) <= sum(health.voter for health in servers)
    ready = []
    for health in servers:
        if health.healthy or health.id in alive_voters or is_minority:
            host = split_address(health.address)[0]
            node = server.store.tables.node_by_id(health.id)
            tagged_addresses = {} if node is None else node.tagged_addresses or {}
            ready.append(ReadyServer(health.id, host, tagged_addresses.get("wan") or host, health.version))
    return sorted(ready)


class ServerDiscoveryService(Broadcast[list[ReadyServer]]):
    """Its value is never empty: a dataplane would forget the servers that it knows."""

    def __init__(self, server: ServerContext) -> None:
        super().__init__(server)
        self._server = server
        self._checks = Alarm(server.clock, self._follow)

    def methods(self) -> dict[str, Serve]:
        """The methods, by their paths."""
        return {"/hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers": self._watch_servers}

    def _watch_servers(self, body: bytes, stream: ServerCall) -> ResponseSource:
        request = parse_request(_MESSAGES["WatchServersRequest"], body)
        return self.subscribe(stream, partial(self._encode, request.wan))

    def _follow(self) -> None:
        self._checks.start(CHECK_SECONDS)
        if servers := ready_servers(self._server):
            self.publish(servers)

    def _unfollow(self) -> None:
        self._checks.cancel()

    def _encode(self, wan: bool, servers: list[ReadyServer]) -> bytes:
        """Each client gets another order, so that they do not all choose the same server."""
        shuffled = [
            {"id": server.id, "address": server.wan_address if wan else server.address, "version": server.version}
            for server in self._server.rng.sample(servers, len(servers))
        ]
        return build_message(_MESSAGES["WatchServersResponse"], servers=shuffled).SerializeToString()
