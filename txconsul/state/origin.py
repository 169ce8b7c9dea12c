"""
The origin of a datacenter's data: a random value in the system metadata, which snapshots carry.

The first leader of an empty state writes it. Data of Consul or of an earlier release gets one later, with the prefix
L{ASSIGNED}. That says less, since a snapshot from before gets another one when it is restored.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.records.operator.metadata_keys import ORIGIN_KEY

if TYPE_CHECKING:
    from txconsul.state.store import Store

ASSIGNED = "assigned-"


def stored_origin(store: Store) -> str:
    """Return the origin; empty if there is none yet."""
    entry = store.tables.metadata.rows.get(ORIGIN_KEY)
    return "" if entry is None else entry.value


def is_new_state(store: Store) -> bool:
    """Return whether no leader has written to this state. Consul's and ours begin with the settings of Autopilot."""
    return not (store.tables.autopilot.rows or stored_origin(store))
