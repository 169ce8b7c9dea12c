"""
HTTP/1.1 as a client speaks it: one connection, on which requests follow each other.

Source: RFC 9110 and RFC 9112.
"""

from __future__ import annotations

import sys
from contextlib import suppress

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.errors import PeerMisbehaved
from txconsul.net.http_client.errors import TransportFailed
from txconsul.net.http_client.response import Response as Response
from txconsul.net.http_client.response_reader import ResponseReader
from txconsul.net.tls.transport import TLSTransport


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
        self._reader = ResponseReader(has_body=not head_only)
        self._body_size_max = body_size_max
        self._body = bytearray()
        self._body_size = 0
        self.has_received = False
        assert self.transport is not None
        self.transport.write(data)
        return response

    def close(self) -> None:
        """Close the connection."""
        self.usable = False
        if self._response is not None and isinstance(self.transport, TLSTransport):
            self.transport.abortConnection()  # an orderly close would wait for the server, which may hang
        elif self.transport is not None:
            self.transport.loseConnection()

    def dataReceived(self, data: bytes) -> None:
        self.has_received = True
        if self._response is None:
            self.close()  # there is no request that this could be the response to
            return
        reader, failure = self._reader, None
        try:
            reader.feed(data)
        except TransportFailed as error:
            failure = PeerMisbehaved(str(error))
        if reader.body:
            piece = b"".join(reader.body)
            reader.body.clear()
            self._body_size += len(piece)
            self._body += piece
            if len(self._body) > self._body_size_max:
                del self._body[: -self._body_size_max or None]
        if reader.is_complete or failure is not None:
            self._finish(failure)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.usable = False
        self._lost = reason
        if self._response is not None:
            with suppress(TransportFailed):  # the reason says more
                self._reader.connection_closed()
            self._finish(reason)

    def _finish(self, failure: Exception | Failure | None) -> None:
        """Fire the request's Deferred with the response if that is complete, and otherwise with C{failure}."""
        waiting, self._response, reader = self._response, None, self._reader
        reader.close()
        if not reader.keeps_connection:
            self.close()
        if waiting is None or waiting.called:
            return
        if reader.is_complete:
            waiting.callback(Response(reader.status, reader.reason, reader.headers, bytes(self._body), self._body_size))
        else:
            waiting.errback(failure)
