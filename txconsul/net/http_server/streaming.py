"""Sends a long body in parts, as fast as the client reads it."""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.steps import RESPONSE_SLICE_SECONDS, Steps
from txconsul.errors import CallLost, TakesTooLong
from txconsul.net.http_server.response import HTTPResponse

if TYPE_CHECKING:
    from txconsul.net.http_server.connection import HTTPConnection

#: A body up to this size is sent with its head. A longer one is sent in slices as the client reads it, so that it is in
#: memory once, no matter how many clients read it.
WHOLE_BODY_BYTES_MAX = 1 << 18
#: The same with HTTP/2, where one client has thousands of responses.
WHOLE_STREAM_BODY_BYTES_MAX = 1 << 12
#: Bytes of a stream that are written in one turn.
TURN_STREAM_BYTES_MAX = 1 << 19
#: The least that a part counts: with compression, a short part may have taken much work.
PIECE_BYTES_MIN = 1 << 15
#: The size of the slices of a long body.
SLICE_BYTES = 1 << 17


_log = Logger("txconsul.http")


def slices[B: (bytes, memoryview)](body: B) -> Iterator[B]:
    """Yield a long body in slices. Those of a view are no copies."""
    for at in range(0, len(body), SLICE_BYTES):
        yield body[at : at + SLICE_BYTES]


def whole_body(response: HTTPResponse) -> Steps[bytes]:
    """
    Return the body of a response for a reader in this process, with one step for each part.

    Any JSON has parts if it is long enough. A stream whose parts must be waited for cannot be read in this way.
    """
    if isinstance(response.body, bytes):
        return response.body
    body = BytesIO()  # joining the parts would copy all of them in one step
    try:
        for part in response.body:
            body.write(part)
            yield
    finally:
        close(response.body)
    return body.getvalue()


class Streaming:
    """
    The body of a response whose head is sent.

    @ivar framing: the header line that defines the end of the body; empty if the end of the connection does.
    """

    __slots__ = ("_awaited", "_chunked", "_closed", "_connection", "_left", "_pieces", "framing")

    def __init__(self, connection: HTTPConnection, response: HTTPResponse, *, may_chunk: bool) -> None:
        """@param may_chunk: whether the client supports chunked bodies."""
        body = response.body
        self._connection = connection
        self._pieces: Iterator[Any] = (
            body if not isinstance(body, bytes) else slices(memoryview(body) if connection.is_stream else body)
        )
        self._left: int | None = len(body) if isinstance(body, bytes) else response.length
        self._chunked = self._left is None and may_chunk
        self._awaited: Deferred[bytes] | None = None
        self._closed = False
        if self._left is not None:
            self.framing = b"Content-Length: %d\r\n" % self._left
        else:
            self.framing = b"Transfer-Encoding: chunked\r\n" if self._chunked else b""

    def send(self) -> bool:
        """
        Write as much as the transport accepts and one turn allows.

        @return: whether the body is complete.
        """
        if self._awaited is not None:
            return False
        connection = self._connection
        bytes_written = 0
        seconds = connection.factory.clock.seconds
        deadline = seconds() + RESPONSE_SLICE_SECONDS
        while not connection.paused:
            if bytes_written > TURN_STREAM_BYTES_MAX or seconds() > deadline:
                connection.wait_for_turn()
                return False
            try:
                piece = next(self._pieces)
            except StopIteration:
                return self._end_body()
            except (TakesTooLong, CallLost) as reason:
                connection.factory.log.warn(
                    connection.host,
                    "Response aborted: client={client} error={reason}",
                    client=connection.host or "unix",
                    reason=str(reason),
                )
                self._abort()
                return False
            except Exception:
                _log.failure("Response aborted")
                self._abort()
                return False
            if isinstance(piece, Deferred):
                self._awaited = piece
                piece.addCallbacks(self._on_piece, self._on_failure)
                if self._awaited is not None or self._closed:
                    return False
            else:
                bytes_written += max(len(piece), PIECE_BYTES_MIN)
                if not self._write(piece):
                    return False
        return False

    def _on_piece(self, piece: bytes) -> None:
        self._awaited = None
        if not self._closed and self._write(piece) and not self._connection.paused:
            self._connection.wait_for_turn()

    def _on_failure(self, failure: Failure) -> None:
        self._awaited = None
        if not self._closed:
            if not failure.check(CancelledError):
                _log.failure("Response aborted", failure)
            self._abort()

    def _write(self, piece: bytes) -> bool:
        """Write a part of the body, and return whether the body can continue."""
        if not piece:
            return True
        if self._left is not None:
            self._left -= len(piece)
            if self._left < 0:
                _log.error("Response aborted: the body is longer than its Content-Length")
                self._abort()
                return False
        self._connection.transport.write(b"%x\r\n%b\r\n" % (len(piece), piece) if self._chunked else piece)
        return not self._closed

    def _end_body(self) -> bool:
        if self._left:
            _log.error(
                "Response aborted: the body is shorter than its Content-Length: missing_bytes={left}", left=self._left
            )
            self._abort()
            return False
        if self._chunked:
            self._connection.transport.write(b"0\r\n\r\n")
        return True

    def _abort(self) -> None:
        self.close()
        self._connection.cut_off()

    def close(self) -> None:
        """Release the source of the remaining parts, which will not be sent."""
        self._closed = True
        awaited, self._awaited = self._awaited, None
        if awaited is not None:
            awaited.cancel()
        close(self._pieces)


def close(pieces: object) -> None:
    """Release the source of the parts."""
    release = getattr(pieces, "close", None)
    if release is not None:
        try:
            release()
        except Exception:  # an error here must not keep other sources from being released
            _log.failure("Failed to close the body of an aborted response")
