"""
The operations of a transaction in the form that clients send, and their conversion to the form in the Raft log.

In requests, keys are flat. Nodes, services and checks have the fields that a catalog registration has, and those that
Consul's client library adds. The result of an operation is valid input.

Source: Consul's documentation of the transaction HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from txconsul.api.http.field_aliases import registration
from txconsul.records.base import Record, Text, Uint
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import NodeService, Weights
from txconsul.records.codec import json
from txconsul.records.copying import FieldsOf, copier
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnNodeOp, TxnServiceOp


class KVInput(Record, frozen=True):
    """
    An operation on a key. The fields from C{create_index} on are accepted and have no effect.

    @ivar modify_index: the name of C{index} in results.
    """

    verb: str = ""
    key: Text = b""
    value: bytes | None = None
    flags: Uint = 0
    index: Uint = 0
    modify_index: Uint = 0
    session: str = ""
    create_index: Uint = 0
    lock_index: Uint = 0
    namespace: str = ""
    partition: str = ""

    def to_txn_op(self) -> TxnKVOp:
        """Convert the operation to its form in the Raft log."""
        index = self.index or self.modify_index
        entry = DirEntry(key=self.key, value=self.value, flags=self.flags, session=self.session, modify_index=index)
        return TxnKVOp(verb=self.verb, dir_ent=entry)


class NodeInput(Record, frozen=True):
    """An operation on a node."""

    verb: str = ""
    node: Node = Node()

    def to_txn_op(self, datacenter: str) -> TxnNodeOp:
        """
        Convert the operation to its form in the Raft log.

        @param datacenter: for a node without a datacenter.
        """
        node = replace(self.node, datacenter=self.node.datacenter or datacenter, create_index=0)
        return TxnNodeOp(verb=self.verb, node=node)


class ServiceValue(NodeService, frozen=True):
    """A service. The fields after C{weights} are accepted and have no effect."""

    weights: Weights = Weights()
    content_hash: str = ""
    datacenter: str = ""
    namespace: str = ""
    partition: str = ""


_service_of = copier(
    NodeService,
    FieldsOf(ServiceValue, without="create_index content_hash datacenter namespace partition"),
    given="tagged_addresses",
)


class ServiceInput(Record, frozen=True):
    """An operation on a service."""

    verb: str = ""
    node: str = ""
    service: ServiceValue = ServiceValue()

    def to_txn_op(self) -> TxnServiceOp:
        """Convert the operation to its form in the Raft log."""
        service = _service_of(self.service, tagged_addresses=self.service.tagged_addresses or None)
        return TxnServiceOp(verb=self.verb, node=self.node, service=service)


class CheckValue(HealthCheck, frozen=True):
    """A check. Namespace and partition are accepted and have no effect."""

    namespace: str = ""
    partition: str = ""


_check_of = copier(HealthCheck, FieldsOf(CheckValue, without="create_index namespace partition"))


class CheckInput(Record, frozen=True):
    """An operation on a check."""

    verb: str = ""
    check: CheckValue = CheckValue()

    def to_txn_op(self) -> TxnCheckOp:
        """Convert the operation to its form in the Raft log."""
        return TxnCheckOp(verb=self.verb, check=_check_of(self.check))


class OpInput(Record, frozen=True):
    """One operation: the first field that is set counts."""

    kv: KVInput | None = None
    node: NodeInput | None = None
    service: ServiceInput | None = None
    check: CheckInput | None = None


def read_operation(parsed: object) -> OpInput:
    """
    Decode an operation from parsed JSON.

    @raise BadJSON: it is not valid.
    """
    if isinstance(parsed, dict):
        parsed = {name: _with_catalog_names(name.lower(), body) for name, body in parsed.items()}
    return json.from_json(OpInput, parsed, strict=True)


def _with_catalog_names(kind: str, body: object) -> object:
    """Replace alternative names. Like a catalog registration, an operation has its value in C{Service} or C{Check}."""
    if kind == "check":
        body = _replace_field(body, "check", lambda check: _replace_field(check, "definition", _with_durations))
    return registration(body) if kind in ("service", "check") else body


def _replace_field(parsed: object, field: str, change: Callable[[object], object]) -> object:
    if not isinstance(parsed, dict) or field not in map(str.lower, parsed):
        return parsed
    return {name: change(value) if name.lower() == field else value for name, value in parsed.items()}


def _with_durations(definition: object) -> object:
    """
    A check's definition in which C{IntervalDuration} and the like replace the fields without that suffix.

    @raise BadJSON: a field without the suffix is neither a string nor a number.
    """
    if not isinstance(definition, dict):
        return definition
    fields = {name.lower(): value for name, value in definition.items()}
    for name in ("interval", "timeout", "deregistercriticalserviceafter"):
        if isinstance(fields.get(name), bool | list | dict):
            raise json.BadJSON("json: cannot unmarshal this value into a duration")
        if (value := fields.get(f"{name}duration")) is not None:
            fields[name] = value
    return fields
