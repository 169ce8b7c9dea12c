"""Sends an agent's report of calls to the leader, unless that runs Consul."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from txconsul.api.methods.mesh.calls import report_calls
from txconsul.api.methods.operator import status
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import call_method
from txconsul.errors import NoLeader
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.calls import CallReceipt, CallReport
from txconsul.records.query import Context
from txconsul.rpc.router import Router


async def deliver(
    agent: DoorContext, router: Router, forwarder: Forwarder, token: Callable[[], str], report: CallReport
) -> CallReceipt | None:
    """
    Send a report, and return the leader's reply; None if the leader does not know such reports.

    @param token: returns the agent's own.
    """
    datacenter, context = agent.status.datacenter, Context(token=token(), source="calls")
    report, servers = replace(report, datacenter=datacenter, node=agent.own_name), router.locals()
    if not agent.status.is_leader:
        if not servers:
            raise NoLeader()
        if not any(server.has_extensions for server in servers):
            return None
        if not all(server.has_extensions for server in servers):  # Consul cannot even forward it
            address = await call_method(agent.ask, status.leader, DCSpecificRequest(datacenter=datacenter), context)
            if (leader := router.at(address)) is None:
                raise NoLeader()
            return await forwarder.ask(leader, report_calls.name, report, token()) if leader.has_extensions else None
    return await call_method(agent.ask, report_calls, report, context)
