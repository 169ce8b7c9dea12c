"""Reads the last replacement of a secured cluster's secrets from the state. Its changes wake C{CLUSTER_WATCH}."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.records.acl.objects import ACLToken
from txconsul.records.secure.cluster import StoredReplacement
from txconsul.state.secure import secure_state

if TYPE_CHECKING:
    from txconsul.state.store import Store

_NONE = StoredReplacement()


def last_replacement(store: Store) -> StoredReplacement:
    """Return the last replacement that this datacenter has begun. Its number is 0 if there was none."""
    cluster = secure_state(store).cluster
    return _NONE if cluster is None else cluster.replacement


def due_replacement(store: Store) -> StoredReplacement | None:
    """Return the requested replacement if its management token exists, and the primary has not yet stored its index."""
    cluster = secure_state(store).cluster
    wanted = None if cluster is None else cluster.wanted_replacement
    if wanted is None or store.acl_tokens.of(wanted.management_accessor)[1] is None:
        return None
    return wanted


def precedes_replacement(store: Store, index: int, accessor: str | None = None) -> bool:
    """
    Return whether a leaked token may have made or seen the write with an index, such as the creation of a token.

    @param accessor: the accessor ID of that token. The management token of the replacement never precedes it.
    """
    if (due := due_replacement(store)) is not None:
        return accessor != due.management_accessor
    return last_replacement(store).follows(index, accessor)


def is_late_copy(store: Store, token: ACLToken) -> bool:
    """
    Return whether a global token is older than the last replacement, although this datacenter has copied it afterwards.

    The index of such a copy shows nothing. So this compares two times of the primary: the token's creation, and the
    replacement's number. A number that was in the future at the beginning is from a wrong clock, and does not count.
    """
    cluster = secure_state(store).cluster
    if cluster is None or token.local or token.secret_id == cluster.replication_token:
        return False
    replacement = cluster.replacement
    if replacement.management_accessor or not 0 < replacement.index < token.create_index:
        return False
    return unpack_time(token.create_time) < replacement.number <= replacement.began * SECOND
