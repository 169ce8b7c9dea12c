"""Responses as bytes: where they end, and that one that is cut off never looks complete."""

from twisted.internet.error import ConnectionDone
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.http1 import HTTPClientProtocol
from txconsul.net.http_client.response_reader import HEADER_BYTES_MAX, ResponseReader

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
#: Responses that say where they end, with their status, their body, and whether the connection is kept.
FRAMED = {
    OK + b"content-length: 4\r\n\r\nbody": (200, b"body", True),
    CHUNKED + b"a;x\r\n0123456789\r\n1\r\n!\r\n0\r\nA: b\r\n\r\n": (200, b"0123456789!", True),
    b"HTTP/1.1 100 Continue\r\nContent-Type: a\r\n\r\nHTTP/1.1 204\r\n\r\n": (204, b"", True),
    b"HTTP/1.1 200 OK\nContent-Length: 1\n\na": (200, b"a", True),
    b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n": (200, b"", False),
    OK + b"Content-Length: 0\r\nConnection: Close\r\n\r\n": (200, b"", False),
    b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: a\r\n\r\n": (101, b"", False),
}


def read(*pieces, has_body=True):
    """Read these pieces, and then the end of the connection."""
    reader = ResponseReader(has_body)
    for piece in filter(None, pieces):
        reader.feed(piece)
    if not reader.is_complete:
        reader.connection_closed()
    return reader.status, b"".join(reader.body), reader.keeps_connection


def request(data):
    """Let the protocol get this response, and then lose its connection."""
    protocol = HTTPClientProtocol()
    protocol.makeConnection(StringTransport())
    response = protocol.request(b"GET")
    protocol.dataReceived(data)
    protocol.connectionLost()
    return response


class ResponseTests(SynchronousTestCase):
    def test_end_of_body(self):
        """A body ends by its length, its last chunk, its status, or the end of the connection."""
        for data, expected in {**FRAMED, b"HTTP/1.1 500 Oh\n\nto the end": (500, b"to the end", False)}.items():
            for cut in range(len(data)):
                self.assertEqual(read(data[:cut], data[cut:]), expected, (data, cut))
            self.assertEqual(self.successResultOf(request(data)).body, expected[1])

    def test_cut_off(self):
        """Wherever the connection ends before the response does, that is an error."""
        for data in FRAMED:
            for cut in range(len(data)):
                error = self.assertRaises(TransportFailed, read, data[:cut])
                self.assertEqual(str(error), "unexpected EOF" if cut else "EOF")
                self.failureResultOf(request(data[:cut]), ConnectionDone)

    def test_head(self):
        """The response to C{HEAD} has no body, whatever its length."""
        self.assertEqual(read(OK + b"Content-Length: 4\r\n\r\n", has_body=False), (200, b"", False))

    def test_malformed(self):
        """
        A malformed status line, length or chunk size raises an error that names it. Headers and trailers above
        C{HEADER_BYTES_MAX} are refused, even in a line that never ends.
        """
        for pieces, text in (
            ([b"SSH-2.0\r\n"], 'malformed HTTP response "SSH-2.0"'),
            ([OK + b"Content-Length: -1\r\n\r\n"], "Content-Length"),
            ([CHUNKED + b"x\r\n"], "chunk size"),
            ([OK + b"a: ", *[b"a" * 1024] * 64], f"more than {HEADER_BYTES_MAX} bytes"),
            ([CHUNKED + b"1\r\na\r\n0\r\na: ", *[b"a" * 1024] * 65], f"more than {HEADER_BYTES_MAX} bytes"),
            ([OK + b"a: b\r\n" * HEADER_BYTES_MAX + b"\r\n"], f"more than {HEADER_BYTES_MAX} bytes"),
        ):
            self.assertIn(text, str(self.assertRaises(TransportFailed, read, *pieces)))

    def test_more_bytes(self):
        """
        Bytes after a response make C{ResponseReader} fail, while C{HTTPClientProtocol} still delivers the response.
        """
        data = OK + b"Content-Length: 2\r\n\r\nok\nmore"
        self.assertRaises(TransportFailed, read, data)
        self.assertEqual(self.successResultOf(request(data)).body, b"ok")
