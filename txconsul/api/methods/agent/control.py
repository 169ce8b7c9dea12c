"""
Agent: the agent that is called, its gossip pools, and the tokens of its own requests.

Source: Consul's documentation of the agent HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from typing import Any

import msgspec
from twisted.internet.defer import Deferred

from txconsul.api.methods.agent.permitted_stream import PermittedStream
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.agent_context import MemberPools, require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import AgentResponse, Rule, server
from txconsul.errors import ACLDisabled, InvalidRequest
from txconsul.metrics.metrics import Exposed
from txconsul.records.agent import TokenRequest
from txconsul.records.catalog.requests import DCSpecificRequest, MembersRequest, MonitorRequest, ProfileRequest
from txconsul.records.member import AgentMember, ForceLeaveRequest, JoinRequest

Members = AgentResponse[list[dict[str, Any]] | None]


@server("Agent.Self", DCSpecificRequest, Rule.AGENT)
def self_(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> dict[str, object]:
    """The agent's configuration and state."""
    authorizer.require("read", "agent", server.own_name)
    return {**server.introspection.document(), "Coord": server.position}


@server("Agent.Version", DCSpecificRequest, Rule.AGENT, checks_token=False)
def version(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> dict[str, str]:
    """The version of the program. It needs no permission."""
    return server.introspection.version()


@server("Agent.Host", DCSpecificRequest, Rule.AGENT)
async def host(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> Mapping[str, object]:
    """The memory, processors and disk of the agent's machine."""
    authorizer.require("read", "operator")
    return await server.introspection.host()


@server("Agent.Metrics", DCSpecificRequest, Rule.AGENT)
def metrics(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> Mapping[str, object]:
    """All metrics of the agent."""
    authorizer.require("read", "agent", server.own_name)
    return server.introspection.metrics()


@server("Agent.ExposedMetrics", DCSpecificRequest, Rule.AGENT)
def exposed_metrics(
    server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer
) -> list[Exposed] | Deferred[list[Exposed]]:
    """All metrics, for Prometheus. A server first makes its probes."""
    authorizer.require("read", "agent", server.own_name)
    exposed, prepare = server.introspection.exposed_metrics, server.agent.before_scrape
    return exposed() if prepare is None else prepare().addCallback(lambda _: exposed())


def _require_read(server: DoorContext, authorizer: Authorizer) -> None:
    authorizer.require("read", "agent", server.own_name)


@server("Agent.MetricsStream", DCSpecificRequest, Rule.AGENT)
def metrics_stream(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> PermittedStream:
    """All metrics, every ten seconds: a response body that ends when the agent stops, or the token is denied."""
    return PermittedStream(
        server, authorizer, partial(_require_read, server), lambda: server.introspection.follow_metrics()
    )


@server("Agent.Monitor", MonitorRequest, Rule.AGENT)
def monitor(server: DoorContext, request: MonitorRequest, authorizer: Authorizer) -> PermittedStream:
    """The log as it is written: a response body that ends when the agent stops, or the token is denied."""
    return PermittedStream(
        server,
        authorizer,
        partial(_require_read, server),
        lambda: server.introspection.follow_log(request.level, request.json),
    )


@server("Agent.Profile", ProfileRequest, Rule.AGENT)
def profile(server: DoorContext, request: ProfileRequest, authorizer: Authorizer) -> bytes | Deferred[bytes]:
    """Return a profile of the agent's process. That of garbage pauses the agent, so it needs permission to write."""
    authorizer.require("write" if request.name == "garbage" else "read", "operator")
    return server.introspection.profile(request.name, request.seconds, request.as_text)


@server("Agent.Members", MembersRequest, Rule.AGENT)
def members(server: DoorContext, request: MembersRequest, authorizer: Authorizer) -> Members | Deferred[Members]:
    """The members of a gossip pool, as this agent knows them."""
    pool_members = server.introspection.members(request.wan)
    if pool_members is None:
        return AgentResponse(None)
    return server.slices.result(_filter_members(pool_members, request, authorizer.for_response()))


def _filter_members(
    all_members: Iterable[dict[str, Any]], request: MembersRequest, authorizer: Authorizer
) -> Steps[Members]:
    members = yield from long_reads.gather(all_members)
    members = yield from long_reads.filter_readable(
        authorizer, members, lambda authorizer, member: authorizer.may("read", "node", member["Name"])
    )
    row_filter = long_reads.filter_of(request, AgentMember)
    if row_filter is not None:
        records = yield from long_reads.map_rows(_to_record, members)
        names = {member.name for member in (yield from long_reads.apply_filter(row_filter, records))}
        members = [member for member in members if member["Name"] in names]
    return AgentResponse(members, authorizer.hidden)


def _to_record(member: dict[str, Any]) -> AgentMember:
    """A member as a record that a filter can select."""
    return msgspec.convert({**member, "Addr": ip_address(member["Addr"]).packed}, AgentMember)


# ---- pools ----


def _pools(server: DoorContext) -> MemberPools:
    """@raise InvalidRequest: the agent has no gossip pools."""
    if server.agent.pools is None:
        raise InvalidRequest("this agent is in no gossip pool")
    return server.agent.pools


@server("Agent.Join", JoinRequest, Rule.AGENT)
def join(server: DoorContext, request: JoinRequest, authorizer: Authorizer) -> Deferred[int]:
    """Join a pool by an address; returns the number of members that responded."""
    authorizer.require("write", "agent", server.own_name)
    return _pools(server).join([request.address], wan=request.wan)


@server("Agent.ForceLeave", ForceLeaveRequest, Rule.AGENT)
async def force_leave(server: DoorContext, request: ForceLeaveRequest, authorizer: Authorizer) -> None:
    """Remove a failed member; returns when the other members know it. The servers then no longer miss it."""
    authorizer.require("write", "operator")
    examiner, node = server.agent.examiner, request.node
    was_missed = examiner is not None and await examiner.dismiss_everywhere(node, authorizer.secret, wan=request.wan)
    await _pools(server).force_leave(node, wan=request.wan, prune=request.prune, was_missed=was_missed)


@server("Agent.Leave", DCSpecificRequest, Rule.AGENT)
def leave(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> Deferred[str]:
    """Leave all pools, then stop the agent. Returns why the leave is incomplete, or an empty string."""
    authorizer.require("write", "agent", server.own_name)
    return server.agent.leave()


# ---- tokens ----


@server("Agent.Token", TokenRequest, Rule.AGENT)
def token(
    server: DoorContext, request: TokenRequest, authorizer: Authorizer
) -> Sequence[str] | Deferred[Sequence[str]]:
    """Replace one of the agent's own tokens, such as C{default} or C{agent}, and return the warnings about it."""
    if server.token_resolver is None:
        raise ACLDisabled()
    authorizer.require("write", "agent", server.own_name)
    tokens = require_part(server.agent.tokens, "This server has no agent around it")
    stored = tokens.set(request.name, request.token, authorizer.secret)
    warnings = server.agent.token_warnings
    return warnings(request.name) if stored is None else stored.addCallback(lambda _: warnings(request.name))
