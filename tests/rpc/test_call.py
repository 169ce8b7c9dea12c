"""Requests and responses on a stream."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import vectors
from txconsul.records.codec.gomsgpack import BadMessage, pack, unpack
from txconsul.rpc.call import EMPTY, Reply, ReplyReader, RPCRequest, RPCRequestReader, reply, request


class VectorTests(SynchronousTestCase):
    """Data of real programs."""

    def test_captured(self) -> None:
        """Every recorded request and response is decoded and encoded to the same bytes, however it is split."""
        seen = 0
        for vector in vectors.load("rpc_captured") + vectors.load("rpc_framing"):
            header = vector["decoded"].get("header")
            if header is None:
                continue
            seen += 1
            sent = vectors.data(vector)
            asks = "Error" not in header
            for size in (1, 7, len(sent)):
                reader: Any = RPCRequestReader() if asks else ReplyReader()
                found = None
                for begin in range(0, len(sent), size):
                    self.assertIsNone(found)
                    reader.feed(sent[begin : begin + size])
                    found = reader.next()
                self.assertEqual((found.sequence, found.method), (header["Seq"], header["ServiceMethod"]))
                self.assertIsNone(reader.next())
                self.assertFalse(reader.within)
                if asks:
                    self.assertEqual(request(*found), sent)
                else:
                    self.assertEqual(found.error, header["Error"])
                    self.assertEqual(reply(found.sequence, found.method, found.body, found.error), sent)
        self.assertGreater(seen, 150)

    def test_bodies(self) -> None:
        """Each recorded value is found as a body between two others."""
        for vector in vectors.load("msgpack_rpc"):
            body = vectors.data(vector)
            if "head" in vector["notes"]:  # of a long one, only the beginning is recorded
                continue
            reader = RPCRequestReader()
            reader.feed(request(1, "A.B", body) + request(2, "A.B", body))
            self.assertEqual([reader.next(), reader.next()], [RPCRequest(1, "A.B", body), RPCRequest(2, "A.B", body)])


class ReaderTests(SynchronousTestCase):
    """Other data."""

    def test_errorsHaveAnEmptyBody(self) -> None:
        """A reply with an error is encoded with an empty map in place of the given body."""
        reader = ReplyReader()
        reader.feed(reply(3, "KVS.Get", b"\x01", "No cluster leader"))
        self.assertEqual(reader.next(), Reply(3, "KVS.Get", "No cluster leader", EMPTY))

    def test_within(self) -> None:
        """
        After any incomplete part of a request, the reader returns no message, and its C{within} attribute is true.
        """
        sent = request(1, "Status.Ping", EMPTY)
        for size in range(1, len(sent)):
            reader = RPCRequestReader()
            reader.feed(sent[:size])
            self.assertIsNone(reader.next())
            self.assertTrue(reader.within)

    def test_leftOutFields(self) -> None:
        """Missing fields of a header are zero, unknown ones are ignored."""
        reader = RPCRequestReader()
        reader.feed(pack({"Other": [1]}) + EMPTY)
        self.assertEqual(reader.next(), RPCRequest(0, "", EMPTY))

    def test_badHeaders(self) -> None:
        """A header with a wrong structure is refused."""
        for header in (
            pack([1, "A.B"]),
            pack(5),
            b"\xc1",
            pack({"Seq": "1"}),
            pack({"Seq": -1}),
            pack({"ServiceMethod": 1}),
            pack({"ServiceMethod": b"x" * (1 << 16)}),
            b"\x91" * 3000,
        ):
            reader = RPCRequestReader()
            reader.feed(header + EMPTY)
            self.assertRaises(BadMessage, reader.next)

    def test_tooLarge(self) -> None:
        """A body above the limit is refused before it is complete."""
        reader = RPCRequestReader(1000)
        reader.feed(request(1, "A.B", b"\xda\xff\xff" + b"x" * 1000))
        self.assertRaises(BadMessage, reader.next)

    @given(st.binary(max_size=80))
    def test_anyBytes(self, received: bytes) -> None:
        """Any bytes raise no other exception than L{BadMessage}."""
        for reader in (RPCRequestReader(200), ReplyReader(200)):
            try:
                reader.feed(received)
                while reader.next() is not None:
                    pass
            except BadMessage:
                continue

    @given(st.integers(0, 2**64 - 1), st.text(max_size=40), st.text(max_size=300))
    def test_headersAreOldMsgpack(self, sequence: int, method: str, error: str) -> None:
        """Headers use the old msgpack specification, with sorted keys."""
        sent = reply(sequence, method, b"\xc0", error)
        header = {"Error": error, "Seq": sequence, "ServiceMethod": method}
        self.assertEqual(sent, pack(header) + (EMPTY if error else b"\xc0"))
        sent = request(sequence, method, EMPTY)
        self.assertEqual(sent, pack({"Seq": sequence, "ServiceMethod": method}) + EMPTY)
        self.assertEqual(unpack(sent[:-1])[b"Seq"], sequence)
