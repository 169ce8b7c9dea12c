"""C{/v1/invitation} and C{/v1/invitations}."""

from __future__ import annotations

from txconsul.api.actions import API, IGNORED, RouteCall
from txconsul.api.responses import json_value
from txconsul.api.route_definition import Route, calls, datacenter, decode_path, of_datacenter, read_body, reads
from txconsul.errors import BadRequest
from txconsul.http.request import Request
from txconsul.http.response import HTTPResponse
from txconsul.methods.secure import invitations
from txconsul.records.secure.invitation import InvitationBody, InvitationDeleteRequest, InvitationRequest


def _create_request(api: API, call: RouteCall, request: Request) -> InvitationRequest:
    body = read_body(InvitationBody, request.body.strip() or b"{}")
    return InvitationRequest(
        datacenter=datacenter(api, call.target),
        role=body.role,
        new_datacenter=body.datacenter,
        replace=body.replace,
        take_over_after=body.take_over_after,
        uses=body.uses,
        ttl=body.ttl,
        addresses=body.addresses,
        description=body.description,
    )


def _delete_request(api: API, call: RouteCall, request: Request) -> InvitationDeleteRequest:
    if not call.path_suffix:
        raise BadRequest("Missing invitation ID")
    return InvitationDeleteRequest(datacenter=datacenter(api, call.target), id=decode_path(call.path_suffix))


def _render_deleted(api: API, call: RouteCall, _: object) -> HTTPResponse:
    return json_value(api.settings, True, call.pretty)


ROUTES = [
    Route(b"/v1/invitation", {"PUT": calls(invitations.create, _create_request, tenancy=IGNORED)}),
    Route(b"/v1/invitations", {"GET": reads(invitations.list_, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/invitation/", {"DELETE": calls(invitations.delete, _delete_request, _render_deleted, tenancy=IGNORED)}),
]
