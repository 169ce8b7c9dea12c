"""What the leader's proposals will do before a new write is applied. The state does not show that yet."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import TYPE_CHECKING

from txconsul.records.acl import objects as acl
from txconsul.records.catalog.nodes import DeregisterRequest, Node, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest, session_check_ids
from txconsul.records.txn import TxnCheckOp, TxnNodeOp, TxnRequest, TxnServiceOp, TxnSessionOp
from txconsul.state.db.uuid_keys import digits
from txconsul.state.schema.names import SESSION_CHECK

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


def is_acl_object_written(leader: LeaderContext, *ids: str) -> bool:
    """Return whether a proposal writes or deletes an ACL object, of any kind, with one of these IDs or names."""
    keys = {digits(id) for id in ids}
    return any(digits(id) in keys for command in leader.unapplied() or () for id in _written_acl_ids(command))


def _written_acl_ids(command: object) -> Iterable[str]:
    match command:
        case acl.ACLTokenBatchSetRequest():
            return [token.accessor_id for token in command.tokens or ()]
        case (
            acl.ACLPolicyBatchSetRequest(policies=rows)
            | acl.ACLRoleBatchSetRequest(roles=rows)
            | acl.ACLBindingRuleBatchSetRequest(binding_rules=rows)
        ):
            return [row.id for row in rows or ()]
        case acl.ACLAuthMethodBatchSetRequest():
            return [method.name for method in command.auth_methods or ()]
        case acl.ACLAuthMethodBatchDeleteRequest():
            return command.auth_method_names or ()
    return _deleted_ids(command)


def is_proposed_token(leader: LeaderContext, id: str) -> bool:
    """Return whether a proposal writes a token with this accessor ID or secret."""
    writes = [command for command in leader.unapplied() or () if isinstance(command, acl.ACLTokenBatchSetRequest)]
    return any(id in {token.accessor_id, token.secret_id} for write in writes for token in write.tokens or ())


def proposed_entries(leader: LeaderContext, entry: ConfigEntry) -> list[ConfigEntry | None]:
    """Return each version of a config entry that is proposed but not yet applied; None stands for a deletion."""
    return [
        None if command.op.startswith("delete") else command.entry
        for command in leader.unapplied() or ()
        if isinstance(command, ConfigEntryRequest)
        and (command.entry.KIND, command.entry.entry_name.lower()) == (entry.KIND, entry.entry_name.lower())
    ]


def proposed_services(writes: Iterable[object], node: str, id: str) -> Iterator[NodeService | None]:
    """Yield each version that C{writes} give to a service instance, or None if deleted. Pass names in lower case."""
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
        if _NodeChanges(tables, holder.node, commands).may_end(holder):
            return True
    return False


class _NodeChanges:
    """What commands may do to the sessions and checks of one node. Names and IDs are in lower case."""

    def __init__(self, tables: Tables, node: str, commands: Iterable[object]) -> None:
        self._tables = tables
        self._node = node.lower()
        self._is_removed = False
        self._removed_services: set[str] = set()
        #: The checks that become critical or are removed.
        self._failed_checks: set[str] = set()
        self._written_checks: list[HealthCheck] = []
        self._created_sessions: list[Session] = []
        self._destroyed_sessions: set[str] = set()
        for command in commands:
            if type(command) in _ENDING_SESSIONS:
                self._add(command)

    def _add(self, write: object) -> None:
        """Note how a Raft command, or a part of one, changes this node's services, checks and sessions."""
        node = self._node
        match write:
            case SessionRequest(op="destroy") | TxnSessionOp():
                self._destroyed_sessions.add(write.session.id.lower())
            case SessionRequest(op="create") if write.session.node.lower() == node:
                self._created_sessions.append(write.session)
            case DeregisterRequest(peer_name="") if write.node.lower() == node:
                if write.service_id:
                    self._removed_services.add(write.service_id.lower())
                elif write.check_id:
                    self._failed_checks.add(write.check_id.lower())
                else:
                    self._is_removed = True
            case TxnServiceOp(verb="delete" | "delete-cas") if write.node.lower() == node:
                self._removed_services.add(write.service.id.lower())
            case TxnNodeOp(verb="delete" | "delete-cas") if write.node.node.lower() == node:
                self._is_removed = True
            case TxnCheckOp(verb="delete" | "delete-cas") if write.check.node.lower() == node:
                self._failed_checks.add(write.check.check_id.lower())
            case TxnCheckOp(verb="set" | "cas"):
                self._add(write.check)
            case HealthCheck() if write.node.lower() == node:
                self._written_checks.append(write)
                if write.status in ("", CRITICAL):
                    self._failed_checks.add(write.check_id.lower())
            case RegisterRequest(peer_name="") if write.node.lower() == node:
                for check in (write.check, *(write.checks or ())):
                    self._add(check)
            case TxnNodeOp(verb="set" | "cas") if write.node.node.lower() != node:
                self._add(write.node)
            case RegisterRequest(peer_name="") | Node():  # another name for its ID deletes the node
                self._is_removed |= node in self._tables.nodes_by_id.unsorted_keys(write.id.lower())
            case TxnRequest():
                for op in write.ops or ():
                    if op.kv is None:
                        self._add(op.node or op.service or op.check or op.session)

    def may_end(self, session: Session) -> bool:
        """
        Return whether the commands may end a session of the node.

        Chains of sessions can have any length, and are not followed. With a check of the type session, the end of any
        session that such a check follows counts.
        """
        checks = self._versions({id.lower() for id in session_check_ids(session)})
        if self._is_removed or session.id.lower() in self._destroyed_sessions or any(map(self._fails, checks)):
            return True
        if not any(check.type == SESSION_CHECK for check in checks):
            return False
        followed = {check.definition.session_name for check in self._written_checks if check.type == SESSION_CHECK}
        return any(
            other.name in followed or (self._node, other.name) in self._tables.checks_by_session_name
            for other in self._ending_sessions()
        )

    def _versions(self, ids: set[str]) -> list[HealthCheck]:
        """Return the stored and the written versions of some checks."""
        stored = filter(None, (self._tables.checks.rows.get((self._node, id)) for id in ids))
        return [*stored, *(check for check in self._written_checks if check.check_id.lower() in ids)]

    def _fails(self, check: HealthCheck) -> bool:
        return check.check_id.lower() in self._failed_checks or check.service_id.lower() in self._removed_services

    def _ending_sessions(self) -> Iterator[Session]:
        """Yield the node's sessions that are destroyed or lose a check."""
        tables, node = self._tables, self._node
        failed = self._failed_checks | {check.check_id.lower() for check in self._written_checks if self._fails(check)}
        for service in self._removed_services:
            failed.update(id for _, id in tables.checks_by_instance.unsorted_keys((node, service)))
        session_ids = (id for check in failed for id in tables.sessions_by_check.unsorted_keys((node, check)))
        for id in chain(self._destroyed_sessions, session_ids):
            if (session := tables.sessions.rows.get(id)) is not None and session.node.lower() == node:
                yield session
        for session in self._created_sessions:
            checks = {id.lower() for id in session_check_ids(session)}
            if session.id.lower() in self._destroyed_sessions or not failed.isdisjoint(checks):
                yield session
