"""Invitations, with which agents join a secured cluster. Consul has no such methods."""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.secure.errors import require_secured
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, Rule, server
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NotYetUpgraded
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.secure.cluster import DATACENTER
from txconsul.records.secure.invitation import InvitationDeleteRequest, InvitationInfo, InvitationRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


def _datacenters_to_primary(request: InvitationRequest, server: ServerContext) -> InvitationRequest:
    """Only the primary datacenter admits others, so that a name is given once."""
    is_for_datacenter = request.role == DATACENTER or (not request.role and request.new_datacenter)
    if is_for_datacenter and server.secure and server.primary and request.datacenter in ("", server.status.datacenter):
        return replace(request, datacenter=server.primary)
    return request


@server("Invitation.Create", InvitationRequest, Rule.WRITE, redirect=_datacenters_to_primary, reply=InvitationInfo)
async def create(server: ServerContext, request: InvitationRequest, authorizer: Authorizer) -> InvitationInfo:
    """
    Create an invitation to the secured cluster, and return it with the secret text that a new agent needs to join. The
    caller needs C{acl:write}, because invited agents get tokens.
    """
    authorizer.require("write", "acl")
    secure = require_secured(server.secure)
    if request.take_over_after and (older := server.leader.older_servers_here()):  # they would drop the field
        raise NotYetUpgraded(
            "TakeOverAfter can be set when all servers of the datacenter support it. "
            f"These run Consul: {', '.join(older)}"
        )
    return await secure.invitations.create(request, authorizer.author)


@server("Invitation.List", DCSpecificRequest, Rule.READ, reply=Rows("Invitations", InvitationInfo))
def list_(
    server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer
) -> ReadResponse[list[InvitationInfo]]:
    """Return the invitations that have not expired, without their secrets. The caller needs C{acl:read}."""
    authorizer.require("read", "acl")
    return server.read_response(server.consensus.applied_index, require_secured(server.secure).invitations.listed())


@server("Invitation.Delete", InvitationDeleteRequest, Rule.WRITE, reply=NoneType)
async def delete(server: ServerContext, request: InvitationDeleteRequest, authorizer: Authorizer) -> None:
    """
    Delete an invitation, so that no more agents can join with it. The agents that have already used it stay in the
    cluster.
    """
    authorizer.require("write", "acl")
    await require_secured(server.secure).invitations.delete(request.id, authorizer.author)
