"""
The names that rows get from writes that are proposed, but not applied yet.

A write is authorized before it is proposed, and applied after all earlier ones. These may give its rows to other
owners, so L{txconsul.api.methods.acl.write_permissions} checks their names together with the stored ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from txconsul.records.catalog.nodes import DeregisterRequest, Node, RegisterRequest, node_of, node_values
from txconsul.records.catalog.prepared_queries import PreparedQueryRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.intentions import IntentionRequest
from txconsul.records.txn import TxnOp, TxnRequest
from txconsul.state.db.uuid_keys import query_key

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The kinds of entries, each followed by the parts of its key. The values are names, unless another type is given.
NODE = "node"  # node name
NODE_ID = "node-id"  # node ID
DELETED_NODE = "deleted-node"  # node name
SERVICE = "service"  # node name, service ID
DESTINATION = "destination"  # node name, ID of the proxy
CHECK = "check"  # node name, check ID; the value is a CheckOwner
CONFIG_ENTRY = "config-entry"  # kind, name
QUERY = "query"  # the query's key

#: A key in lower case, and its value.
Entry = tuple[tuple[str, ...], "str | CheckOwner"]

#: The commands that can give names to rows.
RECORDED = frozenset(
    {RegisterRequest, DeregisterRequest, TxnRequest, ConfigEntryRequest, IntentionRequest, PreparedQueryRequest}
)

_STORING_VERBS = ("set", "cas")


class CheckOwner(NamedTuple):
    """The fields of a check that decide who may write it."""

    node: str
    service_id: str
    service_name: str

    @classmethod
    def of(cls, check: HealthCheck) -> CheckOwner:
        """The owner fields of a health check."""
        return cls(check.node, check.service_id, check.service_name)


class PendingWrite(msgspec.Struct, eq=False):
    """A proposed command. @ivar entries: what the index has of it."""

    store: Store
    command: object
    entries: list[Entry] = []


class PendingWrites:
    """
    An index of the leader's writes between their proposal and their result. A write is indexed only if another one is
    authorized in that time.
    """

    def __init__(self) -> None:
        #: For each key, how many entries have each value.
        self._values: dict[tuple[str, ...], dict[str | CheckOwner, int]] = {}
        self._unindexed: dict[PendingWrite, None] = {}

    def get(self, *key: str) -> list[Any]:
        """The distinct names that pending writes give to a row, by kind of entry and key, in any letter case."""
        if self._unindexed:
            self._index()
        return [*self._values.get(_lowercase_key(*key), ())] if self._values else []

    def changes_node(self, store: Store, node: Node, skip_update: bool = False) -> bool:
        """
        Whether a write of this node may change anything when it is applied.

        @param skip_update: the node is only written if it does not exist.
        """
        stored = store.tables.nodes.rows.get(node.node.lower())
        if stored is None or self.get(DELETED_NODE, node.node):
            return True
        return not skip_update and (node_values(node) != node_values(stored) or bool(self.get(NODE, node.node)))

    def add(self, store: Store, command: object) -> PendingWrite:
        """
        Record a command that is being proposed.

        @return: the argument for L{remove}.
        """
        write = PendingWrite(store, command)
        self._unindexed[write] = None
        return write

    def remove(self, write: PendingWrite) -> None:
        """Forget a command that was applied, or for which this server no longer waits."""
        self._unindexed.pop(write, None)
        for key, value in write.entries:
            values = self._values[key]
            values[value] -= 1
            if not values[value]:
                del values[value]
                if not values:
                    del self._values[key]

    def _index(self) -> None:
        writes, self._unindexed = self._unindexed, {}
        for write in writes:
            # one by one, since each command, and each operation of a transaction, builds on those before it
            for key, value in self._command_entries(write.store, write.command):
                counts = self._values.setdefault(key, {})
                counts[value] = counts.get(value, 0) + 1
                write.entries.append((key, value))

    def _command_entries(self, store: Store, command: object) -> Iterator[Entry]:
        if isinstance(command, RegisterRequest):
            yield from self._node_entries(store, node_of(command), command.skip_node_update)
            if command.service is not None:
                yield from _service_entries(command.node, command.service)
            yield from map(_check_entry, command.checks or ())
        elif isinstance(command, DeregisterRequest):
            if not (command.service_id or command.check_id):
                yield _lowercase_key(DELETED_NODE, command.node), command.node
        elif isinstance(command, TxnRequest):
            for op in command.ops or ():
                yield from self._operation_entries(store, op)
        elif isinstance(command, ConfigEntryRequest):
            yield _lowercase_key(CONFIG_ENTRY, command.entry.KIND, command.entry.entry_name), command.entry.entry_name
        elif isinstance(command, IntentionRequest):
            if command.mutation is not None and (name := command.mutation.destination.name):
                yield _lowercase_key(CONFIG_ENTRY, ServiceIntentionsConfigEntry.KIND, name), name
        elif isinstance(command, PreparedQueryRequest) and command.query is not None:
            query = command.query
            if command.op != "delete" and (query.name or query.template.type):
                yield _lowercase_key(QUERY, query_key(query.id)), query.name

    def _operation_entries(self, store: Store, op: TxnOp) -> Iterator[Entry]:
        if op.node is not None and op.node.verb in _STORING_VERBS:
            yield from self._node_entries(store, op.node.node, skip_update=False)
        elif op.node is not None and op.node.verb != "get":
            yield _lowercase_key(DELETED_NODE, op.node.node.node), op.node.node.node
        elif op.service is not None and op.service.verb in _STORING_VERBS:
            yield from _service_entries(op.service.node, op.service.service)
        elif op.check is not None and op.check.verb in _STORING_VERBS:
            yield _check_entry(op.check.check)

    def _node_entries(self, store: Store, node: Node, skip_update: bool) -> Iterator[Entry]:
        if not self.changes_node(store, node, skip_update):
            return
        yield _lowercase_key(NODE, node.node), node.node
        if node.id:
            for name in self.names_with_id(store, node.id):
                if name.lower() != node.node.lower():
                    yield _lowercase_key(DELETED_NODE, name), name
            yield _lowercase_key(NODE_ID, node.id), node.node

    def names_with_id(self, store: Store, id: str) -> list[str]:
        """The names of the nodes that have this ID, or may get it."""
        stored = store.tables.node_by_id(id)
        return [*([] if stored is None else [stored.node]), *self.get(NODE_ID, id)]


def _lowercase_key(*parts: str) -> tuple[str, ...]:
    return tuple(map(str.lower, parts))


def _service_entries(node: str, service: NodeService) -> Iterator[Entry]:
    yield _lowercase_key(SERVICE, node, service.id), service.service
    if service.kind == "connect-proxy":
        yield _lowercase_key(DESTINATION, node, service.id), service.proxy.destination_service_name


def _check_entry(check: HealthCheck) -> Entry:
    return _lowercase_key(CHECK, check.node, check.check_id), CheckOwner.of(check)
