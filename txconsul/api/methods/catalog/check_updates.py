"""
Gives checks the new name and tags of their service, after the write of the service and before its reply.

The checks are no part of that write, since it would undo what pending writes do to them. The token that may write the
service by both names may also write its checks.
"""

from __future__ import annotations

from itertools import batched
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import deferLater

from txconsul.api.methods.catalog.large_removals import BATCH_COMMANDS
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck
from txconsul.records.kv.sessions import SessionRequest
from txconsul.records.txn import TxnRequest
from txconsul.state.catalog.outdated_checks import needs_update, update_request
from txconsul.state.schema.names import SESSION_CHECK

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.schema.tables import Pair

#: How often checks of the type session wait for pending writes, and how long each time.
PAUSES_MAX = 20
PAUSE_SECONDS = 0.05


def after_registration(server: ServerContext, request: RegisterRequest) -> Deferred[None] | None:
    """Update the checks of a registered service. @return: None if none needs it."""
    return None if request.service is None else _update_instances(server, [(request.node, request.service.id)])


def after_transaction(server: ServerContext, request: TxnRequest) -> Deferred[None] | None:
    """Update the checks of the services that a transaction has written. @return: None if none needs it."""
    written = [op.service for op in request.ops or () if op.service is not None and op.service.verb in ("set", "cas")]
    return _update_instances(server, [(op.node, op.service.id) for op in written]) if written else None


def _update_instances(server: ServerContext, instances: list[Pair]) -> Deferred[None] | None:
    tables = server.store.tables
    keys = [
        key
        for node, id in dict.fromkeys(instances)
        for key in tables.checks_by_instance.unsorted_keys((node.lower(), id.lower()))
        if needs_update(tables, tables.checks.rows[key])
    ]
    return Deferred.fromCoroutine(_update(server, keys)) if keys else None


async def _update(server: ServerContext, keys: list[Pair]) -> None:
    """
    Propose a command for each check. If its comparison fails, another write has updated or deleted the check. After a
    restore or the loss of leadership, the leader's repairs do the rest.
    """
    term, tables = server.term, server.store.tables
    for attempt in range(1 + PAUSES_MAX):
        if attempt:
            await deferLater(server.clock, PAUSE_SECONDS)
        postponed = []
        for batch in batched(keys, BATCH_COMMANDS, strict=False):
            stored = {key: tables.checks.rows.get(key) for key in batch}
            checks = {key: check for key, check in stored.items() if check and needs_update(tables, check)}
            unsafe = _changing_session_checks(server, checks)
            postponed += unsafe
            requests = [update_request([check]) for key, check in checks.items() if key not in unsafe]
            proposals = [term.propose(Command.TXN, request) for request in requests]
            outcomes = await DeferredList(proposals, consumeErrors=True)
            if not all(is_applied for is_applied, _ in outcomes):
                return
        if not (keys := postponed):
            return


def _changing_session_checks(server: ServerContext, checks: dict[Pair, HealthCheck]) -> list[Pair]:
    """
    Return the checks of the type session at nodes where a pending write may create or end a session. That changes their
    status but not their index, so the comparison would not notice it.
    """
    keys = [key for key, check in checks.items() if check.type == SESSION_CHECK]
    if not keys:
        return []
    nodes = set()
    for command in server.consensus.unapplied() or ():
        if isinstance(command, RegisterRequest | DeregisterRequest):
            nodes.add(command.node.lower())
        elif isinstance(command, SessionRequest):
            nodes.add((server.store.sessions.get(command.session.id)[1] or command.session).node.lower())
        elif isinstance(command, TxnRequest):
            nodes.update([op.service.node.lower() for op in command.ops or () if op.service is not None])
            nodes.update([op.check.check.node.lower() for op in command.ops or () if op.check is not None])
    return [key for key in keys if key[0] in nodes]
