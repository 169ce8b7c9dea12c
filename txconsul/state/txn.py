"""
Transactions: operations on keys, nodes, services and checks that are all applied or none.

All operations are tried, so that the response lists every failed one. If one fails, everything is rolled back.

Source: Consul's documentation of the transaction HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from txconsul.errors import Corrupt, InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.txn import (
    TxnCheckOp,
    TxnError,
    TxnKVOp,
    TxnNodeOp,
    TxnOp,
    TxnResponse,
    TxnResult,
    TxnServiceOp,
    TxnSessionOp,
)
from txconsul.state.db.sorted_rows import Range
from txconsul.state.schema.tables import NAMELESS_CHECK

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The results of an operation. The entries of large trees are converted to results lazily.
Found = list[TxnResult | Range[DirEntry]]


class LazyResults:
    """Results that include large trees. Only the part of the response that is being written is in memory."""

    __slots__ = ("_found", "_length")

    def __init__(self, results: Found) -> None:
        self._found = results
        self._length = sum([len(item) if type(item) is Range else 1 for item in results])

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[TxnResult]:
        for item in self._found:
            if isinstance(item, Range):
                for entry in item:
                    yield TxnResult(kv=entry)
            else:
                yield item


#: A row of the catalog.
Row = Node | NodeService | HealthCheck


class UnknownVerb(Corrupt):
    """
    A committed transaction has an unknown operation: the server stops, because its state would differ from others.
    """


def transact(store: Store, index: int, operations: Iterable[TxnOp]) -> TxnResponse:
    """
    Run a transaction.

    @param index: the entry's index; ignored for read-only operations.
    @return: results, or errors.
    @raise UnknownVerb: an operation is unknown.
    """
    tables = store.tables
    savepoint = tables.mark()
    results: Found = []
    errors: list[TxnError] = []
    for op_index, operation in enumerate(operations):
        try:
            results += _run_operation(store, index, operation)
        except InvalidRequest as error:
            errors.append(TxnError(op_index=op_index, what=str(error)))
    if errors:
        tables.rollback(savepoint)
        return TxnResponse(errors=tuple(errors))
    all_results: Any = LazyResults(results) if Range in map(type, results) else tuple(results)
    return TxnResponse(results=all_results)


def _run_operation(store: Store, index: int, operation: TxnOp) -> Found:
    if operation.kv is not None:
        return _run_kv(store, index, operation.kv)
    if operation.node is not None:
        return _run_node(store, index, operation.node)
    if operation.service is not None:
        return _run_service(store, index, operation.service)
    if operation.check is not None:
        return _run_check(store, index, operation.check)
    if operation.session is not None:
        return _run_session(store, index, operation.session)
    raise UnknownVerb("a transaction without a known operation")


# ---- keys ----


def _run_kv(store: Store, index: int, operation: TxnKVOp) -> Found:
    kv, entry, verb = store.kv, operation.dir_ent, operation.verb
    key = entry.key
    match verb:
        case "set":
            return _without_value(kv.set(index, entry))
        case "cas":
            return _without_value(_require(kv.cas(index, entry), f"failed to set key {quote(key)}, index is stale"))
        case "lock":
            failure = f"failed to lock key {quote(key)}, lock is already held"
            return _without_value(_require(kv.lock(index, entry), failure))
        case "unlock":
            failure = f"failed to unlock key {quote(key)}, lock isn't held, or is held by another session"
            return _without_value(_require(kv.unlock(index, entry), failure))
        case "delete":
            kv.delete(index, key)
        case "delete-cas":
            if not kv.delete_cas(index, entry.modify_index, key):
                raise InvalidRequest(f"failed to delete key {quote(key)}, index is stale")
        case "delete-tree":
            kv.delete_tree(index, key)
        case "get-tree":
            entries = kv.list(key)[1]
            return [entries] if isinstance(entries, Range) else [TxnResult(kv=row) for row in entries]
        case _:
            return _run_kv_read(kv.get(key)[1], entry, verb)
    return []


def _run_kv_read(present: DirEntry | None, entry: DirEntry, verb: str) -> Found:
    key = quote(entry.key)
    match verb:
        case "get":
            return [TxnResult(kv=_require(present, f"key {key} doesn't exist"))]
        case "get-or-empty":
            return [TxnResult(kv=replace(entry, value=None) if present is None else present)]
        case "check-not-exists":
            if present is not None:
                raise InvalidRequest(f"key {key} exists")
            return []
        case "check-session":
            present = _require(present, f"failed to check session, key {key} doesn't exist")
            if present.session != entry.session:
                both = f"{quote(present.session)} != {quote(entry.session)}"
                raise InvalidRequest(f"failed session check for key {key}, current session {both}")
            return _without_value(present)
        case "check-index":
            present = _require(present, f"failed to check index, key {key} doesn't exist")
            if present.modify_index != entry.modify_index:
                both = f"{present.modify_index} != {entry.modify_index}"
                raise InvalidRequest(f"failed index check for key {key}, current modify index {both}")
            return _without_value(present)
    raise UnknownVerb(f"unknown KV verb {quote(verb)}")


def _require(entry: DirEntry | None, failure: str) -> DirEntry:
    if entry is None:
        raise InvalidRequest(failure)
    return entry


def _without_value(entry: DirEntry) -> Found:
    return [TxnResult(kv=replace(entry, value=None))]


# ---- the catalog ----


#: The verbs that delete, each with the start of Consul's error for a check without a name.
_DELETIONS = {"delete": "check lookup failed", "delete-cas": "check lookup failed: failed check lookup"}
_VERBS = frozenset({"get", "set", "cas", *_DELETIONS})


def _store_of(store: Store, peer: str, verb: str) -> Store:
    """The store of an operation's rows. Anybody can read with any name, so that must not create a store."""
    return store.of_peer_for_reading(peer) if verb == "get" else store.of_peer(peer)


def _run_node(store: Store, index: int, operation: TxnNodeOp) -> Found:
    store = _store_of(store, operation.node.peer_name, operation.verb)
    node, verb, tables = operation.node, operation.verb, store.tables
    what = f"node {quote(node.node)}"
    _compare(verb, "Node", what, node, tables.nodes.rows.get(node.node.lower()))
    if verb in _DELETIONS:
        store.registrations.delete_node(index, node.node)
        return []
    if verb != "get":
        _write(
            verb, partial(store.registrations.ensure_node, updates_locality=operation.compares_all_fields), index, node
        )
    stored = tables.node_by_id(node.id) if node.id else tables.nodes.rows.get(node.node.lower())
    return _on_missing_row(verb, what) if stored is None else [TxnResult(node=stored)]


def _run_service(store: Store, index: int, operation: TxnServiceOp) -> Found:
    store = _store_of(store, operation.service.peer_name, operation.verb)
    node, service, verb = operation.node, operation.service, operation.verb
    what = f"service {quote(service.id)} on node {quote(node)}"
    _compare(verb, "Service", what, service, store.catalog.service(node, service.id))
    if verb in _DELETIONS:
        store.registrations.delete_service(index, node, service.id)
        return []
    if verb != "get":
        store.registrations.ensure_service(index, node, service, compares_all_fields=operation.compares_all_fields)
    stored = store.catalog.service(node, service.id)
    return _on_missing_row(verb, what) if stored is None else [TxnResult(service=stored)]


def _run_check(store: Store, index: int, operation: TxnCheckOp) -> Found:
    store = _store_of(store, operation.check.peer_name, operation.verb)
    check, verb = operation.check, operation.verb
    what = f"check {quote(check.check_id)} on node {quote(check.node)}"
    if verb in _DELETIONS:
        _require_check_name(check, _DELETIONS[verb])
    _compare(verb, "check", what, check, store.catalog.check(check.node, check.check_id))
    if verb in _DELETIONS:
        store.registrations.delete_check(index, check.node, check.check_id)
        return []
    if verb != "get":
        _write(verb, store.registrations.ensure_check, index, check)
    _require_check_name(check, "failed check lookup")
    stored = store.catalog.check(check.node, check.check_id)
    return _on_missing_row(verb, what) if stored is None else [TxnResult(check=stored)]


def _compare(verb: str, kind: str, what: str, row: Row, present: Row | None) -> None:
    """
    @raise InvalidRequest: the operation depends on the index of the present row, which is another one.
    @raise UnknownVerb: there is no such operation.
    """
    if verb == "cas" and not _comparison_holds(row.modify_index, present):
        raise InvalidRequest(f"failed to set {what}, index is stale")
    if verb == "delete-cas" and (present is None or present.modify_index != row.modify_index):
        raise InvalidRequest(f"failed to delete {what}, index is stale")
    if verb not in _VERBS:
        raise UnknownVerb(f"unknown {kind} verb {quote(verb)}")


def _comparison_holds(compared: int, present: Row | None) -> bool:
    """Whether an index is that of the present row; 0 if there must be none."""
    return compared == 0 if present is None else compared != 0 and compared == present.modify_index


def _write[N: (Node, HealthCheck)](verb: str, ensure: Callable[[int, N], None], index: int, row: N) -> None:
    """
    Write a node or a check. If a comparison has succeeded but the catalog refuses the write (the name is taken, or the
    node or service does not exist), this is not an error in Consul: the transaction succeeds, and the operation has
    changed nothing.
    """
    try:
        ensure(index, row)
    except InvalidRequest:
        if verb == "set":
            raise


def _on_missing_row(verb: str, what: str) -> Found:
    """There is no row: the one to read does not exist, or the catalog refused it (L{_write})."""
    if verb == "get":
        raise InvalidRequest(f"{what} doesn't exist")
    return []


def _require_check_name(check: HealthCheck, looking: str) -> None:
    """@raise InvalidRequest: the check has no node or no id."""
    if not (check.node and check.check_id):
        raise InvalidRequest(f"{looking}: {NAMELESS_CHECK}")


def _run_session(store: Store, index: int, operation: TxnSessionOp) -> Found:
    if operation.verb != "delete":
        raise UnknownVerb(f"unknown session verb {quote(operation.verb)}")
    store.sessions.forget(index, operation.session)
    return []
