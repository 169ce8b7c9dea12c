"""Rows in the order of their keys, compared with sorted()."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.state.db.sorted_rows import BLOCK_ROWS, OrderedRows

ALPHABET = b"ab/\xff"


def short_blocks(test):
    """Use small blocks, so that a few hundred keys have many."""
    test.patch(__import__("txconsul.state.db.sorted_rows", fromlist=["BLOCK_ROWS"]), "BLOCK_ROWS", 4)
    test.patch(__import__("txconsul.state.db.sorted_rows", fromlist=["BLOCK_ROWS"]), "MANY_OF_BLOCK", 2)


def filled(count):
    rows = OrderedRows(int)
    for n in range(count):
        rows.put(b"%06d" % n, n)
    return rows


class OrderedRowsTests(SynchronousTestCase):
    """L{OrderedRows} and its L{Range}s."""

    def key(self, rng):
        return bytes(rng.choice(ALPHABET) for _ in range(rng.randrange(5)))

    @slow
    def test_agreesWithSorted(self):
        """After any writes, ranges give the same result as sorted(), and do not change with later writes."""
        short_blocks(self)
        for seed in range(40):
            rng = Random(seed)
            rows, model, shown = OrderedRows(int, lambda row: 1), {}, []
            for index in range(1, 400):
                key = self.key(rng)
                if rng.random() < 0.65:
                    rows.put(key, index)
                    model[key] = index
                elif rng.random() < 0.1:
                    gone = sorted({self.key(rng) for _ in range(rng.randrange(30))})
                    rows.discard_all(gone)
                    for one in gone:
                        model.pop(one, None)
                elif rng.random() < 0.9:
                    rows.discard(key)
                    model.pop(key, None)
                else:
                    gone = sorted(one for one in model if one.startswith(key))
                    self.assertEqual([*rows.discard_prefix(key).keys()], gone)
                    for one in gone:
                        del model[one]
                if index % 20 == 0:
                    prefix = self.key(rng)
                    expected = [(one, model[one]) for one in sorted(model) if one.startswith(prefix)]
                    shown.append((prefix, rows.range(prefix), expected))
                    before = max((one for one in model if one < prefix), default=None)
                    behind = min((one for one in model if one > prefix and not one.startswith(prefix)), default=None)
                    self.assertEqual(rows.around(prefix), (before, expected[0][0] if expected else None, behind))
                self.assertEqual(key in rows, key in model)
            self.assertEqual(list(rows), sorted(model))
            self.assertEqual(len(rows), len(model))
            for prefix, found, expected in shown:
                self.assertEqual([*zip(found.keys(), found, strict=True)], expected, (seed, prefix))
                self.assertEqual(len(found), len(expected))
                self.assertEqual(found.newest(), max((row for _, row in expected), default=0))
                for separator in (b"/", b"a", b"ab"):
                    cuts = [key.find(separator, len(prefix)) for key, _ in expected]
                    names = [
                        key if cut < 0 else key[: cut + len(separator)]
                        for (key, _), cut in zip(expected, cuts, strict=True)
                    ]
                    self.assertEqual([*found.folders(len(prefix), separator)], [*dict.fromkeys(names)])

    def test_rangeCopiesNoRows(self):
        """A range of all rows shares the blocks, and a change copies only one of them."""
        rows = filled(10 * BLOCK_ROWS)
        before = rows.range()
        rows.put(b"000001", 77)
        after = rows.range()
        same = [one is other for one, other in zip(before.blocks, after.blocks, strict=True)]
        self.assertEqual(same, [False] + [True] * 9)

    def test_shortRangeIsCopied(self):
        """
        A range of the whole table shares its block, so the next write copies the block. A range of only ten rows does
        not mark the block as shared.
        """
        rows = filled(BLOCK_ROWS)
        block = rows.range().blocks[0]
        rows.put(b"000001", 77)
        self.assertIsNot(rows.range().blocks[0], block)
        block = rows._blocks[0]
        block.shared = False
        self.assertEqual([*rows.range(b"00000")], [0, 77, 2, 3, 4, 5, 6, 7, 8, 9])
        self.assertFalse(block.shared)

    def test_newestLooksAtNoWholeBlock(self):
        """Asking a range of whole blocks for its newest row a second time examines no row."""
        asked = []
        rows = OrderedRows(lambda row: asked.append(row) or row)
        for n in range(10 * BLOCK_ROWS):
            rows.put(b"%06d" % n, n)
        rows.range().newest()
        asked.clear()
        self.assertEqual(rows.range().newest(), 10 * BLOCK_ROWS - 1)
        self.assertEqual(asked, [])

    def test_tellsWhatItHolds(self):
        """
        C{bytes_replaced} of a range is the size of its rows that were replaced or deleted in the table since it was
        taken. The range still returns those old rows.
        """
        rows = OrderedRows(weigh=len)
        rows.put(b"a", "xxx")
        rows.put(b"b", "yy")
        found = rows.range()
        self.assertEqual(found.bytes_replaced, 0)
        rows.put(b"a", "new")
        self.assertEqual(found.bytes_replaced, 3)
        rows.discard_prefix(b"b")
        self.assertEqual(found.bytes_replaced, 5)
        self.assertEqual([*found], ["xxx", "yy"])
        self.assertEqual(rows.range().bytes_replaced, 0)

    def test_smallPrefixes(self) -> None:
        """The deletion of a few rows by their prefix neither splits their block nor searches it for its newest row."""
        asked: list[int] = []
        rows: OrderedRows[int] = OrderedRows(lambda row: asked.append(row) or row)  # type: ignore[func-returns-value]
        for number in range(2 * BLOCK_ROWS):
            rows.put(b"%06d" % number, number)
        asked.clear()
        self.assertEqual([*rows.discard_prefix(b"00001")], [*range(10, 20)])
        self.assertEqual((len(rows.range().blocks), rows.range().newest()), (2, 2 * BLOCK_ROWS - 1))
        self.assertLessEqual(len(asked), 10)

    def test_newestAfterSplitsAndDeletions(self) -> None:
        """
        The newest row is found without examining any row, even after blocks were split. After the newest rows are
        deleted, that is true again once C{settle_in_steps} has run, which takes several steps.
        """
        asked: list[int] = []
        rows: OrderedRows[int] = OrderedRows(lambda row: asked.append(row) or row)  # type: ignore[func-returns-value]
        for number in range(8 * BLOCK_ROWS):
            rows.put(b"%06d" % (number * 7919 % 1_000_003), number)
        asked.clear()
        self.assertEqual((rows.range().newest(), asked), (8 * BLOCK_ROWS - 1, []))
        for number in range(7 * BLOCK_ROWS, 8 * BLOCK_ROWS):
            rows.discard(b"%06d" % (number * 7919 % 1_000_003))
        self.assertGreater(len([*rows.settle_in_steps()]), 3)
        self.assertEqual([*rows.settle_in_steps()], [])
        found = rows.range()
        asked.clear()
        self.assertEqual((found.newest(), asked), (7 * BLOCK_ROWS - 1, []))
