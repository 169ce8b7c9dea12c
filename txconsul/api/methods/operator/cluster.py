"""
Operator: the Raft group, autopilot, usage and diagnosis; and what the leader writes about the cluster.

Source: Consul's documentation of the operator HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NoReturn

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList
from twisted.python.failure import Failure

from txconsul.door.agent_context import require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, call_method, read, server, write
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NotYetUpgraded, NotYetWritten, RequestRefused, drop_frames
from txconsul.language.go.quote import quote
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.usage import OperatorUsageRequest, ServiceUsage
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import AutopilotConfig, AutopilotSetConfigRequest, SystemMetadataRequest
from txconsul.records.operator.client_problems import ReportProblemsReply, ReportProblemsRequest
from txconsul.records.operator.datacenter_links import ReplicationState
from txconsul.records.operator.doctor import (
    AgentReport,
    Diagnosis,
    DiagnosisRequest,
    DismissServerRequest,
    RequestCounts,
    RequestCountsRequest,
)
from txconsul.records.operator.promotion import PromotionCheck, PromotionCheckRequest
from txconsul.records.operator.raft import (
    AutopilotHealthReply,
    AutopilotState,
    RaftRemovePeerRequest,
    TransferLeaderRequest,
    TransferLeaderResponse,
)
from txconsul.records.operator.state_comparison import (
    CompareStatesRequest,
    StateComparison,
    StateDigests,
    StateDigestsRequest,
)
from txconsul.records.query import Context
from txconsul.records.raft.log import Server, Suffrage
from txconsul.records.raft.status import NO_ORIGIN_YET, RaftConfigurationResponse, RaftServer
from txconsul.state.db.watches import Key, table
from txconsul.state.descent import stored_descent
from txconsul.state.origin import is_new_state, stored_origin
from txconsul.state.schema.usage import BILLABLE, MESH

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: The version of hashicorp/raft's protocol that servers speak.
RAFT_PROTOCOL = "3"
_STARTING = "The agent is still starting"
#: The node name of a server that gossip does not know.
UNKNOWN_NODE = "(unknown)"


@server(
    "Operator.RaftGetConfiguration", DCSpecificRequest, Rule.READ, reply=RaftConfigurationResponse, for_outages=True
)
def raft_configuration(
    server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer
) -> RaftConfigurationResponse:
    """The members of the Raft group."""
    authorizer.require("read", "operator")
    consensus = server.consensus

    def to_raft_server(member: Server) -> RaftServer:
        node = server.node_name(member.id)
        return RaftServer(
            id=member.id,
            node=node or UNKNOWN_NODE,
            address=member.address,
            leader=member.id == consensus.leader_id,
            protocol_version=RAFT_PROTOCOL if node else "unknown",
            voter=member.suffrage == Suffrage.VOTER,
            last_index=consensus.last_index
            if member.id == consensus.leader_id
            else server.autopilot.last_index(member.id),
        )

    return RaftConfigurationResponse(
        servers=tuple([to_raft_server(member) for member in consensus.configuration.servers]),
        origin=NO_ORIGIN_YET if is_new_state(server.store) else stored_origin(server.store),
        descent=stored_descent(server.store, server.status.datacenter),
    )


def _remove_first_match(server: ServerContext, matches: Iterable[Server], missing: str) -> Deferred[dict[str, object]]:
    for member in matches:
        return server.consensus.remove(member.id).addCallback(lambda _: {})
    raise InvalidRequest(f"{missing} was not found in the Raft configuration")


@server("Operator.RaftRemovePeerByAddress", RaftRemovePeerRequest, Rule.WRITE)
def remove_by_address(
    server: ServerContext, request: RaftRemovePeerRequest, authorizer: Authorizer
) -> Deferred[dict[str, object]]:
    """
    Remove the server with an address from the group. If it is still a member of the gossip pool, it is added again
    soon.
    """
    authorizer.require("write", "operator")
    servers = server.consensus.configuration.servers
    matches = (member for member in servers if member.address == request.address)
    return _remove_first_match(server, matches, f"address {quote(request.address)}")


@server("Operator.RaftRemovePeerByID", RaftRemovePeerRequest, Rule.WRITE)
def remove_by_id(
    server: ServerContext, request: RaftRemovePeerRequest, authorizer: Authorizer
) -> Deferred[dict[str, object]]:
    """Remove the server with an ID from the group; see L{remove_by_address}."""
    authorizer.require("write", "operator")
    matches = (member for member in server.consensus.configuration.servers if member.id == request.id)
    return _remove_first_match(server, matches, f"id {quote(request.id)}")


@server("Operator.TransferLeader", TransferLeaderRequest, Rule.WRITE, reply=TransferLeaderResponse)
def transfer_leader(
    server: ServerContext, request: TransferLeaderRequest, authorizer: Authorizer
) -> Deferred[TransferLeaderResponse]:
    """Transfer leadership to the server with an ID, or to any that is up to date."""
    authorizer.require("write", "operator")
    if request.id and all(member.id != request.id for member in server.consensus.configuration.servers):
        raise InvalidRequest(f"Could not find address for server id {request.id}")
    if server.autopilot.is_read_replica(request.id):
        raise InvalidRequest(f"server {quote(request.id)} is a read replica, and cannot be the leader")
    done = server.consensus.transfer_leadership(request.id or None)
    return done.addCallbacks(lambda _: TransferLeaderResponse(success=True), _on_transfer_refused)


def _on_transfer_refused(reason: Failure) -> NoReturn:
    """Turn a refused leadership transfer (no such voter, or no other one) into status 500, as in Consul."""
    reason.trap(RequestRefused)
    raise InvalidRequest(str(reason.value))


def _current_autopilot_state(server: ServerContext) -> AutopilotState:
    """@raise NotYetWritten: autopilot has not checked the group yet, or another server is the leader."""
    state = server.autopilot.state()
    if not state.servers or state.leader != server.consensus.leader_id:
        raise NotYetWritten()
    return state


@server("Operator.ServerHealth", DCSpecificRequest, Rule.READ, reply=AutopilotHealthReply, for_outages=True)
def server_health(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> AutopilotHealthReply:
    """The health of all servers."""
    authorizer.require("read", "operator")
    _current_autopilot_state(server)
    return server.autopilot.reply()


@server("Operator.AutopilotState", DCSpecificRequest, Rule.READ, for_outages=True)
def autopilot_state(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> AutopilotState:
    """Autopilot's state of each server."""
    authorizer.require("read", "operator")
    return _current_autopilot_state(server)


def _usage_watch_keys(request: OperatorUsageRequest) -> list[Key]:
    return [table("nodes"), table("services")]


@read("Operator.UsageHere", OperatorUsageRequest, watch=_usage_watch_keys, rule=Rule.AGENT)
def usage_here(store: Store, request: OperatorUsageRequest, authorizer: Authorizer) -> tuple[int, ServiceUsage]:
    """The numbers of nodes, services and instances in this server's state."""
    authorizer.require("read", "operator")
    tables = store.tables
    counts = tables.usage.counts
    local_usage = ServiceUsage(
        services=len(tables.services_by_name),
        service_instances=len(tables.services.rows),
        connect_service_instances={kind: counts[kind] for kind in MESH},
        billable_service_instances=counts[BILLABLE],
        nodes=len(tables.nodes.rows),
    )
    return max(store.catalog.nodes_index(), store.catalog.services_index()), local_usage


def _stale_unless_consistent(request: OperatorUsageRequest, server: ServerContext) -> OperatorUsageRequest:
    options = request.options
    if options.require_consistent or options.allow_stale or options.must_revalidate:
        return request
    return replace(request, options=replace(options, allow_stale=True))


@server("Operator.Usage", OperatorUsageRequest, Rule.READ, redirect=_stale_unless_consistent)
async def usage(
    server: ServerContext, request: OperatorUsageRequest, authorizer: Authorizer
) -> ReadResponse[dict[str, ServiceUsage]]:
    """
    The numbers of nodes, services and instances in this datacenter, or with C{?global} in all that respond. A server
    returns its own counts, even without a leader, unless the request is consistent.
    """
    context = Context(token=request.token, source="usage")
    by_datacenter: dict[str, ServiceUsage] = {}
    if request.global_:
        requests = [OperatorUsageRequest(datacenter=name, token=request.token) for name in server.other_datacenters()]
        calls = [call_method(server.ask, usage, usage_request, context) for usage_request in requests]
        for succeeded, response in await DeferredList(calls, consumeErrors=True):
            if succeeded:
                by_datacenter |= response.value
            elif isinstance(response, BaseException):
                drop_frames(response)
    here = await call_method(server.ask, usage_here, request, context)
    by_datacenter[server.status.datacenter] = here.value
    return here.with_value(by_datacenter)


# ---- settings of autopilot ----


@server("Operator.AutopilotGetConfiguration", DCSpecificRequest, Rule.READ, reply=AutopilotConfig)
def autopilot_settings(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> AutopilotConfig:
    """The configuration of autopilot."""
    authorizer.require("read", "operator")
    settings = server.store.tables.autopilot.rows.get("")
    if settings is None:  # the leader's first entry is not there yet
        raise NotYetWritten()
    return settings


def _cas_succeeded(request: AutopilotSetConfigRequest, result: object, leader: LeaderContext) -> bool:
    return result is not False


@write("Operator.AutopilotSetConfiguration", AutopilotSetConfigRequest, Command.AUTOPILOT, after=_cas_succeeded)
def set_autopilot_settings(
    store: Store, request: AutopilotSetConfigRequest, authorizer: Authorizer, leader: LeaderContext
) -> AutopilotSetConfigRequest:
    """Change the configuration of autopilot; False if C{?cas} prevented that."""
    authorizer.require("write", "operator")
    enabled = _enables_zones(request, store.tables.autopilot.rows.get(""), leader)
    return replace(request, config=replace(request.config, zones_enabled=enabled, create_index=0))


def _enables_zones(request: AutopilotSetConfigRequest, present: AutopilotConfig | None, leader: LeaderContext) -> bool:
    """
    Whether the request's C{RedundancyZoneTag} takes effect.

    @raise NotYetUpgraded: it is set, and a server would ignore it.
    """
    config = request.config
    if not config.redundancy_zone_tag:
        return False
    if present is not None and config.redundancy_zone_tag == present.redundancy_zone_tag:
        if present.zones_enabled:
            return True
        # A client that changes another setting reads all, and sends the tag back. That does not set it again.
        has_read = request.cas or config.create_index > 0
        if has_read and present != replace(
            config, create_index=present.create_index, modify_index=present.modify_index
        ):
            return False
    older = leader.older_servers_here()
    if older and present is not None:  # the first leader's other settings must not be lost
        raise NotYetUpgraded(
            "RedundancyZoneTag can be set when all servers of the datacenter support it. "
            f"These run Consul: {', '.join(older)}"
        )
    return not older


# ---- txconsul doctor, and txconsul top ----


@server("Operator.AgentReport", DCSpecificRequest, reply=AgentReport)
def agent_report(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> Deferred[AgentReport]:
    """The state of this server and of its connections."""
    authorizer.require("read", "operator")
    return require_part(server.agent.examiner, _STARTING).report(authorizer)


@server("Operator.ReportProblems", ReportProblemsRequest, reply=ReportProblemsReply)
def report_problems(
    server: ServerContext, request: ReportProblemsRequest, authorizer: Authorizer
) -> ReportProblemsReply:
    """Take the present problems of a client agent, for the doctor. They are not written to the state."""
    authorizer.require("write", "node", request.node)
    request.validate()
    return require_part(server.agent.examiner, _STARTING).take_report(request, authorizer.secret)


@server("Operator.Diagnose", DiagnosisRequest, Rule.AGENT, checks_token=False, reply=Diagnosis)
async def diagnose_datacenter(server: DoorContext, request: DiagnosisRequest, authorizer: Authorizer) -> Diagnosis:
    """What is wrong in a datacenter. The examiner checks the token, since the door would wait for a failed server."""
    return await require_part(server.agent.examiner, _STARTING).diagnose(request.datacenter, request.token)


@server(
    "Operator.ReplicationState",
    DCSpecificRequest,
    Rule.WRITE,
    checks_token=False,
    changes=False,
    reply=ReplicationState,
)
async def replication_state(
    server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer
) -> ReplicationState:
    """Whether this datacenter copies from the primary. One that does not may be unable to check a token."""
    return await require_part(server.agent.examiner, _STARTING).replication()


@server("Operator.CheckPromotion", PromotionCheckRequest, Rule.AGENT, checks_token=False, reply=PromotionCheck)
async def check_promotion(
    server: DoorContext, request: PromotionCheckRequest, authorizer: Authorizer
) -> PromotionCheck:
    """What a promotion of this datacenter would lose. A server checks the token without waiting for the primary."""
    return await require_part(server.agent.check_promotion, _STARTING)(request)


@server("Operator.CompareStates", CompareStatesRequest, Rule.WRITE, reply=StateComparison)
async def compare_states(
    server: ServerContext, request: CompareStatesRequest, authorizer: Authorizer
) -> StateComparison:
    """Find the tables that differ between the servers."""
    authorizer.require("write", "operator")
    return await server.comparisons.compare(authorizer.secret)


@server("Operator.StateDigests", StateDigestsRequest, reply=StateDigests)
def state_digests(
    server: ServerContext, request: StateDigestsRequest, authorizer: Authorizer
) -> Deferred[StateDigests]:
    """Compute the digests of this server's tables, for the leader's comparison."""
    authorizer.require("write", "operator")
    return server.comparisons.digests(request.index)


@server("Operator.DismissServer", DismissServerRequest, reply=str)
def dismiss_server(server: ServerContext, request: DismissServerRequest, authorizer: Authorizer) -> str:
    """Stop missing an agent that an operator has forced to leave. The reply is empty if it is unknown here."""
    authorizer.require("write", "operator")
    return require_part(server.agent.examiner, _STARTING).dismiss(request.node, wan=request.wan)


@server("Operator.RequestCounts", RequestCountsRequest, Rule.AGENT)
def request_counts(
    server: DoorContext, request: RequestCountsRequest, authorizer: Authorizer
) -> Deferred[RequestCounts]:
    """Count the HTTP requests to this agent for some seconds."""
    authorizer.require("read", "operator")
    return require_part(server.agent.count_requests, _STARTING)(request.seconds)


# ---- system metadata ----


@write("SystemMetadata.Apply", SystemMetadataRequest, Command.SYSTEM_METADATA)
def write_metadata(
    store: Store, request: SystemMetadataRequest, authorizer: Authorizer, leader: LeaderContext
) -> SystemMetadataRequest:
    """Set or delete an entry of the system metadata. Only the leader itself calls this."""
    authorizer.require("write", "acl")
    return request
