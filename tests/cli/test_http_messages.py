"""Requests and responses of the commands, as bytes."""

from __future__ import annotations

from io import BufferedReader, BytesIO

from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.api_client import Request
from txconsul.cli.http_messages import HEADERS_MAX, LINE_BYTES_MAX, ResponseReader, encode_request
from txconsul.net.http.errors import TransportFailed

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def read(data):
    """The status, the body, whether the connection is kept, and the bytes after the response."""
    file = BufferedReader(BytesIO(data))
    reader = ResponseReader(file)
    body = b"".join(iter(lambda: reader.read_available(3), b""))
    return reader.status, body, reader.keeps_connection, file.read()


def encode(method, body, **headers):
    return b"".join(encode_request(Request(method, "/a", "", headers, body), "agent"))


class ResponseTests(SynchronousTestCase):
    def test_end_of_body(self):
        """A body ends by its length, its last chunk, its status, or the end of the connection."""
        for data, expected in {
            b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nbodynext": (200, b"body", True, b"next"),
            CHUNKED + b"a;x\r\n0123456789\r\n1\r\n!\r\n0\r\nA: b\r\n\r\nnext": (200, b"0123456789!", True, b"next"),
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204\r\n\r\nnext": (204, b"", True, b"next"),
            b"HTTP/1.1 500 Oh\n\nto the end": (500, b"to the end", False, b""),
            b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n": (200, b"", False, b""),
            b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: Close\r\n\r\n": (200, b"", False, b""),
        }.items():
            self.assertEqual(read(data), expected)

    def test_malformed(self):
        """A response that is cut off or malformed is never taken for a whole one."""
        for data, text in {
            b"": "EOF",
            b"SSH-2.0\r\n": 'malformed HTTP response "SSH-2.0"',
            b"HTTP/1.1 200 OK\r\nContent-Le": "unexpected EOF",
            b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbod": "unexpected EOF",
            b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n": 'malformed length "-1"',
            CHUNKED + b"1\r\na\r\n": "unexpected EOF",
            CHUNKED + b"x\r\n": 'malformed length "x"',
            b"HTTP/1.1 200 OK\r\n" + b"a" * LINE_BYTES_MAX: "a line of more than",
            b"HTTP/1.1 200 OK\r\n" + b"a: b\r\n" * HEADERS_MAX: "more than 1000 headers",
        }.items():
            self.assertIn(text, str(self.assertRaises(TransportFailed, read, data)))


class RequestTests(SynchronousTestCase):
    def test_bodies(self):
        """Pieces are sent as chunks unless their length is known."""
        self.assertEqual(encode("GET", None), b"GET /a HTTP/1.1\r\nHost: agent\r\nUser-Agent: txconsul\r\n\r\n")
        self.assertTrue(encode("PUT", None).endswith(b"Content-Length: 0\r\n\r\n"))
        self.assertTrue(encode("PUT", [b"a", b"", b"b"]).endswith(b"chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n"))
        self.assertTrue(encode("PUT", [b"a", b"b"], **{"Content-Length": "2"}).endswith(b": 2\r\n\r\nab"))

    def test_header_stays_text(self):
        """A token cannot add a header, and is not shown."""
        for token in "secret\r\nA: b", "secret\n", "secret\N{SNOWMAN}":
            self.assertNotIn("secret", str(self.assertRaises(TransportFailed, encode, "GET", None, Token=token)))
