"""Targets for the protocols that carry calls: HTTP/1.1, HTTP/2 with gRPC, and yamux."""

import struct
from typing import Any

from hpack import Encoder
from twisted.internet.address import IPv4Address
from twisted.internet.protocol import connectionDone
from twisted.internet.task import Clock

from tests.fuzz.target import SEPARATOR, Target, choice_and_rest, in_pieces, words_of
from tests.net.http_server.connected import Application, Transport
from tests.net.http_server.reading import READ, REFUSED, events, put
from tests.rpc.yamux import framing
from txconsul.agent.checks.http_connection import CheckConnection
from txconsul.errors import BadRequest, TxconsulError
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import OutgoingTLS, TLSOptions
from txconsul.net.grpc.channel import Channel
from txconsul.net.grpc.client import SingleCall
from txconsul.net.grpc.framing import frame_message
from txconsul.net.grpc.metrics import GRPCClientMetrics
from txconsul.net.grpc.server import GRPCServer
from txconsul.net.http2.frames import PREFACE
from txconsul.net.http2.header_compression import encode_headers
from txconsul.net.http_client.client import HTTPRequestEncoder
from txconsul.net.http_server.http2_connection import HTTP2Connection
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import HTTPFactory
from txconsul.rpc.yamux.connection import Multiplex
from txconsul.rpc.yamux.stream import YamuxStream
from txconsul.system.throttled_log import ThrottledLog

_PEER = IPv4Address("TCP", "10.0.0.1", 5)


def _receive(protocol: Any, clock: Clock, data: bytes) -> bytes:
    """Pass data to a connected protocol, let its time limits pass, and disconnect it. Return what it has sent."""
    transport = protocol.transport
    for piece in in_pieces(data):
        if not (transport.disconnecting or transport.aborted):
            protocol.dataReceived(piece)
            clock.advance(0)
    if len(data) % 2:
        clock.pump([1, 30, 600])
    protocol.connectionLost(connectionDone)
    return transport.value()


def _read_http1(data: bytes) -> None:
    whole, divided = events([data]), events(in_pieces(data))
    assert whole[:-1] == divided[:-1], "the requests depend on how the bytes arrive"
    clock = Clock()
    factory = HTTPFactory(lambda request: HTTPResponse(200, b"", b"ok"), clock, now_utc=clock.seconds)
    protocol = factory.buildProtocol(_PEER)
    protocol.makeConnection(Transport())
    assert _receive(protocol, clock, data)[:7] in (b"", b"HTTP/1."), "the response is not HTTP"


def _http1_seeds() -> list[bytes]:
    continued = put(b"Expect: 100-continue\r\nConnection: keep-alive, close\r\nContent-Length: 2", b"ab")
    return [continued, *(data for data, _ in (*READ.values(), *REFUSED.values()) if len(data) < 1000)]


class _Echo:
    """One side of a gRPC call, which sends back each message that it receives."""

    message_bytes_max = 1000

    def __init__(self, call: Any, *messages: bytes) -> None:
        self._call, self._messages, self._has_stopped = call, list(messages), False

    def next(self) -> bytes | None:
        return self._messages.pop(0) if self._messages else None

    def received(self, message: bytes) -> None:
        assert not self._has_stopped, "a message follows the end of its call"
        if self._call is not None:
            self._messages.append(message)
            self._call.wake()

    def finished(self) -> None:
        self._call.end()

    def stop(self) -> None:
        self._has_stopped = True

    def ended(self, error: BaseException) -> None:
        assert not self._has_stopped, "a call ends twice"
        self._has_stopped = True
        if not isinstance(error, TxconsulError):
            raise error


def _serve(request: bytes, call: Any) -> _Echo:
    if not request:
        raise BadRequest("the request is empty")
    return _Echo(call, request, bytes(70_000))  # more than a window


def _http2_frames(data: bytes) -> bytes:
    """Return settings, and a frame for each part of the data. Its first bytes are the type, flags and stream."""
    parts = [part.ljust(3, b"\0") for part in (b"\4", *data.split(SEPARATOR))]
    return b"".join([(len(part) - 3).to_bytes(3) + part[:2] + bytes(3) + part[2:] for part in parts])


def _read_http2(data: bytes) -> None:
    """Send bytes or frames to a server, to a client with many calls, or to one with a single call."""
    choice, data = choice_and_rest(data, 6)
    side, is_raw = divmod(choice, 2)
    clock = Clock()
    if not is_raw:
        data = (b"" if side else PREFACE) + _http2_frames(data)
    protocol: Any
    if side == 0:
        protocol = GRPCServer(clock, {"/a": _serve}, ThrottledLog(clock), {"/b": _Echo}).protocol(_PEER)
    elif side == 1:
        protocol = Channel(clock, GRPCClientMetrics(Metrics(), "internal"), id)
    else:
        protocol = SingleCall("/b", "a", lambda call: _Echo(call, bytes(70_000)))
        protocol.ended.addErrback(lambda failure: failure.trap(TxconsulError))
    protocol.makeConnection(Transport())
    if side == 1:
        for request in (b"a", bytes(70_000)):
            protocol.call("/a", "a", request, _Echo(None))
    _receive(protocol, clock, data)


def _read_https(data: bytes) -> None:
    """Send frames to the HTTP server. Nothing of the client may remain after its connection."""
    clock, application = Clock(), Application()
    application.pieces = bytes(70_000)
    factory = HTTPFactory(application, clock, now_utc=clock.seconds)
    protocol = HTTP2Connection(factory, "10.0.0.1:5", _PEER.host)
    protocol.makeConnection(Transport())
    usage = factory.http2_usage[_PEER.host]
    _receive(protocol, clock, PREFACE + _http2_frames(data.replace(b"/raise", b"").replace(b"/nonsense", b"")))
    clock.advance(0)
    assert not (
        factory.connections
        or factory.http2_usage
        or usage.held
        or usage.of_sources
        or usage.streams
        or factory.rules.held
    )


def _https_seeds() -> list[bytes]:
    def head(method: str, path: str, *more: tuple[str, str]) -> bytes:
        return Encoder().encode(
            [(":method", method), (":scheme", "https"), (":authority", "a"), (":path", path), *more]
        )

    sized = head("PUT", "/a", ("content-length", "2"), ("expect", "100-continue"), ("cookie", "a"))
    reads = [b"\1\5\1" + head("GET", "/wait"), b"\1\5\3" + head("GET", "/stream"), b"\3\0\1\0\0\0\10"]
    reads += [b"\10\0\0\0\1\0\0", b"\10\0\3\0\1\0\0", b"\6\0\0pingping"]
    writes = [b"\1\0\1" + sized[:9], b"\11\4\1" + sized[9:], b"\0\1\1ab", b"\1\4\3" + head("PUT", "/wait")]
    writes += [b"\0\0\3ab", b"\1\5\3" + encode_headers([("a", "b")])]
    return [SEPARATOR.join(reads), SEPARATOR.join(writes)]


def _http2_seeds() -> list[bytes]:
    usual = [(":method", "POST"), (":scheme", "http"), ("content-type", "application/grpc"), ("grpc-timeout", "1S")]
    first, second = encode_headers([*usual, (":path", "/a")]), Encoder().encode([*usual, (":path", "/b")])
    message, status = frame_message(b"hello"), [("grpc-status", "5"), ("grpc-message", "a%20b")]
    others = [b"\4\0\0\0\4\0\2\0\0", b"\10\0\0\0\1\0\0", b"\10\0\1\0\1\0\0", b"\6\0\0pingping", b"\6\1\0txconsul"]
    ends = [b"\3\0\3\0\0\0\10", b"\7\0\0\0\0\0\1\0\0\0\0"]
    requests = [b"\1\4\1" + first, b"\0\1\1" + message, b"\1\0\3" + second[:9], b"\11\4\3" + second[9:]]
    requests += [b"\0\10\3\2" + message + b"\0\0", *others, b"\0\1\3", *ends]
    responses = [b"\1\4\1" + encode_headers([(":status", "200")]), b"\0\0\1" + message, *others]
    responses += [b"\1\5\1" + Encoder().encode(status), *ends]
    asked, responded = SEPARATOR.join(requests), SEPARATOR.join(responses)
    raw = [b"\1" + PREFACE + _http2_frames(asked), b"\3" + _http2_frames(responded), b"\5" + _http2_frames(responded)]
    long_status = b"\2\1\5\1" + encode_headers([(":status", "200"), ("grpc-status", "9" * 5000)])
    return [long_status, b"\0" + asked, b"\2" + responded, b"\4" + responded, *raw]


def _read_check(data: bytes) -> None:
    """Send a response to an HTTP check, by HTTP/1 or as frames of HTTP/2."""
    is_http2, data = choice_and_rest(data, 2)
    encoder = HTTPRequestEncoder(None, TLSOptions(OutgoingTLS()), {}, {})  # type: ignore[arg-type]
    protocol, transport = CheckConnection(encoder.prepare("https://a/", "POST", {}, b"ab"), 100), Transport()
    transport.negotiatedProtocol = b"h2" if is_http2 else None  # type: ignore[attr-defined]
    protocol.makeConnection(transport)
    _receive(protocol, Clock(), _http2_frames(data) if is_http2 else data)
    assert len(protocol.response.body) <= 100, "more of the body is kept than the limit"
    assert protocol.error or protocol.response.is_complete, "the response has neither an end nor an error"


def _check_seeds() -> list[bytes]:
    chunked = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"
    redirect = b"HTTP/1.0 302 Found\nLocation: /a\nContent-Length: 200\n\n" + bytes(200)
    frames = [b"\1\4\1" + Encoder().encode([(":status", "200"), ("location", "/a")]), b"\0\0\1ok", b"\0\1\1"]
    return [b"\0" + chunked, b"\0" + redirect, b"\1" + SEPARATOR.join(frames), b"\1\3\0\1\0\0\0\15"]


class _StreamEcho:
    """The receiver of a yamux stream, which sends back what it receives."""

    stream: YamuxStream

    def __init__(self, connection: Multiplex) -> None:
        self._connection = connection

    def received(self, data: bytes) -> None:
        self._connection.consumed(self.stream, len(data))
        if data.startswith(b"reset"):
            self._connection.reset(self.stream)
        elif data.startswith(b"end"):
            self._connection.end(self.stream)
        else:
            self._connection.write(self.stream, bytes(300_000) if data.startswith(b"long") else data)

    def ended(self) -> None:
        self._connection.end(self.stream)

    def flushed(self) -> None:
        pass

    def broken(self, why: str) -> None:
        pass


def _read_yamux(data: bytes) -> None:
    is_client, data = choice_and_rest(data, 2)
    clock = Clock()

    def accept(stream: YamuxStream) -> _StreamEcho | None:
        echo = _StreamEcho(connection)
        echo.stream = stream
        return None if stream.id % 7 == 0 else echo

    connection = Multiplex(clock, bool(is_client), accept=accept)
    connection.makeConnection(Transport())
    own = _StreamEcho(connection)
    own.stream = connection.open(own)
    try:
        framing.frames(_receive(connection, clock, data))
    except struct.error as error:
        raise AssertionError("an incomplete frame was sent") from error


def _yamux_seeds() -> list[bytes]:
    frame, data, window = framing.frame, framing.data, framing.WINDOW
    seeds = []
    for is_client, own, other in ((0, 2, 1), (1, 1, 2)):
        start = bytes([is_client]) + frame(window, 2, own) + frame(window, 1, other)
        seeds.append(start + data(other, b"long") + frame(window, 0, other, 1 << 18) + data(other, b"a", 4))
        seeds.append(start + data(own, b"end") + frame(window, 4, own) + data(other + 2, b"reset", 1))
        seeds.append(start + frame(framing.PING, 1, 0, 7) + frame(window, 8, other) + frame(framing.AWAY))
    return seeds


TARGETS = {
    "http1": Target(
        _read_http1,
        _http1_seeds,
        ("net/http_server/parser.py", "net/http_server/body_reader.py", "net/http_server/connection.py"),
        words=(
            b"\r\n",
            *words_of("HEAD Content-Length: Transfer-Encoding: chunked Expect: Connection: Host: HTTP/1.0"),
        ),
    ),
    "http2": Target(
        _read_http2,
        _http2_seeds,
        ("net/http2/*.py", "net/grpc/framing.py", "net/grpc/server.py", "net/grpc/channel.py", "net/grpc/client.py"),
        words=tuple(encode_headers([(name, "0")]) for name in ("grpc-status", ":status", "grpc-timeout")),
    ),
    "https": Target(_read_https, _https_seeds, ("net/http_server/http2_*.py", "net/http2/*.py")),
    "check": Target(
        _read_check,
        _check_seeds,
        ("agent/checks/http_response.py", "agent/checks/http2_request.py", "net/http2/*.py"),
        words=(b"\r\n", *words_of("HTTP/1.1 Content-Length: Transfer-Encoding: chunked Location:")),
    ),
    "yamux": Target(_read_yamux, _yamux_seeds, ("rpc/yamux/*.py",), words=words_of("long end reset")),
}
