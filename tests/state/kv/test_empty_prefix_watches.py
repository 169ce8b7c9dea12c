"""Watches on a prefix without keys, compared with a radix tree."""

from collections.abc import Iterable

from hypothesis import example, given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.state.model import common
from txconsul.state.db import sorted_rows
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.watches import Watches, kv_key, kv_prefix
from txconsul.state.kv.empty_prefix_watches import extra_watch_keys

KEYS = st.text("ab/", min_size=1, max_size=5).map(str.encode)


def ordered_rows(keys: Iterable[bytes]) -> OrderedRows[None]:
    """Return these keys in order."""
    rows: OrderedRows[None] = OrderedRows()
    for key in keys:
        rows.put(key, None)
    return rows


def nodes(keys: set[bytes]) -> dict[bytes, bytes]:
    """Return the nodes of a radix tree with these keys, each with its parent."""
    parting = {one[: common(one, other)] for one in keys for other in keys}
    found = {b"", *keys, *parting}
    return {
        one: max([node for node in found if node != one and one.startswith(node)], key=len, default=b"")
        for one in found
    }


def watched_node(keys: set[bytes], prefix: bytes) -> bytes:
    """Return the last node on the path of a prefix."""
    tree = nodes(keys)
    reached = max([node for node in tree if prefix.startswith(node)], key=len)
    below = [
        node
        for node in tree
        if tree[node] == reached and node and node[: len(reached) + 1] == prefix[: len(reached) + 1]
    ]
    return below[0] if below and len(prefix) > len(reached) else reached


class MissingPrefixTests(SynchronousTestCase):
    """Comparison with Consul's rule."""

    def test_wakesWhereverATreeWould(self) -> None:
        """
        A watch on a prefix without keys is woken by each write that changes the radix tree node that Consul would watch
        for this prefix. A prefix that has keys needs no extra watch keys.
        """
        self.patch(sorted_rows, "BLOCK_ROWS", 2)

        @settings(max_examples=tries(100))
        @given(st.sets(KEYS, max_size=6), KEYS, KEYS)
        @example({b"a/b", b"a/c"}, b"a/d", b"a/c")  # the tree is merged above the watched node
        def wakes(keys: set[bytes], prefix: bytes, written: bytes) -> None:
            missing = not any(key.startswith(prefix) for key in keys)
            watched = extra_watch_keys(ordered_rows(keys), prefix)
            self.assertEqual(bool(watched), missing)
            if not missing:
                return
            for after in (keys | {written}, keys - {written}):
                node, before, tree = watched_node(keys, prefix), nodes(keys), nodes(after)
                woken: list[int] = []
                watches = Watches()
                watches.wait(watched, lambda: woken.append(1))  # noqa: B023 - called at once
                if after != keys or written in keys:
                    watches.wake({kv_key(written)})
                    if written.startswith(node) or (node and tree.get(node) != before[node]):
                        self.assertTrue(woken, (keys, prefix, written, node))

        wakes()

    def test_sleeps(self) -> None:
        """
        For a prefix without keys, C{extra_watch_keys} returns only the nearby prefix and key that must be watched too.
        For a prefix that has keys, it returns nothing.
        """
        keys = ordered_rows([b"config/app/a", b"config/app/b", b"config/web/a", b"jobs/1"])
        for prefix, watched in {
            b"config/app,dev/": (kv_prefix(b"config/a"), kv_key(b"config/web/a")),
            b"config/db/": (kv_prefix(b"c"),),
            b"config/app/c/": (kv_prefix(b"config/a"), kv_key(b"config/web/a")),
            b"jobs/2/": (kv_prefix(b"j"),),
            b"none/": (kv_prefix(b""),),
            b"config/app/": (),
        }.items():
            self.assertEqual(extra_watch_keys(keys, prefix), watched, prefix)
