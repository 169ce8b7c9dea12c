"""Notes the deletion of a token in a secured cluster; see L{txconsul.state.acl.deletion_notes}."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.records.acl.objects import ACLToken
from txconsul.records.command import Command
from txconsul.state.acl.deletion_notes import dropping_requests, drops_note, note_request

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


def propose_note(server: ServerContext, token: ACLToken) -> None:
    """
    Propose the note of a token. Propose its deletion in the same turn: then no restore comes between the two, and the
    deletion is never committed without the note.

    Any token may have C{acl:write} in some snapshot. Only ordinary logins get no note, because they are too many.
    """
    tables = server.store.tables
    is_writer = token in ACLWriters(tables.acl.roles.rows, tables.acl.policies.rows)
    if token.auth_method and not is_writer:
        return
    server.present_term().hold_for_restore()
    is_dropping = any(map(drops_note, server.consensus.unapplied() or ()))
    requests = [] if is_dropping else dropping_requests(tables.metadata.rows)
    for request in (*requests, note_request(token, server.leader.wall(), is_writer=is_writer)):
        server.propose(Command.SYSTEM_METADATA, request).addErrback(lambda _: None)  # the deletion then fails too
