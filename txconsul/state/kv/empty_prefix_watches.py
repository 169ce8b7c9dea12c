"""
The watch keys of a blocking query for a prefix without keys.

Consul stores keys in a radix tree, with a node for each key and for each branch. A query for a prefix without keys
watches the last node on the way to the prefix. This node changes with every key below it, and when the edge to it is
split or merged. Clients depend on this: those that watch several prefixes in turn notice in time that a similar key was
written.

So here such a query is woken by every write that wakes it in Consul. At the last branch where some key diverges from
the prefix, it watches all keys on the way of the prefix, and the nearest key on another way, because the branch may
disappear with that key.

Source: the documentation of go-immutable-radix.
"""

from __future__ import annotations

from txconsul.records.kv.keys import DirEntry
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.watches import Key, kv_key, kv_prefix


def extra_watch_keys(keys: OrderedRows[DirEntry], prefix: bytes) -> tuple[Key, ...]:
    """Return the extra watch keys for a prefix that has no keys (see the module); none if it has keys."""
    first = keys.next(prefix)
    if first is not None and first.startswith(prefix):
        return ()
    before, _, after = keys.around(prefix)
    common_prefix = prefix[: max(common_prefix_length(prefix, before), common_prefix_length(prefix, after))]
    if not common_prefix:
        return (kv_prefix(b""),)
    before, _, after = keys.around(common_prefix)
    branch_length, nearest_key = max([(common_prefix_length(prefix, key), key or b"") for key in (before, after)])
    branch_watch = kv_prefix(prefix[: branch_length + 1])
    return (branch_watch, kv_key(nearest_key)) if branch_length else (branch_watch,)


def common_prefix_length(prefix: bytes, key: bytes | None) -> int:
    """The length of the common prefix."""
    length = 0
    for byte, other in zip(prefix, key or b"", strict=False):
        if byte != other:
            break
        length += 1
    return length
