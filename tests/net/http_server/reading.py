"""Valid and invalid HTTP requests, and what a reader returns for them."""

from collections.abc import Iterable
from typing import Any

from txconsul.net.http_server import parser
from txconsul.net.http_server.parser import RequestReader, Rules
from txconsul.net.http_server.request import BodyRefused, Request, RequestUnreadable

LIMIT = 100


class Sink:
    """Stores what it gets. The test can make it wait or fail."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []
        self.abandoned = 0
        self.wait: object = None
        self.failure: Exception | None = None

    def write(self, data: bytes) -> object:
        if self.failure is not None:
            raise self.failure
        self.pieces.append(data)
        return self.wait

    def abandon(self) -> None:
        self.abandoned += 1


def rules(header_bytes_max: int = 0, limit: int = LIMIT, sink: Any = None) -> Rules:
    return Rules(header_bytes_max, lambda request: (limit, sink))


def fields_of(request: Request) -> tuple[Any, ...]:
    return (
        request.method,
        request.target,
        request.headers,
        request.body,
        request.version,
        request.keep_alive,
    )


def events(pieces: Iterable[bytes], by: Rules | None = None) -> list[Any]:
    """All requests that a reader returns for these bytes, in order. The last one may be a refusal."""
    reader = RequestReader("c:1", by or rules())
    found: list[Any] = []
    try:
        for piece in pieces:
            request = reader.receive(piece)
            while request is not None:
                found.append(fields_of(request))
                if reader.empty:
                    break
                request = reader.next()
    except RequestUnreadable as error:
        found.append(error.status)
    except BodyRefused as error:
        found.append(("refused", type(error.reason)))
    else:
        found.append("empty" if reader.empty else "waiting")
    return found


def one_by_one(data: bytes) -> list[bytes]:
    return [data[i : i + 1] for i in range(len(data))]


def get(*lines: bytes) -> bytes:
    return b"".join(line + b"\r\n" for line in (b"GET / HTTP/1.1", b"Host: a", *lines, b""))


def put(framing: bytes, body: bytes) -> bytes:
    return b"PUT /x HTTP/1.1\r\nHost: a\r\n" + framing + b"\r\n\r\n" + body


#: What is refused: its bytes, and the status.
REFUSED = {
    "no host": (b"GET / HTTP/1.1\r\n\r\n", 400),
    "two hosts": (get(b"Host: b"), 400),
    "no version": (b"GET /\r\n\r\n", 400),
    "HTTP/0.9": (b"GET / HTTP/0.9\r\n\r\n", 505),
    "HTTP/2 preface": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505),
    "bad version": (b"GET / HTTP/1.x\r\nHost: a\r\n\r\n", 400),
    "lower-case protocol": (b"GET / http/1.1\r\nHost: a\r\n\r\n", 400),
    "two spaces": (b"GET  / HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "space in target": (b"GET /a b HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "NUL in target": (b"GET /a\0b HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "method no token": (b"G(T / HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "relative target": (b"GET a HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "star but not OPTIONS": (b"GET * HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "absolute without host": (b"GET http:///a HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "absolute of another scheme": (b"GET ftp://a/b HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "CONNECT": (b"CONNECT a:80 HTTP/1.1\r\nHost: a\r\n\r\n", 405),
    "bare line feeds": (b"GET / HTTP/1.1\nHost: a\n\n", 400),
    "bare line feed in a header": (get(b"X: a\nY: b"), 400),
    "bare line feed at the end": (b"GET / HTTP/1.1\r\nHost: a\n\r\n\r\n", 400),
    "bare carriage return": (get(b"X: a\rb"), 400),
    "folded line": (get(b"X: a", b" b"), 400),
    "space before colon": (get(b"X : a"), 400),
    "no colon": (get(b"X"), 400),
    "no name": (get(b": a"), 400),
    "NUL in value": (get(b"X: a\0"), 400),
    "two equal lengths": (get(b"Content-Length: 1", b"Content-Length: 1"), 400),
    "two lengths": (get(b"Content-Length: 1", b"Content-Length: 2"), 400),
    "list of lengths": (get(b"Content-Length: 1, 1"), 400),
    "negative length": (get(b"Content-Length: -1"), 400),
    "signed length": (get(b"Content-Length: +1"), 400),
    "hexadecimal length": (get(b"Content-Length: 0x1"), 400),
    "empty length": (get(b"Content-Length:"), 400),
    "huge length": (get(b"Content-Length: " + b"9" * 40), 400),
    "length then chunked": (get(b"Content-Length: 1", b"Transfer-Encoding: chunked"), 400),
    "chunked then length": (get(b"Transfer-Encoding: chunked", b"Content-Length: 1"), 400),
    "chunked twice": (get(b"Transfer-Encoding: chunked", b"Transfer-Encoding: chunked"), 400),
    "gzip": (get(b"Transfer-Encoding: gzip"), 501),
    "gzip, chunked": (get(b"Transfer-Encoding: gzip, chunked"), 501),
    "identity": (get(b"Transfer-Encoding: identity"), 501),
    "chunked in 1.0": (b"PUT / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
    "expects something": (get(b"Expect: coffee"), 417),
    "too many lines": (get(*[b"X%d:" % i for i in range(parser.HEADERS_MAX)]), 431),
    "TLS": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\n", 400),
    "text": (b"hello\r\n", 400),
}

#: What is read: its bytes, and the requests.
READ = {
    "a GET": (get(), [(b"GET", b"/", b"")]),
    "an unknown method": (b"FOO /a HTTP/1.1\r\nHost: a\r\n\r\n", [(b"FOO", b"/a", b"")]),
    "a method in small letters": (b"get /a HTTP/1.1\r\nHost: a\r\n\r\n", [(b"get", b"/a", b"")]),
    "OPTIONS of all": (b"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", [(b"OPTIONS", b"*", b"")]),
    "HTTP/1.0 without host": (b"GET / HTTP/1.0\r\n\r\n", [(b"GET", b"/", b"")]),
    "an absolute target": (b"GET http://a:1/b?c HTTP/1.1\r\nHost: a\r\n\r\n", [(b"GET", b"/b?c", b"")]),
    "an absolute target, no path": (b"GET HTTP://a?c HTTP/1.1\r\nHost: a\r\n\r\n", [(b"GET", b"/?c", b"")]),
    "a raw UTF-8 target": (b"GET /\xc3\xa9 HTTP/1.1\r\nHost: a\r\n\r\n", [(b"GET", b"/\xc3\xa9", b"")]),
    "empty lines first": (b"\r\n\r\n" + get() + b"\r\n" + get(), [(b"GET", b"/", b"")] * 2),
    "an offer to upgrade": (get(b"Connection: Upgrade, HTTP2-Settings", b"Upgrade: h2c"), [(b"GET", b"/", b"")]),
    "an empty Expect": (get(b"Expect:"), [(b"GET", b"/", b"")]),
    "a body": (put(b"Content-Length: 5", b"hello"), [(b"PUT", b"/x", b"hello")]),
    "no body": (put(b"Content-Length: 0", b""), [(b"PUT", b"/x", b"")]),
    "a GET with body": (get(b"Content-Length: 2") + b"ab", [(b"GET", b"/", b"ab")]),
    "a body that looks like requests": (put(b"Content-Length: 27", get()), [(b"PUT", b"/x", get())]),
    "chunks": (
        put(b"Transfer-Encoding: Chunked", b"3\r\nabc\r\nA;x=y\r\n0123456789\r\n0\r\n\r\n"),
        [(b"PUT", b"/x", b"abc0123456789")],
    ),
    "trailers": (
        put(b"Transfer-Encoding: chunked", b"1\r\na\r\n0\r\nX: y\r\nZ: w\r\n\r\n") + get(),
        [(b"PUT", b"/x", b"a"), (b"GET", b"/", b"")],
    ),
    "no chunks": (put(b"Transfer-Encoding: chunked", b"0\r\n\r\n"), [(b"PUT", b"/x", b"")]),
    "pipelined": (
        get()
        + put(b"Content-Length: 1", b"a")
        + get()
        + put(b"Transfer-Encoding: chunked", b"1\r\nb\r\n0\r\n\r\n") * 2,
        [(b"GET", b"/", b""), (b"PUT", b"/x", b"a"), (b"GET", b"/", b""), *[(b"PUT", b"/x", b"b")] * 2],
    ),
}
