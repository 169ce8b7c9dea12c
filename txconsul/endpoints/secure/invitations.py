"""Invitations, with which agents join a secured cluster. Consul has no such methods."""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, Rule, server
from txconsul.door.read_responses import ReadResponse
from txconsul.endpoints.secure.errors import require_secured
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.secure.invitation import InvitationDeleteRequest, InvitationInfo, InvitationRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("Invitation.Create", InvitationRequest, Rule.WRITE, reply=InvitationInfo)
async def create(server: ServerContext, request: InvitationRequest, authorizer: Authorizer) -> InvitationInfo:
    """Create an invitation. It leads to tokens, so it needs C{acl:write}."""
    authorizer.require("write", "acl")
    return await require_secured(server.secure).invitations.create(request, authorizer.accessor)


@server("Invitation.List", DCSpecificRequest, Rule.READ, reply=Rows("Invitations", InvitationInfo))
def list_(
    server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer
) -> ReadResponse[list[InvitationInfo]]:
    """The invitations that have not expired, without their secrets."""
    authorizer.require("read", "acl")
    return server.read_response(server.consensus.applied_index, require_secured(server.secure).invitations.listed())


@server("Invitation.Delete", InvitationDeleteRequest, Rule.WRITE, reply=NoneType)
async def delete(server: ServerContext, request: InvitationDeleteRequest, authorizer: Authorizer) -> None:
    """Delete an invitation. The agents that have used it stay."""
    authorizer.require("write", "acl")
    await require_secured(server.secure).invitations.delete(request.id)
