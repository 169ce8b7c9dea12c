"""
Writes the state as a stream in Consul's snapshot format.

The stream has a header, then for each record its type byte and one msgpack value. Type bytes are below 128, so the
whole stream is a sequence of msgpack values. Freezing copies the tables' dicts (their rows never change), and for
ordered tables only the list of blocks. The stream is written in small steps while the store continues to change.
L{txconsul.state.snapshot_restore} reads it.

Unsupported records that a snapshot by Consul may contain (config entries of new kinds, ...) are kept as they are and
written back.

Source: docs/internals/wire/raft.md, section 3.1.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple

import msgpack

from txconsul.errors import Corrupt, InvalidRequest
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLPolicy, ACLRole, ACLToken
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.records.catalog.nodes import RegisterRequest, registration_of
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.records.codec.config_entry import request_content
from txconsul.records.codec.gomsgpack import pack, to_wire
from txconsul.records.codec.peering import coder
from txconsul.records.command import Command
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CARoot
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.mesh.virtual_ip import FreeVirtualIP, ServiceVirtualIP
from txconsul.records.operator.autopilot import AutopilotConfig, SystemMetadataEntry
from txconsul.records.peering import Peering, PeeringSecrets, PeeringTrustBundle
from txconsul.state.db.ordered_table import OrderedTable
from txconsul.state.db.sorted_rows import Range
from txconsul.state.db.uuid_keys import digits, query_key, uuid_key
from txconsul.state.schema.names import PEER
from txconsul.state.store import Store

#: Consul's order of the records: each kind after those to which it refers.
ORDER = (
    *(Command.SERVICE_VIRTUAL_IP, Command.FREE_VIRTUAL_IP),
    *(Command.REGISTER, Command.COORDINATE_BATCH_UPDATE, Command.SESSION),
    *(Command.ACL_TOKEN_SET, Command.ACL_POLICY_SET, Command.ACL_ROLE_SET),
    *(Command.ACL_BINDING_RULE_SET, Command.ACL_AUTH_METHOD_SET),
    *(Command.KVS, Command.TOMBSTONE, Command.PREPARED_QUERY, Command.AUTOPILOT, Command.INTENTION),
    *(Command.CONNECT_CA, Command.CONNECT_CA_PROVIDER_STATE, Command.CONNECT_CA_CONFIG),
    *(Command.CONFIG_ENTRY, Command.FEDERATION_STATE, Command.SYSTEM_METADATA, Command.INDEX),
    *(Command.PEERING_WRITE, Command.PEERING_TRUST_BUNDLE_WRITE, Command.PEERING_SECRETS_WRITE),
    *(Command.RESOURCE_OPERATION, Command.CHUNKING_STATE),
)

#: A piece of the stream ends when it has this many bytes of keys and values ...
PIECE_BYTES = 128 * 1024
#: ... or this many records, whichever comes first: about 1 ms of work, so that heartbeats are not delayed.
PIECE_RECORDS = 500

#: A field in the record of the chunking state, with a list of encoded rows; see L{txconsul.state.history.recorder}.
HISTORY_FIELD = b"TxconsulHistory"

#: Records of other features of Consul, which are kept as they are.
PRESERVED = frozenset({Command.INTENTION, Command.RESOURCE_OPERATION})


class StoredTable(NamedTuple):
    """
    A table whose rows are records of the stream, one each.

    @ivar table: its name.
    @ivar key: a row's key in it.
    @ivar has_index: whether the rows have the index of the table, if there is no other record of that.
    @ivar is_message: whether the rows are written as protobuf.
    """

    table: str
    record: type[Record]
    key: Callable[[Any], object]
    has_index: bool = True
    is_message: bool = False


def _singleton_key(row: Record) -> str:
    """The key of a table's only row."""
    return ""


def _uuid_row_key(row: ACLBindingRule | ACLPolicy | ACLRole) -> str:
    return uuid_key(row.id)


def _token_key(token: ACLToken) -> str:
    uuid_key(token.accessor_id)
    return token.secret_id


def _query_row_key(query: PreparedQuery) -> str:
    try:
        return query_key(query.id)
    except InvalidRequest:
        raise Corrupt(f"the id of the prepared query {query.id!r:.80} is no UUID") from None


def _virtual_ip_key(row: ServiceVirtualIP) -> tuple[str, str]:
    return row.service.peer.lower(), row.service.service_name.name.lower()


STORED: dict[int, StoredTable] = {
    Command.SERVICE_VIRTUAL_IP: StoredTable("service-virtual-ips", ServiceVirtualIP, _virtual_ip_key),
    Command.FREE_VIRTUAL_IP: StoredTable("free-virtual-ips", FreeVirtualIP, attrgetter("is_counter"), has_index=False),
    Command.SESSION: StoredTable("sessions", Session, lambda session: session.id.lower(), has_index=False),
    Command.ACL_TOKEN_SET: StoredTable("acl-tokens", ACLToken, _token_key),
    Command.ACL_POLICY_SET: StoredTable("acl-policies", ACLPolicy, _uuid_row_key),
    Command.ACL_ROLE_SET: StoredTable("acl-roles", ACLRole, _uuid_row_key),
    Command.ACL_BINDING_RULE_SET: StoredTable("acl-binding-rules", ACLBindingRule, _uuid_row_key),
    Command.ACL_AUTH_METHOD_SET: StoredTable("acl-auth-methods", ACLAuthMethod, lambda method: method.name.lower()),
    Command.PREPARED_QUERY: StoredTable("prepared-queries", PreparedQuery, _query_row_key),
    Command.AUTOPILOT: StoredTable("autopilot-config", AutopilotConfig, _singleton_key, has_index=False),
    Command.SYSTEM_METADATA: StoredTable("system-metadata", SystemMetadataEntry, attrgetter("key"), has_index=False),
    Command.CONNECT_CA: StoredTable("connect-ca-roots", CARoot, attrgetter("id")),
    Command.CONNECT_CA_PROVIDER_STATE: StoredTable("connect-ca-builtin", CAConsulProviderState, attrgetter("id")),
    Command.CONNECT_CA_CONFIG: StoredTable("connect-ca-config", CAConfiguration, _singleton_key, has_index=False),
    Command.PEERING_WRITE: StoredTable("peering", Peering, lambda peering: digits(peering.id), is_message=True),
    Command.PEERING_TRUST_BUNDLE_WRITE: StoredTable(
        "peering-trust-bundles", PeeringTrustBundle, lambda bundle: bundle.peer_name.lower(), is_message=True
    ),
    Command.PEERING_SECRETS_WRITE: StoredTable(
        "peering-secrets", PeeringSecrets, lambda row: digits(row.peer_id), has_index=False, is_message=True
    ),
}


# ---- writing ----


def freeze(store: Store, chunking_state: Iterator[bytes] | None = None) -> Iterator[bytes]:
    """
    Take a snapshot of the present state.

    @param chunking_state: the pieces of the last record, if it has L{HISTORY_FIELD} too.
    @return: the pieces of the stream. Later writes do not affect them.
    """
    kinds = frozen_values(store)
    if chunking_state is None:
        return _encode_pieces(store.index, kinds)
    others = (kind for kind in kinds if kind[0] != Command.CHUNKING_STATE)
    return chain(_encode_pieces(store.index, others), chunking_state)


def frozen_values(store: Store) -> Iterator[tuple[int, Values]]:
    """Return the snapshot records of the present state by their types, as plain values that are generated lazily."""
    tables = store.tables
    copies = {table.name: dict(table.rows) for table in tables.all() if not isinstance(table, OrderedTable)}
    entries, tombstones = tables.kv.ordered.range(), tables.tombstones.ordered.range()
    preserved = {type_: list(values) for type_, values in tables.preserved.items()}
    imported = {
        peer: {
            table.name: dict(table.rows)
            for table in (peer_tables.nodes, peer_tables.services, peer_tables.checks, peer_tables.indexes)
        }
        for peer, peer_tables in sorted(tables.imported.items())
    }
    chunks = tables.chunks.snapshot_record()
    return _values_by_type(copies, entries, tombstones, tables.reaped, chunks, preserved, imported)


#: The rows of all tables, by the names of the tables. Each has its own types of keys and rows.
_Rows = dict[str, dict[Any, Any]]
#: The values of one type, each with its approximate size in bytes.
Values = Iterator[tuple[object, int]]


def _encode_pieces(index: int, kinds: Iterable[tuple[int, Values]]) -> Iterator[bytes]:
    pack_quickly = msgpack.Packer(use_bin_type=False).pack
    piece = bytearray(pack({"LastIndex": index}))
    piece_records = piece_bytes = 0
    for type_, values in kinds:
        packed_type = pack(type_)
        for value, value_bytes in values:
            if value_bytes == PAUSE:
                yield b""
                continue
            piece += packed_type
            try:
                piece += pack_quickly(value)
            except TypeError, ValueError:  # text that is not UTF-8, or a value that is very deep
                piece += pack(value)
            piece_records += 1
            piece_bytes += value_bytes
            if piece_records >= PIECE_RECORDS or piece_bytes >= PIECE_BYTES:
                yield piece.take_bytes()
                piece_records = piece_bytes = 0
    yield piece.take_bytes()


#: The assumed size of a record that is not a key, in bytes.
_WEIGHT = 512
#: Yielded instead of a value when the search for one takes long, so that other work can run.
PAUSE = -1
#: Rows searched before a pause.
_ROWS_PER_PAUSE = 5000


def _values_by_type(
    rows: _Rows,
    entries: Range[DirEntry],
    tombstones: Range[int],
    reaped: int,
    chunks: object,
    preserved: dict[int, list[object]],
    imported: dict[str, _Rows],
) -> Iterator[tuple[int, Values]]:
    """The values of each type, in Consul's order, generated lazily."""
    writers: dict[int, Callable[[], Values]] = {
        Command.REGISTER: lambda: chain.from_iterable(map(_registrations, (rows, *imported.values()))),
        Command.COORDINATE_BATCH_UPDATE: lambda: _coordinates(rows["coordinates"]),
        Command.KVS: lambda: _entries(entries),
        Command.TOMBSTONE: lambda: _tombstones(tombstones, reaped),
        Command.INDEX: lambda: _indexes(
            rows["index"], {peer: peer_rows["index"] for peer, peer_rows in imported.items()}
        ),
        Command.CONFIG_ENTRY: lambda: _config_entries(rows["config-entries"], preserved.get(Command.CONFIG_ENTRY, [])),
        Command.FEDERATION_STATE: lambda: _federation_states(rows["federation-states"]),
        Command.CHUNKING_STATE: lambda: iter([(chunks, _WEIGHT)]),
    }
    for type_ in map(int, ORDER):
        if type_ in STORED:
            yield type_, _table_values(rows[STORED[type_].table], STORED[type_])
        elif type_ in writers:
            yield type_, writers[type_]()
        elif type_ in preserved:
            yield type_, ((value, _WEIGHT) for value in preserved[type_])


def _table_values(rows: dict[Any, Record], stored: StoredTable) -> Values:
    write: Callable[[Record], object] = coder(stored.record).encode if stored.is_message else to_wire(stored.record)
    for key in sorted(rows):
        yield write(rows[key]), _WEIGHT


def _coordinates(rows: dict[tuple[str, str], Coordinate]) -> Values:
    """The snapshot values of network coordinates: each in a list of its own, as in the log."""
    write = to_wire(Coordinate)
    for key in sorted(rows):
        yield [write(rows[key])], _WEIGHT


def _entries(entries: Range[DirEntry]) -> Values:
    write = to_wire(DirEntry)
    for entry in entries:
        yield write(entry), len(entry.key) + len(entry.value or b"")


def _tombstones(tombstones: Range[int], reaped: int) -> Values:
    write = to_wire(DirEntry)
    for key, index in zip(tombstones.keys(), tombstones, strict=True):
        if index > reaped:
            yield write(DirEntry(key=key, modify_index=index)), len(key)


def _config_entries(rows: dict[tuple[str, str], ConfigEntry], unknown: list[object]) -> Values:
    for key in sorted(rows):
        yield request_content(ConfigEntryRequest(entry=rows[key])), _WEIGHT
    for value in unknown:
        yield value, _WEIGHT


def _federation_states(rows: dict[str, FederationState]) -> Values:
    write = to_wire(FederationStateRequest)
    for name in sorted(rows):
        yield write(FederationStateRequest(op="upsert", state=rows[name])), _WEIGHT


def _indexes(rows: dict[str, int], imported: dict[str, dict[str, int]]) -> Values:
    for name in sorted(rows):
        yield {"Key": name, "Value": rows[name]}, len(name)
    for peer, own in imported.items():
        for name in sorted(own):
            if name.startswith(PEER):
                yield {"Key": f"peer.{peer}:{name.removeprefix(PEER)}", "Value": own[name]}, len(name)


def _registrations(rows: _Rows) -> Values:
    """Yield for each node a record of the node alone, then a record for each of its services and checks."""
    encode = to_wire(RegisterRequest)
    services, checks = rows["services"], rows["checks"]
    service_ids, check_ids = dict[str, list[str]](), dict[str, list[str]]()
    yield from _group_by_node(services, service_ids)
    yield from _group_by_node(checks, check_ids)
    for node_key, node in sorted(rows["nodes"].items()):
        yield encode(registration_of(node, service=None, check=None)), _WEIGHT
        for id in sorted(service_ids.get(node_key, ())):
            yield encode(registration_of(node, service=services[node_key, id], check=None)), _WEIGHT
        for id in sorted(check_ids.get(node_key, ())):
            yield encode(registration_of(node, service=None, check=checks[node_key, id])), _WEIGHT


def _group_by_node(rows: dict[tuple[str, str], object], ids_by_node: dict[str, list[str]]) -> Values:
    """The ids of each node's services or checks."""
    for count, (node, id) in enumerate(rows, 1):
        ids_by_node.setdefault(node, []).append(id)
        if not count % _ROWS_PER_PAUSE:
            yield None, PAUSE
