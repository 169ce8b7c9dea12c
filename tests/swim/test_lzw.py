"""LZW compression gives the same bytes as Go."""

import contextlib
from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, vectors
from txconsul.swim.lzw import BadCompression, compress, decompress_in_pieces

ENOUGH = 1 << 24


def decompress(data, bytes_max):
    return b"".join(decompress_in_pieces(data, bytes_max))


class LzwTests(SynchronousTestCase):
    """Source: docs/internals/wire/gossip.md, section 2.1."""

    def test_recorded(self) -> None:
        """The output of Go's writer is decompressed, and reproduced exactly."""
        for vector in vectors.load("memberlist"):
            if vector["name"].startswith("lzw-"):
                plain = bytes.fromhex(vector["decoded"]["plain"]["hex"])
                self.assertEqual(compress(plain), vectors.data(vector), vector["name"])
                self.assertEqual(decompress(vectors.data(vector), ENOUGH), plain, vector["name"])

    def test_ownVectors(self) -> None:
        """The empty stream is a clear code and an end code; runs use the code that is just being created."""
        self.assertEqual(compress(b"").hex(), "000302")
        self.assertEqual(compress(b"aaaa").hex(), "00c3080c1310")
        self.assertEqual(decompress(bytes.fromhex("00c3080c1310"), ENOUGH), b"aaaa")

    def test_tableRunsFull(self) -> None:
        """
        Random data of each length around the point where the code table becomes full is compressed and decompressed to
        the original.
        """
        for size in [*range(3825, 3850), 20_000]:
            data = Random(size).randbytes(size)
            self.assertEqual(decompress(compress(data), ENOUGH), data, size)

    @given(st.binary(max_size=3000), st.integers(1, 30))
    def test_roundTrip(self, data: bytes, times: int) -> None:
        """Any data is decompressed to the original."""
        self.assertEqual(decompress(compress(data * times), ENOUGH), data * times)

    def test_bomb(self) -> None:
        """Data above the limit is refused as soon as the limit is reached."""
        bomb = compress(bytes(1 << 20))
        self.assertLess(len(bomb), 3000)
        self.assertRaises(BadCompression, decompress, bomb, 1 << 16)
        self.assertEqual(len(decompress(bomb, 1 << 20)), 1 << 20)

    def test_undefinedCode(self) -> None:
        """
        Decompressing raises L{BadCompression} for a code that is not defined yet: the next free code directly after a
        clear code, or a code above the next free one.
        """
        for codes in ((256, 258, 257), (256, 97, 259, 257)):
            data = sum(code << 9 * position for position, code in enumerate(codes)).to_bytes(5, "little")
            self.assertRaises(BadCompression, decompress, data, ENOUGH)

    def test_cutShort(self) -> None:
        """A stream without an end code is refused."""
        whole = compress(b"some text, some more text")
        for size in range(len(whole)):
            self.assertRaises(BadCompression, decompress, whole[:size], ENOUGH)

    @slow
    def test_mutated(self) -> None:
        """Changed bytes are refused, or decompressed to other data, without any other exception."""
        random = Random(7)
        whole = compress(random.randbytes(600) * 3)
        for _ in range(2000):
            changed = bytearray(whole)
            for _ in range(random.randrange(1, 5)):
                changed[random.randrange(len(changed))] = random.randrange(256)
            with contextlib.suppress(BadCompression):
                decompress(changed, 1 << 16)
