"""Drive a state machine with commands, each encoded and at the next index."""

from typing import Any

from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import CoordinateBatch
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest, TombstoneRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.txn import TxnKVOp, TxnOp, TxnRequest, TxnResponse
from txconsul.state.commands import encode_command
from txconsul.state.machine import StateMachine


class Driven:
    """@ivar index: the index of the last command."""

    def __init__(self, machine: StateMachine | None = None) -> None:
        self.machine = machine or StateMachine()
        self.store = self.machine.store
        self.index = 0

    def apply(self, type_: int, record: Record) -> Any:
        """Apply an encoded command, as on a follower, and return its result."""
        self.index += 1
        result = self.machine.apply(self.index, encode_command(type_, record), None)
        self.machine.applied(self.index)
        return result

    def kv(self, op: str, key: bytes, value: bytes | None = b"", **fields: Any) -> Any:
        """Apply one KV command."""
        return self.apply(Command.KVS, KVSRequest(op=op, dir_ent=DirEntry(key=key, value=value, **fields)))

    def reap(self, index: int) -> Any:
        """Remove old tombstones."""
        return self.apply(Command.TOMBSTONE, TombstoneRequest(op="reap", reap_index=index))

    def register(self, node: str, *, service: NodeService | None = None, **fields: Any) -> Any:
        """Register a node, optionally with a service and checks."""
        fields.setdefault("address", "10.0.0.1")
        return self.apply(Command.REGISTER, RegisterRequest(node=node, service=service, **fields))

    def check(self, node: str, check_id: str, status: str = "passing", **fields: Any) -> Any:
        """Register a check of an existing node."""
        check = HealthCheck(node=node, check_id=check_id, name=check_id, status=status, **fields)
        request = RegisterRequest(node=node, address="10.0.0.1", skip_node_update=True, check=check)
        return self.apply(Command.REGISTER, request)

    def deregister(self, node: str, **fields: Any) -> Any:
        """Deregister a node, or a part of it."""
        return self.apply(Command.DEREGISTER, DeregisterRequest(node=node, **fields))

    def session(self, id: str, node: str = "n1", **fields: Any) -> Any:
        """Create a session."""
        return self.apply(Command.SESSION, SessionRequest(op="create", session=Session(id=id, node=node, **fields)))

    def destroy(self, id: str) -> Any:
        """Destroy a session."""
        return self.apply(Command.SESSION, SessionRequest(op="destroy", session=Session(id=id)))

    def coordinates(self, batch: CoordinateBatch) -> Any:
        """Write network coordinates."""
        self.index += 1
        data = encode_command(Command.COORDINATE_BATCH_UPDATE, batch, ignorable=True)
        result = self.machine.apply(self.index, data, None)
        self.machine.applied(self.index)
        return result

    def switch_virtual_ips_on(self) -> Any:
        """Enable virtual IPs, as the leader does."""
        entry = SystemMetadataEntry(key="virtual-ips", value="true")
        return self.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entry))

    def txn(self, *ops: TxnOp) -> TxnResponse:
        """Run a transaction."""
        response = self.apply(Command.TXN, TxnRequest(ops=ops))
        assert isinstance(response, TxnResponse)
        return response

    def watch(self, *keys: Any) -> list[int]:
        """Return a list that gets the index of the command that wakes the watch; once."""
        woken: list[int] = []
        self.store.watches.wait(keys, lambda: woken.append(self.index))
        return woken


def key_op(verb: str, key: bytes, value: bytes | None = None, **fields: Any) -> TxnOp:
    """Return a KV operation of a transaction."""
    return TxnOp(kv=TxnKVOp(verb=verb, dir_ent=DirEntry(key=key, value=value, **fields)))


def rows(store: Any) -> dict[str, Any]:
    """Return the whole content of a store, for comparison."""
    tables = store.tables
    imported = {name: {table.name: dict(table.rows) for table in one.all()} for name, one in tables.imported.items()}
    own = {table.name: dict(table.rows) for table in tables.all()}
    return own | {"kept": tables.preserved, "imported": imported}
