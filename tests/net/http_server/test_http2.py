"""The HTTP server with HTTP/2. The client is the library h2, except for frames that it would not send."""

import math
from collections import defaultdict
from typing import Any

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes
from hpack import Encoder
from twisted.internet.defer import Deferred
from twisted.logger import capturedLogs

from tests.net.http_server.connected import Case, Transport
from tests.net.http_server.http2_frames import frame
from txconsul.errors import PeerMisbehaved
from txconsul.metrics.metrics import Metrics
from txconsul.net.http2.errors import ErrorCode
from txconsul.net.http2.header_compression import HeaderDecoder, encode_headers
from txconsul.net.http_server import http2_connection, http2_memory
from txconsul.net.http_server.connection_time_limits import TimeLimits
from txconsul.net.http_server.http2_connection import HTTP2Connection
from txconsul.records.operator import entrances


class Client:
    """A connection, and what its client has received."""

    def __init__(self, case: Case, host: str = "10.0.0.1", window: int = 65_535) -> None:
        self.clock = case.clock
        self.server, self.transport = HTTP2Connection(case.factory, f"{host}:5", host), Transport()
        self.server.makeConnection(self.transport)
        self.h2 = H2Connection(H2Configuration(validate_outbound_headers=False, normalize_outbound_headers=False))
        self.h2.initiate_connection()
        self.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window})
        self.headers: dict[int, dict[bytes, bytes]] = {}
        self.bodies: dict[int, bytes] = defaultdict(bytes)
        self.ended: set[int] = set()
        self.resets: dict[int, int] = {}
        self.continued: list[int] = []
        self.going_away: Any = None
        self.exchange()

    def exchange(self, raw: bytes = b"") -> None:
        """Pass bytes in both directions until there are no more."""
        while True:
            if data := self.h2.data_to_send() + raw:
                self.server.dataReceived(data)
            raw = b""
            self.clock.advance(0)
            if not (data := self.transport.taken()):
                return
            for event in self.h2.receive_data(data):
                self._note(event)

    def _note(self, event: Any) -> None:
        if isinstance(event, events.ResponseReceived):
            self.headers[event.stream_id] = dict(event.headers)
        elif isinstance(event, events.DataReceived):
            self.bodies[event.stream_id] += event.data
            self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, events.StreamEnded):
            self.ended.add(event.stream_id)
        elif isinstance(event, events.StreamReset):
            self.resets[event.stream_id] = event.error_code
        elif isinstance(event, events.InformationalResponseReceived):
            self.continued.append(event.stream_id)
        elif isinstance(event, events.ConnectionTerminated):
            self.going_away = event.error_code, event.last_stream_id

    def ask(self, path: str, *more: tuple[str, str], method: str = "GET", is_last: bool = True) -> int:
        number = self.h2.get_next_available_stream_id()
        fields = [(":method", method), (":scheme", "https"), (":authority", "a"), (":path", path), *more]
        self.h2.send_headers(number, fields, end_stream=is_last)
        self.exchange()
        return number

    def send(self, number: int, data: bytes, *, is_last: bool = True) -> None:
        self.h2.send_data(number, data, end_stream=is_last)
        self.exchange()

    def status(self, number: int) -> int:
        return int(self.headers[number][b":status"])

    def response(self, number: int) -> tuple[int, bytes]:
        assert number in self.ended
        return self.status(number), self.bodies[number]


class RequestTests(Case):
    """A stream is an ordinary request."""

    def test_anyOrder(self) -> None:
        """
        A later request is answered while an earlier one on the same connection still waits. Repeated cookie headers are
        joined, and a C{HEAD} request gets no body.
        """
        client = Client(self)
        first, second = client.ask("/wait"), client.ask("/b", ("cookie", "a=1"), ("cookie", "b=2"))
        self.assertEqual((client.response(second), client.headers[second][b"x"]), ((200, b"/b"), b"y"))
        request = self.application.requests[1]
        self.assertEqual((request.client, request.headers), ("10.0.0.1:5", {b"host": b"a", b"cookie": b"a=1; b=2"}))
        self.application.answer(b"/wait")
        client.exchange()
        self.assertEqual(client.response(first), (200, b"/wait"))
        self.assertEqual(client.response(client.ask("/c", method="HEAD")), (200, b""))
        self.assertEqual([*self.factory.connections], [client.server])

    def test_resetAndCloseCancel(self) -> None:
        """
        Resetting a stream cancels only its request. Losing the connection cancels the others, and the factory forgets
        it.
        """
        client = Client(self)
        first, _ = client.ask("/wait1"), client.ask("/wait2")
        client.h2.reset_stream(first)
        client.exchange()
        self.assertEqual(self.application.cancelled, [b"/wait1"])
        client.server.connectionLost()
        self.assertEqual(self.application.cancelled, [b"/wait1", b"/wait2"])
        self.assertEqual((self.factory.connections, self.factory.http2_usage), ({}, {}))

    def test_bodies(self) -> None:
        """
        A body in two frames reaches the application whole, with or without C{content-length}. Only the request that
        expects C{100-continue} gets that response.
        """
        client = Client(self)
        for more in ([], [("content-length", "4")], [("expect", "100-continue")]):
            number = client.ask("/", *more, method="PUT", is_last=False)
            client.send(number, b"ab", is_last=False)
            client.send(number, b"cd")
            self.assertEqual(client.response(number), (200, b"/abcd"))
        self.assertEqual(client.continued, [number])

    def test_wrongLength(self) -> None:
        """
        A stream whose body is shorter or longer than its C{content-length} is reset and never reaches the application.
        """
        client = Client(self)
        for body in (b"a", b"abGET / HTTP/1.1\r\nHost: a\r\n\r\n"):
            number = client.ask("/", ("content-length", "2"), method="PUT", is_last=False)
            client.send(number, body)
            self.assertEqual(client.resets[number], ErrorCode.PROTOCOL_ERROR)
        self.assertEqual(self.application.requests, [])

    def test_largeBodyIsRefused(self) -> None:
        """
        A request that announces too large a body gets status 413. If the client ends the body, the stream closes
        normally; otherwise it is reset with C{NO_ERROR} two minutes later.
        """
        client = Client(self)
        first, second = (client.ask("/", ("content-length", "999999"), is_last=False) for _ in range(2))
        client.send(first, b"a")  # curl ends its body when it sees the status
        self.assertEqual((client.response(first)[0], client.resets, [*client.server.streams]), (413, {}, [second]))
        self.clock.advance(121)
        client.exchange()
        self.assertEqual((client.response(second)[0], client.resets), (413, {second: ErrorCode.NO_ERROR}))

    def test_slowSinkHoldsTheWindow(self) -> None:
        """
        While the sink of an upload is busy, the stream's flow-control window stays used up, and other requests are
        served. The upload completes once the sink is ready.
        """
        stored: Deferred[None] = Deferred()
        waits = [stored]
        sink: Any = type("Sink", (), {"write": lambda _, data: waits.pop() if waits else None})()
        self.factory = self.make_factory(take_body=lambda request: (1 << 30, sink))
        client = Client(self)
        number = client.ask("/", method="PUT", is_last=False)
        for _ in range(64):
            client.send(number, bytes(1 << 14), is_last=False)
        self.assertEqual(client.h2.local_flow_control_window(number), 0)
        other = client.ask("/", method="PUT", is_last=False)
        client.send(other, b"a")
        self.assertEqual(client.response(other), (200, b"/"))
        stored.callback(None)
        client.exchange()
        client.send(number, b"a")
        self.assertEqual(client.response(number), (200, b"/"))

    def test_malformedFields(self) -> None:
        """
        A request with an invalid header, method or path is reset or answered with 400, and never reaches the
        application.
        """
        client = Client(self)
        for field in [
            ("a", "b\r\nx-consul-token: c"),
            ("a: b\r\nc", "d"),
            ("Upper", "a"),
            ("transfer-encoding", "chunked"),
            ("content-length", "1"),
            (":path", "/other"),
        ]:
            self.assertEqual(client.resets[client.ask("/", field)], ErrorCode.PROTOCOL_ERROR, field)
        for method, path in [("GET /a", "/"), ("GET", "http://a/")]:
            self.assertEqual(client.resets[client.ask(path, method=method)], ErrorCode.PROTOCOL_ERROR, path)
        self.assertEqual(client.status(client.ask("/ HTTP/1.1")), 400)
        self.assertEqual(self.application.requests, [])

    def test_sizesOfHTTP1(self) -> None:
        """
        An overlong path gets status 414, and too large or too many headers get 431. Requests just within the limits are
        served, and the connection stays usable.
        """
        self.factory = self.make_factory(header_bytes_max=70_000)
        client = Client(self)
        client.h2.encoder.encode = lambda fields: Encoder.encode(client.h2.encoder, fields, huffman=False)
        self.assertEqual(client.status(client.ask("/" + "a" * 65_535)), 200)
        self.assertEqual(client.status(client.ask("/" + "a" * 65_536)), 414)
        self.assertEqual(client.status(client.ask("/", ("a", "b" * 80_000))), 431)
        self.assertEqual(client.status(client.ask("/", *[("a", "b")] * 999)), 200)
        self.assertEqual(client.status(client.ask("/", *[("a", "b")] * 1000)), 431)
        self.assertEqual(client.status(client.ask("/")), 200)


class ResponseTests(Case):
    """Long responses follow the windows and the transport."""

    def test_noPieceWithoutWindow(self) -> None:
        """No piece of a streamed response is produced while the client's window is zero; all are sent once it opens."""
        pieces = [bytes((number,)) * 50_000 for number in range(6)]
        self.application.pieces = iter(pieces)
        client = Client(self, window=0)
        number = client.ask("/stream")
        self.assertEqual(self.application.pieces.__length_hint__(), 6)
        client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 10_000})
        client.exchange()
        self.assertEqual(client.response(number), (200, b"".join(pieces)))

    def test_fullTransport(self) -> None:
        """
        While the transport is full, requests are still read, but their responses are sent only when it has room again.
        """
        client = Client(self)
        first = client.ask("/wait")
        client.server.pauseProducing()
        self.application.answer(b"/wait")
        second = client.ask("/b")
        self.assertEqual((client.ended, len(self.application.requests), client.transport.paused), (set(), 2, False))
        client.server.resumeProducing()
        client.exchange()
        self.assertEqual((client.ended, client.transport.paused), ({first, second}, False))

    def test_piledFrames(self) -> None:
        """
        The server stops reading from a client whose unread ping responses pile up, and resumes when the client reads.
        """
        self.patch(http2_connection, "PILED_BYTES_MAX", 100)
        client = Client(self)
        client.server.pauseProducing()
        client.exchange(frame(6, 0, 0, bytes(8)) * 10)
        number = client.ask("/")
        self.assertEqual((client.transport.paused, self.application.requests), (True, []))
        client.server.resumeProducing()
        client.exchange()
        self.assertEqual((client.transport.paused, client.ended), (False, {number}))

    def test_incompleteBodyIsReset(self) -> None:
        """If a streamed body raises halfway, the stream is reset with C{INTERNAL_ERROR} instead of ending normally."""
        self.application.pieces = (b"%d" % (1 // number) for number in (1, 0))
        client = Client(self)
        number = client.ask("/stream")
        self.assertEqual((client.resets, client.ended), ({number: ErrorCode.INTERNAL_ERROR}, set()))
        self.flushLoggedErrors(ZeroDivisionError)

    def test_unreadStreamIsReset(self) -> None:
        """
        A stream whose response the client does not accept for two minutes is reset, and the connection stays open.
        """
        client = Client(self, window=0)
        number = client.ask("/")
        self.clock.advance(121)
        client.exchange()
        self.assertEqual(([*client.resets], client.transport.aborted), ([number], False))


class UnreadLogTests(Case):
    """The log names a client whose response is aborted because it does not read."""

    def logged_clients(self) -> list[str]:
        with capturedLogs() as lines:
            self.clock.advance(121)
        return [line["client"] for line in lines if "does not read" in line["log_format"]]

    def test_stream(self) -> None:
        """The log names a client that does not read the response of an HTTP/2 stream."""
        Client(self, window=0).ask("/")
        self.assertEqual(self.logged_clients(), ["10.0.0.1:5"])

    def test_connection(self) -> None:
        """The log names a client that does not read from its HTTP/2 connection."""
        client = Client(self)
        client.server.pauseProducing()
        client.exchange()
        self.assertEqual(self.logged_clients(), ["10.0.0.1:5"])

    def test_http1(self) -> None:
        """The log names a client that does not read from its HTTP/1 connection."""
        self.open()[0].pauseProducing()
        self.assertEqual(self.logged_clients(), ["10.0.0.1:5"])

    def test_notAfterWholeResponse(self) -> None:
        """
        A client that got its whole response but never finishes its request is not logged as a client that does not
        read.
        """
        Client(self).ask("/", ("content-length", "999999"), is_last=False)
        self.assertEqual(self.logged_clients(), [])


class LimitTests(Case):
    """What a client can make the server hold or do."""

    def test_streams(self) -> None:
        """
        A stream above the limit of its connection is refused. A request above the limit of its client address gets 429
        until one of that address ends; other addresses are served.
        """
        self.patch(http2_connection, "STREAMS_MAX", 2)
        self.patch(http2_connection, "ADDRESS_STREAMS", 1)
        self.factory.connections_per_client_max = 3
        first, second, other = Client(self), Client(self), Client(self, "10.0.0.2")
        first.h2.remote_settings.max_concurrent_streams = 9
        first.h2.remote_settings.acknowledge()
        numbers = [first.ask(f"/wait{number}") for number in range(3)]
        self.assertEqual(first.resets, {numbers[2]: ErrorCode.REFUSED_STREAM})
        second.ask("/wait")
        self.assertEqual((second.status(second.ask("/")), other.status(other.ask("/"))), (429, 200))
        self.application.answer(b"/wait0")
        first.exchange()
        self.assertEqual(second.status(second.ask("/")), 200)

    def test_memory(self) -> None:
        """
        While the requests of one client address hold more memory than the limit, a new one gets 429. Closing one of its
        connections makes room again.
        """
        self.patch(http2_memory, "HELD_BYTES_MAX", 5000)
        self.patch(http2_memory, "ADDRESS_BYTES", 1)
        first, second = Client(self, window=0), Client(self)
        first.ask("/" + "a" * 1500)
        second.ask("/wait", ("a", "b" * 1200))
        self.assertEqual(second.status(second.ask("/")), 429)
        first.server.connectionLost()
        self.assertEqual(second.status(second.ask("/")), 200)

    def test_floods(self) -> None:
        """
        A flood of pings, settings, empty continuation frames or reset requests closes the connection with
        C{ENHANCE_YOUR_CALM}.
        """
        self.patch(http2_connection, "IDLE_FRAMES_MAX", 20)
        fields = encode_headers([(":method", "GET"), (":scheme", "https"), (":path", "/wait"), ("host", "a")])
        for flood in [
            frame(6, 0, 0, bytes(8)) * 30,
            frame(4, 0, 0) * 30,
            frame(1, 0, 1) + frame(9, 0, 1) * 30,
            b"".join(frame(1, 5, number, fields) + frame(3, 0, number, bytes(4)) for number in range(1, 60, 2)),
        ]:
            client = Client(self)
            client.server.dataReceived(flood)
            self.assertTrue(client.transport.disconnecting)
            self.assertEqual(client.transport.taken()[-4:], ErrorCode.ENHANCE_YOUR_CALM.to_bytes(4))

    def test_steadyPingsAreNoFlood(self) -> None:
        """A client that sends 15 pings a second, with a flood limit of 20 frames, is not asked to disconnect."""
        self.patch(http2_connection, "IDLE_FRAMES_MAX", 20)
        client = Client(self)
        client.ask("/wait")
        for _ in range(5):
            self.clock.advance(1)
            client.exchange(frame(6, 0, 0, bytes(8)) * 15)
        self.assertIsNone(client.going_away)

    def test_slowHead(self) -> None:
        """
        A connection is aborted if a request's headers are incomplete after 30 seconds, even though parts keep arriving.
        """
        client = Client(self)
        client.exchange(frame(1, 0, 1, b"\x82"))
        self.clock.advance(29)
        client.exchange(frame(9, 0, 1, b"\x82"))
        self.assertFalse(client.transport.aborted)
        self.clock.advance(2)
        self.assertTrue(client.transport.aborted)

    def test_lateFirstRequest(self) -> None:
        """A first request that arrives an hour after the connection was opened is served."""
        client = Client(self)
        self.clock.advance(3600)
        self.assertEqual(client.response(client.ask("/a")), (200, b"/a"))

    def test_idleBeforeFirstRequest(self) -> None:
        """
        A connection that never sends a request gets a GOAWAY frame after the idle limit of 10 seconds, and not before.
        """
        limits = TimeLimits(read=math.inf, write=math.inf, idle=10, entrance=Metrics().entrances[entrances.HTTP])
        self.factory = self.make_factory(limits=limits)
        client = Client(self)
        for seconds, going_away in ((9, None), (2, (0, 0))):
            self.clock.advance(seconds)
            client.exchange()
            self.assertEqual(client.going_away, going_away)

    def test_handshakeNeedsSettings(self) -> None:
        """A connection that sends the HTTP/2 preface but no SETTINGS frame is aborted within six seconds."""
        server, transport = HTTP2Connection(self.factory, "10.0.0.1:5", "10.0.0.1"), Transport()
        server.makeConnection(transport)
        server.dataReceived(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.assertFalse(transport.aborted)
        self.clock.advance(6)
        self.assertTrue(transport.aborted)

    def test_timeLimits(self) -> None:
        """
        An unanswered request is reset after the write limit. The connection is closed only after the idle limit has
        passed as well.
        """
        limits = TimeLimits(read=math.inf, write=20, idle=10, entrance=Metrics().entrances[entrances.HTTP])
        self.factory = self.make_factory(limits=limits)
        client = Client(self)
        number = client.ask("/wait")
        self.clock.advance(21)
        client.exchange()
        self.assertEqual(([*client.resets], client.going_away), ([number], None))
        self.clock.advance(11)
        client.exchange()
        self.assertEqual((client.going_away, client.transport.disconnecting), ((0, number), True))

    def test_stop(self) -> None:
        """
        When the server stops, it sends a GOAWAY frame at once and closes the connection after the pending response.
        """
        client = Client(self)
        number = client.ask("/wait")
        self.factory.stop(5)
        self.assertEqual(client.transport.taken(), frame(7, 0, 0, number.to_bytes(4) + bytes(4)))
        self.assertFalse(client.transport.disconnecting)
        self.application.answer(b"/wait")
        client.exchange()
        self.assertEqual((client.response(number), client.transport.disconnecting), ((200, b"/wait"), True))


class DecoderTests(Case):
    """The decoder of headers."""

    def decode(self, decoder: HeaderDecoder, data: bytes) -> tuple[Any, int]:
        """Return the fields and the number of pauses."""
        steps, pauses = decoder.decode(data), 0
        try:
            while True:
                next(steps)
                pauses += 1
        except StopIteration as done:
            return done.value, pauses

    def test_longValueTakesSteps(self) -> None:
        """A long header value is decoded correctly, with at least one pause for each 1,024 bytes."""
        fields = [(b"a", bytes(range(256)) * 20), (b"b", b"")]
        data = Encoder().encode(fields)
        decoded, pauses = self.decode(HeaderDecoder(1 << 20), data)
        self.assertEqual(decoded, fields)
        self.assertGreaterEqual(pauses, len(data) // 1024)

    def test_tableSurvivesLargeBlock(self) -> None:
        """
        A header block above the size limit is dropped, but a later block that refers to one of its headers is decoded.
        """
        encoder, decoder = Encoder(), HeaderDecoder(100)
        self.assertIsNone(self.decode(decoder, encoder.encode([(b"a", b"b" * 60)] * 2 + [(b"c", b"d")]))[0])
        self.assertEqual(self.decode(decoder, encoder.encode([(b"c", b"d")]))[0], [(b"c", b"d")])

    def test_malformed(self) -> None:
        """The decoder raises C{PeerMisbehaved} for each malformed header block."""
        for data in (b"\x80", b"\xff\x7f", b"\xff" * 9, b"\0\5a", b"\x82\x20", b"\x3f\xff\x7f", b"\1\x81\xff", b"\1"):
            self.assertRaises(PeerMisbehaved, self.decode, HeaderDecoder(100), data)
