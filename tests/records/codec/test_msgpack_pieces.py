"""Msgpack in pieces is the same as in one."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.records.codec.listings import ENTRIES, INSTANCES
from txconsul.basics.steps import finish
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import NodeServices
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec import json_pieces, msgpack_pieces
from txconsul.records.codec.gomsgpack import BadMessage, decode, encode, pack
from txconsul.records.codec.msgpack_pieces import STEP_BYTES, StepReader, encode_record, pieces
from txconsul.records.field_declarations import Kind, Shape
from txconsul.records.kv.keys import DirEntry
from txconsul.records.txn import TxnError, TxnReadResponse, TxnResult
from txconsul.records.ui import InstanceDump

RECORDS = (
    st.builds(TxnReadResponse, results=st.none() | st.lists(st.builds(TxnResult, kv=ENTRIES)).map(tuple))
    | st.builds(InstanceDump, nodes=st.lists(INSTANCES).map(tuple))
    | st.builds(NodeServices, services=st.dictionaries(st.text(), INSTANCES.map(lambda _: NodeService(tags=("a", "")))))
)


def read_in_steps(kind: type[Record], data: bytes) -> object:
    """Decode all of the data."""
    reader = StepReader(data)
    record = finish(reader.value(Shape(Kind.RECORD, kind, False)))
    reader.end()
    return record


class PiecesTests(SynchronousTestCase):
    """L{pieces}, L{encode_record} and L{StepReader}."""

    def test_records(self) -> None:
        """Wherever a record is split, it has the same bytes, and is decoded to the same value."""

        @given(RECORDS, st.sampled_from([1, 60, 500, 5000]))
        def check(record: Record, size: int) -> None:
            self.patch(json_pieces, "PIECE_BYTES", size)
            self.patch(msgpack_pieces, "PIECE_BYTES", size)
            self.patch(msgpack_pieces, "STEP_BYTES", size)
            data = encode_record(record)
            data = data if isinstance(data, bytes) else b"".join(data)
            self.assertEqual(data, encode(record))
            self.assertEqual(read_in_steps(type(record), data), decode(type(record), data))

        check()

    def test_lengths(self) -> None:
        """Lists have the shortest header for their length."""
        shape = Shape(Kind.LIST, Shape(Kind.SCALAR, int, False), False)
        for count in (0, 1, 15, 16, 70_000):
            self.assertEqual(b"".join(pieces(shape, range(count))), pack([*range(count)]))

    def test_long(self) -> None:
        """A response with a thousand results is encoded in many pieces, and a short one as plain bytes."""
        data = encode_record(TxnReadResponse(results=(TxnResult(kv=DirEntry(value=b"x" * 1000)),) * 1000))
        assert not isinstance(data, bytes)
        self.assertGreater(len([*data]), 10)
        self.assertIsInstance(encode_record(TxnReadResponse(errors=(TxnError(),))), bytes)

    def test_tolerant(self) -> None:
        """Decoding in steps, like decoding at once, ignores unknown keys and uses the default for nil."""
        unknown = "x" * 3 * STEP_BYTES
        data = pack({"Unknown": [unknown], 7: 8, "Node": None, "Services": {"a": {"Tags": [None, unknown]}}})
        expected = NodeServices(services={"a": NodeService(tags=("", unknown))})
        self.assertEqual((read_in_steps(NodeServices, data), decode(NodeServices, data)), (expected, expected))

    def test_malformed(self) -> None:
        """Long data that is truncated, goes on, or has a value of another type is refused."""
        long = "x" * 3 * STEP_BYTES
        data = pack({"Services": {"a": {"Tags": [long, "b"]}}})
        for broken in (
            data[:-1],
            data[:STEP_BYTES],
            data[:-2] + b"\xc1",
            data + b"\xc0",
            pack([long]),
            pack({"Services": [long]}),
            pack({"Services": long}),
            pack({"Services": {"a": {"Tags": [long, 1]}}}),
            pack({"Services": {1: {"Tags": [long]}}}),
        ):
            self.assertRaises(BadMessage, decode, NodeServices, broken)
            self.assertRaises(BadMessage, read_in_steps, NodeServices, broken)
