"""
The descent of the data that datacenters share: the origin of their first primary, and a random ID for each promotion.

A list that extends another belongs to the newer primary. If its first ID has the prefix L{ASSIGNED}, there may have
been promotions before it, which Consul or an earlier release has not recorded.

The list is part of the stored identity of the present primary, which may be this datacenter. Earlier releases delete
that entry when they change the primary, so they leave no wrong list behind.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from txconsul.records.operator.metadata_keys import IDENTITY_KEYS, PRIMARY_KEY
from txconsul.state.origin import ASSIGNED, stored_origin

if TYPE_CHECKING:
    from txconsul.state.store import Store


Descent = tuple[str, ...]


def primary_identity_key(datacenter: str) -> str:
    """Return the key of a primary's identity in the system metadata."""
    return f"{IDENTITY_KEYS}primary/{datacenter}"


def keys_identity_key(datacenter: str) -> str:
    """Return the key of the identity of a source of keys that is not the primary."""
    return f"{IDENTITY_KEYS}keys/{datacenter}"


def promoted_without(store: Store, datacenter: str, source: str) -> int:
    """
    Return the index of a datacenter's promotion, if a source of its keys is a former primary that it has not accepted
    since; otherwise 0. Nothing is copied from a source before that, so users have written each key with a higher index.
    """
    rows = store.tables.metadata.rows
    primary, as_primary = rows.get(PRIMARY_KEY), rows.get(primary_identity_key(source))
    if primary is None or primary.value != datacenter or as_primary is None:
        return 0
    as_source = rows.get(keys_identity_key(source))
    return primary.modify_index if as_source is None or as_source.modify_index < as_primary.modify_index else 0


def promotion_id(random: str, datacenter: str, newest_token: int) -> str:
    """Return the ID of a promotion. @param newest_token: see L{tokens_copied_until}."""
    return f"{random}/{datacenter}@{newest_token}"


def ends_with_promotion_of(descent: Descent, datacenter: str) -> bool:
    """Return whether the last ID names a datacenter. Those of earlier releases name none."""
    return bool(descent) and f"/{datacenter}@" in descent[-1]


def tokens_copied_until(id: str) -> int:
    """Return when the newest token was created that a promoted datacenter had replicated, in ns; 0 if unknown."""
    time = id.partition("@")[2]
    return int(time) if time.isdecimal() else 0


def stored_descent(store: Store, datacenter: str) -> Descent:
    """Return the descent of a datacenter's state; empty if it is unknown."""
    rows, origin = store.tables.metadata.rows, stored_origin(store)
    primary = rows.get(PRIMARY_KEY)
    entry = None if primary is None else rows.get(primary_identity_key(primary.value))
    if entry is not None and (descent := msgspec.json.decode(entry.value).get("descent")):
        return tuple(descent)
    if not origin or (primary is not None and primary.value != datacenter):
        return ()
    return (origin if primary is None else ASSIGNED + origin,)


def extends(other: Descent, own: Descent) -> bool | None:
    """Return whether the other list comes from promotions after the own one; None if the lists cannot show that."""
    if not own or not other or (other[0] != own[0] and other[0].startswith(ASSIGNED)):
        return None
    return len(other) > len(own) and other[: len(own)] == own
