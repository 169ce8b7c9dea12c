"""
Decides which CA of the mesh a cluster has after a restore.

A key that was replaced may have leaked, so it must not come back. But a restore must also undo a wrong setting of the
CA. So the running one stays only after a change of its roots: in a secured cluster after any, and in others after a
lockout.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import BinaryIO

from txconsul.basics.steps import Steps
from txconsul.raft.runner.restored_index import saved_at
from txconsul.records.codec.gomsgpack import from_wire
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.operator.metadata_keys import WAIT_KEYS
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.state.schema.tables import Tables
from txconsul.state.snapshot_editing import FoundRecord, Span, find_records, index_record, wire_record
lazy from txconsul.connect.ca.root_records import active_closing_mark

KEPT_CA = (
    "Kept the mesh's present certificate authority with its settings, since its roots have changed after the snapshot."
)
KEPT_LOCKOUT = (
    "Kept the mesh's present certificate authority with its settings, since a lockout has dropped roots after the"
    " snapshot."
)

#: The prefix of the CA's entries in the index table.
CA_INDEXES = "connect-ca-"
#: That of its entries in the system metadata.
CA_WAITS = WAIT_KEYS + "mesh-roots"
_OWN_TYPES = (Command.CONNECT_CA, Command.CONNECT_CA_PROVIDER_STATE, Command.CONNECT_CA_CONFIG)
#: The types of the records that can belong to the CA.
CA_TYPES = frozenset({*_OWN_TYPES, Command.SYSTEM_METADATA, Command.INDEX})


@dataclass
class SavedCA:
    """
    What a snapshot has of the mesh's CA.

    @ivar spans: where all its records are in the stream.
    """

    spans: list[Span] = field(default_factory=list)
    roots: list[CARoot] = field(default_factory=list)
    trust_domain: str = ""

    def read(self, source: BinaryIO) -> Steps[None]:
        """Add the records of a snapshot's stream."""
        for record in find_records(source, CA_TYPES):
            yield
            if record is not None:
                self.add(record)

    def add(self, record: FoundRecord) -> None:
        """Add a record if it belongs to the CA. It must not be a key of the key-value store."""
        if record.type == Command.CONNECT_CA:
            self.roots.append(from_wire(CARoot)(record.value))
        elif record.type == Command.CONNECT_CA_CONFIG:
            self.trust_domain = from_wire(CAConfiguration)(record.value).cluster_id
        prefix = CA_INDEXES if record.type == Command.INDEX else CA_WAITS
        if record.type in _OWN_TYPES or record.key.startswith(prefix.encode()):
            self.spans.append(record.span)


def has_newer_roots(running: Tables, saved: SavedCA, *, is_secondary: bool) -> bool:
    """
    Return whether the running CA has replaced or dropped a root since the snapshot.

    A secondary's roots are the primary's, so they are the newer ones even at a new server, whose indexes are low.
    Lockouts count before indexes, which repeat after a return to an older copy of the data.
    """
    own = running.ca_roots.rows.values()
    if not own or not _is_same_mesh(running, saved) or _trusted(own) == _trusted(saved.roots):
        return False
    return is_secondary or _recency(own) > _recency(saved.roots)


def has_later_lockout(running: Tables, saved: SavedCA) -> bool:
    """Return whether the running CA has dropped roots by a lockout since the snapshot."""
    mark = active_closing_mark(running.ca_roots.rows.values())
    return _is_same_mesh(running, saved) and mark > active_closing_mark(saved.roots)


def may_precede_lockout(running: Tables, meta: SnapshotMeta) -> bool:
    """
    Return whether a snapshot must be read to decide L{has_later_lockout}.

    That is needless if both its index and its time are later than the last lockout, whose mark is its time.
    """
    roots = running.ca_roots.rows.values()
    if not (mark := active_closing_mark(roots)):
        return False
    return meta.index < max(root.modify_index for root in roots) or (saved_at(meta) or 0) < mark * 1000


def ca_records(tables: Tables) -> list[tuple[int, object]]:
    """Return all records of the running CA: roots, keys, settings, the roots' waits, and indexes."""
    waits = (row for key, row in tables.metadata.rows.items() if key.startswith(CA_WAITS))
    return [
        *(wire_record(Command.CONNECT_CA, row) for row in tables.ca_roots.rows.values()),
        *(wire_record(Command.CONNECT_CA_PROVIDER_STATE, row) for row in tables.ca_builtin.rows.values()),
        *(wire_record(Command.CONNECT_CA_CONFIG, row) for row in tables.ca_config.rows.values()),
        *(wire_record(Command.SYSTEM_METADATA, row) for row in waits),
        *(index_record(name, index) for name, index in tables.indexes.rows.items() if name.startswith(CA_INDEXES)),
    ]


def _is_same_mesh(running: Tables, saved: SavedCA) -> bool:
    configuration = running.ca_config.rows.get("")
    return bool(saved.roots) and configuration is not None and configuration.cluster_id == saved.trust_domain


def _trusted(roots: Collection[CARoot]) -> set[tuple[str, bool]]:
    return {(root.id, root.active) for root in roots}


def _recency(roots: Collection[CARoot]) -> tuple[int, int]:
    return active_closing_mark(roots), max(root.modify_index for root in roots)
