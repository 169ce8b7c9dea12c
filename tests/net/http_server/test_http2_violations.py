"""What the HTTP server and the gRPC server do with frames that break a rule of RFC 9113, and with harmless ones."""

from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred

from tests.net.http_server.connected import Case, Transport
from tests.net.http_server.http2_frames import (
    CONTINUATION,
    DATA,
    END,
    FIELDS,
    GOAWAY,
    HAS_PRIORITY,
    HEADERS,
    PADDED,
    PING,
    PRIORITY,
    PUSH,
    RESET,
    SETTINGS,
    WHOLE_HEAD,
    WINDOW,
    frame,
    head,
    number,
    setting,
)
from txconsul.net.grpc.server import GRPCServer
from txconsul.net.http2.errors import ErrorCode
from txconsul.net.http2.frames import NUMBER_MAX, PREFACE
from txconsul.net.http_server.http2_connection import HTTP2Connection
from txconsul.system.throttled_log import ThrottledLog

PROTOCOL, FLOW, CLOSED, SIZE = (ErrorCode(number) for number in (1, 3, 5, 6))
OPEN, WHOLE, CANCEL = head(), head(1, END), frame(RESET, 0, 1, number(8))
TRAILERS = head(1, END, [("a", "b")])
#: By the RFC's section: the frames, and the errors for them by stream. Stream 0 is the connection.
FRAMES = {
    "4.2 too long": (OPEN + frame(DATA, 0, 1, bytes(16385)), {0: SIZE}),
    "4.3 undecodable": (frame(HEADERS, WHOLE_HEAD, 1, b"\x80"), {0: ErrorCode.COMPRESSION_ERROR}),
    "4.3 interrupted": (frame(HEADERS, 0, 1) + frame(PING, 0, 0, bytes(8)), {0: PROTOCOL}),
    "5.1 idle data": (frame(DATA, 0, 1, b"a"), {0: PROTOCOL}),
    "5.1 idle reset": (CANCEL, {0: PROTOCOL}),
    "5.1 idle window": (head(3) + frame(WINDOW, 0, 2, number(1)), {0: PROTOCOL}),
    "5.1 idle priority": (frame(PRIORITY, 0, 9, bytes(5)) + OPEN, {}),
    "5.1 half-closed data": (WHOLE + frame(DATA, 0, 1, b"a"), {1: CLOSED}),
    "5.1 half-closed headers": (WHOLE + TRAILERS, {1: CLOSED}),
    "5.1 closed data": (OPEN + CANCEL + frame(DATA, 0, 1, b"a") * 2, {1: CLOSED}),
    "5.1 closed headers": (OPEN + CANCEL + TRAILERS, {0: CLOSED}),
    "5.1 closed window": (OPEN + CANCEL + frame(WINDOW, 0, 1, number(1)) + CANCEL, {}),
    "5.1 crossing a reset": (OPEN + frame(WINDOW, 0, 1, number(0)) + frame(DATA, 0, 1, b"a") + TRAILERS, {1: PROTOCOL}),
    "5.1.1 even": (head(2), {0: PROTOCOL}),
    "5.1.1 lower": (head(3) + OPEN, {0: CLOSED}),
    "5.3 own dependency": (frame(PRIORITY, 0, 1, number(1) + b"\0"), {0: PROTOCOL}),
    "5.5 unknown": (frame(99, 255, 7, b"abc") + setting(99, 1), {}),
    "6.1 no stream": (frame(DATA, 0, 0, b"a"), {0: PROTOCOL}),
    "6.1 padding": (OPEN + frame(DATA, PADDED, 1, b"\2a"), {0: PROTOCOL}),
    "6.2 no stream": (head(0), {0: PROTOCOL}),
    "6.2 short priority": (frame(HEADERS, WHOLE_HEAD | HAS_PRIORITY, 1, b"ab"), {0: SIZE}),
    "6.3 length": (frame(PRIORITY, 0, 1, bytes(4)), {0: SIZE}),
    "6.4 length": (OPEN + frame(RESET, 0, 1, bytes(3)), {0: SIZE}),
    "6.5 length": (frame(SETTINGS, 0, 0, bytes(3)), {0: SIZE}),
    "6.5 long acknowledgement": (frame(SETTINGS, 1, 0, bytes(6)), {0: SIZE}),
    "6.5 stream": (frame(SETTINGS, 0, 1), {0: PROTOCOL}),
    "6.5.2 push": (setting(2, 2), {0: PROTOCOL}),
    "6.5.2 window": (setting(4, NUMBER_MAX + 1), {0: FLOW}),
    "6.5.2 frame size": (setting(5, 16383), {0: PROTOCOL}),
    "6.5.2 largest values": (setting(4, NUMBER_MAX) + setting(5, (1 << 24) - 1), {}),
    "6.6 push": (OPEN + frame(PUSH, WHOLE_HEAD, 1, number(2)), {0: PROTOCOL}),
    "6.7 length": (frame(PING, 0, 0, bytes(6)), {0: SIZE}),
    "6.7 stream": (frame(PING, 0, 1, bytes(8)), {0: PROTOCOL}),
    "6.8 stream": (frame(GOAWAY, 0, 1, bytes(8)), {0: PROTOCOL}),
    "6.9 nothing": (frame(WINDOW, 0, 0, number(0)), {0: PROTOCOL}),
    "6.9 length": (frame(WINDOW, 0, 0, bytes(3)), {0: SIZE}),
    "6.9.1 connection": (frame(WINDOW, 0, 0, number(NUMBER_MAX)), {0: FLOW}),
    "6.9.1 stream": (OPEN + frame(WINDOW, 0, 1, number(NUMBER_MAX)), {1: FLOW}),
    "6.9.2 settings": (OPEN + frame(WINDOW, 0, 1, number(1)) + setting(4, NUMBER_MAX), {0: FLOW}),
    "6.10 alone": (OPEN + frame(CONTINUATION, WHOLE_HEAD, 1), {0: PROTOCOL}),
}
#: The same for the requests of the HTTP server.
REQUESTS = {
    "8.1 second head": (OPEN + head(1, 0, [("a", "b")]), {1: PROTOCOL}),
    "8.1 trailers": (OPEN + TRAILERS, {}),
    "8.1.1 missing body": (head(1, END, [*FIELDS, ("content-length", "1")]), {1: PROTOCOL}),
    "8.2.1 capitals": (head(1, END, [*FIELDS, ("A", "b")]), {1: PROTOCOL}),
    "8.2.2 connection": (head(1, END, [*FIELDS, ("connection", "close")]), {1: PROTOCOL}),
    "8.2.2 te": (head(1, END, [*FIELDS, ("te", "gzip")]), {1: PROTOCOL}),
    "8.2.2 te with trailers": (head(1, END, [*FIELDS, ("te", "trailers")]), {}),
    "8.3 unknown": (head(1, END, [*FIELDS, (":status", "200")]), {1: PROTOCOL}),
    "8.3 late": (head(1, END, [("a", "b"), *FIELDS]), {1: PROTOCOL}),
    "8.3 in trailers": (OPEN + WHOLE, {1: PROTOCOL}),
    "8.3.1 no method": (head(1, END, FIELDS[1:]), {1: PROTOCOL}),
    "8.3.1 no path": (head(1, END, FIELDS[:2]), {1: PROTOCOL}),
}


class _Silent:
    """A conversation of gRPC that sends nothing."""

    message_bytes_max = 100

    def __init__(self, call):
        self.next = self.stop = self.finished = self.received = lambda *_: None


class ViolationTests(Case):
    def errors(self, protocol, data):
        """Send frames, and return the errors by stream. A stream may get only one."""
        protocol.makeConnection(transport := Transport())
        protocol.dataReceived(PREFACE + frame(SETTINGS, 0, 0) + data)
        self.clock.advance(0)
        sent, errors = transport.taken(), {}
        while sent:
            end, stream = 9 + int.from_bytes(sent[:3]), int.from_bytes(sent[5:9])
            if sent[3] in (RESET, GOAWAY):
                self.assertNotIn(stream, errors)
                errors[stream] = int.from_bytes(sent[end - 4 : end])
            sent = sent[end:]
        self.assertEqual(transport.disconnecting, 0 in errors)
        return errors

    def check(self, table, connect):
        for name, (data, expected) in table.items():
            self.assertEqual(self.errors(connect(), data), expected, name)

    def http(self):
        return HTTP2Connection(self.factory, "10.0.0.1:5", "10.0.0.1")

    def test_framesAtHTTP(self):
        """The HTTP server reacts to each protocol violation in C{FRAMES} as that table expects."""
        self.check(FRAMES, self.http)

    def test_framesAtGRPC(self):
        """The gRPC server reacts to each protocol violation in C{FRAMES} as that table expects."""
        server = GRPCServer(self.clock, {}, ThrottledLog(self.clock), {"/wait": _Silent})
        self.check(FRAMES, lambda: server.protocol(IPv4Address("TCP", "10.0.0.1", 5)))

    def test_requests(self):
        """The HTTP server reacts to each invalid request in C{REQUESTS} as that table expects."""
        self.check(REQUESTS, self.http)

    def test_withoutAuthority(self):
        """A request that names no host is served."""
        self.assertEqual(self.errors(self.http(), head(1, END, FIELDS[:3])), {})
        self.assertEqual([request.target for request in self.application.requests], [b"/wait"])

    def test_uploadBeyondWindow(self):
        """A stream that sends more than its window while its handler waits is reset."""
        sink = type("Sink", (), {"write": lambda *_: Deferred(), "abandon": lambda _: None})()
        self.factory = self.make_factory(take_body=lambda request: (1 << 30, sink))
        self.assertEqual(self.errors(self.http(), OPEN + frame(DATA, 0, 1, bytes(1 << 14)) * 65), {1: FLOW})
