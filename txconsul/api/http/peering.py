"""
C{/v1/peering} and C{/v1/peerings}: cluster peering.

Source: Consul's documentation of the cluster peering HTTP API.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.api.http.actions import API, PARTITION, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value, meta_head
from txconsul.api.http.route_definition import (
    Route,
    calls,
    datacenter,
    decode_path,
    options_of,
    read_body,
    reads,
    render_nothing,
)
from txconsul.api.methods import peering as methods
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, NotFound
from txconsul.language.go.quote import quote
from txconsul.language.go.time import format_time
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.peering import (
    STATES,
    Peering,
    PeeringEstablishRequest,
    PeeringGenerateTokenRequest,
    PeeringQuery,
    RemoteInfo,
    StreamStatus,
)

_BAD_BODY = "Body decoding failed"


# ---- tokens ----


def _generate_request(api: API, call: RouteCall, request: Request) -> PeeringGenerateTokenRequest:
    peering_request = read_body(PeeringGenerateTokenRequest, request.body, _BAD_BODY)
    if not peering_request.peer_name:
        raise BadRequest("PeerName is required in the payload when generating a new peering token.")
    return replace(peering_request, datacenter=peering_request.datacenter or datacenter(api, call.target), token="")


def _render_token(api: API, call: RouteCall, token: object) -> HTTPResponse:
    return json_value(api.settings, {"PeeringToken": token}, call.pretty)


def _establish_request(api: API, call: RouteCall, request: Request) -> PeeringEstablishRequest:
    peering_request = read_body(PeeringEstablishRequest, request.body, _BAD_BODY)
    for name, value in (("PeerName", peering_request.peer_name), ("PeeringToken", peering_request.peering_token)):
        if not value:
            raise BadRequest(f"{name} is required in the payload when establishing a peering.")
    return replace(peering_request, datacenter=peering_request.datacenter or datacenter(api, call.target), token="")


def _render_empty_object(api: API, call: RouteCall, _: object) -> HTTPResponse:
    return json_value(api.settings, {}, call.pretty)


# ---- peerings ----


def _list_request(api: API, target: RequestTarget, rest: bytes) -> PeeringQuery:
    """The request for all peerings. It is never stale, since only the leader has the state of their streams."""
    return PeeringQuery(datacenter=datacenter(api, target), options=replace(options_of(api, target), allow_stale=False))


def _read_request(api: API, target: RequestTarget, rest: bytes) -> PeeringQuery:
    if not rest:
        raise BadRequest("Must specify a name to fetch.")
    return replace(_list_request(api, target, rest), name=decode_path(rest))


def _delete_request(api: API, call: RouteCall, request: Request) -> PeeringQuery:
    if not call.path_suffix:
        raise BadRequest("Must specify a name to fetch.")
    return PeeringQuery(datacenter=datacenter(api, call.target), name=decode_path(call.path_suffix))


def _peering_json(peering: Peering) -> dict[str, object]:
    status, remote = peering.stream_status or StreamStatus(), peering.remote or RemoteInfo()
    times = {"LastHeartbeat": status.last_heartbeat, "LastReceive": status.last_receive, "LastSend": status.last_send}
    optional = {
        "Partition": peering.partition,
        "DeletedAt": peering.deleted_at and format_time(peering.deleted_at),
        "Meta": peering.meta,
        "PeerID": peering.peer_id,
        "PeerCAPems": peering.peer_ca_pems,
        "PeerServerName": peering.peer_server_name,
        "PeerServerAddresses": peering.manual_server_addresses or peering.peer_server_addresses,
    }
    return {
        "ID": peering.id,
        "Name": peering.name,
        **{name: value for name, value in optional.items() if value},
        "State": STATES[peering.state],
        "StreamStatus": {
            "ImportedServices": status.imported_services or None,
            "ExportedServices": status.exported_services or None,
            **{name: time and format_time(time) for name, time in times.items()},
        },
        "CreateIndex": peering.create_index,
        "ModifyIndex": peering.modify_index,
        "Remote": remote,
    }


def _render_peerings(api: API, call: RouteCall, result: ReadResponse[Sequence[Peering]]) -> HTTPResponse:
    return json_value(
        api.settings, [_peering_json(peering) for peering in result.value], call.pretty, meta_head(result)
    )


def _render_peering(api: API, call: RouteCall, result: ReadResponse[Sequence[Peering]]) -> HTTPResponse:
    if not result.value:
        raise NotFound(f"Peering not found for {quote(call.prepared.name)}")
    (peering,) = result.value
    return json_value(api.settings, _peering_json(peering), call.pretty, meta_head(result))


ROUTES = [
    Route(b"/v1/peerings", {"GET": reads(methods.list_, _list_request, _render_peerings, PARTITION)}),
    Route(
        b"/v1/peering/token",
        {"POST": calls(methods.generate_token, _generate_request, _render_token, tenancy=PARTITION)},
    ),
    Route(
        b"/v1/peering/establish",
        {"POST": calls(methods.establish, _establish_request, _render_empty_object, tenancy=PARTITION)},
    ),
    Route(
        b"/v1/peering/",
        {
            "GET": reads(methods.list_, _read_request, _render_peering, PARTITION),
            "DELETE": calls(methods.delete, _delete_request, render_nothing, tenancy=PARTITION),
        },
    ),
]
