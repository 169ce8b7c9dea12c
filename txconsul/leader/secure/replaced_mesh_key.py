"""
Decides which CA of the mesh a secured cluster has after a restore.

A key that was replaced may have leaked, so it must not come back. But a restore must also undo a wrong setting of the
CA. So the running one stays only after a replacement.
"""

from __future__ import annotations

from collections.abc import Collection

from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.mesh.ca import CARoot
from txconsul.state.schema.tables import Tables

KEPT_CA = (
    "Kept the mesh's present certificate authority with its settings, since its roots have changed after the snapshot."
)


def has_newer_roots(running: Tables, saved: SavedContents, *, is_secondary: bool) -> bool:
    """
    Return whether the mesh's running CA has replaced or dropped a root since the snapshot.

    A secondary's active root is the primary's, so it is the newer one even at a new server, whose indexes are low.
    """
    own, configuration = running.ca_roots.rows.values(), running.ca_config.rows.get("")
    if not own or not saved.roots or configuration is None or configuration.cluster_id != saved.trust_domain:
        return False
    if _active(own) == _active(saved.roots):
        if {root.id for root in own} == {root.id for root in saved.roots}:
            return False
    elif is_secondary:
        return True
    return max(root.modify_index for root in own) > max(root.modify_index for root in saved.roots)


def _active(roots: Collection[CARoot]) -> set[str]:
    return {root.id for root in roots if root.active}
