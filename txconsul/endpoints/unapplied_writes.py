"""What the leader's proposals will do before a new write is applied. The state does not show that yet."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from txconsul.records.acl import objects as acl
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.txn import TxnCheckOp, TxnNodeOp, TxnRequest, TxnServiceOp, TxnSessionOp
from txconsul.state.db.uuid_keys import digits

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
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


def may_begin_lock_delay(store: Store, leader: LeaderContext, wanted: DirEntry) -> bool:
    """Return whether another session holds a key, has a lock delay, and may be ended by a proposal."""
    stored = store.kv.get(wanted.key)[1]
    holder = None if stored is None else store.tables.sessions.rows.get(stored.session.lower())
    if holder is None or holder.lock_delay <= 0 or holder.id == wanted.session.lower():
        return False
    return any(_may_end(command, holder) for command in leader.unapplied() or () if type(command) in _ENDING_SESSIONS)


def _may_end(write: object, session: Session) -> bool:
    """Return whether a command, or a part of one, destroys a session, or fails or removes something on its node."""
    node = session.node.lower()
    match write:
        case SessionRequest(op="destroy") | TxnSessionOp():
            return write.session.id.lower() == session.id
        case DeregisterRequest() | TxnServiceOp(verb="delete" | "delete-cas"):
            return write.node.lower() == node
        case TxnNodeOp(verb="delete" | "delete-cas"):
            return write.node.node.lower() == node
        case TxnCheckOp(verb="delete" | "delete-cas"):
            return write.check.node.lower() == node
        case TxnCheckOp(verb="set" | "cas"):
            return _may_end(write.check, session)
        case HealthCheck():
            return write.node.lower() == node and write.status in ("", CRITICAL)
        case RegisterRequest() if write.node.lower() == node:
            return any(_may_end(check, session) for check in (write.check, *(write.checks or ())))
        case TxnRequest():
            parts = (op.node or op.service or op.check or op.session for op in write.ops or () if op.kv is None)
            return any(_may_end(part, session) for part in parts)
    return False
