"""History.List: the changes of config entries, ACL objects, invitations or keys, the newest first."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.history.keys import KeyChangeReader
from txconsul.api.methods.history.objects import may_read_source, read_objects
from txconsul.api.methods.history.page import PageBuilder
from txconsul.api.methods.kv.events import EventsDisabled
from txconsul.api.methods.mesh.config_entries import require_read
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.history import INVITATION, KEY, HistoryPage, HistoryRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("History.List", HistoryRequest, Rule.READ, reply=HistoryPage)
async def list_changes(server: ServerContext, request: HistoryRequest, authorizer: Authorizer) -> HistoryPage:
    """One page of the history that this server has. It never ends within a log entry."""
    _require_permissions(request, authorizer)
    page = PageBuilder(request, authorizer)
    if request.kind != KEY:
        await server.slices.queue(read_objects(page, server.history, server.consensus.applied_index))
    elif server.kv_events is None:
        raise EventsDisabled()
    else:
        await KeyChangeReader(page, server.kv_events, server.leader.wall()).read(server.slices)
    return page.finish(server.leader.wall())


def _require_permissions(request: HistoryRequest, authorizer: Authorizer) -> None:
    """Refuse a request for what the token may not read. An empty list would look as if nothing had changed."""
    if request.kind in (*ACL_KINDS, INVITATION) or not authorizer.accessor.lower().startswith(request.by):
        authorizer.require("read", "acl")
    if not request.name:
        return
    if request.kind == KEY and request.is_prefix:
        authorizer.require_key_list(request.name)
    elif request.kind == KEY:
        authorizer.require("read", "key", request.name)
    elif request.kind in KINDS and not may_read_source(authorizer, request.source):
        require_read(KINDS[request.kind], request.name.decode("utf-8", "surrogateescape"), authorizer)
