"""JSON in pieces is the same as in one."""

from collections.abc import Iterator
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec import Raw
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.records.codec.listings import ENTRIES, INSTANCES
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec import json, json_pieces
from txconsul.records.codec.json_pieces import PIECE_BYTES, Members, pieces
from txconsul.records.kv.keys import DirEntry
from txconsul.records.txn import TxnReadResponse, TxnResult

RESULTS = st.builds(TxnReadResponse, results=st.lists(st.builds(TxnResult, kv=ENTRIES)).map(tuple))
PLAIN = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 9) | st.floats(allow_nan=False) | st.text() | st.binary(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
)


class PiecesTests(SynchronousTestCase):
    """L{pieces}."""

    @slow
    def test_same(self) -> None:
        """
        The pieces of a value's JSON join to the same bytes as encoding it at once, for any piece size, also when
        indented.
        """

        @given(st.lists(ENTRIES) | st.lists(INSTANCES) | RESULTS | PLAIN, st.sampled_from([3, 60, 900]))
        def check(value: Any, size: int) -> None:
            self.patch(json_pieces, "PIECE_BYTES", size)
            whole = json.encode(value)
            self.assertEqual(b"".join(pieces(value)), whole)
            self.assertEqual(b"".join(pieces(value, pretty=True)), json.indent(whole))

        check()

    def test_madeAsTheyAreRead(self) -> None:
        """
        Iterators, lazy maps and already encoded rows give the same JSON in pieces as plain lists and dictionaries do.
        """
        for count in (0, 1, 3, 5000):
            rows = {str(number): number for number in range(count)}
            whole = json.encode({"List": [*rows.values()], "Map": rows, "Raw": [*rows.values()]})
            for pretty in (False, True):
                value = {
                    "List": iter(rows.values()),
                    "Map": Members(rows.items()),
                    "Raw": (Raw(str(number).encode()) for number in rows.values()),
                }
                found = b"".join(pieces(value, pretty))
                self.assertEqual(found, json.indent(whole) if pretty else whole)

    def test_bounded(self) -> None:
        """The size of a piece is limited, and each is only produced when it is needed."""
        made: list[int] = []

        def rows() -> Iterator[DirEntry]:
            for number in range(1000):
                made.append(number)
                yield DirEntry(key=b"%d" % number, value=b"x" * 1000)
            yield DirEntry(key=b"large", value=b"x" * 500_000)

        for pretty in (False, True):
            made.clear()
            found = pieces(rows(), pretty)
            sizes = [len(next(found))]
            self.assertLess(len(made), 100)
            sizes += map(len, found)
            self.assertLess(max(sizes), 3 * PIECE_BYTES)
            self.assertGreater(len(sizes), 20)

    def test_shortItems(self) -> None:
        """Thousands of short items are not encoded in one piece."""
        services: dict[str, list[str]] = {f"s{number}": [] for number in range(10_000)}
        found = [*pieces(services)]
        self.assertLess(max(piece.count(b"[]") for piece in found), 2000)
        self.assertEqual(b"".join(found), json.encode(services))

    def test_longWithinAShortList(self) -> None:
        """A list with a single item is still split into pieces if that item has thousands of services."""
        services = tuple([NodeService(id=str(number)) for number in range(2000)])
        found = [*pieces([{"Services": services}])]
        self.assertGreater(len(found), 5)
        self.assertEqual(b"".join(found), json.encode([{"Services": services}]))
