"""ConnectCA: replace the key of the mesh's certificate authority, follow the renewals, and drop the old roots."""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

from txconsul.door.agent_context import RotationSurveying, require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.errors import BadRequest
from txconsul.records.mesh.ca_rotation import CARotationProgress, CARotationRequest, ConnectedProxies, DistrustRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


class KeyNotReplaced(BadRequest):
    """The leader cannot make the key of a new root."""

    text = "The CA's key cannot be replaced"


class RootsNotDropped(BadRequest):
    """Dropping the old roots would cut off services, or lock nobody out."""

    text = "The old roots cannot be dropped"


@server("ConnectCA.ReplaceKey", CARotationRequest, Rule.PRIMARY, changes=True, reply=NoneType)
def replace_key(server: ServerContext, request: CARotationRequest, authorizer: Authorizer) -> Deferred[None]:
    """Make a root with a new key. The old root stays trusted."""
    authorizer.require("write", "operator")
    return server.authority.replace_key()


@server("ConnectCA.Distrust", DistrustRequest, Rule.WRITE, reply=NoneType)
def distrust(server: ServerContext, request: DistrustRequest, authorizer: Authorizer) -> Deferred[None]:
    """Drop the old roots of this datacenter, without waiting for any renewal."""
    authorizer.require("write", "operator")
    return server.authority.distrust(request.root_id, request.closing_mark)


@server("ConnectCA.RotationProgress", CARotationRequest, Rule.WRITE, changes=False, reply=CARotationProgress)
async def progress(server: ServerContext, request: CARotationRequest, authorizer: Authorizer) -> CARotationProgress:
    """Ask the agents of this datacenter whether they have followed its roots, and return what is known so far."""
    authorizer.require("write", "operator")
    return await _survey(server).progress(request.token, authorizer)


@server("ConnectCA.ConnectedProxies", CARotationRequest, Rule.SERVER, reply=ConnectedProxies)
def connected_proxies(server: ServerContext, request: CARotationRequest, authorizer: Authorizer) -> ConnectedProxies:
    """Tell the leader which proxies without an agent are connected to this server."""
    authorizer.require("write", "operator")
    return _survey(server).connected_proxies()


def _survey(server: ServerContext) -> RotationSurveying:
    return require_part(server.agent.rotation_survey, "This server belongs to no gossip pool")
