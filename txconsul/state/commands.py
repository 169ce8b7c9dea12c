"""
The table of commands. A I{command} is a write as it stands in the Raft log: one byte for its type, and an encoded
record. For each type, the table has the record's class and the function that applies it to the state.

An apply function gets the store, the index of the log entry, and the record. It returns the result for the client that
has proposed the write, as in Consul's state machine: mostly None, or a bool for a check-and-set. To refuse the command,
it raises L{InvalidRequest}.

A stored row has the indexes of its creation and of its last change. C{tables.indexes} has the index of each table's
last change, which blocking queries (long polls) compare. C{tables.write} stores a row and sets all of these.

Source: Consul's documentation of the KV store, sessions and transactions; docs/internals/wire/raft.md, section 2.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from txconsul.errors import Corrupt, InvalidRequest, UnknownCommand
from txconsul.records.acl.objects import (
    ACLAuthMethodBatchDeleteRequest,
    ACLAuthMethodBatchSetRequest,
    ACLBindingRuleBatchDeleteRequest,
    ACLBindingRuleBatchSetRequest,
    ACLPolicyBatchDeleteRequest,
    ACLPolicyBatchSetRequest,
    ACLRoleBatchDeleteRequest,
    ACLRoleBatchSetRequest,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.codec.config_entry import read_request, request_content
from txconsul.records.codec.gomsgpack import BadMessage, decode, encode, from_wire, pack, to_wire, unpack
from txconsul.records.command import IGNORABLE, Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.kv.keys import KVSRequest, TombstoneRequest
from txconsul.records.kv.sessions import SessionRequest
from txconsul.records.mesh.ca import CALeafRequest, CARequest
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.mesh.intentions import IntentionRequest
from txconsul.records.mesh.virtual_ip import AssignServiceManualVIPsResponse, ServiceVirtualIP
from txconsul.records.operator.autopilot import AutopilotSetConfigRequest, SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.operator.metadata_keys import INTENTION_FORMAT_KEY
from txconsul.records.peering import (
    Peering,
    PeeringDeleteRequest,
    PeeringTerminateByIDRequest,
    PeeringTrustBundle,
    PeeringTrustBundleDeleteRequest,
    PeeringTrustBundleWriteRequest,
    PeeringWriteRequest,
    SecretsWriteRequest,
)
from txconsul.records.txn import TxnRequest
from txconsul.state.db.table import with_indexes
from txconsul.state.mesh.intentions import FORMAT_OF_ENTRIES
from txconsul.state.store import Store
from txconsul.state.txn import transact

if TYPE_CHECKING:
    from txconsul.records.codec.protobuf import Coder


class LogCommand(msgspec.Struct, frozen=True):
    """
    How one type of command is decoded and applied.

    @ivar record: the class of the command's record.
    @ivar function: applies it; the arguments are the store, the index of the log entry, and the record.
    @ivar read: decodes the bytes after the type byte; None if they are simply the record in msgpack.
    @ivar write: encodes the record.
    """

    record: type[Record]
    function: Callable[[Store, int, Any], object]
    read: Callable[[bytes], Record] | None = None
    write: Callable[[Any], bytes] = encode


def _apply_kv(store: Store, index: int, request: KVSRequest) -> object:
    """
    Apply a write to the key-value store.

    @return: whether it succeeded, for the operations that have a condition: a check-and-set (C{cas}, C{delete-cas}),
        C{lock} and C{unlock}. None for the others.
    """
    entry, kv = request.dir_ent, store.kv
    match request.op:
        case "set":
            kv.set(index, entry)
        case "cas":
            return kv.cas(index, entry) is not None
        case "lock":
            return kv.lock(index, entry) is not None
        case "unlock":
            return kv.unlock(index, entry) is not None
        case "delete":
            kv.delete(index, entry.key)
        case "delete-cas":
            return kv.delete_cas(index, entry.modify_index, entry.key)
        case "delete-tree":
            kv.delete_tree(index, entry.key)
        case unknown:
            raise InvalidRequest(f"Invalid KVS operation '{unknown}'")
    return None


def _apply_tombstone(store: Store, index: int, request: TombstoneRequest) -> None:
    """Expire the tombstones, the records of deleted keys, up to the index that the request names."""
    if request.op != "reap":
        raise InvalidRequest(f"Invalid Tombstone operation '{request.op}'")
    store.kv.reap(request.reap_index)


def _apply_deregister(store: Store, index: int, request: DeregisterRequest) -> None:
    """Remove a service or a check from the catalog, or the whole node if the request names neither."""
    # A peer is another cluster, whose imported services have a catalog of their own. No name means the local one.
    registrations = store.of_peer(request.peer_name).registrations
    if request.service_id:
        if request.with_node:
            store.failure_times.note_removal_with_node(index, request.node, request.service_id)
        registrations.delete_service(index, request.node, request.service_id)
    elif request.check_id:
        registrations.delete_check(index, request.node, request.check_id)
    else:
        registrations.delete_node(index, request.node)


def _apply_session(store: Store, index: int, request: SessionRequest) -> object:
    """Create or destroy a session, with which a client holds locks on keys. Return the ID of a created session."""
    if request.op == "create":
        return store.sessions.create(index, request.session)
    if request.op != "destroy":
        raise InvalidRequest(f"Invalid Session operation '{request.op}'")
    store.sessions.destroy(index, request.session.id)
    return None


def _apply_prepared_query(store: Store, index: int, request: PreparedQueryRequest) -> None:
    """Create, update or delete a prepared query: a stored search for the instances of a service."""
    query = request.query or PreparedQuery()
    if request.op == "delete":
        store.prepared_queries.delete(index, query.id)
    elif request.op in ("create", "update"):
        store.prepared_queries.set(index, query)
    else:
        raise InvalidRequest(f"Invalid PreparedQuery operation '{request.op}'")


def _apply_autopilot(store: Store, index: int, request: AutopilotSetConfigRequest) -> object:
    """
    Store the configuration of Autopilot, which manages the Raft servers.

    @return: None, unless the request is a check-and-set (C{cas}). That writes only if its C{modify_index} equals the
        stored configuration's, and returns whether it did.
    """
    table = store.tables.autopilot
    # The table has one row, under the empty key.
    present = table.rows.get("")
    if request.cas and (present is None or request.config.modify_index != present.modify_index):
        return False
    table.put("", with_indexes(request.config, index, present))  # sets the indexes of creation and last change
    return True if request.cas else None


def _apply_system_metadata(store: Store, index: int, request: SystemMetadataRequest) -> object:
    """
    Write or delete an entry of the system metadata, the servers' internal table of keys and values. Return True for a
    write, and None for a deletion.
    """
    entry, table = request.entry, store.tables.metadata
    if entry is None or request.op not in ("upsert", "delete"):
        raise InvalidRequest(f"invalid system metadata operation type: {request.op}")
    present = table.rows.get(entry.key)
    if request.op == "delete":
        if present is not None:
            table.remove(entry.key)
            store.tables.indexes.put("system-metadata", index)
        return None
    if not entry.key:
        raise InvalidRequest("missing key on system metadata")
    store.tables.write(index, table, entry.key, entry)
    return True


class LegacyACL(Record, frozen=True):
    """A command of Consul's legacy ACL system; its content no longer matters."""


def _apply_legacy_acl(store: Store, index: int, request: LegacyACL) -> object:
    """Refuse a command of the ACL system that Consul has removed."""
    raise InvalidRequest("legacy ACL command has been removed with the legacy ACL system")


def _apply_intention(store: Store, index: int, request: IntentionRequest) -> None:
    """
    Apply a change of an intention, which allows or denies connections between two services.

    Before Consul 1.9, intentions had a table of their own. Of the commands in that old format, only C{delete-all} is
    supported: it empties the old table, and records that intentions are now config entries.

    After that migration, the other old commands are refused as invalid. Before it, Consul's servers would apply them,
    so they raise L{UnknownCommand}, which stops this server from applying the log with a different result.
    """
    # Only the current format has a mutation, which describes the change. All after this branch is for the old format.
    if request.mutation is not None:
        store.intentions.change(index, request.op, request.mutation)
        return
    if request.op in ("create", "update", "delete"):
        if store.intentions.in_entries:  # the migration is done
            raise InvalidRequest("Legacy intention modifications are disabled after the config entry migration.")
        raise UnknownCommand(f"cannot {request.op} an intention in the form of before Consul 1.9")
    if request.op != "delete-all":
        raise InvalidRequest(f"Invalid Intention operation '{request.op}'")
    tables = store.tables
    # The old table is stored twice: unchanged as it came in a snapshot (preserved), and converted (old_intentions).
    tables.preserved.pop(Command.INTENTION, None)
    tables.old_intentions.clear()
    for name in ("connect-intentions", "config-entries"):
        tables.indexes.put(name, index)
    # Record the migration in the system metadata, the servers' internal table of keys and values.
    entry = SystemMetadataEntry(key=INTENTION_FORMAT_KEY, value=FORMAT_OF_ENTRIES)
    _apply_system_metadata(store, index, SystemMetadataRequest(op="upsert", entry=entry))


def _apply_federation_state(store: Store, index: int, request: FederationStateRequest) -> object:
    """
    Write or delete a datacenter's federation state: the list of its mesh gateways, the proxies through which other
    datacenters reach it. Return True for a write, and None for a deletion.
    """
    state, table = request.state or FederationState(), store.tables.federation_states
    name = state.datacenter.lower()
    present = table.rows.get(name)
    if request.op == "upsert":
        if not name:
            raise InvalidRequest("missing datacenter on federation state")
        # primary_modify_index is the state's index in the primary datacenter, from which the others replicate it. A
        # replicated state has it already. Any other gets the index of this log entry.
        state = replace(state, primary_modify_index=state.primary_modify_index or index)
        store.tables.write(index, table, name, state)
        return True
    if request.op != "delete":
        raise InvalidRequest(f"invalid federation state operation type: {request.op}")
    if present is not None:
        table.remove(name)
        store.tables.indexes.put("federation-states", index)
    return None


def _apply_virtual_ip(store: Store, index: int, request: ServiceVirtualIP) -> object:
    """
    Assign manually chosen virtual IPs to a service: addresses that stand for the service in the mesh. The response says
    whether the service was found, and which other services have lost one of these IPs.
    """
    service, ips = request.service, request.manual_ips or ()
    # manual() returns None if the service has no virtual IP, not even an automatic one. Then it counts as not found.
    if store.virtual_ips.manual(service.service_name.name, service.peer) is None:
        return AssignServiceManualVIPsResponse()
    losers = store.virtual_ips.assign_manual(index, service, ips)
    return AssignServiceManualVIPsResponse(found=True, unassigned_from=losers or None)


def _peering_command[R: Record](record: type[R], function: Callable[[Store, int, R], object]) -> LogCommand:
    """
    Return the L{LogCommand} for a command about peerings, the links to other clusters. These commands are encoded with
    protobuf instead of msgpack. The coder is looked up only when it is used, so that protobuf is not loaded before.

    @param record: the class of the command's record.
    @param function: the command's apply function.
    """
    return LogCommand(
        record,
        function,
        read=lambda body: _coder(record).decode(body),
        write=lambda command: _coder(record).encode(command),
    )


def _coder(record: type[Record]) -> Coder[Record]:
    """Return the protobuf encoder and decoder for a record class."""
    from txconsul.records.codec.peering import coder  # imported here, so that a client agent never loads protobuf

    return coder(record)


def _read_coordinates(body: bytes) -> CoordinateBatch:
    """
    Decode a batch of network coordinates, from which round-trip times between nodes are estimated. Unlike other
    commands, its body is a bare msgpack list.
    """
    updates = unpack(body)
    if updates is not None and not isinstance(updates, list):
        raise BadMessage("expected a list of coordinates")
    read = from_wire(Coordinate)
    return CoordinateBatch(updates=tuple([read(update) for update in updates or ()]))


def _write_coordinates(batch: CoordinateBatch) -> bytes:
    """Encode a batch of network coordinates as a bare msgpack list."""
    return pack([to_wire(Coordinate)(update) for update in batch.updates])


def _read_transaction(body: bytes) -> TxnRequest:
    """
    Decode a transaction. If sidecars are nested too deeply for that, those inside a sidecar are left out: every leader
    refuses them in a service that is written, but Consul's commits them in one that is only read.
    """
    fields = unpack(body, any_depth=True)
    read: Callable[[object], TxnRequest] = from_wire(TxnRequest)
    try:
        return read(fields)
    except RecursionError:
        for part in fields[b"Ops"]:
            for name in (b"Service", b"Service", b"Connect", b"SidecarService"):
                part = (part or {}).get(name)
            (part or {}).pop(b"Connect", None)
        return read(fields)


#: Every supported command.
COMMANDS: dict[int, LogCommand] = {
    Command.REGISTER: LogCommand(RegisterRequest, lambda s, i, r: s.of_peer(r.peer_name).registrations.register(i, r)),
    Command.DEREGISTER: LogCommand(DeregisterRequest, _apply_deregister),
    Command.KVS: LogCommand(KVSRequest, _apply_kv),
    Command.SESSION: LogCommand(SessionRequest, _apply_session),
    Command.ACL_LEGACY: LogCommand(LegacyACL, _apply_legacy_acl),
    Command.TOMBSTONE: LogCommand(TombstoneRequest, _apply_tombstone),
    Command.COORDINATE_BATCH_UPDATE: LogCommand(
        CoordinateBatch, lambda s, i, r: s.coordinates.update(i, r.updates), _read_coordinates, _write_coordinates
    ),
    Command.PREPARED_QUERY: LogCommand(PreparedQueryRequest, _apply_prepared_query),
    Command.TXN: LogCommand(TxnRequest, lambda s, i, r: transact(s, i, r.ops or ()), _read_transaction),
    Command.AUTOPILOT: LogCommand(AutopilotSetConfigRequest, _apply_autopilot),
    Command.SYSTEM_METADATA: LogCommand(SystemMetadataRequest, _apply_system_metadata),
    Command.INTENTION: LogCommand(IntentionRequest, _apply_intention),
    Command.CONFIG_ENTRY: LogCommand(
        ConfigEntryRequest,
        lambda s, i, r: s.config_entries.change(i, r),
        lambda body: read_request(unpack(body)),
        lambda request: pack(request_content(request)),
    ),
    Command.CONNECT_CA: LogCommand(CARequest, lambda s, i, r: s.connect_ca.change(i, r)),
    Command.CONNECT_CA_LEAF: LogCommand(CALeafRequest, lambda s, i, r: s.connect_ca.apply_leaf_request(i, r)),
    Command.FEDERATION_STATE: LogCommand(FederationStateRequest, _apply_federation_state),
    Command.UPDATE_VIRTUAL_IP: LogCommand(ServiceVirtualIP, _apply_virtual_ip),
    Command.ACL_BOOTSTRAP: LogCommand(ACLTokenBootstrapRequest, lambda s, i, r: s.acl_tokens.bootstrap(i, r)),
    Command.ACL_TOKEN_SET: LogCommand(ACLTokenBatchSetRequest, lambda s, i, r: s.acl_tokens.set(i, r)),
    Command.ACL_TOKEN_DELETE: LogCommand(ACLTokenBatchDeleteRequest, lambda s, i, r: s.acl_tokens.delete(i, r)),
    Command.ACL_POLICY_SET: LogCommand(ACLPolicyBatchSetRequest, lambda s, i, r: s.acl_policies.set(i, r)),
    Command.ACL_POLICY_DELETE: LogCommand(ACLPolicyBatchDeleteRequest, lambda s, i, r: s.acl_policies.delete(i, r)),
    Command.ACL_ROLE_SET: LogCommand(ACLRoleBatchSetRequest, lambda s, i, r: s.acl_policies.set_roles(i, r)),
    Command.ACL_ROLE_DELETE: LogCommand(ACLRoleBatchDeleteRequest, lambda s, i, r: s.acl_policies.delete_roles(i, r)),
    Command.ACL_BINDING_RULE_SET: LogCommand(
        ACLBindingRuleBatchSetRequest, lambda s, i, r: s.acl_logins.set_rules(i, r)
    ),
    Command.ACL_BINDING_RULE_DELETE: LogCommand(
        ACLBindingRuleBatchDeleteRequest, lambda s, i, r: s.acl_logins.delete_rules(i, r)
    ),
    Command.ACL_AUTH_METHOD_SET: LogCommand(
        ACLAuthMethodBatchSetRequest, lambda s, i, r: s.acl_logins.set_methods(i, r)
    ),
    Command.ACL_AUTH_METHOD_DELETE: LogCommand(
        ACLAuthMethodBatchDeleteRequest, lambda s, i, r: s.acl_logins.delete_methods(i, r)
    ),
    Command.PEERING_WRITE: _peering_command(
        PeeringWriteRequest, lambda s, i, r: s.peerings.write(i, r.peering or Peering(), r.secrets_request)
    ),
    Command.PEERING_DELETE: _peering_command(PeeringDeleteRequest, lambda s, i, r: s.delete_peering(i, r.name)),
    Command.PEERING_TERMINATE_BY_ID: _peering_command(
        PeeringTerminateByIDRequest, lambda s, i, r: s.peerings.terminate(i, r.id)
    ),
    Command.PEERING_TRUST_BUNDLE_WRITE: _peering_command(
        PeeringTrustBundleWriteRequest,
        lambda s, i, r: s.peerings.write_bundle(i, r.peering_trust_bundle or PeeringTrustBundle()),
    ),
    Command.PEERING_TRUST_BUNDLE_DELETE: _peering_command(
        PeeringTrustBundleDeleteRequest, lambda s, i, r: s.peerings.delete_bundle(i, r.name)
    ),
    Command.PEERING_SECRETS_WRITE: _peering_command(SecretsWriteRequest, lambda s, i, r: s.peerings.write_secrets(r)),
}

_TYPE_BYTES = [bytes([value]) for value in range(256)]


def encode_command(type_: int, record: Record, *, ignorable: bool = False) -> bytes:
    """
    Return the data of a Raft log entry: one byte for the command's type, followed by the encoded record.

    @param ignorable: whether a server that does not know the command may skip it.
    """
    return _TYPE_BYTES[type_ | IGNORABLE if ignorable else type_] + COMMANDS[type_].write(record)


def decode_command(data: bytes) -> tuple[int, Record | None]:
    """
    Decode a log entry.

    @return: C{(type, record)}; the record is None for an unknown type that may be ignored.
    @raise UnknownCommand: an unknown type that must not be ignored.
    @raise Corrupt: the body is malformed.
    """
    if not data:
        raise Corrupt("an empty command")
    # One bit of the first byte says that a server may skip the command if it does not know the type.
    type_ = data[0] & ~IGNORABLE
    command = COMMANDS.get(type_)
    if command is not None:
        if command.read is not None:  # the type has a decoder of its own; all others are a record in msgpack
            return type_, command.read(data[1:])
        return type_, decode(command.record, data[1:], any_depth=True)
    if data[0] & IGNORABLE:
        return type_, None
    raise UnknownCommand(f"cannot apply a command of type {_command_name(type_)}: this program does not know it")


def apply(store: Store, index: int, type_: int, record: object) -> object:
    """
    Apply one command to the store. If it is refused, its changes are rolled back.

    @param index: the index of the command's log entry.
    @return: the result for the client that has proposed the write. A refusal is such a result too, so its
        L{InvalidRequest} is returned and not raised.
    @raise UnknownCommand: this release does not support the type, or this form of the command.
    """
    command = COMMANDS.get(type_)
    if command is None:
        raise UnknownCommand(f"cannot apply a command of type {_command_name(type_)}: this program does not know it")
    tables = store.tables
    mark = tables.mark()  # the position in the tables' journal of changes, to which a rollback returns
    try:
        return command.function(store, index, record)
    except InvalidRequest as refusal:
        tables.rollback(mark)
        # The exception is returned as a value. Its context and traceback would keep this call's variables alive in a
        # reference cycle.
        refusal.__context__ = None
        return refusal.with_traceback(None)
    except UnknownCommand:
        tables.rollback(mark)
        raise


def _command_name(type_: int) -> str:
    """Return a command's type for an error message: its number, and its name if that is known."""
    try:
        return f"{type_} ({Command(type_).name})"
    except ValueError:
        return str(type_)
