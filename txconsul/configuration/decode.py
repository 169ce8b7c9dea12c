"""
Validates and converts the values of one file, by the schema.

As strict as Consul: a string is not a number, and C{"true"} is not a boolean. As lenient: keys are compared without
case, a list with one element stands for that element (blocks of HCL are such lists), and null stands for no value.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from dataclasses import dataclass, field

from txconsul.basics.spelling import nearest
from txconsul.configuration.references import UnresolvedReference, is_one_reference
from txconsul.configuration.schema import CONFIGURATION
from txconsul.configuration.value_types import (
    STRING,
    BlockKind,
    BlockList,
    BlockMap,
    Map,
    Opaque,
    Opaques,
    Scalar,
    Strings,
    ValueKind,
)
from txconsul.errors import ConfigurationError
from txconsul.records.weak_decode import brief, opaque, unwrap_block

_INTEGER_RANGES = {
    "int": (-(2**63), 2**63 - 1),
    "uint": (0, 2**64 - 1),
    "uint32": (0, 2**32 - 1),
    "uint64": (0, 2**64 - 1),
}
#: So many unknown keys of a file get a hint, which takes time.
_HINTS_MAX = 20
#: The result for a value that is null or invalid.
_OMIT = sentinel("_OMIT")
#: A number that a reference gives. A leading zero is refused, since HCL would read it as octal.
_NUMBER = re.compile(r"[-+]?(0|[1-9][0-9]{0,29})(?P<fraction>(\.[0-9]+)?([eE][-+]?[0-9]{1,2})?)")

#: Replaces the references in a value. It also gets the dotted key, and whether the setting is a string.
Expand = Callable[[str, str, bool], str]


@dataclass
class Decoded:
    """
    @ivar values: what was set, nested as in the file; keys that were not set are not there.
    @ivar unknown: dotted keys that the schema does not have, in their order, each with the dotted key that it probably
        means, or an empty one.
    """

    values: dict[str, object]
    unknown: dict[str, str] = field(default_factory=dict)


def decode(
    raw: dict[str, object],
    json: bool,
    block: BlockKind = CONFIGURATION,
    place: Callable[[str], str] = lambda key: "",
    expand: Expand = lambda text, key, is_string: text,
) -> Decoded:
    """
    Validate and convert the values of one file.

    @param raw: as the parsers give it.
    @param json: whether it was JSON, where errors call every number a float.
    @param place: returns the suffix for errors about a dotted key, such as its line number.
    @raise ConfigurationError: one or more values have a wrong type, or an unresolved reference.
    """
    decoder = _Decoder("float64" if json else "int", place, expand)
    values = decoder.decode_fields(block, raw, "")
    if decoder.errors:
        errors = sorted(decoder.errors)
        first_key = decoder.first_key
        raise ConfigurationError(
            f"{len(errors)} error(s) decoding:\n\n" + "\n".join(f"* {e}" for e in errors), first_key
        )
    return Decoded(values, decoder.unknown)


class _Decoder:
    def __init__(self, integer_type: str, place: Callable[[str], str], expand: Expand) -> None:
        self._expand = expand
        self._integer_type = integer_type
        self._place = place
        self.unknown: dict[str, str] = {}
        self.errors: list[str] = []
        self.first_key = ""

    def _add_error(self, name: str, message: str) -> object:
        self.first_key = self.first_key or name
        self.errors.append(message + self._place(name))
        return _OMIT

    def decode_block(self, block: BlockKind, raw: object, name: str) -> object:
        raw = unwrap_block(raw)
        if raw is None:
            return _OMIT
        if not isinstance(raw, dict):
            blocks = len(raw) if isinstance(raw, list) and all(isinstance(item, dict) for item in raw) else 0
            hint = f": there are {blocks} blocks of this name" if blocks else ""
            return self._add_error(name, f"'{name}' expected a map, got '{self._go_kind(raw)}'{hint}")
        return self.decode_fields(block, raw, name)

    def decode_fields(self, block: BlockKind, raw: dict[str, object], name: str) -> dict[str, object]:
        keys_by_folded_case = {key.casefold(): key for key in block.fields}
        values: dict[str, object] = {}
        raw = self._resolve_aliases(block, raw)
        for key, value in raw.items():
            dotted_key = f"{name}.{key}" if name else key
            known = key if key in block.fields else keys_by_folded_case.get(key.casefold())
            if known is None or (known != key and known in raw):
                suggestion = nearest(key, block.fields) if len(self.unknown) < _HINTS_MAX else ""
                self.unknown[dotted_key] = suggestion and dotted_key.removesuffix(key) + suggestion
            elif value is not None:
                decoded = self.decode_value(block.fields[known], value, f"{name}.{known}" if name else known)
                if decoded is not _OMIT:
                    values[known] = decoded
        return values

    def _resolve_aliases(self, block: BlockKind, raw: dict[str, object]) -> dict[str, object]:
        """Return the block with each alias replaced by the key it stands for. If both are set, the alias is dropped."""
        if not block.aliases:
            return raw
        resolved: dict[str, object] = {}
        for key, value in raw.items():
            canonical_key = block.aliases.get(key.lower(), key)
            if canonical_key == key or canonical_key not in raw:
                resolved[canonical_key] = value
        return resolved

    def decode_value(self, kind: ValueKind, raw: object, name: str) -> object:
        if isinstance(kind, Scalar):
            return self._decode_scalar(kind, unwrap_block(raw), name)
        if isinstance(kind, BlockKind):
            return self.decode_block(kind, raw, name)
        if isinstance(kind, (Strings, BlockList, Opaques)):
            return self._decode_list(kind, raw, name)
        if isinstance(kind, BlockMap) and isinstance(raw, list) and all(isinstance(item, dict) for item in raw):
            raw = [{label: block for item in raw for label, block in item.items()}]  # several blocks with labels
        raw = unwrap_block(raw)
        if raw is None:
            return _OMIT
        if not isinstance(raw, dict):
            return self._add_error(name, f"'{name}' expected a map, got '{self._go_kind(raw)}'")
        if isinstance(kind, Opaque):
            return self._expand_all({key: opaque(value) for key, value in raw.items()}, name)
        if not isinstance(kind, (Map, BlockMap)):
            raise TypeError(f"no decoder for {kind!r}")
        entries = {}
        for key, value in raw.items():
            decoded = self.decode_value(kind.of, value, f"{name}[{key}]") if value is not None else _OMIT
            if decoded is not _OMIT:
                entries[key] = decoded
        return entries

    def _decode_list(self, kind: Strings | BlockList | Opaques, raw: object, name: str) -> object:
        if not isinstance(raw, list):
            return self._add_error(name, f"'{name}': source data must be an array or slice, got {self._go_kind(raw)}")
        elements = []
        for index, element in enumerate(raw):
            element_name = f"{name}[{index}]"
            if isinstance(kind, Strings):
                decoded = "" if element is None else self.decode_value(STRING, element, element_name)
            else:
                element_kind = kind.of if isinstance(kind, BlockList) else Opaque()
                decoded = {} if element is None else self.decode_value(element_kind, element, element_name)
            if decoded is not _OMIT:
                elements.append(decoded)
        return elements

    def _expand_all(self, raw: object, name: str, is_string: bool = True) -> object:
        """Return a value with the references in all of its strings replaced."""
        if isinstance(raw, dict):
            return {key: self._expand_all(value, f"{name}.{key}") for key, value in raw.items()}
        if isinstance(raw, list):
            return [self._expand_all(value, f"{name}[{index}]") for index, value in enumerate(raw)]
        try:
            return self._expand(raw, name, is_string) if isinstance(raw, str) and "${" in raw else raw
        except UnresolvedReference as error:
            return self._add_error(name, str(error))

    def _convert_reference(self, kind: Scalar, reference: str, name: str) -> object:
        """Return the number or boolean that a reference gives, or the reference if it is not replaced."""
        text = self._expand_all(reference, name, is_string=False)
        if not isinstance(text, str) or text == reference:
            return text
        text = text.strip().lower()
        if kind.name == "bool":
            if text in ("true", "false"):
                return text == "true"
            expected = "true or false"
        else:
            number, is_float = _NUMBER.fullmatch(text), kind.name == "float64"
            if number and (is_float or not number["fraction"]):
                return float(text) if is_float else int(text)
            expected = f"a {'decimal' if is_float else 'whole'} number without leading zeros"
        return self._add_error(name, f"'{name}' expected {expected}, but {reference} has another value")

    def _decode_scalar(self, kind: Scalar, raw: object, name: str) -> object:
        if isinstance(raw, str) and kind.name == "string":
            return self._expand_all(raw, name)
        if isinstance(raw, str) and is_one_reference(raw):
            raw = self._convert_reference(kind, raw, name)
        if raw is None or raw is _OMIT:
            return _OMIT
        expected = kind.name
        number = raw if isinstance(raw, (int, float)) and not isinstance(raw, bool) else None
        is_float = self._integer_type == "float64"
        displayed = float(number) if number is not None and is_float and abs(number) < 1e300 else raw
        if expected == "bool" and isinstance(raw, bool):
            return raw
        if expected == "float64" and number is not None:
            return float(number)
        if expected in _INTEGER_RANGES and number is not None and math.isfinite(number):
            low, high = _INTEGER_RANGES[expected]
            integer = int(number)
            if low <= integer <= high:
                return integer
            return self._add_error(name, f"cannot parse '{name}', {brief(displayed)} overflows {expected}")
        lacks_unit = kind.duration and number is not None
        hint = f': a duration needs a unit, such as "{brief(displayed)}s"' if lacks_unit else ""
        return self._add_error(
            name,
            f"'{name}' expected type '{expected}', got unconvertible type '{self._go_type(raw)}',"
            f" value: '{brief(displayed)}'{hint}",
        )

    def _go_type(self, value: object) -> str:
        if isinstance(value, dict):
            return "map[string]interface {}"
        if isinstance(value, list):
            return "[]interface {}"
        return self._go_kind(value)

    def _go_kind(self, value: object) -> str:
        if isinstance(value, bool):
            return "bool"
        if isinstance(value, int):
            return self._integer_type
        names = {str: "string", float: "float64", list: "slice", dict: "map"}
        return next(name for type_, name in names.items() if isinstance(value, type_))
