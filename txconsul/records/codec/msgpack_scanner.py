"""
Splits an unframed stream of msgpack into messages, for any division of the incoming bytes.

The scanner does not decode the values. So an incomplete message only takes the memory of its received bytes, and
complete messages are returned unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any

import msgpack

from txconsul.errors import error_text
from txconsul.records.codec import deep_msgpack
from txconsul.records.codec.gomsgpack import MESSAGE_BYTES_MAX, BadMessage, unpack
from txconsul.records.codec.limits import VALUES_MAX

#: The initial buffer of a scanner; it grows with the data.
_READ_BYTES = 4096
#: A scanner that once had more data than this is not reused, because it keeps its buffer.
_ROOM_KEPT_MAX = 1 << 16
#: Scanners for reuse. There are thousands of streams, but only a few are within a message at the same time. An idle
#: stream has no scanner.
_spare: list[msgpack.Unpacker] = []
_SPARE_MAX = 32
#: A copy of this size takes up to two milliseconds.
_COPIED_BYTES_MAX = 1 << 20
#: The bytes that are read from a file at once.
_PIECE_BYTES = 1 << 18
_MALFORMED = (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError)
_TRUNCATED = "the stream ends within a message"


def _scanner() -> msgpack.Unpacker:
    if _spare:
        return _spare.pop()
    return msgpack.Unpacker(
        raw=True,
        strict_map_key=False,
        read_size=_READ_BYTES,
        # The size of messages is limited elsewhere. The buffer may also contain a window of data after a message.
        max_buffer_size=MESSAGE_BYTES_MAX + (1 << 20),
    )


class MessageScanner:
    """
    Splits a stream into messages.

    @ivar held: received bytes that were not returned yet.
    """

    __slots__ = ("_any_depth", "_base", "_begin", "_copies", "_data", "_deep", "_scanner", "bytes_max")

    def __init__(self, bytes_max: int, copies: bool = True, *, any_depth: bool = False) -> None:
        """
        @param bytes_max: the largest message; a larger one is refused as soon as this much has arrived.
        @param copies: if false, a very long message that ends the buffer is returned as a C{memoryview} of it.
        @param any_depth: see L{unpack}.
        """
        self._any_depth = any_depth
        #: Within a message that is too deep for the library: its bytes that were skipped, and the values that follow.
        self._deep: tuple[int, int] | None = None
        self._copies = copies
        self.bytes_max = bytes_max
        self._data: bytes | bytearray = b""
        #: The start of the next message in the buffer.
        self._begin = 0
        self._scanner: msgpack.Unpacker | None = None
        #: The scanner's position for that start.
        self._base = 0

    @property
    def held(self) -> int:
        """The number of buffered bytes."""
        return len(self._data) - self._begin

    def feed(self, data: bytes) -> None:
        """Append received bytes to the buffer, and drop the messages that were already returned from it."""
        scanner = self._scanner
        was_empty = scanner is None
        if scanner is None:
            scanner = self._scanner = _scanner()
            self._base = scanner.tell()
        try:
            scanner.feed(data)
        except msgpack.BufferFull:
            raise BadMessage(f"a message of more than {self.bytes_max} bytes") from None
        if was_empty:
            self._data = data
            return
        if type(self._data) is bytes:
            self._data = bytearray(memoryview(self._data)[self._begin :])
            self._base += self._begin
            self._begin = 0
        elif self._begin:
            del self._data[: self._begin]  # type: ignore[union-attr]
            self._base += self._begin
            self._begin = 0
        self._data += data

    def next(self) -> bytes | None:
        """
        The bytes of the next complete message, or None.

        @raise BadMessage: it is malformed or too large. The stream cannot be used any further.
        """
        scanner = self._scanner
        if scanner is None:
            return None
        try:
            if self._deep is not None:
                return self._next_deep(*self._deep)
            scanner.skip()
        except msgpack.OutOfData:
            if self.held > self.bytes_max:
                raise BadMessage(f"a message of more than {self.bytes_max} bytes") from None
            return None
        except _MALFORMED as error:
            if self._any_depth and type(error) is msgpack.StackError:
                self._deep = 0, 1
                return self.next()
            raise BadMessage(f"malformed msgpack: {error_text(error)}") from None
        start, end = self._begin, scanner.tell() - self._base
        if end - start > self.bytes_max:
            raise BadMessage(f"a message of more than {self.bytes_max} bytes")
        self._begin = end
        data = self._data
        message = data[start:end] if type(data) is bytes else memoryview(data)[start:end]
        if type(message) is not bytes and (self._copies or end - start <= _COPIED_BYTES_MAX or end < len(data)):
            message = bytes(message)
        if end == len(data):
            self._release()
            if end <= _ROOM_KEPT_MAX and len(_spare) < _SPARE_MAX:
                _spare.append(scanner)
        return message  # type: ignore[return-value]  # see "copies": decoders take a memoryview like bytes

    def _next_deep(self, skipped: int, count: int) -> bytes:
        """Go on skipping a deep message, and return it. @raise msgpack.OutOfData: it is incomplete or too large."""
        end, count = deep_msgpack.skip(self._data, self._begin + skipped, count)
        size = end - self._begin
        self._deep = size, count
        if count or size > self.bytes_max:
            raise msgpack.OutOfData
        self._deep, data = None, self.rest()  # the library's scanner cannot go on after its error
        if size < len(data):
            self.feed(data[size:])
        return data[:size]

    def rest(self) -> bytes:
        """Return the buffered bytes. The rest of the stream has another format, so nothing more may be added."""
        rest = bytes(memoryview(self._data)[self._begin :])
        self._release()
        return rest

    def _release(self) -> None:
        self._scanner = None
        self._data = b""
        self._begin = self._base = 0


def split(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """
    Yield the messages of a stored stream, still encoded. They may have any depth.

    @raise BadMessage: the stream is malformed or truncated.
    """
    scanner = MessageScanner(MESSAGE_BYTES_MAX, any_depth=True)
    for piece in pieces:
        scanner.feed(piece)
        yield from iter(scanner.next, None)
    if scanner.held:
        raise BadMessage(_TRUNCATED)


def pieces_of(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """Yield the content of a file in pieces. @param read: its method C{read}."""
    return iter(lambda: read(_PIECE_BYTES), b"")


def stream(read: Callable[[int], bytes]) -> Iterator[Any]:
    """
    Yield the decoded messages of a stored stream. Text and bytes are both returned as bytes.

    @param read: called with a size, like a file's C{read}. It returns no bytes at the end of the stream.
    @raise BadMessage: the stream is malformed or truncated.
    """
    # The unpacker allocates memory for the length that a list announces, so that needs a limit.
    unpacker = msgpack.Unpacker(
        raw=True,
        strict_map_key=False,
        read_size=_READ_BYTES,
        max_buffer_size=MESSAGE_BYTES_MAX,
        max_array_len=VALUES_MAX,
    )
    pieces, unfinished = pieces_of(read), bytearray()
    start = end = 0  # the positions of the unfinished bytes, and of the end of the last message
    try:
        for piece in pieces:
            unfinished += piece
            unpacker.feed(piece)
            for value in unpacker:
                end = unpacker.tell()
                yield value
            del unfinished[: end - start]
            start = end
    except _MALFORMED:  # or only too long or deep for the unpacker, so go on in the slower way
        for message in split(chain([bytes(unfinished[end - start :])], pieces)):
            yield unpack(message, any_depth=True)
    else:
        if unfinished:
            raise BadMessage(_TRUNCATED)
