"""Operator.ConfirmSource: ends the pause of replication from a new cluster. Consul has no such method."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.records.operator.replication_sources import ConfirmSourceRequest, SourceConfirmation

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("Operator.ConfirmSource", ConfirmSourceRequest, Rule.WRITE, reply=SourceConfirmation)
async def confirm_source(
    server: ServerContext, request: ConfirmSourceRequest, authorizer: Authorizer
) -> SourceConfirmation:
    """Accept the cluster that now responds as a source. That may delete tokens, so it also needs C{acl:write}."""
    authorizer.require("write", "operator")
    authorizer.require("write", "acl")
    return await server.confirm_source(request.source, request.dry_run)
