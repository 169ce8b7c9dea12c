"""
Split one direction of a gRPC call into messages. Each is handled before the next one is parsed. Flow control lets the
other side send only as much as was handled.

Source: gRPC's "gRPC over HTTP2".
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Mapping
from urllib.parse import unquote_to_bytes

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.errors import BadRequest, TooLarge, TxconsulError

#: The prefix of each message: the compression flag, and the length.
PREFIX_BYTES = 5
#: gRPC's status for an error without a status of its own.
UNKNOWN = 2
#: A status has 32 bits.
_STATUS_DIGITS_MAX = 10


class CallFailed(TxconsulError):
    """
    The server ended a call with an error.

    @ivar status: the gRPC status code.
    """

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


def frame_message(message: bytes) -> bytes:
    """Return a message with its prefix, not compressed."""
    return b"\0" + len(message).to_bytes(4) + message


def status_and_message(headers: Mapping[bytes, bytes]) -> tuple[int, str]:
    """
    Return the status of an ended call, and its text.

    @param headers: those of the response, including its trailers.
    """
    status = headers.get(b"grpc-status", b"")
    text = unquote_to_bytes(headers.get(b"grpc-message", b"")).decode("utf-8", "replace")
    return int(status) if status.isdigit() and len(status) <= _STATUS_DIGITS_MAX else UNKNOWN, text


class MessageReceiver(typing.Protocol):
    """Handles the messages of one direction of a call."""

    @property
    def message_bytes_max(self) -> int:
        """The maximum size of received messages."""

    def received(self, message: bytes) -> Deferred[None] | None:
        """
        Handle the next message.

        @return: a Deferred that fires when the next one can be handled; None if it can be handled immediately.
        """


class Conversation(MessageReceiver, typing.Protocol):
    """One side of a call with streams in both directions."""

    def next(self) -> bytes | None:
        """Return the next message to send, or None if there is none yet."""

    def finished(self) -> None:
        """The other side has ended its stream."""

    def stop(self) -> None:
        """The call has ended. No other method is called after this."""


class Incoming:
    """Passes received messages to a receiver."""

    def __init__(
        self,
        receiver: MessageReceiver,
        taken: Callable[[int], object],
        failed: Callable[[BaseException], object],
        finished: Callable[[], object],
    ) -> None:
        """
        @param taken: called with the number of bytes that were handled, for flow control.
        @param failed: called with an error in or during a message. Later messages are ignored.
        @param finished: called when the stream has ended and all messages were handled.
        """
        self._receiver = receiver
        self._taken = taken
        self._failed = failed
        self._finished = finished
        self._data = bytearray()
        self._owed = 0
        self._is_last = False
        self._is_busy = False
        self._is_processing = False
        self._is_over = False

    def feed(self, data: bytes, size: int) -> None:
        """Add received data, and handle its complete messages. C{size} is what it counts for flow control."""
        self._data += data
        self._owed += size
        self._process_messages()

    def end(self) -> None:
        """The stream has ended."""
        self._is_last = True
        self._process_messages()

    def stop(self) -> int:
        """
        Ignore all further messages.

        @return: the number of received bytes that are not acknowledged yet. They must be returned to the window of the
            connection, otherwise all its calls stop.
        """
        self._is_over = True
        unacknowledged_bytes, self._owed = self._owed, 0
        return unacknowledged_bytes

    def _process_messages(self) -> None:
        if self._is_processing or self._is_over:
            return
        self._is_processing = True
        try:
            while not (self._is_busy or self._is_over) and (message := self._next_message()) is not None:
                waiting = self._receiver.received(message)
                if waiting is not None:
                    self._is_busy = True
                    waiting.addCallbacks(self._resume, self._on_error)
        except Exception as error:
            self._fail(error)
            return
        finally:
            self._is_processing = False
        if self._is_busy or self._is_over:
            return
        if self._owed:
            unacknowledged_bytes, self._owed = self._owed, 0
            self._taken(unacknowledged_bytes)
        if self._is_last:
            self._is_busy = True
            self._finished()

    def _resume(self, _: object) -> None:
        self._is_busy = False
        self._process_messages()

    def _on_error(self, reason: Failure) -> None:
        self._fail(reason.value or TooLarge())

    def _fail(self, error: BaseException) -> None:
        owed = self.stop()
        if owed:
            self._taken(owed)
        self._failed(error)

    def _next_message(self) -> bytes | None:
        data = self._data
        if len(data) < PREFIX_BYTES:
            return None
        end = PREFIX_BYTES + int.from_bytes(data[1:PREFIX_BYTES])
        most = self._receiver.message_bytes_max
        if data[0]:
            raise BadRequest("a message is compressed")
        if end - PREFIX_BYTES > most:
            raise TooLarge(f"a message has {end - PREFIX_BYTES} bytes, the maximum is {most}")
        if len(data) < end:
            return None
        message = bytes(data[PREFIX_BYTES:end])
        del data[:end]
        return message
