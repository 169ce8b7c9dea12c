"""Notes the deletion of tokens in a secured cluster; see L{txconsul.state.acl.deletion_notes}."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.api.methods.acl.token_preparation import has_expired
from txconsul.basics.steps import Steps, finish
from txconsul.records.acl.objects import ACLToken
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataRequest
from txconsul.state.acl.deletion_notes import dropping_requests, drops_note, note_request

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: The most notes that are written at once, since each delays replication by 10 ms. Twice as many may be dropped.
BATCH_MAX = 100


def noting_requests(server: ServerContext, tokens: Iterable[ACLToken]) -> Steps[list[SystemMetadataRequest]]:
    """
    Return the commands that note the deletion of some tokens, followed by those that drop notes above the limit.

    Any token may have C{acl:write} in some snapshot. But ordinary logins get no note, because they are too many. Of a
    large number of tokens, those with C{acl:write} come first.
    """
    tables = server.store.tables
    all_writers = ACLWriters(tables.acl.roles.rows, tables.acl.policies.rows)
    writers, ordinary = list[SystemMetadataRequest](), list[SystemMetadataRequest]()
    for token in tokens:
        yield
        if has_expired(token, server.leader):
            continue
        if token in all_writers:
            writers.append(note_request(token, server.leader.wall(), is_writer=True))
        elif not token.auth_method:
            ordinary.append(note_request(token, server.leader.wall(), is_writer=False))
    requests = [*writers, *ordinary][:BATCH_MAX]
    if requests and not any(map(drops_note, server.consensus.unapplied() or ())):
        requests += dropping_requests(tables.metadata.rows)[: 2 * BATCH_MAX]
    return requests


def propose_note(server: ServerContext, token: ACLToken) -> None:
    """
    Propose the note of a token. Propose its deletion in the same turn: then no restore comes between the two, and the
    deletion is never committed without the note.
    """
    server.present_term().hold_for_restore()
    for request in finish(noting_requests(server, [token])):
        server.propose(Command.SYSTEM_METADATA, request).addErrback(lambda _: None)  # the deletion then fails too
