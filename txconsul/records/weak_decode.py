"""
Converts loosely typed values from users to records: names in either spelling, strings for numbers, a single value for a
list.

It replaces Go's mapstructure, which Consul uses for config entries in files and over HTTP. C{MaxFailures} and
C{max_failures}, in any letter case, are both the field C{max_failures}. All errors are collected, with the messages of
mapstructure.

Auth methods, certificate authorities, proxies and upstreams have a C{Config} without a type. It is stored as the user
wrote it, except that Consul makes floats of all numbers. Read it only with L{read_config}, or key by key with
L{spellings} and L{read_value}.

Source: the documentation of mapstructure's weak decoding; Consul's of configuration entries.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import cache
from typing import Any

from txconsul.basics.steps import Steps, finish
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.language.duration import MICROSECOND, BadDuration, check_nanoseconds, parse_duration
from txconsul.language.go.printf import plain
from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import NumError, parse_bool, parse_float, parse_int, parse_uint
from txconsul.language.go.time import pack_time
from txconsul.records.base import Record
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of

#: Elements of lists and maps that are converted in one step.
STEP_ELEMENTS = 100
#: The conversion ends after this many errors, and no more unknown fields are collected.
PROBLEMS_MAX = 1000


class BadValue(BadRequest):
    """One or more values are invalid for their fields."""


def from_mapping[R: Record](record: type[R], raw: Mapping[str, object], weak: bool = True) -> tuple[R, list[str]]:
    """
    Convert parsed JSON or HCL to a record.

    @param weak: whether to accept strings for numbers and booleans, and the reverse.
    @return: the record, and the dotted names of unknown fields.
    @raise BadValue: values have the wrong type; the message has all of them.
    """
    return finish(mapping_steps(record, raw, weak))


def mapping_steps[R: Record](
    record: type[R], raw: Mapping[str, object], weak: bool = True
) -> Steps[tuple[R, list[str]]]:
    """L{from_mapping} in small steps: long lists and maps are converted in parts, at any depth."""
    reader = _Reader(weak)
    decoded = yield from reader.record(record, raw, "")
    reader.refuse()
    return decoded, reader.unknown


@dataclass(frozen=True)
class DecodedConfig[R: Record]:
    """
    Has the settings of an untyped map, and what could not be read.

    @ivar settings: an invalid field has its zero value.
    @ivar unknown: the dotted names of unknown fields, and of second spellings with other values.
    @ivar errors: one for each invalid value. They have no values of text fields, which may be secrets.
    """

    settings: R
    unknown: list[str]
    errors: list[str]

    def valid(self, refuse_unknown: bool = False) -> R:
        """
        Return the settings.

        @raise InvalidRequest: a value is invalid.
        """
        errors = self.errors
        if refuse_unknown and self.unknown:
            errors = [*errors, f"'' has invalid keys: {', '.join(sorted(self.unknown))}"]
        if errors:
            raise InvalidRequest(f"error decoding config: {_summary(errors)}")
        return self.settings


def read_config[R: Record](
    record: type[R], config: Mapping[str, object] | None, *, any_underscores: bool = False
) -> DecodedConfig[R]:
    """
    Convert a C{Config} to a record. A field has its wire name, in any letter case; the exact name has priority.

    @param any_underscores: whether C{root_pki_path} is a spelling of C{RootPKIPath}.
    """
    reader = _ConfigReader(plain_name if any_underscores else folded)
    settings = record()
    with suppress(BadValue):  # it has too many errors
        settings = finish(reader.record(record, dict(config or {}), ""))
    return DecodedConfig(settings, reader.unknown, reader.errors)


def read_value[S: (str, int, float, bool)](expected: type[S], raw: object) -> S:
    """
    Convert one value of a C{Config}. Null is the zero value.

    >>> read_value(int, "0x10"), read_value(int, 2.0), read_value(str, 2.0), read_value(bool, "T")
    (16, 2, '2', True)

    @raise ValueError: it cannot be converted.
    """
    if raw is None:
        return expected()
    if not isinstance(raw, str | int | float):
        raise ValueError(f"a {go_kind(raw)} is not a single value")
    try:
        value: Any = _convert_text(raw) if expected is str else _convert_number(expected, raw, unsigned=False)
    except OverflowError:
        raise ValueError("the number is out of range") from None
    return expected(value)


def spellings(config: Mapping[str, object], name_of: Callable[[str], str]) -> dict[str, str]:
    """
    Return the key that counts for each name. One with a value has priority, then one that equals the name.

    >>> spellings({"A": 1, "a": 2, "B": 3, "b": ""}, folded)
    {'a': 'a', 'b': 'B'}
    """
    keys = {name_of(key): key for key in config}
    if len(keys) < len(config):  # all agents choose the same spelling
        ranks = [(unwrap_block(value) not in (None, ""), key == name_of(key), key) for key, value in config.items()]
        keys |= {name_of(key): key for _, _, key in sorted(ranks)}
    return keys


def plain_name(name: str) -> str:
    """
    Return what the spellings of a name with and without underscores have in common.

    >>> plain_name("RootPKIPath") == plain_name("root_pki_path")
    True
    """
    return folded(name).replace("_", "")


def folded(name: str) -> str:
    """
    Return what the spellings of a name in a C{Config} have in common. For Go, the long s is a case of C{s}.

    >>> folded("BoundIssuer") == folded("boundis\\u017fuer")
    True
    """
    return name.lower().replace("\u017f", "s")


def _summary(errors: list[str]) -> str:
    return f"{len(errors)} error(s) decoding:\n\n" + "\n".join(f"* {error}" for error in sorted(errors))


@cache
def _fields_by_spelling(record: type[Record], name_of: Callable[[str], str]) -> dict[str, Field]:
    return {name_of(field.wire): field for field in fields_of(record)}


@cache
def fields_by_name(record: type[Record]) -> dict[str, Field]:
    """The fields by both spellings of their names, in lower case, and by the original one."""
    fields = fields_of(record)
    by_name = {field.attribute: field for field in fields} | {field.wire.lower(): field for field in fields}
    return {field.wire: field for field in fields} | by_name


class _Reader:
    def __init__(self, weak: bool) -> None:
        self._weak = self._blocks = weak
        self.errors: list[str] = []
        self.unknown: list[str] = []
        self._elements = 0

    def record[R: Record](self, record: type[R], raw: object, where: str) -> Steps[R]:
        raw = unwrap_block(raw)
        if raw is None:
            return record()
        if not isinstance(raw, dict):
            self.errors.append(f"'{where}' expected a map, got '{go_kind(raw)}'")
            return record()
        if len(raw) > PROBLEMS_MAX:
            self.errors.append(f"'{where}' has more than {PROBLEMS_MAX} keys")
            return record()
        values: dict[str, object] = {}
        for field, value in self.match_fields(record, raw, where):
            if not (type(value) is str and field.shape.of is str and not field.time):  # the most frequent case
                value = yield from self.value(
                    field, field.shape, value, f"{where}.{field.wire}" if where else field.wire
                )
            if not (field.newer and field.is_empty(value)):  # it is not stored, so the entry equals the stored one
                values[field.attribute] = value
        return record(**values)

    def refuse(self) -> None:
        """@raise BadValue: there were errors; the message has all of them."""
        if self.errors:
            raise BadValue(_summary(self.errors))

    def match_fields(self, record: type[Record], raw: Mapping[str, object], where: str) -> list[tuple[Field, object]]:
        """The fields that are present, with their values."""
        known_fields = fields_by_name(record)
        pairs = [(known_fields.get(name) or known_fields.get(folded(name)), value) for name, value in raw.items()]
        if None in [field for field, _ in pairs] or len({field and field.attribute for field, _ in pairs}) < len(raw):
            pairs = self._present_fields(known_fields, raw, where)
        return [(field, value) for field, value in pairs if field is not None and value is not None]

    def _present_fields(
        self, names: dict[str, Field], raw: Mapping[str, object], where: str
    ) -> list[tuple[Field | None, object]]:
        """The present fields, each once; the original spelling has priority. Unknown names are collected."""
        present: dict[str, tuple[Field | None, object]] = {}
        for name in sorted(raw, key=lambda name: (folded(name) in names and names[folded(name)].wire != name, name)):
            field = names.get(folded(name))
            if field is None or field.attribute in present:
                if len(self.unknown) < PROBLEMS_MAX:
                    self.unknown.append(f"{where}.{name}" if where else name)
            else:
                present[field.attribute] = (field, raw[name])
        return list(present.values())

    def value(self, field: Field, shape: Shape, raw: object, where: str) -> Steps[object]:
        """Convert a value that is not nil, for a field or an element of its lists and maps."""
        if shape.kind is Kind.ANY:
            return opaque(raw)
        if shape.kind is Kind.RECORD:
            return (yield from self.record(shape.of, raw, where))
        if shape.kind is Kind.LIST:
            elements = []
            for at, element in enumerate(raw if isinstance(raw, list) else [] if raw == {} else [raw]):
                elements.append((yield from self.element(field, shape.of, element, f"{where}[{at}]")))
            return tuple(elements)
        if shape.kind is Kind.MAP:
            return (yield from self.map(field, shape.of, raw, where))
        expected = bytes if shape.kind is Kind.BYTES else shape.of
        return self.scalar(field, expected, unwrap_block(raw) if self._blocks else raw, where)

    def count(self) -> Steps[None]:
        """Count an element, and end the step after enough of them."""
        self._elements += 1
        if not self._elements % STEP_ELEMENTS:
            if len(self.errors) >= PROBLEMS_MAX:
                self.refuse()
            yield

    def element(self, field: Field, shape: Shape, raw: object, where: str) -> Steps[object]:
        yield from self.count()
        if raw is not None:
            return (yield from self.value(field, shape, raw, where))
        if shape.optional or shape.kind in (Kind.LIST, Kind.MAP):
            return None
        return shape.of()

    def map(self, field: Field, shape: Shape, raw: object, where: str) -> Steps[object]:
        parts = raw if isinstance(raw, list) else [raw]  # repeated blocks are one map
        decoded = {}
        for part in parts:
            yield from self.count()
            if not isinstance(part, dict):
                self.errors.append(f"'{where}' expected a map, got '{go_kind(part)}'")
                continue
            for name, value in part.items():
                decoded[name] = yield from self.element(field, shape, value, f"{where}[{name[:_BRIEF]}]")
        return decoded

    def scalar(self, field: Field, expected: type, raw: Any, where: str) -> object:
        if raw is None:
            return None if field.time else expected()
        if isinstance(raw, dict | list) or not (self._weak or _has_type(expected, raw)):
            go_type, kind = _GO_TYPES[expected], _GO_TYPES[type(raw)]
            self.errors.append(f"'{where}' expected type '{go_type}', got unconvertible type '{kind}'{self.shown(raw)}")
            return expected()
        if field.duration_input and not isinstance(raw, bool):
            try:
                if isinstance(raw, str):
                    return parse_duration(raw)
                self.check_duration(raw)
            except BadDuration as error:
                self.errors.append(f"error decoding '{where}': {error}")
                return 0
        if field.time:
            return self.time(raw, where)
        if expected in (str, bytes):
            text = _convert_text(raw)
            return text.encode("utf-8", "surrogateescape") if expected is bytes else text
        try:
            return _convert_number(expected, raw, field.unsigned)
        except (ValueError, OverflowError) as error:
            kind = "uint" if field.unsigned and expected is int else _GO_TYPES[expected].removesuffix("64")
            parser = {"bool": "ParseBool", "float": "ParseFloat", "uint": "ParseUint"}.get(kind, "ParseInt")
            is_range = isinstance(error, OverflowError) or (isinstance(error, NumError) and error.is_range)
            self.errors.append(f"cannot parse '{where}' as {kind}: {NumError(parser, brief(raw), is_range)}")
            return expected()

    def check_duration(self, nanoseconds: float) -> None:
        """
        Validate a duration that is given as a number.

        @raise BadDuration: the number must be meant in seconds.
        """
        check_nanoseconds(nanoseconds)

    def shown(self, raw: object) -> str:
        """Return the end of the error for a value of the wrong type."""
        return f", value: '{brief(raw)}'"

    def time(self, raw: object, where: str) -> bytes | None:
        try:
            parsed = datetime.fromisoformat(raw) if isinstance(raw, str) and raw[11:13] != "24" else None
            if parsed is not None and parsed.tzinfo is not None:
                return pack_time((parsed - _EPOCH) // timedelta(microseconds=1) * MICROSECOND)
        except ValueError:
            pass
        self.errors.append(f"error decoding '{where}': parsing time {quote(brief(raw))}: not RFC 3339")
        return None


class _ConfigReader(_Reader):
    """Reads a C{Config}, which may have been stored long ago, and may have secrets."""

    def __init__(self, name_of: Callable[[str], str]) -> None:
        super().__init__(weak=True)
        self._blocks = False
        self._name_of = name_of

    def value(self, field: Field, shape: Shape, raw: object, where: str) -> Steps[object]:
        if shape.kind is Kind.ANY:
            return raw
        if isinstance(raw, bytes):
            raw = raw.decode("utf-8", "surrogateescape")
        return (yield from super().value(field, shape, list(raw) if isinstance(raw, tuple) else raw, where))

    def check_duration(self, nanoseconds: float) -> None:
        pass

    def match_fields(self, record: type[Record], raw: Mapping[str, object], where: str) -> list[tuple[Field, object]]:
        fields = _fields_by_spelling(record, self._name_of)
        present: dict[str, tuple[Field, object]] = {}
        wire_names = {field.wire for field in fields.values()}
        for name in sorted(raw, key=lambda name: (name not in wire_names, name)):  # all agents choose the same spelling
            field = fields.get(self._name_of(name))
            if field is None or present.setdefault(field.wire, (field, raw[name]))[1] != raw[name]:
                self.unknown.append(f"{where}.{name}" if where else name)
        return [(field, value) for field, value in present.values() if value is not None]

    def shown(self, raw: object) -> str:
        return ""


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def _convert_text(raw: str | float) -> str:
    return raw if isinstance(raw, str) else _plain_number(raw)


def _convert_number(expected: type, raw: str | float, unsigned: bool) -> object:
    """@raise ValueError: the text is not a number; C{OverflowError}: the number does not fit into 64 bits."""
    if isinstance(raw, str):
        parse_integer = parse_uint if unsigned else parse_int
        return {bool: parse_bool, float: parse_float, int: parse_integer}[expected](raw or "0")
    if expected is not int:
        return expected(raw)
    number = int(raw)
    low, high = (0, 2**64) if unsigned else (-(2**63), 2**63)
    if not low <= number < high:
        raise OverflowError
    return number


_GO_TYPES: dict[type, str] = {str: "string", bytes: "string", int: "int", float: "float64", bool: "bool"}
_GO_TYPES |= {dict: "map[string]interface {}", list: "[]interface {}"}


def _has_type(expected: type, raw: object) -> bool:
    """Whether a value has the wanted type; whole numbers and floats count as the same type."""
    if expected in (int, float):
        return type(raw) in (int, float)
    return type(raw) is (str if expected is bytes else expected)


def _plain_number(value: float) -> str:
    """Format a number without an exponent."""
    return str(int(value)) if isinstance(value, int) or value.is_integer() else format(Decimal(repr(value)), "f")


def unwrap_block(raw: object) -> object:
    """Unwrap a list with one element: a block."""
    return raw[0] if isinstance(raw, list) and len(raw) == 1 else raw


def go_kind(value: object) -> str:
    """Go's name for a value's type."""
    names = {bool: "bool", str: "string", int: "int", float: "float64", list: "slice", dict: "map"}
    return names.get(type(value), "invalid")


def opaque(raw: object) -> object:
    """A value without a declared type: nested blocks, which are lists with one element, are unwrapped."""
    return _unwrap_nested_blocks(raw[0]) if isinstance(raw, list) and len(raw) == 1 else raw


def _unwrap_nested_blocks(raw: object) -> object:
    if isinstance(raw, dict):
        return {key: _unwrap_nested_blocks(unwrap_block(value)) for key, value in raw.items()}
    if isinstance(raw, list):
        return [_unwrap_nested_blocks(element) for element in raw]
    return raw


#: The number of characters of a wrong value in an error, and of a key in the path of each value below it.
_BRIEF = 200


def brief(value: object) -> str:
    """Format a value like Go's C{%v} for an error message, shortened if it is long."""
    formatted = go_value(value)
    return formatted if len(formatted) <= _BRIEF else f"{formatted[:_BRIEF]}... ({len(formatted)} characters)"


def go_value(value: object) -> str:
    """
    Format a value like Go's C{%v}.

    >>> go_value({"b": [1, True], "a": 2.5})
    'map[a:2.5 b:[1 true]]'
    """
    if isinstance(value, dict):
        return "map[" + " ".join(f"{key}:{go_value(value[key])}" for key in sorted(value)) + "]"
    if isinstance(value, list):
        return "[" + " ".join(map(go_value, value)) + "]"
    return plain(value)
