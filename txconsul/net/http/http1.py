"""
HTTP/1.1 as a client speaks it: one connection, on which requests follow each other.

Source: RFC 9110 and RFC 9112.
"""

from __future__ import annotations

import sys

import httptools
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.errors import PeerMisbehaved
from txconsul.net.http.response import HEADER_BYTES_MAX as HEADER_BYTES_MAX
from txconsul.net.http.response import Response as Response


class HTTPClientProtocol(Protocol):
    """
    One connection.

    @ivar usable: whether another request can be sent.
    @ivar has_received: whether any byte of the last response was received.
    """

    def __init__(self) -> None:
        self.usable = False
        self.has_received = False
        self._response: Deferred[Response] | None = None
        self._parser: httptools.HttpResponseParser = None  # type: ignore[assignment]  # each request sets it
        self._lost = connectionDone

    def connectionMade(self) -> None:
        self.usable = True

    def request(self, data: bytes, *, body_size_max: int = sys.maxsize, head_only: bool = False) -> Deferred[Response]:
        """
        Send a request.

        @param body_size_max: bytes of the response's body that are kept: the last ones.
        @param head_only: the response has no body, whatever its headers say (C{HEAD}).
        @return: fails with L{PeerMisbehaved} if the response is malformed, or with the reason for which the connection
            was lost. Cancelling it closes the connection.
        """
        response: Deferred[Response] = Deferred(lambda _: self.close())
        if not self.usable:
            response.errback(self._lost)
            return response
        self._response = response
        self._parser = httptools.HttpResponseParser(self)
        self._head_only = head_only
        self._body_size_max = body_size_max
        self._reason = b""
        self._headers: dict[str, str] = {}
        self._header_bytes = self._body_size = 0
        self._body = bytearray()
        self._is_final = False
        self.has_received = False
        assert self.transport is not None
        self.transport.write(data)
        return response

    def close(self) -> None:
        """Close the connection."""
        self.usable = False
        if self.transport is not None:
            self.transport.loseConnection()

    def dataReceived(self, data: bytes) -> None:
        self.has_received = True
        if self._response is None:
            self.close()  # there is no request that this could be the response to
            return
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade:
            self._finish(keep=False)
        except httptools.HttpParserError as error:
            self._fail(PeerMisbehaved(f"malformed HTTP response: {error}"))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.usable = False
        self._lost = reason
        if self._response is not None:
            if self._is_final and not {"content-length", "transfer-encoding"} & self._headers.keys():
                self._finish(keep=False)  # a body without a length ends with its connection
            else:
                self._fail(reason)
        self._parser = None  # type: ignore[assignment]  # it refers to this object: break the cycle

    # ---- called by httptools ----

    def on_status(self, text: bytes) -> None:
        """The status line's text, or a part of it."""
        self._reason += text

    def on_header(self, name: bytes, value: bytes) -> None:
        """One header."""
        self._header_bytes += len(name) + len(value)
        if self._header_bytes > HEADER_BYTES_MAX:
            self._fail(PeerMisbehaved("response headers are too large"))
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        """The end of the headers."""
        status = self._parser.get_status_code()
        self._is_final = not 100 <= status < 200  # interim responses: RFC 9110, section 15.2
        if self._is_final and self._head_only:
            self._finish(keep=False)

    def on_body(self, data: bytes) -> None:
        """A piece of the body."""
        self._body_size += len(data)
        self._body += data
        if len(self._body) > self._body_size_max:
            del self._body[: -self._body_size_max or None]

    def on_message_complete(self) -> None:
        """The end of a response, final or interim."""
        if self._is_final:
            self._finish(keep=self._parser.should_keep_alive())
        else:
            self._reason, self._headers = b"", {}

    def _finish(self, keep: bool) -> None:
        waiting, self._response = self._response, None
        status, reason = self._parser.get_status_code(), self._reason.decode("latin-1")
        if not keep:
            self.close()
        if waiting is not None and not waiting.called:
            waiting.callback(Response(status, reason, self._headers, bytes(self._body), self._body_size))

    def _fail(self, error: Exception | Failure) -> None:
        waiting, self._response = self._response, None
        self.close()
        if waiting is not None and not waiting.called:
            waiting.errback(error)
