"""The agents of a secured cluster, their authority and their secrets. Consul has no such methods."""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.secure.errors import require_secured
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, Rule, server
from txconsul.door.read_responses import ReadResponse
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.secure.operator import (
    AuthorityStatus,
    ListedAgent,
    PresenceRequest,
    RemoveAgentRequest,
    RemovedAgent,
    RotateAuthorityRequest,
)
from txconsul.records.secure.replacement import ReplacementRequest, ReplacementStatus

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("Operator.ListAgents", DCSpecificRequest, Rule.READ, reply=Rows("Agents", ListedAgent))
async def list_agents(
    server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer
) -> ReadResponse[list[ListedAgent]]:
    """
    Return the agents that the secured datacenter has admitted. The caller needs C{acl:read}, because the list of tokens
    shows the same names.
    """
    authorizer.require("read", "acl")
    index, removal = server.consensus.applied_index, require_secured(server.secure).removal
    return server.read_response(index, await server.slices.run(removal.listed()))


@server("Operator.RemoveAgent", RemoveAgentRequest, Rule.WRITE, reply=RemovedAgent)
async def remove_agent(server: ServerContext, request: RemoveAgentRequest, authorizer: Authorizer) -> RemovedAgent:
    """
    Begin to remove an agent from the secured cluster. Return its record, with any invitations that would still let it
    join again.

    The caller needs C{acl:write}.
    """
    # Creating an invitation needs the same. A token with acl:write can give itself every other permission.
    authorizer.require("write", "acl")
    return await require_secured(server.secure).removal.remove(request.name)


@server("Operator.ReportPresence", PresenceRequest, Rule.WRITE, reply=NoneType)
async def report_presence(server: ServerContext, request: PresenceRequest, authorizer: Authorizer) -> None:
    """
    Take a client agent's report that it runs or leaves, which decides whether a new agent may take over its name. The
    caller needs that agent's own token.
    """
    authorizer.require("write", "node", request.node)
    await require_secured(server.secure).takeover.report(request.node, authorizer.accessor, request.is_leaving)


@server("Operator.AuthorityStatus", DCSpecificRequest, Rule.READ, reply=AuthorityStatus)
def authority_status(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> AuthorityStatus:
    """
    Return the root certificates that the datacenter's agents trust, and the removals of agents that are not finished.
    The caller needs C{acl:read}.
    """
    authorizer.require("read", "acl")
    return require_secured(server.secure).rotation.status()


@server("Operator.RotateAuthority", RotateAuthorityRequest, Rule.WRITE, reply=AuthorityStatus)
async def rotate_authority(
    server: ServerContext, request: RotateAuthorityRequest, authorizer: Authorizer
) -> AuthorityStatus:
    """
    Give the agents of one datacenter a new root certificate, and return the new status of their certificate authority.
    The caller needs C{acl:write}.
    """
    authorizer.require("write", "acl")
    return await require_secured(server.secure).rotation.rotate(request.distrust)


def _to_primary(request: ReplacementRequest, server: ServerContext) -> ReplacementRequest:
    return replace(request, datacenter=server.primary)


@server("Operator.ReplaceSecrets", ReplacementRequest, Rule.WRITE, redirect=_to_primary, reply=ReplacementStatus)
async def replace_secrets(
    server: ServerContext, request: ReplacementRequest, authorizer: Authorizer
) -> ReplacementStatus:
    """
    Replace all tokens with C{acl:write} by one, and begin to replace the tokens and roots of the agents in all
    datacenters. The caller needs C{acl:write}.
    """
    authorizer.require("write", "acl")
    replacement = require_secured(server.secure).replacement
    server.check_shared_write()
    return await replacement.begin(request.secret_id, authorizer.author)


@server("Operator.SecretReplacement", ReplacementRequest, Rule.WRITE, changes=False, reply=ReplacementStatus)
async def secret_replacement(
    server: ServerContext, request: ReplacementRequest, authorizer: Authorizer
) -> ReplacementStatus:
    """Return the progress of one datacenter's last replacement of all secrets. The caller needs C{acl:read}."""
    authorizer.require("read", "acl")
    return await require_secured(server.secure).replacement.status(authorizer.accessor)
