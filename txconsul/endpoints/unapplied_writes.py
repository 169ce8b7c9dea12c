"""What the leader's proposals will do before a new write is applied. The state does not show that yet."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from txconsul.records.acl import objects as acl
from txconsul.records.catalog.nodes import DeregisterRequest, Node, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.txn import TxnCheckOp, TxnNodeOp, TxnRequest, TxnServiceOp, TxnSessionOp
from txconsul.state.db.uuid_keys import digits

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.schema.tables import Tables
    from txconsul.state.store import Store

_ENDING_SESSIONS = frozenset({SessionRequest, RegisterRequest, DeregisterRequest, TxnRequest})


def is_being_deleted(leader: LeaderContext, id: str) -> bool:
    """Return whether a proposal deletes an ACL object or a prepared query. An update would create it again."""
    return any(digits(id) == digits(other) for command in leader.unapplied() or () for other in _deleted_ids(command))


def _deleted_ids(command: object) -> Iterable[str]:
    match command:
        case (
            acl.ACLTokenBatchDeleteRequest(token_ids=ids)
            | acl.ACLPolicyBatchDeleteRequest(policy_ids=ids)
            | acl.ACLRoleBatchDeleteRequest(role_ids=ids)
            | acl.ACLBindingRuleBatchDeleteRequest(binding_rule_ids=ids)
        ):
            return ids or ()
        case PreparedQueryRequest(op="delete", query=PreparedQuery(id=id)):
            return (id,)
    return ()


def is_proposed_token(leader: LeaderContext, id: str) -> bool:
    """Return whether a proposal writes a token with this accessor ID or secret."""
    writes = [command for command in leader.unapplied() or () if isinstance(command, acl.ACLTokenBatchSetRequest)]
    return any(id in {token.accessor_id, token.secret_id} for write in writes for token in write.tokens or ())


def proposed_entries(leader: LeaderContext, entry: ConfigEntry) -> list[ConfigEntry | None]:
    """Return the versions that proposals give to a config entry; None for a deletion."""
    return [
        None if command.op.startswith("delete") else command.entry
        for command in leader.unapplied() or ()
        if isinstance(command, ConfigEntryRequest)
        and (command.entry.KIND, command.entry.entry_name.lower()) == (entry.KIND, entry.entry_name.lower())
    ]


def proposed_services(writes: Iterable[object], node: str, id: str) -> Iterator[NodeService | None]:
    """Yield the versions that commands give to an instance; None for a deletion. The names are in lower case."""
    for write in writes:
        match write:
            case RegisterRequest(service=NodeService() as new) | TxnServiceOp(verb="set" | "cas", service=new):
                if (write.node.lower(), new.id.lower()) == (node, id):
                    yield new
            case TxnServiceOp(verb="delete" | "delete-cas"):
                if (write.node.lower(), write.service.id.lower()) == (node, id):
                    yield None
            case DeregisterRequest() if write.node.lower() == node:
                if write.service_id.lower() == id or not (write.service_id or write.check_id):
                    yield None
            case TxnNodeOp(verb="delete" | "delete-cas") if write.node.node.lower() == node:
                yield None
            case TxnRequest():
                yield from proposed_services((op.node or op.service for op in write.ops or ()), node, id)


def may_begin_lock_delay(store: Store, leader: LeaderContext, wanted: DirEntry) -> bool:
    """Return whether another session holds a key or gets it next, has a lock delay, and may be ended by a proposal."""
    tables, commands = store.tables, leader.unapplied() or ()
    locks = (command.dir_ent for command in commands if type(command) is KVSRequest and command.op == "lock")
    for entry in (store.kv.get(wanted.key)[1], next((lock for lock in locks if lock.key == wanted.key), None)):
        holder = None if entry is None else tables.sessions.rows.get(entry.session.lower())
        if holder is None or holder.lock_delay <= 0 or holder.id == wanted.session.lower():
            continue
        if any(_may_end(tables, command, holder) for command in commands if type(command) in _ENDING_SESSIONS):
            return True
    return False


def _may_end(tables: Tables, write: object, session: Session) -> bool:
    """Return whether a command, or a part of one, destroys a session, or fails or removes something on its node."""
    node = session.node.lower()
    match write:
        case SessionRequest(op="destroy") | TxnSessionOp():
            ended = tables.sessions.rows.get(write.session.id.lower())
            if ended is None or ended.node.lower() != node:
                return False
            return ended.id == session.id or (node, ended.name) in tables.checks_by_session_name
        case DeregisterRequest() | TxnServiceOp(verb="delete" | "delete-cas"):
            return write.node.lower() == node
        case TxnNodeOp(verb="delete" | "delete-cas"):
            return write.node.node.lower() == node
        case TxnCheckOp(verb="delete" | "delete-cas"):
            return write.check.node.lower() == node
        case TxnCheckOp(verb="set" | "cas"):
            return _may_end(tables, write.check, session)
        case HealthCheck():
            return write.node.lower() == node and write.status in ("", CRITICAL)
        case RegisterRequest() if write.node.lower() == node:
            return any(_may_end(tables, check, session) for check in (write.check, *(write.checks or ())))
        case TxnNodeOp(verb="set" | "cas") if write.node.node.lower() != node:
            return _may_end(tables, write.node, session)
        case RegisterRequest() | Node():  # another name for its ID deletes the node
            return node in tables.nodes_by_id.unsorted_keys(write.id.lower())
        case TxnRequest():
            parts = (op.node or op.service or op.check or op.session for op in write.ops or () if op.kv is None)
            return any(_may_end(tables, part, session) for part in parts)
    return False
