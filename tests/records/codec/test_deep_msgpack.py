"""Values that are too deep or too long for the library are read and written without a loss."""

import io
from itertools import batched

import msgpack
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.basics.steps import finish
from txconsul.records.catalog.services import ConnectProxyConfig
from txconsul.records.codec import deep_msgpack, json, msgpack_scanner
from txconsul.records.codec.gomsgpack import BadMessage, decode, encode, pack
from txconsul.records.codec.limits import VALUES_MAX
from txconsul.records.codec.msgpack_pieces import StepReader
from txconsul.records.field_declarations import Kind, Shape

DEPTHS = (200, 201, 700, 1500, 12_000)
LEAF = {"b": [None, True, -1, 2**40, 1.5, "\xe9" * 40, {}], "c": []}
LEAF_JSON = json.encode(LEAF)


def proxy(depth):
    """Return the msgpack of a proxy whose C{Config} has so many maps and lists around L{LEAF}."""
    deep = b"\x81\xa1a\x91" * (depth // 2) + b"\x81\xa1a" * (depth % 2) + pack(LEAF)
    return encode(ConnectProxyConfig(config={"x": "DEEP"})).replace(pack("DEEP"), deep)


@slow
class DeepValueTests(SynchronousTestCase):
    def test_msgpack(self):
        """A decoded value is encoded to the same bytes."""
        for data in map(proxy, DEPTHS):
            self.assertTrue(encode(decode(ConnectProxyConfig, data, any_depth=True)) == data)

    def test_json(self):
        """The JSON of a decoded value has all levels."""
        for depth in DEPTHS:
            inner = b'{"a":%b}' % LEAF_JSON if depth % 2 else LEAF_JSON
            expected = b'{"x":' + b'{"a":[' * (depth // 2) + inner + b"]}" * (depth // 2) + b"}"
            self.assertTrue(json.encode(decode(ConnectProxyConfig, proxy(depth), any_depth=True).config) == expected)

    def test_steps(self):
        """A list that is decoded in steps has the same items."""
        shape = Shape(Kind.LIST, Shape(Kind.RECORD, ConnectProxyConfig, False), False)
        items = [*map(proxy, DEPTHS)] * 2
        decoded = finish(StepReader(b"\x9a" + b"".join(items)).value(shape))
        self.assertTrue([*map(encode, decoded)] == items)

    def test_split(self):
        """Deep messages are found between others, however the stream is divided."""
        messages = [b"\x01", proxy(1500), proxy(1500), pack("a")]
        for size in (1, 7, 1000, 100_000):
            pieces = map(bytes, batched(b"".join(messages), size, strict=False))
            self.assertTrue([*msgpack_scanner.split(pieces)] == messages)

    def test_stream(self):
        """A snapshot's stream goes on after a deep value, and after a list that is longer than a request's."""
        self.patch(msgpack_scanner, "_PIECE_BYTES", 5000)
        for data in (proxy(1500), pack([0] * (VALUES_MAX + 1))):
            whole = pack("before") * 1000 + data + pack("after")
            self.assertTrue(b"".join(map(pack, msgpack_scanner.stream(io.BytesIO(whole).read))) == whole)

    def test_truncated(self):
        """A stream that ends within a deep value is refused."""
        self.assertRaises(BadMessage, list, msgpack_scanner.stream(io.BytesIO(proxy(1500)[:-1]).read))

    def test_tooLarge(self):
        """The limit of a message's size also holds for a deep one."""
        scanner = msgpack_scanner.MessageScanner(2000, any_depth=True)
        scanner.feed(proxy(1500))
        self.assertRaises(BadMessage, scanner.next)

    def test_allFormats(self):
        """Each of msgpack's formats is skipped as far as the library does."""
        sizes = (0, 1, 2, 4, 8, 15, 16, 31, 32, 255, 256, 70_000)
        values = [None, True, 1.5, *(sign * 2**bits for bits in (0, 6, 7, 8, 15, 16, 31, 32, 63) for sign in (1, -1))]
        for size in sizes:
            values += ["a" * size, bytes(size), [0] * size, dict.fromkeys(range(size)), msgpack.ExtType(1, bytes(size))]
        for data in (*map(msgpack.packb, values), msgpack.packb(1.5, use_single_float=True)):
            self.assertEqual(deep_msgpack.skip(data + b"\x00"), (len(data), 0), data[:5])

    def test_nestsDeeper(self):
        """The quick test of the depth is exact."""
        self.assertEqual([deep_msgpack.nests_deeper(b"\x91" * n + b"\x01", 200) for n in (200, 201)], [False, True])
