"""
msgspec's own msgpack, for calls between txconsul agents. One call into C converts between bytes and declared types.

It has the field names of L{txconsul.records.codec.gomsgpack}, whose decoders can also read it. So that module handles
the rare values that msgspec refuses, such as strings that are not UTF-8.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from types import GenericAlias
from typing import Any

import msgspec

from txconsul.records.codec import gomsgpack
from txconsul.records.codec.deep_msgpack import nests_deeper
from txconsul.records.codec.gomsgpack import DEPTH_MAX
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of


def _to_builtin(value: Iterable[object]) -> object:
    """Convert a lazy or read-only collection."""
    return dict(value) if isinstance(value, Mapping) else list(value)


#: Raises C{UnicodeEncodeError} for text that is not UTF-8. Maps are sorted, as in Consul's format.
encode_strictly = msgspec.msgpack.Encoder(enc_hook=_to_builtin, order="deterministic").encode


def encode(shape: Shape, value: object) -> bytes:
    """Encode a value of a declared type."""
    try:
        return encode_strictly(value)
    except UnicodeEncodeError:
        return gomsgpack.pack(gomsgpack.encoder(shape)(value))


@cache
def decoder(shape: Shape, *, may_be_deep: bool = False) -> Callable[[bytes | memoryview | msgspec.Raw], Any]:
    """
    The function that decodes a value of a declared type. It raises L{BadMessage<gomsgpack.BadMessage>}.

    @param may_be_deep: whether a value without a type may have any depth, and its deep parts must stay encoded.
    """
    decode_strictly = msgspec.msgpack.Decoder(_python_type(shape)).decode

    def decode(data: bytes | memoryview | msgspec.Raw) -> object:
        try:
            # Each level takes a byte.
            if not (may_be_deep and len(data) > DEPTH_MAX and nests_deeper(memoryview(data), DEPTH_MAX)):
                try:
                    return decode_strictly(data)
                except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
                    pass
            return gomsgpack.decoder(shape)(gomsgpack.unpack(memoryview(data), any_depth=True))
        except RecursionError:  # a record may contain one of its own class
            raise gomsgpack.BadMessage("malformed msgpack: nested too deeply") from None

    return decode


@cache
def decoder_of_both(shape: Shape) -> Callable[[bytes | memoryview], Any]:
    """As L{decoder}, for data that may be in Consul's format. There, a value without a type may have any depth."""
    return decoder(shape, may_be_deep=has_untyped_values(shape))


def has_untyped_values(shape: Shape) -> bool:
    """Return whether a record that a value of this type may contain has a field without a declared type."""
    return any(_is_untyped(field.shape) for field in nested_fields(shape))


def _is_untyped(shape: Shape) -> bool:
    return _is_untyped(shape.of) if shape.kind in (Kind.LIST, Kind.MAP) else shape.kind is Kind.ANY


def nested_fields(shape: Shape) -> Iterator[Field]:
    """The fields of all records that a value of this type may contain, at any depth."""
    seen: set[type] = set()
    shapes = [shape]
    while shapes:
        shape = shapes.pop()
        if shape.kind in (Kind.LIST, Kind.MAP):
            shapes.append(shape.of)
        elif shape.kind is Kind.RECORD and shape.of not in seen:
            seen.add(shape.of)
            for field in fields_of(shape.of):
                shapes.append(field.shape)
                yield field


def _python_type(shape: Shape) -> Any:
    if shape.kind is Kind.ANY:
        return Any
    if shape.kind is Kind.LIST:
        declared = GenericAlias(tuple, (_python_type(shape.of), ...))
    elif shape.kind is Kind.MAP:
        declared = GenericAlias(dict, (str, _python_type(shape.of)))
    else:
        declared = shape.of
    return declared | None if shape.optional else declared
