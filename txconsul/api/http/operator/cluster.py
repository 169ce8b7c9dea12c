"""
C{/v1/status/} and C{/v1/operator/}: the leader, the Raft group, autopilot and usage.

Source: Consul's documentation of the status and operator HTTP APIs.
"""

from __future__ import annotations

import msgspec
from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, PARTITION, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import (
    consistency_head,
    consistency_mode,
    json_value,
    meta_fields,
    meta_head,
    text_response,
)
from txconsul.api.http.route_definition import (
    Route,
    calls,
    check_cache_control,
    datacenter,
    of_datacenter,
    options_of,
    read_body,
    reads,
    render_nothing,
    respond,
)
from txconsul.api.methods.operator import cluster, status
from txconsul.api.rpc.methods import METHOD_NAMES
from txconsul.basics.steps import finish
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.streaming import whole_body
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.usage import OperatorUsageRequest
from txconsul.records.member import STATUS_WORDS
from txconsul.records.operator import raft
from txconsul.records.operator.autopilot import AutopilotConfig, AutopilotConfiguration, AutopilotSetConfigRequest


def _render_autopilot(api: API, call: RouteCall, config: AutopilotConfig) -> HTTPResponse:
    body = AutopilotConfiguration(**{name: getattr(config, name) for name in AutopilotConfiguration.__struct_fields__})
    return json_value(api.settings, body, call.pretty)


def _set_autopilot_request(api: API, call: RouteCall, request: Request) -> AutopilotSetConfigRequest:
    body = read_body(AutopilotConfiguration, request.body, "Error parsing autopilot config")
    config = AutopilotConfig(**{name: getattr(body, name) for name in _SETTINGS})
    cas = call.target.has("cas")
    if cas:
        try:
            config = msgspec.structs.replace(config, modify_index=parse_decimal_uint(call.target.get("cas")))
        except ValueError as error:
            raise BadRequest(f"Error parsing cas value: {error}") from None
    return AutopilotSetConfigRequest(datacenter=datacenter(api, call.target), config=config, cas=cas)


#: The fields of a request. C{CreateIndex} is not stored, but shows that the client has read the settings first.
_SETTINGS = tuple([name for name in AutopilotConfiguration.__struct_fields__ if name != "modify_index"])


def _remove_peer(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    """Remove a Raft peer by C{?address} or by C{?id}; each has its own RPC method."""
    target = call.target
    by_id = target.has("id")
    if by_id == target.has("address"):
        raise BadRequest(
            "Must specify only one of ?id or ?address"
            if by_id
            else "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove"
        )
    method = cluster.remove_by_id if by_id else cluster.remove_by_address
    record = raft.RaftRemovePeerRequest(
        address=target.get("address"), datacenter=datacenter(api, target), id=target.get("id")
    )
    return respond(api, call, method, record, render_nothing)


def _transfer_request(api: API, call: RouteCall, request: Request) -> raft.TransferLeaderRequest:
    return raft.TransferLeaderRequest(datacenter=datacenter(api, call.target), id=call.target.get("id"))


def _render_health(api: API, call: RouteCall, reply: raft.AutopilotHealthReply) -> HTTPResponse:
    """
    Render autopilot's health. If a server is not healthy, the status is 429 and the type is plain text, as in Consul.
    """
    servers = None
    if reply.servers is not None:
        servers = tuple([_server_health_json(server) for server in reply.servers])
    health = raft.OperatorHealthReply(healthy=reply.healthy, failure_tolerance=reply.failure_tolerance, servers=servers)
    response = json_value(api.settings, health, call.pretty)
    if reply.healthy:
        return response
    return text_response(api.settings, 429, finish(whole_body(response)).decode())


_UNCHANGED_FIELDS = tuple(
    [field for field in raft.OperatorServerHealth.__struct_fields__ if field not in ("serf_status", "stable_since")]
)


def _server_health_json(server: raft.AutopilotServerHealth) -> raft.OperatorServerHealth:
    """Prepare the health of a server for JSON: its Serf status as a word, and its time rounded to seconds."""
    seconds = round(unpack_time(server.stable_since) / SECOND)
    return raft.OperatorServerHealth(
        serf_status=STATUS_WORDS.get(server.serf_status, ""),
        stable_since=pack_time(seconds * SECOND),
        **{name: getattr(server, name) for name in _UNCHANGED_FIELDS},
    )


def _prepare_usage(api: API, target: RequestTarget, rest: bytes) -> OperatorUsageRequest:
    return OperatorUsageRequest(
        datacenter=datacenter(api, target), options=options_of(api, target), global_=target.has("global")
    )


def _usage_request(api: API, call: RouteCall, request: Request) -> OperatorUsageRequest:
    check_cache_control(call)
    prepared: OperatorUsageRequest = call.prepared
    return msgspec.structs.replace(prepared, token=call.context.token)


def _render_usage(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
    options = call.prepared.options
    body = {"Usage": result.value, **meta_fields(result, consistency_mode(options, result))}
    return json_value(api.settings, body, call.pretty, meta_head(result) + consistency_head(options, result))


def _render_method_names(api: API, call: RouteCall, permitted: None) -> HTTPResponse:
    return json_value(api.settings, sorted(METHOD_NAMES), call.pretty)


ROUTES = [
    Route(
        b"/v1/internal/rpc/methods",
        {"GET": calls(status.may_list_methods, lambda *_: DCSpecificRequest(), _render_method_names, tenancy=IGNORED)},
    ),
    Route(b"/v1/status/leader", {"GET": reads(status.leader, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/status/peers", {"GET": reads(status.peers, of_datacenter, tenancy=IGNORED)}),
    Route(
        b"/v1/operator/autopilot/configuration",
        {
            "GET": reads(cluster.autopilot_settings, of_datacenter, _render_autopilot, IGNORED),
            "PUT": calls(cluster.set_autopilot_settings, _set_autopilot_request, tenancy=IGNORED),
        },
    ),
    Route(
        b"/v1/operator/raft/configuration", {"GET": reads(cluster.raft_configuration, of_datacenter, tenancy=IGNORED)}
    ),
    Route(b"/v1/operator/raft/peer", {"DELETE": Action(_remove_peer, tenancy=IGNORED)}),
    Route(
        b"/v1/operator/raft/transfer-leader",
        {"POST": calls(cluster.transfer_leader, _transfer_request, tenancy=PARTITION)},
    ),
    Route(
        b"/v1/operator/autopilot/health", {"GET": reads(cluster.server_health, of_datacenter, _render_health, IGNORED)}
    ),
    Route(b"/v1/operator/autopilot/state", {"GET": reads(cluster.autopilot_state, of_datacenter, tenancy=IGNORED)}),
    Route(
        b"/v1/operator/usage",
        {"GET": calls(cluster.usage, _usage_request, _render_usage, _prepare_usage, meta_on_error=True)},
    ),
]
