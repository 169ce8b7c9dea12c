"""
The marks by which a set recognizes its objects. Later releases must accept the marks of this one.

A mark has a checksum of the object's name, so that a copy belongs to no set. A second checksum, of the content, shows
whether the object was changed by hand. Only marked entries and ACL objects are deleted: a token that can mark one can
already delete it, unlike one that can write a record. Keys have no marks, except those that 0.15.0 has written.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple
from zlib import crc32

#: The key of the mark in C{Meta}.
META_KEY = "txconsul-set"
SET_NAME = re.compile("[a-z0-9-]{1,64}")
_MARK = re.compile(f"({SET_NAME.pattern}):([0-9a-f]{{8}}):([0-9a-f]{{8}})")
_IN_DESCRIPTION = re.compile(rf" ?\[{META_KEY}:({_MARK.pattern})\]")

#: 0.15.0 marked a key in its flags: this bit, 32 bits for the set's and the key's name, and 20 for the value.
_FLAGS_START = 1 << 52
_VALUE_BITS = 20


class SetMark(NamedTuple):
    """
    What a mark says about an object.

    @ivar owner: the name of the set; empty for none.
    @ivar is_edited: the object was changed since the set has written it.
    @ivar is_unfinished: a run has ended between the writes of the object's parts.
    """

    owner: str = ""
    is_edited: bool = False
    is_unfinished: bool = False


def checksum(value: object) -> str:
    """Return the checksum of a JSON value."""
    return f"{crc32(json.dumps(value, sort_keys=True, separators=(',', ':')).encode()):08x}"


def make_mark(owner: str, type: str, name: str, content: object) -> str:
    """
    Return the mark of a config entry or an ACL object.

    >>> make_mark("shop", "role", "ci", {"Policies": ["shop"]})
    'shop:fe73b120:2289550a'
    """
    return f"{owner}:{checksum([type, name.lower()])}:{checksum(content)}"


def read_mark(mark: str, type: str, name: str, content: object) -> SetMark:
    """Compare a mark with the object that has it."""
    match = _MARK.fullmatch(mark)
    if match is None or match[2] != checksum([type, name.lower()]):
        return SetMark()
    return SetMark(match[1], is_edited=match[3] != checksum(content))


def with_mark(description: str, mark: str) -> str:
    """Return the description of an ACL object with a mark at its end."""
    return f"{description}{' ' * bool(description)}[{META_KEY}:{mark}]"


def split_mark(description: str) -> tuple[str, str]:
    """Return the description of an ACL object without its mark, and the mark; empty if it has none."""
    match = _IN_DESCRIPTION.search(description)
    return _IN_DESCRIPTION.sub("", description), match[1] if match else ""


def take_mark(fields: Mapping[str, Any]) -> tuple[dict[str, Any], str]:
    """
    Return the API's fields of a config entry or an ACL object without its mark, and the mark; empty if it has none.

    >>> take_mark({"Kind": "mesh", "Meta": {META_KEY: "shop:fe73b120:2289550a"}})
    ({'Kind': 'mesh'}, 'shop:fe73b120:2289550a')
    """
    if "Kind" in fields:
        name, rest = "Meta", dict(fields.get("Meta") or {})
        mark = rest.pop(META_KEY, "")
        others: dict[str, Any] = {name: rest} if rest else {}
    else:
        name, (description, mark) = "Description", split_mark(fields.get("Description") or "")
        others = {name: description} if description else {}
    return {field: value for field, value in fields.items() if field != name} | others, mark


def put_mark(fields: Mapping[str, Any], mark: str) -> dict[str, Any]:
    """Return the API's fields of a config entry or an ACL object with a mark, unless that is empty."""
    if not mark:
        return dict(fields)
    if "Kind" in fields:
        return {**fields, "Meta": fields.get("Meta", {}) | {META_KEY: mark}}
    return {**fields, "Description": with_mark(fields.get("Description", ""), mark)}


def read_flags(flags: int, owners: Iterable[str], key: str, value: bytes) -> SetMark:
    """Compare flags with the key that has them. They are too short for a set's name, so only these sets are found."""
    for owner in owners if flags else ():
        names = crc32(f"{owner}:{key}".encode("utf-8", "surrogateescape"))
        expected = _FLAGS_START | names << _VALUE_BITS | crc32(value) % (1 << _VALUE_BITS)
        if expected >> _VALUE_BITS == flags >> _VALUE_BITS:
            return SetMark(owner, is_edited=expected != flags)
    return SetMark()
