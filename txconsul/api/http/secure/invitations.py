"""C{/v1/invitation} and C{/v1/invitations}."""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.route_definition import (
    Route,
    calls,
    datacenter,
    of_datacenter,
    read_body,
    reads,
    render_true,
    required_name,
)
from txconsul.api.methods.secure import invitations
from txconsul.net.http_server.request import Request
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
    id = required_name(call.path_suffix, "invitation ID")
    return InvitationDeleteRequest(datacenter=datacenter(api, call.target), id=id)


ROUTES = [
    Route(b"/v1/invitation", {"PUT": calls(invitations.create, _create_request, tenancy=IGNORED)}),
    Route(b"/v1/invitations", {"GET": reads(invitations.list_, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/invitation/", {"DELETE": calls(invitations.delete, _delete_request, render_true, tenancy=IGNORED)}),
]
