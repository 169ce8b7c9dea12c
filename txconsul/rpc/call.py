"""
Go's net/rpc over msgpack: a stream of requests and responses, each with a header and a body. No I/O.

Bodies stay encoded here; L{txconsul.api.rpc.methods} decodes them.

Source: docs/internals/wire/rpc.md, section 3; Go's net/rpc.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from txconsul.records.codec.gomsgpack import MESSAGE_BYTES_MAX, BadMessage, pack, unpack
from txconsul.records.codec.msgpack_scanner import MessageScanner

#: The body of a response. A long one is an iterator, whose next piece is made when the previous ones have been sent.
Body = bytes | Iterator[bytes]

#: The body of an error, and of any reply without fields.
EMPTY = b"\x80"
#: A header has two or three short fields. The longest is the text of an error.
HEADER_BYTES_MAX = 1 << 16
#: The longest accepted name of a method. Responses and errors repeat it. Consul's longest has 40 bytes.
METHOD_BYTES_MAX = 256
#: The default maximum size of a request, so that a faulty client cannot fill the memory.
REQUEST_BYTES_MAX = 8 << 20
#: The same for agents without a certificate. They send a certificate request and a JWT.
INSECURE_REQUEST_BYTES_MAX = 256 << 10


class RPCRequest(NamedTuple):
    """
    One request.

    @ivar sequence: its response repeats this number.
    @ivar method: such as C{KVS.Get}.
    @ivar body: msgpack; see L{Reply}.
    """

    sequence: int
    method: str
    body: bytes


class Reply(NamedTuple):
    """
    One response.

    @ivar error: empty if the call succeeded.
    @ivar body: msgpack; an empty map with an error. One of megabytes is a C{memoryview}, because a copy takes long.
    """

    sequence: int
    method: str
    error: str
    body: bytes


def _method_field(method: str) -> bytes:
    return b"\xadServiceMethod" + pack(method)


def request(sequence: int, method: str, body: bytes) -> bytes:
    """Encode a request."""
    return b"\x82\xa3Seq" + pack(sequence) + _method_field(method) + body


def reply(sequence: int, method: str, body: bytes, error: str = "") -> bytes:
    """Encode a response. With an error, the body is empty."""
    if error:
        return b"\x83\xa5Error" + pack(error) + b"\xa3Seq" + pack(sequence) + _method_field(method) + EMPTY
    return b"\x83\xa5Error\xa0\xa3Seq" + pack(sequence) + _method_field(method) + body


class _Reader:
    """Reads pairs of messages: a header, then a body."""

    __slots__ = ("_header", "_scanner")

    def __init__(self, bytes_max: int, *, any_depth: bool = False) -> None:
        self._scanner = MessageScanner(bytes_max, copies=False, any_depth=any_depth)
        self._header: dict[bytes, object] | None = None

    @property
    def held(self) -> int:
        """The number of received bytes that were not returned yet."""
        return self._scanner.held

    @property
    def within(self) -> bool:
        """Whether the last message is incomplete."""
        return self._header is not None or self._scanner.held > 0

    def feed(self, data: bytes) -> None:
        """
        Add received bytes.

        @raise BadMessage: the message is too large.
        """
        self._scanner.feed(data)

    def _next_header_and_body(self) -> tuple[dict[bytes, object], bytes] | None:
        header = self._header
        if header is None:
            raw = self._scanner.next()
            if (self._scanner.held if raw is None else len(raw)) > HEADER_BYTES_MAX:
                raise BadMessage(f"a header of more than {HEADER_BYTES_MAX} bytes")
            if raw is None:
                return None
            header = unpack(raw)
            if type(header) is not dict:
                raise BadMessage("a header that is not a map")
        body = self._scanner.next()
        if body is None:
            self._header = header
            return None
        self._header = None
        return header, body


class RPCRequestReader(_Reader):
    """Reads the requests of one stream."""

    __slots__ = ()

    def __init__(self, bytes_max: int = REQUEST_BYTES_MAX) -> None:
        super().__init__(bytes_max)

    def next(self) -> RPCRequest | None:
        """
        Return the next request; None if it is incomplete.

        @raise BadMessage: it is malformed. The rest of the stream cannot be read.
        """
        message = self._next_header_and_body()
        if message is None:
            return None
        header, body = message
        method = _string_field(header, b"ServiceMethod", "replace")  # it may be logged
        if len(method) > METHOD_BYTES_MAX:
            raise BadMessage(f"a method name of more than {METHOD_BYTES_MAX} bytes")
        return RPCRequest(_sequence(header), method, body)


class ReplyReader(_Reader):
    """Reads the responses of one stream."""

    __slots__ = ()

    def __init__(self, bytes_max: int = MESSAGE_BYTES_MAX) -> None:
        super().__init__(bytes_max, any_depth=True)

    def next(self) -> Reply | None:
        """
        Return the next response; None if it is incomplete.

        @raise BadMessage: it is malformed. The rest of the stream cannot be read.
        """
        message = self._next_header_and_body()
        if message is None:
            return None
        header, body = message
        return Reply(_sequence(header), _string_field(header, b"ServiceMethod"), _string_field(header, b"Error"), body)


def _sequence(header: dict[bytes, object]) -> int:
    sequence = header.get(b"Seq", 0)
    if type(sequence) is not int or not 0 <= sequence < 1 << 64:
        raise BadMessage("a header whose Seq is not a number")
    return sequence


def _string_field(header: dict[bytes, object], name: bytes, errors: str = "surrogateescape") -> str:
    value = header.get(name, b"")
    if type(value) is not bytes:
        raise BadMessage(f"a header whose {name.decode()} is not a string")
    return value.decode("utf-8", errors)
