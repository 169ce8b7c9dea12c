"""Valid and invalid HTTP requests."""

from itertools import pairwise
from typing import Any

import httptools
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.net.http_server.reading import LIMIT, READ, REFUSED, Sink, events, get, one_by_one, put, rules
from txconsul.basics.sized_cache import Budget
from txconsul.errors import TooLarge
from txconsul.net.http_server import body_reader, parser
from txconsul.net.http_server.parser import RequestReader, Rules
from txconsul.net.http_server.request import BodyRefused, Request, RequestUnreadable

#: Chunked bodies that are refused.
BAD_CHUNKS = {
    "no size": b"\r\n",
    "signed size": b"-1\r\n",
    "size with 0x": b"0x1\r\na\r\n0\r\n\r\n",
    "bare line feed": b"1\na\r\n0\r\n\r\n",
    "longer than said": b"1\r\nab\r\n0\r\n\r\n",
    "space after the size": b"1 \r\na\r\n0\r\n\r\n",
    "endless extension": b"1;" + b"a" * body_reader.CHUNK_LINE_BYTES_MAX,
    "too large a size": b"1" * 16 + b"\r\n",
    "bare line feed in trailers": b"0\r\nX: y\n\r\n",
    "endless trailers": b"0\r\n" + b"X: yyyyyyyy\r\n" * 400,
}


class ReadingTests(SynchronousTestCase):
    """RFC 9112, as far as Go's server follows it, and stricter where two programs could read differently."""

    def test_read(self) -> None:
        """
        Each valid request is parsed to the same result whether it arrives whole, byte by byte, or split at any
        position.
        """
        for name, (data, wanted) in READ.items():
            whole = events([data])
            self.assertEqual([(e[0], e[1], e[3]) for e in whole[:-1]], wanted, name)
            self.assertEqual(whole[-1], "empty", name)
            self.assertEqual(events(one_by_one(data)), whole, name)
            for i in range(1, len(data)):
                self.assertEqual(events([data[:i], data[i:]]), whole, (name, i))

    def test_refused(self) -> None:
        """An invalid request is refused with Go's status, whatever its pieces are."""
        for name, (data, status) in REFUSED.items():
            self.assertEqual(events([data]), [status], name)
            if len(data) < 1000:
                self.assertEqual(events(one_by_one(data)), [status], name)
                for i in range(1, len(data)):
                    self.assertEqual(events([data[:i], data[i:]]), [status], (name, i))

    def test_refusedAfterOthers(self) -> None:
        """The requests before a refused one are read."""
        for name, (data, status) in REFUSED.items():
            self.assertEqual(events([get() + data])[1:], [status], name)

    def test_badChunks(self) -> None:
        """Malformed chunks are refused with 400, however they were cut."""
        for name, chunks in BAD_CHUNKS.items():
            data = put(b"Transfer-Encoding: chunked", chunks)
            self.assertEqual(events([data]), [400], name)
            self.assertEqual(events(one_by_one(data)), [400], name)

    def test_headers(self) -> None:
        """Header names are lower-cased and values are stripped. Of a repeated header, the first value is kept."""
        (request, _) = events([get(b"X-Consul-Token: \t secret \t", b"x-consul-token: other", b"Empty:")])
        self.assertEqual(request[2], {b"host": b"a", b"x-consul-token": b"secret", b"empty": b""})

    def test_keepAlive(self) -> None:
        """HTTP/1.1 connections stay open without C{Connection: close}. HTTP/1.0 ones close without C{keep-alive}."""
        for lines, stays in [
            (b"", True),
            (b"Connection: close\r\n", False),
            (b"Connection: foo , CLOSE\r\n", False),
            (b"Connection: keep-alive, close\r\n", False),
            (b"Connection: keep-alive\r\n", True),
        ]:
            self.assertIs(events([b"GET / HTTP/1.1\r\nHost: a\r\n" + lines + b"\r\n"])[0][5], stays, lines)
        for lines, stays in [
            (b"", False),
            (b"Connection: close\r\n", False),
            (b"Connection: Keep-Alive\r\n", True),
            (b"Connection: keep-alive, close\r\n", False),
        ]:
            self.assertIs(events([b"GET / HTTP/1.0\r\n" + lines + b"\r\n"])[0][5], stays, lines)

    def test_cachedBlocks(self) -> None:
        """
        Header blocks are parsed correctly while their cache evicts entries to stay within its budget. An oversized
        block is not cached.
        """
        shared = Rules(0, rules().take_body, Budget(int(30_000 / parser.CACHED_BLOCKS_SHARE)))
        events([get(b"X: " + b"a" * parser.CACHED_BLOCK_BYTES_MAX)], shared)
        self.assertEqual(len(shared.blocks), 0)
        for _ in range(2):
            for i in range(200):
                (request, _) = events([get(b"X: %d" % i)], shared)
                self.assertEqual(request[2][b"x"], b"%d" % i)
        self.assertIn(len(shared.blocks), range(20, 40))

    @slow
    def test_blockForEachToken(self) -> None:
        """The header lines of thousands of tokens are all cached."""
        shared = rules()
        for i in range(5000):
            events([get(b"X-Consul-Token: %036d\r\nUser-Agent: Go-http-client/1.1" % i)], shared)
        self.assertEqual(len(shared.blocks), 5000)

    def test_sameLinesInAnotherVersion(self) -> None:
        """Lines that were accepted in HTTP/1.0 are still refused in HTTP/1.1."""
        reader = RequestReader("a:1", rules())
        self.assertIsNotNone(reader.receive(b"GET / HTTP/1.0\r\nX: 1\r\n\r\n"))
        self.assertRaises(RequestUnreadable, reader.receive, b"GET / HTTP/1.1\r\nX: 1\r\n\r\n")

    def test_cachedHeads(self) -> None:
        """Requests with the same head share it, but have their own client and body."""
        shared, data = rules(), put(b"Content-Length: 1", b"x")
        first = RequestReader("a:1", shared).receive(data)
        again = RequestReader("b:2", shared).receive(data[:-1] + b"y")
        assert first is not None and again is not None
        self.assertIs(again.head, first.head)
        self.assertEqual((first.client, first.body, again.client, again.body), ("a:1", b"x", "b:2", b"y"))

    def test_cachedHeadsAreBounded(self) -> None:
        """The cache of heads has a fixed size, and takes no long ones."""
        shared = Rules(0, rules().take_body, Budget(int(3000 / parser.CACHED_HEADS_SHARE)))
        events([get(b"X: " + b"a" * parser.CACHED_HEAD_BYTES_MAX)], shared)
        self.assertEqual(len(shared.heads), 0)
        for number in range(100):
            events([get(b"X: %d" % number)], shared)
        self.assertEqual(len(shared.heads), 3)


class LimitTests(SynchronousTestCase):
    """The size of everything that a client sends is limited."""

    def test_headBytes(self) -> None:
        """The maximum size of a head is max_header_bytes plus Go's slack. A longer one is refused with 431."""
        room = 1000 + parser.HEADER_BYTES_SLACK - len(get(b"X: "))
        fits = get(b"X: " + b"a" * room)
        over = get(b"X: " + b"a" * (room + 1))
        self.assertEqual(len(events([fits], rules(1000))), 2)
        self.assertEqual(events([over], rules(1000)), [431])
        self.assertEqual(len(events(one_by_one(fits), rules(1000))), 2)
        self.assertEqual(events(one_by_one(over), rules(1000)), [431])

    def test_endlessHead(self) -> None:
        """A request head that never ends, as one long line or as many lines, is refused with 431."""
        for line in (b"a" * 1000, b"X: y\r\n" * 100):
            reader = RequestReader("c", rules(1))
            reader.receive(b"GET / HTTP/1.1\r\n" if line[0:1] == b"X" else b"GET /")
            with self.assertRaises(RequestUnreadable) as raised:
                for _ in range(20):
                    reader.receive(line)
            self.assertEqual(raised.exception.status, 431)

    @slow
    def test_slowHeadIsCheap(self) -> None:
        """The cost of a large head that arrives byte by byte is linear in its size."""
        reader = RequestReader("c", rules())
        reader.receive(b"GET / HTTP/1.1\r\nHost: a\r\nX: ")
        for _ in range(200_000):
            reader.receive(b"a")
        self.assertIsNotNone(reader.receive(b"\r\n\r\n"))

    def test_announcedBody(self) -> None:
        """A length over the application's limit is refused before any of the body is read."""
        self.assertEqual(events([put(b"Content-Length: %d" % LIMIT, b"a" * LIMIT)])[0][3], b"a" * LIMIT)
        reader = RequestReader("c", rules())
        with self.assertRaises(BodyRefused) as raised:
            reader.receive(put(b"Content-Length: %d" % (LIMIT + 1), b""))
        self.assertIsInstance(raised.exception.reason, TooLarge)
        self.assertEqual((raised.exception.reason.length, raised.exception.reason.limit), (LIMIT + 1, LIMIT))
        self.assertEqual(raised.exception.request.target, b"/x")

    def test_chunkedBody(self) -> None:
        """A chunked body is refused at the chunk that exceeds the limit."""
        chunk = b"%x\r\n%b\r\n" % (LIMIT // 2, b"a" * (LIMIT // 2))
        self.assertEqual(events([put(b"Transfer-Encoding: chunked", chunk * 2 + b"0\r\n\r\n")])[0][3], b"a" * LIMIT)
        self.assertEqual(
            events([put(b"Transfer-Encoding: chunked", chunk * 2 + b"1\r\n")]), [("refused", parser.BodyTooLarge)]
        )

    def test_largestBody(self) -> None:
        """A body within the application's limit is read completely, even if it is larger than C{HELD_BYTES_MAX}."""
        self.patch(parser, "HELD_BYTES_MAX", 1000)
        reader = RequestReader("c", rules(limit=100_000))
        reader.receive(put(b"Content-Length: 90000", b""))
        for _ in range(8):
            self.assertIsNone(reader.receive(b"a" * 10_000))
        found = reader.receive(b"a" * 10_000)
        assert found is not None
        self.assertEqual(len(found.body), 90_000)

    def test_heldBytes(self) -> None:
        """
        When unfinished requests together exceed C{HELD_BYTES_MAX}, some large ones are refused with 503, while a small
        one may still grow. Abandoning them releases all their bytes.
        """
        self.patch(parser, "HELD_BYTES_MAX", 10_000)
        shared = rules(limit=10_000)
        for start in (b"GET / HTTP/1.1\r\nHost: a\r\nX: ", put(b"Content-Length: 10000", b"")):
            readers = [RequestReader("c", shared) for _ in range(5)]
            small = RequestReader("c", shared)
            small.receive(start)
            refused = []
            for reader in readers:
                reader.receive(start)
                try:
                    for _ in range(4):
                        reader.receive(b"a" * 1000)
                except RequestUnreadable as error:
                    refused.append(error.status)
                    reader.abandon()
            self.assertIn(503, refused)
            self.assertLess(len(refused), 5)
            small.receive(b"a" * 1000)
            self.assertLess(shared.held, 12_000)
            for reader in (*readers, small):
                reader.abandon()
            self.assertEqual((shared.held, shared.unfinished), (0, 0))

    def test_finishedAreNotCounted(self) -> None:
        """
        Complete requests, and bodies that go to a sink, take nothing from the memory budget for unfinished requests.
        """
        shared = rules(limit=1000)
        reader = RequestReader("c", shared)
        for data in (
            get(),
            get() + b"\r\n",
            put(b"Content-Length: 3", b"abc"),
            put(b"Transfer-Encoding: chunked", b"1\r\na\r\n0\r\n\r\n"),
        ):
            for byte in one_by_one(data):
                reader.receive(byte)
            self.assertEqual((shared.held, shared.unfinished), (0, 0))
        shared = rules(limit=1000, sink=Sink())
        RequestReader("c", shared).receive(put(b"Content-Length: 3", b"ab"))
        self.assertEqual((shared.held, shared.unfinished), (0, 0))

    def test_tinyChunks(self) -> None:
        """
        A body of 4,000 one-byte chunks is read, but one of 5,000 is refused with 400. A body of 10,000 chunks of 64
        bytes is read.
        """
        few = put(b"Transfer-Encoding: chunked", b"1\r\na\r\n" * 4000 + b"0\r\n\r\n")
        self.assertEqual(len(events([few], rules(limit=10_000))[0][3]), 4000)
        many = put(b"Transfer-Encoding: chunked", b"1\r\na\r\n" * 5000)
        self.assertEqual(events([many], rules(limit=10_000)), [400])
        large = put(b"Transfer-Encoding: chunked", (b"40\r\n" + b"a" * 64 + b"\r\n") * 10_000 + b"0\r\n\r\n")
        self.assertEqual(len(events([large], rules(limit=1_000_000))[0][3]), 640_000)

    def test_applicationRefuses(self) -> None:
        """If the application raises an exception when it is asked for the limit, the body is refused."""

        def forbid(request: Request) -> Any:
            raise PermissionError(request.target)

        self.assertEqual(events([put(b"Content-Length: 1", b"a")], Rules(0, forbid)), [("refused", PermissionError)])


class ExpectTests(SynchronousTestCase):
    """RFC 9110 10.1.1."""

    def test_expecting(self) -> None:
        """C{expecting} is set while the client waits for 100 Continue."""
        reader = RequestReader("c", rules())
        head = put(b"Expect: 100-Continue\r\nContent-Length: 2", b"")
        self.assertIsNone(reader.receive(head))
        self.assertTrue(reader.expecting)
        request = reader.receive(b"ab")
        assert request is not None
        self.assertEqual(request.body, b"ab")
        self.assertFalse(reader.expecting)

    def test_notWaiting(self) -> None:
        """A client that sends some of its body at once, or uses HTTP/1.0, does not wait for 100 Continue."""
        for data in (
            put(b"Expect: 100-continue\r\nContent-Length: 2", b"a"),
            put(b"Expect: 100-continue\r\nContent-Length: 2", b"ab"),
            put(b"Expect: 100-continue\r\nContent-Length: 0", b""),
            b"PUT / HTTP/1.0\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n",
        ):
            reader = RequestReader("c", rules())
            reader.receive(data)
            self.assertFalse(reader.expecting, data)


class SinkTests(SynchronousTestCase):
    """Large bodies are written to a sink, not held in memory."""

    def test_pieces(self) -> None:
        """A sink gets the body in pieces, chunked or not, and the request follows with the last one."""
        for data in (
            put(b"Content-Length: 5", b"hello"),
            put(b"Transfer-Encoding: chunked", b"5\r\nhello\r\n0\r\n\r\n"),
        ):
            sink = Sink()
            reader = RequestReader("c", rules(sink=sink))
            for byte in one_by_one(data)[:-1]:
                self.assertIsNone(reader.receive(byte))
            request = reader.receive(data[-1:])
            assert request is not None
            self.assertIs(request.sink, sink)
            self.assertEqual(request.body, b"")
            self.assertEqual(b"".join(sink.pieces), b"hello")
            reader.abandon()
            self.assertEqual(sink.abandoned, 0)

    def test_waiting(self) -> None:
        """While a sink waits, nothing is read. Then reading continues."""
        sink = Sink()
        reader = RequestReader("c", rules(sink=sink))
        sink.wait = "something"
        data = put(b"Transfer-Encoding: chunked", b"1\r\na\r\n1\r\nb\r\n0\r\n\r\n") + get()
        self.assertIsNone(reader.receive(data))
        self.assertEqual(reader.waiting, "something")
        self.assertIsNone(reader.next())
        self.assertEqual(sink.pieces, [b"a"])
        reader.waiting = None
        self.assertIsNone(reader.next())
        self.assertEqual(sink.pieces, [b"a", b"b"])
        reader.waiting = None
        self.assertIsNotNone(reader.next())
        self.assertIsNotNone(reader.next())
        self.assertTrue(reader.empty)

    def test_failure(self) -> None:
        """An exception of the sink refuses the request, and the sink is notified that the rest does not come."""
        sink = Sink()
        sink.failure = OSError("full")
        reader = RequestReader("c", rules(sink=sink))
        with self.assertRaises(BodyRefused) as raised:
            reader.receive(put(b"Content-Length: 2", b"a"))
        self.assertIs(raised.exception.reason, sink.failure)
        self.assertEqual(sink.abandoned, 1)

    def test_abandoned(self) -> None:
        """A connection that ends in the middle of a body abandons the sink once; malformed chunks do, too."""
        sink = Sink()
        reader = RequestReader("c", rules(sink=sink))
        reader.receive(put(b"Content-Length: 2", b"a"))
        reader.abandon()
        reader.abandon()
        self.assertEqual(sink.abandoned, 1)
        reader = RequestReader("c", rules(sink=sink))
        self.assertRaises(RequestUnreadable, reader.receive, put(b"Transfer-Encoding: chunked", b"x\r\n"))
        reader.abandon()
        self.assertEqual(sink.abandoned, 2)


def cut(data: bytes, places: list[int]) -> list[bytes]:
    at = sorted({place % (len(data) + 1) for place in places} | {0, len(data)})
    return [data[a:b] for a, b in pairwise(at) if a != b]


_MATERIAL = [data for data, _ in READ.values()] + [d for d, _ in REFUSED.values() if len(d) < 1000]
_MUTATIONS = st.lists(
    st.tuples(
        st.integers(0, 10_000), st.integers(0, 3), st.sampled_from([b"", b"\r\n", b"\n", b":", b" ", b"\0", b"0", b"a"])
    ),
    max_size=4,
)


def mutate(data: bytes, changes: list[tuple[int, int, bytes]]) -> bytes:
    for place, size, new in changes:
        at = place % (len(data) + 1)
        data = data[:at] + new + data[at + size :]
    return data


class OrderTests(SynchronousTestCase):
    """Of several errors, the same one is reported, whatever the pieces are."""

    def test_bareLineFeedFirst(self) -> None:
        """A request with both an unsupported transfer coding and a bare line feed gets 400, whole or byte by byte."""
        data = put(b"Transfer-Encoding: hunked\r\nTransfer-Encoding: chunk\n", b"")
        self.assertEqual(events([data]), [400])
        self.assertEqual(events(one_by_one(data)), [400])


class FuzzTests(SynchronousTestCase):
    """Any bytes lead to requests or one refusal, the same for all pieces."""

    @given(st.binary(max_size=200), st.lists(st.integers(0, 300), max_size=5))
    def test_noise(self, data: bytes, places: list[int]) -> None:
        """Random bytes are parsed to the same result whether they arrive whole or in pieces."""
        self.assertEqual(events(cut(data, places)), events([data]))

    @settings(max_examples=tries(100))
    @given(
        st.lists(st.tuples(st.sampled_from(_MATERIAL), _MUTATIONS), min_size=1, max_size=3),
        st.lists(st.integers(0, 1000), max_size=6),
    )
    def test_mutated(self, parts: list[tuple[bytes, Any]], places: list[int]) -> None:
        """
        Requests with changed, lost or added bytes are parsed to the same result whole, in pieces, and with filled
        caches.
        """
        data = b"".join(mutate(base, changes) for base, changes in parts)
        whole = events([data])
        self.assertEqual(events(cut(data, places)), whole)
        self.assertEqual(events(one_by_one(data)), whole)
        shared = rules()
        self.assertEqual([events([data], shared) for _ in range(2)], [whole] * 2)

    @given(st.lists(st.binary(max_size=30), max_size=5), st.lists(st.integers(0, 300), max_size=5), _MUTATIONS)
    def test_chunksAsLlhttpReadsThem(self, chunks: list[bytes], places: list[int], changes: Any) -> None:
        """If both our parser and llhttp accept a mutated chunked body, they decode the same bytes."""
        body = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks if chunk) + b"0\r\n\r\n"
        data = put(b"Transfer-Encoding: chunked", mutate(body, changes))
        found = events(cut(data, places), rules(limit=1000))
        if not isinstance(found[0], tuple) or found[0][0] == "refused":
            return
        theirs = Theirs()
        try:
            httptools.HttpRequestParser(theirs).feed_data(data)
        except httptools.HttpParserError:
            if not theirs.complete:
                return  # it is stricter about extensions; otherwise it fails at the data after the request
        self.assertEqual(found[0][3], theirs.body, data)


class Theirs:
    """The first request that llhttp reads."""

    def __init__(self) -> None:
        self.body = b""
        self.complete = False

    def on_body(self, data: bytes) -> None:
        if not self.complete:
            self.body += data

    def on_message_complete(self) -> None:
        self.complete = True
