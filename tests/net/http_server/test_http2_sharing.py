"""The streams of one connection share a thin link and a limit of memory, whatever their clients read."""

import struct
from random import Random
from weakref import WeakSet

from twisted.internet.defer import Deferred

from tests import seeds, slow
from tests.net.http_server.connected import Case, Transport
from tests.net.http_server.http2_frames import DATA, END, RESET, SETTINGS, WINDOW, frame, head, number
from txconsul.net.http2.frames import NUMBER_MAX, PREFACE
from txconsul.net.http_server import http2_memory
from txconsul.net.http_server.http2_connection import HTTP2Connection
from txconsul.net.http_server.response import BodySource, HTTPResponse
from txconsul.net.http_server.streaming import slices

LIMIT = 4 << 20
BUFFER_BYTES = 1 << 16
STREAM_WINDOW = 20_000


class Value:
    """What a response is made from."""

    def __init__(self, size):
        self.size = size

    def pieces(self):
        yield from slices(bytes(self.size))


class Link(Transport):
    """A transport that carries so many bytes in each tick, and the client at its end."""

    def __init__(self, case, tick_bytes, host="10.0.0.1"):
        super().__init__()
        self.tick_bytes, self.clock, self.is_full = tick_bytes, case.clock, False
        self.unsent, self.arrived = bytearray(), bytearray()
        #: By stream: the bytes that the client reads in a tick, has not read yet, and has received.
        self.speeds, self.unread, self.sizes = {}, {}, {}
        self.ended, self.resets = set(), set()
        self.server = HTTP2Connection(case.factory, f"{host}:5", host)
        self.server.makeConnection(self)
        settings = frame(SETTINGS, 0, 0, struct.pack(">HI", 4, STREAM_WINDOW))
        self.server.dataReceived(PREFACE + settings + frame(WINDOW, 0, 0, number(NUMBER_MAX - 65_535)))

    def write(self, data):
        self.unsent += data
        if len(self.unsent) > BUFFER_BYTES and not self.is_full:
            self.is_full = True
            self.producer.pauseProducing()

    def ask(self, path, speed=STREAM_WINDOW, method="GET"):
        stream = 2 * len(self.speeds) + 1
        self.speeds[stream], self.unread[stream], self.sizes[stream] = speed, 0, 0
        self.server.dataReceived(head(stream, END, [(":method", method), (":scheme", "https"), (":path", path)]))
        return stream

    def tick(self, seconds=0.1):
        self.clock.advance(seconds)
        self.arrived += self.unsent[: self.tick_bytes]
        del self.unsent[: self.tick_bytes]
        while len(self.arrived) >= (end := 9 + int.from_bytes(self.arrived[:3])):
            kind, flags, stream = struct.unpack_from(">BBI", self.arrived, 3)
            del self.arrived[:end]
            if kind == DATA:
                self.unread[stream] += end - 9
                self.sizes[stream] += end - 9
            if kind == RESET or (kind == DATA and flags & END):
                (self.resets if kind == RESET else self.ended).add(stream)
        for stream, unread in self.unread.items():
            if (size := min(unread, self.speeds[stream])) and stream not in self.ended:
                self.unread[stream] -= size
                self.server.dataReceived(frame(WINDOW, 0, stream, number(size)))
        if self.is_full and not self.unsent:
            self.is_full = False
            self.producer.resumeProducing()


class SharingTests(Case):
    def setUp(self):
        super().setUp()
        self.patch(http2_memory, "HELD_BYTES_MAX", LIMIT)
        self.patch(http2_memory, "ADDRESS_BYTES", 1)
        self.factory.application = self.respond
        self.values, self.calls, self.watches = WeakSet(), 0, []

    def respond(self, request):
        """Respond to C{/SIZE} with so many bytes, and to C{/watch} when the test does."""
        self.calls += 1
        if request.target == b"/watch":
            self.watches.append(Deferred())
            return self.watches[-1]
        if (size := int(request.target[1:])) < 1000:
            return HTTPResponse(200, b"", bytes(size))
        self.values.add(value := Value(size))
        return HTTPResponse(200, b"", value.pieces(), source=lambda: BodySource(value, size))

    def run_until_ended(self, link, streams, ticks, seconds=0.1):
        for _ in range(ticks):
            if link.ended >= set(streams):
                return
            link.tick(seconds)
            self.assertLessEqual(sum(value.size for value in self.values), LIMIT)
        self.fail(f"streams are left: {set(streams) - link.ended}, of which {link.resets} are reset")

    @slow
    def test_mixed(self):
        """A short response takes a few ticks, each stream that is read ends, and the memory stays within its limit."""
        for seed in seeds("http2", 10):
            rng, link, sizes = Random(seed), Link(self, 50_000), {}
            self.calls = 0
            for _ in range(8):
                for _ in range(8):
                    size = rng.choice((10, 5000, 100_000, 400_000))
                    sizes[link.ask(f"/{size}", rng.choice((0, 2000, STREAM_WINDOW, STREAM_WINDOW)))] = size
                self.run_until_ended(link, [link.ask("/100")], 8)
            read = {stream: size for stream, size in sizes.items() if link.speeds[stream]}
            self.run_until_ended(link, read, 6000)
            self.assertEqual({stream: link.sizes[stream] for stream in read}, read, seed)
            self.assertLessEqual(self.calls, 2 * len(link.speeds))
            link.server.connectionLost()
            self.clock.advance(0)
            self.assertEqual((len(self.values), self.factory.http2_usage), (0, {}))

    def test_sharedBody(self):
        """
        When 50 waiting requests get the same large body object, all are answered, and the application is called only
        once for each.
        """
        link, body = Link(self, 1 << 20), bytes(LIMIT // 20)
        streams = [link.ask("/watch") for _ in range(50)]
        for watch in self.watches:
            watch.callback(HTTPResponse(200, b"", body))
        self.run_until_ended(link, streams, 400)
        self.assertEqual(self.calls, 50)

    def test_writeIsNotRepeated(self):
        """
        The application is called only once for a C{PUT}, even while an unread response holds most of the memory limit.
        """
        link = Link(self, 1 << 20)
        link.ask(f"/{LIMIT * 3 // 4}", speed=0)
        self.run_until_ended(link, [link.ask("/100000", method="PUT")], 20)
        self.assertEqual(self.calls, 2)

    def test_hugeDownload(self):
        """A response that is larger than the limit is sent, and other requests are served meanwhile."""
        link = Link(self, 1 << 20)
        huge, short = link.ask(f"/{2 * LIMIT}"), link.ask("/10")
        for _ in range(5):
            link.tick()
        self.assertEqual((link.sizes[short], link.ended), (10, {short}))
        self.assertGreater(link.sizes[huge], 0)

    def test_suspendedNeighbour(self):
        """
        A connection that leaves 100 large responses unread does not keep another one of the same address from being
        served.
        """
        suspended, other = Link(self, 0), Link(self, 1 << 20)
        for _ in range(100):
            suspended.ask("/400000")
        self.run_until_ended(other, [other.ask(f"/{size}") for size in (10, 5000, 400_000, 400_000)], 100)

    def test_slowLink(self):
        """Streams that wait for each other are not reset, however long that takes."""
        link = Link(self, 20_000)
        self.run_until_ended(link, [link.ask("/40000") for _ in range(40)], 200, seconds=10)

    def test_slowReader(self):
        """
        Of two slowly read streams, the one at speed 500 is reset, and the one at speed 2000 gets its whole response.
        """
        link = Link(self, 1 << 20)
        too_slow, slow = link.ask("/200000", speed=500), link.ask("/200000", speed=2000)
        self.run_until_ended(link, [slow], 200, seconds=10)
        self.assertEqual(link.resets, {too_slow})
