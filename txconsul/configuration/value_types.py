"""Kinds of values in configuration files: how they are decoded and merged."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class ValueKind(msgspec.Struct, frozen=True):
    """The kind of a key's value."""


class Scalar(ValueKind, frozen=True):
    """One value; a later one replaces it. C{name} is the type's name in errors."""

    name: str
    duration: bool = False


class Strings(ValueKind, frozen=True):
    """A list of strings; a later one is appended."""


class Opaque(ValueKind, frozen=True):
    """A map of anything; later keys overlay earlier ones."""


class Opaques(ValueKind, frozen=True):
    """A list of maps of anything; a later one is appended."""


class Map(ValueKind, frozen=True):
    """A map of strings, or of lists of strings; later keys overlay earlier ones."""

    of: ValueKind


class BlockKind(ValueKind, frozen=True):
    """
    Named keys.

    @ivar aliases: other names of keys, in lower case.
    @ivar whole: a later block replaces an earlier one, instead of being merged with it.
    """

    fields: Mapping[str, ValueKind]
    aliases: Mapping[str, str] = {}
    whole: bool = False


class BlockList(ValueKind, frozen=True):
    """Several blocks of one kind; a later list is appended."""

    of: BlockKind


class BlockMap(ValueKind, frozen=True):
    """Blocks by names of the user's choice; later names overlay earlier ones."""

    of: BlockKind


BOOL = Scalar("bool")
INT = Scalar("int")
UINT = Scalar("uint")
UINT32 = Scalar("uint32")
UINT64 = Scalar("uint64")
FLOAT = Scalar("float64")
STRING = Scalar("string")
DURATION = Scalar("string", duration=True)
STRINGS = Strings()
STRING_MAP = Map(STRING)
OPAQUE = Opaque()
OPAQUES = Opaques()
