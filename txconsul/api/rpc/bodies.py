"""
Encode and decode the bodies of RPC messages.

The fields of a request's options and its token are on the same level as its own fields. So are the metadata in most
replies.

Agents send the same requests again and again, and mostly get the same replies. So the decoded form of short bodies is
cached by their bytes. This is safe because records are immutable, and lists in replies are shared anyway.

Between txconsul agents, most requests and the replies with metadata are I{typed}
(L{txconsul.records.codec.typed_msgpack}). Such a body starts with L{TYPED_MARK}. Only a typed request may get a typed
reply, and each agent reads both formats. The typed body of an L{UnmarkedReply} has no mark, and a request without a
typed form can ask for it.

The functions for a record are compiled when they are first used: for all records, this would take a fifth of an agent's
start.

Source: docs/internals/wire/rpc.md, section 3: QueryOptions, QueryMeta and WriteRequest.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Mapping
from functools import cached_property
from itertools import chain
from struct import Struct
from types import GenericAlias
from typing import Any, runtime_checkable

import msgspec

from txconsul.basics.steps import Steps
from txconsul.door.read_responses import ReadResponse
from txconsul.language.duration import SECOND
from txconsul.records.base import Record
from txconsul.records.codec import typed_msgpack
from txconsul.records.codec.deep_msgpack import has_deep_part, nests_deeper
from txconsul.records.codec.gomsgpack import (
    DEPTH_MAX,
    BadMessage,
    compile_map_encoder,
    decoder,
    encoder,
    from_wire,
    pack,
    to_wire,
    unpack,
)
from txconsul.records.codec.json_pieces import PIECE_BYTES, weigh
from txconsul.records.codec.msgpack_pieces import StepReader, encode_record, pieces
from txconsul.records.field_declarations import Kind, Shape, fields_of
from txconsul.records.query import DEFAULT, QueryOptions
from txconsul.rpc.call import Body
from txconsul.rpc.frames import BODY_BYTES_MAX

#: An empty map.
EMPTY = b"\x80"
#: The first byte of a typed body. No msgpack value starts with it.
TYPED_MARK = b"\xc1"
#: The first field of a request in Consul's format, if an L{UnmarkedReply} to it may be typed. Other programs ignore it.
ASKS_FOR_TYPED = pack("TypedReply") + pack(True)

#: After the mark, a typed request has the token, the validator and the record.
_decode_typed_request = msgspec.msgpack.Decoder(tuple[bytes, bytes, msgspec.Raw]).decode
#: The start of a typed reply: the mark, index, last contact, known leader, and filtered by ACLs. The value follows.
_TYPED_HEADER = Struct(">cQd??")

_STRING = Shape(Kind.SCALAR, str, False)


class RequestForm:
    """
    The encoding of requests of one record type. Unknown keys are ignored, and missing ones are zero.

    @ivar record: the type of the body. If it has C{options} and a C{token}, they are encoded among its fields.
    @param outward: C{request -> body's record}, if that is another type than the method's; C{inward}: the opposite
        conversion.
    @param typed: the method's type, if typed bodies need no such conversion. Without it, converted requests are
        never typed.
    """

    def __init__[Wire: Record, Request: Record](
        self,
        record: type[Wire],
        outward: Callable[[Request], Wire] | None = None,
        inward: Callable[[Wire], Request] | None = None,
        typed: type[Request] | None = None,
    ) -> None:
        self.record: type[Record] = record
        self._to_wire: Callable[[Any], Record] | None = outward
        self._from_wire: Callable[[Any], Record] | None = inward
        self._typed_shape = Shape(Kind.RECORD, typed or record, False)

    @cached_property
    def is_typed(self) -> bool:
        """Whether it has a typed form. Values without a declared type need the limits of the other decoder."""
        if self._to_wire is not None and self._typed_shape.of is self.record:
            return False
        fields = typed_msgpack.nested_fields(self._typed_shape)
        is_declared = not (self._has_untyped_values or any(field.hide_wire for field in fields))
        return is_declared and (self.has_options or self._has_token)

    @cached_property
    def _has_untyped_values(self) -> bool:
        return typed_msgpack.has_untyped_values(self._typed_shape)

    @cached_property
    def _has_token(self) -> bool:
        return any(field.wire == "Token" for field in fields_of(self._typed_shape.of))

    @cached_property
    def _strict_decoder(self) -> Callable[[bytes], tuple[bytes, bytes, Record]]:
        if not self.is_typed:
            raise BadMessage("this request has no typed form")
        return msgspec.msgpack.Decoder(GenericAlias(tuple, (bytes, bytes, self._typed_shape.of))).decode

    @cached_property
    def has_options(self) -> bool:
        """Whether its requests have query options, so that they are reads."""
        return any(field.wire == "Options" for field in fields_of(self.record))

    @cached_property
    def _encode_fields(self) -> Callable[..., dict[str, object]]:
        fields = {field.wire: (field.shape, f"r.{field.attribute}") for field in fields_of(self.record)}
        if self.has_options:
            del fields["Options"]
            options = [field for field in fields_of(QueryOptions) if not field.omit_wire]
            fields |= {field.wire: (field.shape, f"r.options.{field.attribute}") for field in options}
        if self.has_options or "Token" in fields:
            fields["Token"] = (_STRING, "t")
        encode = compile_map_encoder(fields, "r, t")
        omitted_if_empty = [field for field in fields_of(self.record) if field.omit_wire]
        if not omitted_if_empty:
            return encode

        def encode_without_empty(request: Record, token: str) -> dict[str, object]:
            values: dict[str, object] = encode(request, token)
            for field in omitted_if_empty:
                if field.is_empty(getattr(request, field.attribute)) if field.newer else not values[field.wire]:
                    del values[field.wire]
            return values

        return encode_without_empty

    @cached_property
    def _decoder(self) -> Callable[[object], Record]:
        return from_wire(self.record)

    def encode(self, request: Record, token: str) -> bytes:
        """@param token: the token's secret id, which replaces one in the request."""
        body: Any = request if self._to_wire is None else self._to_wire(request)
        fields = self._encode_fields(body, token or getattr(body, "token", ""))
        if self.has_options and body.options.fails_unchecked:  # Consul lacks this option, so it is sent only if set
            fields["FailsUnchecked"] = True
        return pack(fields)

    def decode(self, body: bytes) -> tuple[Record, str]:
        """
        @return: the request, and its token.
        @raise BadMessage: the body is not a map, or a value does not have the declared type, or is nested too deeply.
        """
        fields = _require_map(unpack(body))
        request = self._decoder(fields)
        if self._has_untyped_values and len(body) > DEPTH_MAX and nests_deeper(body, DEPTH_MAX):
            refuse_deep_parts(request)
        if self.has_options:
            options = _read_options(fields)
            if options != DEFAULT:
                request = msgspec.structs.replace(request, options=options)
        if self._from_wire is not None:
            request = self._from_wire(request)
        token = fields.get(b"Token") or b""
        return request, token.decode("utf-8", "surrogateescape") if type(token) is bytes else ""

    def encode_typed(self, request: Record, token: str, validator: bytes = b"") -> bytes:
        """Encode a request for a frame. Without a typed form, or if that does not fit, it has Consul's format."""
        if not self.is_typed:
            return _asking_for_typed(self.encode(request, token))
        secret = (token or getattr(request, "token", "")).encode("utf-8", "surrogateescape")
        try:
            body = TYPED_MARK + typed_msgpack.encode_strictly((secret, validator, request))
        except UnicodeEncodeError:
            record = msgspec.Raw(typed_msgpack.encode(self._typed_shape, request))
            body = TYPED_MARK + typed_msgpack.encode_strictly((secret, validator, record))
        return body if len(body) <= BODY_BYTES_MAX else self.encode(request, token)

    def decode_typed(self, body: bytes) -> tuple[Record, str, bytes]:
        """As L{decode}, and the validator."""
        try:
            secret, validator, request = self._strict_decoder(body[1:])
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            secret, validator, request = self._decode_leniently(body[1:])
        token = secret.decode("utf-8", "surrogateescape")
        if self._has_token:  # some methods read it there, and Consul's format has only this one
            request = msgspec.structs.replace(request, token=token)
        return request, token, validator

    def _decode_leniently(self, data: bytes) -> tuple[bytes, bytes, Record]:
        """Decode a typed request with a value that msgspec refuses, such as text that is not UTF-8."""
        try:
            secret, validator, record = _decode_typed_request(data)
        except (msgspec.DecodeError, RecursionError) as error:
            raise BadMessage(f"malformed msgpack: {error}") from None
        return secret, validator, typed_msgpack.decoder(self._typed_shape)(record)


def _asking_for_typed(body: bytes) -> bytes:
    """Add L{ASKS_FOR_TYPED} to a map, if its first byte can count one more field."""
    return b"%c%b%b" % (body[0] + 1, ASKS_FOR_TYPED, body[1:]) if 0x80 <= body[0] < 0x8F else body


def asks_for_typed(body: bytes | memoryview) -> bool:
    """Return whether a request's first field is L{ASKS_FOR_TYPED}."""
    return body[1 : 1 + len(ASKS_FOR_TYPED)] == ASKS_FOR_TYPED


def refuse_deep_parts(request: Record) -> None:
    """Raise L{BadMessage} if a value without a declared type has more than L{DEPTH_MAX} levels."""
    if has_deep_part(to_wire(type(request))(request)):
        raise BadMessage(f"malformed msgpack: a value is nested more than {DEPTH_MAX} levels deep")


_read_options = from_wire(QueryOptions)


class RawReply(msgspec.Struct, frozen=True):
    """An encoded reply from another server, which is forwarded unchanged."""

    body: bytes


class ReplyForm(typing.Protocol):
    """The encoding of a method's replies."""

    def encode(self, response: Any, request: Record) -> Body:
        """Encode a method's response. A long body is returned in pieces."""

    def decode(self, body: bytes, request: Record) -> Any:
        """
        Decode a body to the method's response.

        @raise BadMessage: the body does not have this form.
        """


@runtime_checkable
class LongReplyForm(ReplyForm, typing.Protocol):
    """The encoding of replies that may be long."""

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        """As L{ReplyForm.decode}, in steps."""


class EmptyReply:
    """
    A reply without data.

    @param value: the method's response for it.
    """

    def __init__(self, value: object = None) -> None:
        self._value = value

    def encode(self, response: object, request: Record) -> bytes:
        """Encode an empty map, whatever the response."""
        return EMPTY

    def decode(self, body: bytes, request: Record) -> object:
        """Return the constant response, whatever the body."""
        return self._value


#: Converts a value between its form in the method and on the wire. The second argument is the request.
ConvertValue = Callable[[Any, Any], object]


class ValueReply:
    """
    A value without metadata: a string, a boolean, or a list of strings or records.

    @param outward: C{(value, request) -> plain values}.
    @param inward: C{(plain value, request) -> value}, strings as bytes; it raises L{BadMessage}.
    @param is_read: the method returns the value in a L{ReadResponse}.
    """

    def __init__(self, outward: ConvertValue, inward: ConvertValue, is_read: bool = False) -> None:
        self._to_wire, self._from_wire, self._is_read = outward, inward, is_read

    def encode(self, response: object, request: Record) -> bytes:
        """Encode the value, without the metadata of a read."""
        return pack(self._to_wire(response.value if type(response) is ReadResponse else response, request))

    def decode(self, body: bytes, request: Record) -> object:
        """Decode the value. A read gets the index 1, since the body has none."""
        value = self._from_wire(unpack(body, any_depth=True), request)
        return ReadResponse(1, value) if self._is_read else value


class UnmarkedReply:
    """A reply whose typed body has the structure of Consul's. So it needs no mark, and earlier releases can read it."""

    def encode_typed(self, response: Any) -> Body:
        """As L{ReplyForm.encode}, for a typed request."""
        raise NotImplementedError


class RecordReply(UnmarkedReply):
    """
    A record. If it has fields for metadata, they are set.

    @param record: its class.
    """

    def __init__(self, record: type[Record]) -> None:
        self._record = record
        self._shape = Shape(Kind.RECORD, record, False)

    @cached_property
    def has_metadata(self) -> bool:
        """Whether the record has the fields for the metadata of a read."""
        return {field.attribute for field in fields_of(self._record)} >= {"index", "last_contact", "known_leader"}

    @cached_property
    def _has_filtered_flag(self) -> bool:
        return any(field.attribute == "results_filtered_by_acls" for field in fields_of(self._record))

    @cached_property
    def _decode(self) -> Callable[[bytes], Record]:
        return typed_msgpack.decoder_of_both(self._shape)

    def encode(self, response: Record | ReadResponse[Record], request: Record) -> Body:
        """Encode the record. The metadata of a read is copied to its fields, if it has such fields."""
        return encode_record(self._to_record(response))

    def encode_typed(self, response: Record | ReadResponse[Record]) -> Body:
        value = self._to_record(response)
        return typed_msgpack.encode(self._shape, value) if weigh(value) <= PIECE_BYTES else encode_record(value)

    def _to_record(self, response: Record | ReadResponse[Record]) -> Record:
        if not isinstance(response, ReadResponse):
            return response
        value = response.value
        if self.has_metadata:
            value = msgspec.structs.replace(
                value,
                index=response.index,
                last_contact=int(response.last_contact * SECOND),
                known_leader=response.known_leader,
            )
            if response.hidden and self._has_filtered_flag:
                value = msgspec.structs.replace(value, results_filtered_by_acls=True)
        return value

    def decode(self, body: bytes, request: Record) -> Any:
        """Decode the record, as a L{ReadResponse} if it has metadata."""
        return self._with_metadata(self._decode(body))

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        reader = StepReader(body)
        value = yield from reader.value(self._shape)
        reader.end()
        return self._with_metadata(value)

    def _with_metadata(self, value: Any) -> Any:
        if not self.has_metadata:
            return value
        hidden = self._has_filtered_flag and value.results_filtered_by_acls
        return ReadResponse(value.index, value, value.last_contact / SECOND, value.known_leader, hidden=hidden)


#: The metadata of a response without any.
_META: dict[str, object] = {
    "Backend": 0,
    "ConsistencyLevel": "",
    "Index": 0,
    "KnownLeader": False,
    "LastContact": 0,
    "NotModified": False,
    "ResultsFilteredByACLs": False,
}
_TRUE, _FALSE = pack(True), pack(False)
#: Placeholder for a value that is sent in pieces. No other value here contains these bytes.
_PLACEHOLDER = b"\xc1value\xc1"


def _unchanged(value: object) -> object:
    return value


class IndexedReply:
    """
    A value with metadata: the maps whose Consul types start with Indexed.

    @param field: the value's key.
    @ivar shape: of the value on the wire.
    @param outward: converts the method's value to that shape.
    @param inward: the opposite conversion.
    @param constants: other fields, with constant values.
    @param by_items: both values are lists, or both are maps, and C{inward} can convert their items in several parts.
        Without C{long_items}, C{outward} changes only an empty value.
    @param long_items: one item may be too long to be encoded in one step.
    @ivar to_wire: C{outward}; C{from_wire}: C{inward}.
    """

    def __init__(
        self,
        field: str,
        shape: Shape,
        outward: Callable[[Any], object] = _unchanged,
        inward: Callable[[Any], object] = _unchanged,
        constants: Mapping[str, object] | None = None,
        by_items: bool = False,
        long_items: bool = False,
    ) -> None:
        self._field = field.encode()
        self.shape = shape
        self._by_items = by_items
        self._long_items = long_items
        self.to_wire, self.from_wire = outward, inward
        constant_fields = {**_META, **(constants or {})}
        places = {field: b"%(value)b", "Index": b"%(index)b", "KnownLeader": b"%(known)b", "LastContact": b"%(last)b"}
        places |= dict.fromkeys(("ResultsFilteredByACLs", "FilteredByACLs"), b"%(hidden)b")
        keys = sorted({*constant_fields, field})
        parts = [bytes([0x80 | len(keys)])]
        for key in keys:
            parts += [pack(key), places[key] if key in places else pack(constant_fields[key])]
        #: The encoded map as a format for the variable parts. The constant parts contain no percent sign.
        self._layout = b"".join(parts)

    @cached_property
    def _encoder(self) -> Callable[[object], object]:
        return encoder(self.shape._replace(optional=True))

    @cached_property
    def _decoder(self) -> Callable[[object], object]:
        return decoder(self.shape)

    @cached_property
    def is_typed(self) -> bool:
        """Whether it has a typed form, which would contain fields that must not be sent."""
        return not any(field.hide_wire for field in typed_msgpack.nested_fields(self.shape))

    @cached_property
    def has_chunks(self) -> bool:
        """Whether it can be sent without the rows that the caller has; see L{txconsul.api.rpc.result_chunks}."""
        return self._by_items and not self._long_items and self.is_typed

    @cached_property
    def typed_decoder(self) -> Callable[[bytes | memoryview], object]:
        """The function that decodes a typed value, or a chunk of it."""
        return typed_msgpack.decoder(self.shape)

    def encode_typed(self, response: ReadResponse) -> Body:
        """As L{encode}, if L{is_typed}."""
        header = _TYPED_HEADER.pack(
            TYPED_MARK, response.index, response.last_contact, response.known_leader, response.hidden
        )
        view, encode = response.view, self._encode_typed_value
        value = encode(response.value) if view is None else view.rendering(encode, encode)
        return header + value if isinstance(value, bytes) else chain((header,), value)

    def _encode_typed_value(self, value: object) -> Body:
        value = self.to_wire(value)
        if weigh(value) <= PIECE_BYTES:
            return typed_msgpack.encode(self.shape, value)
        return pieces(self.shape, value, typed_msgpack.encode)

    def encode(self, response: ReadResponse, request: Record) -> Body:
        """Encode the map. If the value is cached, its bytes are cached, too."""
        view = response.view
        value = self._encode_value(response.value) if view is None else view.rendering(self, self._encode_value)
        if isinstance(value, bytes):
            return self._encode_map(response, value)
        before, _, after = self._encode_map(response, _PLACEHOLDER).partition(_PLACEHOLDER)
        return chain((before,), value, (after,))

    def _encode_map(self, response: ReadResponse, value: bytes) -> bytes:
        return self._layout % {
            b"value": value,
            b"index": pack(response.index),
            b"known": _TRUE if response.known_leader else _FALSE,
            b"last": pack(int(response.last_contact * SECOND)),
            b"hidden": _TRUE if response.hidden else _FALSE,
        }

    def _encode_value(self, value: object) -> Body:
        value = self.to_wire(value)
        return pack(self._encoder(value)) if weigh(value) <= PIECE_BYTES else pieces(self.shape, value)

    def decode(self, body: bytes, request: Record) -> ReadResponse:
        """Decode the response with its metadata."""
        if body[:1] == TYPED_MARK:
            return _typed_response(body, self.from_wire(self.typed_decoder(body[_TYPED_HEADER.size :])))
        fields = _require_map(unpack(body, any_depth=True))
        return self._read_response(self.from_wire(self._decoder(fields.get(self._field))), fields)

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        if body[:1] == TYPED_MARK:
            reader = StepReader(memoryview(body)[_TYPED_HEADER.size :], typed_msgpack.decoder)
            value = yield from self._decode_value(reader)
            reader.end()
            return _typed_response(body, value)
        reader = StepReader(body)
        fields, decoded = yield from reader.fields({self._field: self._decode_value})
        reader.end()
        return self._read_response(decoded[self._field] if decoded else self.from_wire(self._decoder(None)), fields)

    def _decode_value(self, reader: StepReader) -> Steps[Any]:
        if self._by_items:
            return (yield from reader.items(self.shape, self.from_wire))
        return self.from_wire((yield from reader.value(self.shape)))

    def _read_response(self, value: object, fields: dict[bytes, object]) -> ReadResponse:
        contact = _int_or_zero(fields.get(b"LastContact")) / SECOND
        known, hidden = fields.get(b"KnownLeader") is True, fields.get(b"ResultsFilteredByACLs") is True
        return ReadResponse(_int_or_zero(fields.get(b"Index")), value, contact, known, hidden=hidden)


def _typed_response(body: bytes, value: object) -> ReadResponse:
    """Add the metadata of a typed reply to its value."""
    _, index, contact, known, hidden = _TYPED_HEADER.unpack_from(body)
    return ReadResponse(index, value, contact, known, hidden=hidden)


def _int_or_zero(value: object) -> int:
    return value if type(value) is int else 0


def _require_map(value: object) -> dict[bytes, object]:
    """@raise BadMessage: the value is not a map."""
    if type(value) is not dict:
        raise BadMessage(f"expected a map, found {type(value).__name__}")
    return value
