"""
Computes a digest of each replicated table, so that servers can compare their states.

A digest covers the rows as a snapshot has them. What a server derives from these rows is not compared, nor are the
indexes of the catalog's responses.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from hashlib import sha256
from typing import Any

from txconsul.basics.steps import Steps
from txconsul.errors import Unavailable
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.records.operator.state_comparison import TableDifference, TableDigest, TableVersion
from txconsul.state.schema.tables import Tables
from txconsul.state.snapshot import PAUSE, PIECE_BYTES, PIECE_RECORDS, STORED, Values, frozen_values
from txconsul.state.store import Store

#: The digests of the tables that have rows, by their names.
Digests = dict[str, TableDigest]

#: The table of each type of snapshot record, except for registrations.
_TABLES: dict[int, str] = {
    **{type_: stored.table for type_, stored in STORED.items()},
    Command.COORDINATE_BATCH_UPDATE: "coordinates",
    Command.KVS: "kvs",
    Command.TOMBSTONE: "tombstones",
    Command.INTENTION: "connect-intentions",
    Command.CONFIG_ENTRY: "config-entries",
    Command.FEDERATION_STATE: "federation-states",
    Command.INDEX: "index",
    Command.RESOURCE_OPERATION: "resources",
    Command.CHUNKING_STATE: "chunked-commands",
}
#: How the names of the catalog's rows in the index table begin. Consul writes other rows and values there, which a
#: server keeps if it once loaded a snapshot of Consul. They only end blocking queries; no write depends on them.
_CATALOG_INDEXES = ("peer.", "nodes", "checks", "service", "kind_service_names.", "gateway-services", "mesh-topology")


def digest_tables(store: Store, salt: bytes) -> Steps[Digests]:
    """
    Return steps that compute the digests of the present state. Later writes do not affect them.

    @param salt: unknown to whoever gets the digests, who could otherwise test guesses of a table's content.
    @raise Unavailable: (from a step) a snapshot has replaced the state, whose rows are then freed.
    """
    return _hash_rows(frozen_values(store), salt, store, store.tables)


def _hash_rows(kinds: Iterable[tuple[int, Values]], salt: bytes, store: Store, tables: Tables) -> Steps[Digests]:
    hashes = defaultdict[str, Any](lambda: sha256(salt))
    row_counts = Counter[str]()
    step_rows = step_bytes = 0
    for type_, values in kinds:
        for value, weight in values:
            if weight != PAUSE and not _is_catalog_index(type_, value):
                table, row = _row_of(type_, value)
                packed = pack(row)
                hashes[table].update(packed)
                row_counts[table] += 1
                step_rows, step_bytes = step_rows + 1, step_bytes + len(packed)
            if weight == PAUSE or step_rows >= PIECE_RECORDS or step_bytes >= PIECE_BYTES:
                step_rows = step_bytes = 0
                yield
            if store.tables is not tables:
                raise Unavailable("it has loaded a snapshot meanwhile")
    return {table: TableDigest(rows=row_counts[table], digest=hashes[table].hexdigest()) for table in row_counts}


def _is_catalog_index(type_: int, value: Any) -> bool:
    return type_ == Command.INDEX and value["Key"].startswith(_CATALOG_INDEXES)


def _row_of(type_: int, value: Any) -> tuple[str, object]:
    """Return the table of a snapshot record, and its row. The record of a service or check also has its node."""
    if type_ != Command.REGISTER:
        return _TABLES[type_], value
    if value["Service"] is not None:
        return "services", (value["Node"], value["Service"])
    return ("nodes", value) if value["Check"] is None else ("checks", value["Check"])


def differences(by_server: Mapping[str, Digests]) -> Iterator[TableDifference]:
    """Yield the tables whose digests differ between servers."""
    for table in sorted({table for digests in by_server.values() for table in digests}):
        groups: dict[TableDigest, list[str]] = {}
        for server, digests in sorted(by_server.items()):
            groups.setdefault(digests.get(table, TableDigest()), []).append(server)
        if len(groups) > 1:
            versions = [TableVersion(servers=tuple(servers), rows=digest.rows) for digest, servers in groups.items()]
            yield TableDifference(table=table, versions=tuple(sorted(versions, key=lambda one: -len(one.servers))))
