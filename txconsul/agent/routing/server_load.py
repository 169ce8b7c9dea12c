"""Asks the servers that get this agent's requests whether they are busy. A storm can pass an idle agent."""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.agent.routing.routing import Routing
from txconsul.api.methods.operator import status
from txconsul.door.door_context import DoorContext
from txconsul.records.raft.status import LoadRequest
from txconsul.rpc.router import CallDestination, RoutableServer


def ask_servers(agent: DoorContext, routing: Routing, datacenter: str) -> list[Deferred[bool]]:
    """Ask the next servers on the way to a datacenter whether they are busy. Skip those without load reports."""
    request = LoadRequest(destination=datacenter)
    return [
        routing.forwarder.ask(server, status.load.name, request).addCallback(lambda report: report.is_busy)
        for server in {hop.address: hop for hop in _next_servers(agent, routing, datacenter) if hop}.values()
        if server.has_extensions and not routing.router.is_suspected(server)
    ]


def _next_servers(agent: DoorContext, routing: Routing, datacenter: str) -> list[RoutableServer | None]:
    router = routing.router
    if not agent.status.is_server:
        return [*router.preferred(), router.alternatives.get(CallDestination(datacenter))]
    if datacenter not in ("", router.datacenter):
        return [server for server in router.servers_of(datacenter) if router.is_preferred_remote(server)]
    return [] if agent.status.is_leader else [router.at(routing.forwarder.leader_address())]
