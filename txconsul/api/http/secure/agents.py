"""
C{/v1/operator/agents}, C{/v1/operator/agent/}, C{/v1/operator/authority} and C{/v1/operator/secrets}.

The list of agents has C{Name}, C{Role}, C{NodeID}, C{Status} (C{alive}, C{failed}, C{left} or C{removing}), C{Key},
C{InvitationID} and C{CreateTime}.

A removal responds when it is stored, and the leader finishes it. The response has C{Name}, C{Role}, C{Datacenter}, and
the C{OpenInvitations} with which the agent can return. An unknown name gets status 404.

The authority has C{Roots} with C{Fingerprint}, C{Active} and C{TrustedUntil}; C{Version}; C{OtherDatacenters}; and what
is not finished: C{Removing}, C{Distrusting} and C{UnconfirmedDatacenters}. A rotation responds with the same fields, or
with status 409 if 16 roots are trusted already. With C{?distrust}, the earlier roots leave the trust within seconds.

A replacement of the secrets takes the C{SecretID} of the new management token, and is refused with status 409. It and
its progress respond with a L{txconsul.records.secure.replacement.ReplacementStatus}.
"""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.route_definition import Route, calls, datacenter, of_datacenter, read_body, reads, required_name
from txconsul.api.methods.secure import agents
from txconsul.errors import BadRequest
from txconsul.net.http_server.request import Request
from txconsul.records.secure.operator import RemoveAgentRequest, RotateAuthorityRequest
from txconsul.records.secure.replacement import ReplacementRequest


def _remove_request(api: API, call: RouteCall, request: Request) -> RemoveAgentRequest:
    name = required_name(call.path_suffix, "node name")
    return RemoveAgentRequest(datacenter=datacenter(api, call.target), name=name)


def _rotate_request(api: API, call: RouteCall, request: Request) -> RotateAuthorityRequest:
    distrust = call.target.has("distrust")
    if distrust and call.target.get("distrust") not in ("", "true"):
        raise BadRequest("The parameter distrust takes no value, or true")
    return RotateAuthorityRequest(datacenter=datacenter(api, call.target), distrust=distrust)


def _progress_request(api: API, call: RouteCall, request: Request) -> ReplacementRequest:
    return ReplacementRequest(datacenter=datacenter(api, call.target))


def _replace_request(api: API, call: RouteCall, request: Request) -> ReplacementRequest:
    secret = read_body(ReplacementRequest, request.body).secret_id
    return ReplacementRequest(datacenter=datacenter(api, call.target), secret_id=secret)


ROUTES = [
    Route(b"/v1/operator/agents", {"GET": reads(agents.list_agents, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/operator/agent/", {"DELETE": calls(agents.remove_agent, _remove_request, tenancy=IGNORED)}),
    Route(b"/v1/operator/authority", {"GET": reads(agents.authority_status, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/operator/authority/rotate", {"PUT": calls(agents.rotate_authority, _rotate_request, tenancy=IGNORED)}),
    Route(
        b"/v1/operator/secrets",
        {
            "GET": calls(agents.secret_replacement, _progress_request, tenancy=IGNORED),
            "PUT": calls(agents.replace_secrets, _replace_request, tenancy=IGNORED),
        },
    ),
]
