"""
Txn: several operations that are applied together, or not at all.

Source: Consul's documentation of the transaction HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.methods.acl.write_permissions import WritePermissions, require_service_write
from txconsul.api.methods.catalog.check_updates import after_transaction
from txconsul.api.methods.catalog.registration import (
    prepare_check,
    prepare_node,
    prepare_service,
    refuse_peer,
    validate_node_id,
)
from txconsul.api.methods.kv.keys import STORING_VERBS, WRITE_VERBS, check_verb
from txconsul.api.methods.mesh import envoy_customizations
from txconsul.api.methods.mixed_servers import NamedPorts, may_compare_all_fields
from txconsul.api.methods.new_capitals import validate_new_names
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, read, write
from txconsul.errors import RequestRefused, TooLarge
from txconsul.language.go.quote import quote
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.txn import (
    TXN_OPS_MAX,
    TxnCheckOp,
    TxnError,
    TxnKVOp,
    TxnNodeOp,
    TxnOp,
    TxnReadRequest,
    TxnRequest,
    TxnResponse,
    TxnResult,
    TxnServiceOp,
)

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

_DELETIONS = ("delete", "delete-cas")
_CHANGES = ("set", "cas", *_DELETIONS)
_READ_ONLY = "cannot write in a read-only transaction"


def writes(op: TxnOp) -> bool:
    """Return whether an operation of a transaction changes anything."""
    if op.kv is not None:
        return op.kv.verb in WRITE_VERBS
    for operation in (op.node, op.service, op.check, op.session):
        if operation is not None:
            return operation.verb != "get"
    return False


class _InvalidOperation(RequestRefused):
    """One operation is not valid."""


class _WriteContext(NamedTuple):
    """What a transaction needs to change anything."""

    leader: LeaderContext
    permissions: WritePermissions
    named_ports: NamedPorts


def _prepare(store: Store, op: TxnOp, authorizer: Authorizer, write_context: _WriteContext | None) -> TxnOp:
    """
    Validate, authorize and complete one operation of a transaction. Only its first field that is set is used.

    @param write_context: None in a transaction that only reads.
    @raise RequestRefused: it is not valid; the message says why.
    """
    if op.kv is not None:
        _validate_key_operation(store, op.kv, authorizer, None if write_context is None else write_context.leader)
        return TxnOp(kv=op.kv)
    if op.node is not None:
        if _is_write_verb("node", op.node.verb):
            return TxnOp(node=_prepare_node(store, op.node, _for_write(write_context)))
        if write_context is not None:
            validate_node_id(store, op.node.node.id)
        return TxnOp(node=op.node)
    if op.service is not None:
        is_write = _is_write_verb("service", op.service.verb)
        return TxnOp(
            service=_prepare_service(store, op.service, authorizer, _for_write(write_context))
            if is_write
            else _prepare_service_read(op.service)
        )
    if op.check is not None:
        is_write = _is_write_verb("check", op.check.verb)
        return TxnOp(
            check=_prepare_check(store, op.check, _for_write(write_context).permissions) if is_write else op.check
        )
    if op.session is None:
        raise _InvalidOperation("unknown operation type")
    if op.session.verb != "delete":
        raise _InvalidOperation(f"unknown session operation: {op.session.verb}")
    if write_context is None:
        raise _InvalidOperation(_READ_ONLY)
    _, session = store.sessions.get(op.session.session.id)
    if session is not None:  # Consul checks nothing here: any client that knows the ID could destroy the session
        authorizer.require("write", "session", session.node)
    return TxnOp(session=op.session)


def _for_write(write_context: _WriteContext | None) -> _WriteContext:
    if write_context is None:
        raise _InvalidOperation(_READ_ONLY)
    return write_context


def _validate_key_operation(store: Store, op: TxnKVOp, authorizer: Authorizer, leader: LeaderContext | None) -> None:
    key = op.dir_ent.key
    if leader is None and op.verb in WRITE_VERBS:
        raise _InvalidOperation(_READ_ONLY)
    if not check_verb(store, op.verb, op.dir_ent, authorizer, leader):
        raise _InvalidOperation(f"failed to lock key {quote(key)} due to lock delay")
    # clients drop a leading slash from the names that they read and delete
    is_unreachable = op.verb in STORING_VERBS and key.startswith(b"/") and store.kv.get(key)[1] is None
    if is_unreachable and leader is not None and not leader.disable_kv_key_validation:
        raise _InvalidOperation(
            f"Invalid key name {quote(key)}: it may not begin with '/'."
            " See disable_kv_key_validation in the agent configuration."
        )


def _prepare_node(store: Store, op: TxnNodeOp, write_context: _WriteContext) -> TxnNodeOp:
    leader, permissions, _ = write_context
    refuse_peer("apply", op.node.peer_name)
    prepare_node(store, op.node.node, op.node.id)
    if op.verb in _DELETIONS:
        permissions.require_node(op.node.node)
    else:
        validate_new_names(store, op.node.node)
        permissions.require_node_update(op.node)
    stored = store.tables.nodes.rows.get(op.node.node.lower())
    has_locality = op.node.locality is not None or (stored is not None and stored.locality is not None)
    return msgspec.structs.replace(op, compares_all_fields=has_locality and may_compare_all_fields(leader))


def _prepare_service_read(op: TxnServiceOp) -> TxnServiceOp:
    """Keep only what names the instance. The rest is not validated, and other servers might fail to decode it."""
    return msgspec.structs.replace(op, service=NodeService(id=op.service.id, peer_name=op.service.peer_name))


def _prepare_service(
    store: Store, op: TxnServiceOp, authorizer: Authorizer, write_context: _WriteContext
) -> TxnServiceOp:
    leader, permissions, named_ports = write_context
    refuse_peer("apply", op.service.peer_name)
    service = prepare_service(op.service)
    if op.verb in _DELETIONS:
        require_service_write(authorizer, service)
        permissions.require_stored_service(op.node, service.id)
        named_ports.note_deletion(op.node, service.id)
    else:
        validate_new_names(store, op.node, service)
        permissions.require_service(op.node, service)
        envoy_customizations.require_in_catalog(store, leader, authorizer, op.node, service)
        service = named_ports.service_to_propose(op.node, service)
    versions = (service, store.catalog.service(op.node, service.id) or service)
    needs_mark = any(one.socket_path or one.locality is not None for one in versions)
    return msgspec.structs.replace(
        op, service=service, compares_all_fields=needs_mark and may_compare_all_fields(leader)
    )


def _prepare_check(store: Store, op: TxnCheckOp, permissions: WritePermissions) -> TxnCheckOp:
    refuse_peer("apply", op.check.peer_name)
    check = prepare_check(op.check, op.check.node)
    if op.verb not in _DELETIONS:
        validate_new_names(store, check.node, checks=[check])
    permissions.require_check(check)
    return msgspec.structs.replace(op, check=check)


def _is_write_verb(kind: str, verb: str) -> bool:
    if verb in _CHANGES:
        return True
    if verb != "get":
        raise _InvalidOperation(f"unknown {kind} operation: {verb}")
    return False


def _prepare_all(
    store: Store, ops: tuple[TxnOp, ...], authorizer: Authorizer, leader: LeaderContext | None
) -> tuple[tuple[TxnOp, ...], tuple[TxnError, ...]]:
    """Validate and complete a transaction's operations. Return the valid operations, and the errors of the rest."""
    if len(ops) > TXN_OPS_MAX:  # no agent sends more, but other programs can use RPC
        raise TooLarge(f"Transaction contains too many operations ({len(ops)} > {TXN_OPS_MAX})")
    prepared, errors = [], []
    write_context = None
    if leader is not None:
        permissions = WritePermissions(store, leader.pending, authorizer)
        write_context = _WriteContext(leader, permissions, NamedPorts(store, leader))
    for position, op in enumerate(ops):
        try:
            prepared.append(_prepare(store, op, authorizer, write_context))
        except RequestRefused as error:
            errors.append(TxnError(op_index=position, what=str(error)))
    return tuple(prepared), tuple(errors)


class _ReadableResults:
    """The results that the token may read: C{count} of them."""

    def __init__(self, results: Iterable[TxnResult], authorizer: Authorizer, count: int) -> None:
        self._results = results
        self._authorizer = authorizer
        self._count = count

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[TxnResult]:
        return (result for result in self._results if acl_filters.result(self._authorizer, result))


def _readable_response(response: TxnResponse, authorizer: Authorizer) -> Steps[TxnResponse]:
    """Return the part of a response that the token may read. Long results are read twice instead of being copied."""
    results = response.results
    if results is None or authorizer.reads_all:
        return response
    if isinstance(results, tuple):
        visible = yield from long_reads.filter_readable(authorizer, [*results], acl_filters.result)
        return TxnResponse(results=tuple(visible))
    count = 0
    for batch in long_reads.in_steps(results):
        count += len(authorizer.filter_readable(batch, acl_filters.result))
        yield
    readable: Any = _ReadableResults(results, authorizer, count)
    return TxnResponse(results=readable)


@write(
    "Txn.Apply",
    TxnRequest,
    Command.TXN,
    follow_up=after_transaction,
    visible=_readable_response,
    timer="txn.apply",
    reply=TxnResponse,
)
def apply(store: Store, request: TxnRequest, authorizer: Authorizer, leader: LeaderContext) -> TxnRequest | NoCommit:
    """Apply operations together; returns a L{TxnResponse}."""
    ops, errors = _prepare_all(store, request.ops or (), authorizer, leader)
    if errors:
        return NoCommit(TxnResponse(errors=errors))
    return TxnRequest(datacenter=request.datacenter, ops=ops)


@read("Txn.Read", TxnReadRequest, lambda request: (), timer="txn.read")
def read_all(
    store: Store, request: TxnReadRequest, authorizer: Authorizer
) -> long_reads.Rows[tuple[TxnResponse, bool]]:
    """
    Run a read-only transaction; returns C{(response, whether the operations were carried out)}.

    Invalid ones are reported without reading; then nothing is known of the state.
    """
    ops, errors = _prepare_all(store, request.ops or (), authorizer, None)
    if errors:
        return 0, (TxnResponse(errors=errors), False)
    return 0, ((yield from _readable_response(store.read_txn(ops), authorizer)), True)
