"""
Go's C{fmt.Sprintf} and C{fmt.Sprint}, for strings, numbers and booleans.

Source: the documentation of Go's package fmt.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import format_float

_VERB = re.compile(r"%([-+# 0]*)([0-9]{1,4})?(?:\.([0-9]{0,4}))?(.|$)", re.DOTALL)
_TYPES = {bool: "bool", int: "int", float: "float64", str: "string", type(None): "<nil>"}
_BASES = {"d": "d", "b": "b", "o": "o", "x": "x", "X": "X"}


def plain(value: object) -> str:
    """
    Format a value as C{%v} does.

    @raise ValueError: the value is not a string, number or boolean.
    """
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return format_float(value)
    if value is not None and not isinstance(value, int | str):
        raise ValueError("only strings, numbers and booleans can be printed")
    return "<nil>" if value is None else str(value)


def sprint(values: Sequence[object]) -> str:
    """Format values as C{fmt.Sprint} does: with a space between two that are both not strings."""
    output = ""
    for at, value in enumerate(values):
        if at and not isinstance(value, str) and not isinstance(values[at - 1], str):
            output += " "
        output += plain(value)
    return output


def sprintf(form: str, values: Sequence[object]) -> str:
    """
    Format values. As in Go, the result contains the errors.

    >>> sprintf("%s:%04d %q", ["a", 7, "b"]), sprintf("%d", ["x"]), sprintf("%d", [])
    ('a:0007 "b"', '%!d(string=x)', '%!d(MISSING)')
    """
    remaining = list(values)

    def format_verb(match: re.Match[str]) -> str:
        flags, width, precision, verb = match.groups()
        if verb == "%":
            return "%"
        if not verb:
            return "%!(NOVERB)"
        if not remaining:
            return f"%!{verb}(MISSING)"
        value = remaining.pop(0)
        text = _format_value(verb, flags, precision, value)
        if text is None:
            return f"%!{verb}({_format_with_type(value)})"
        if "-" in flags:
            return text.ljust(int(width or 0))
        if "0" in flags and not isinstance(value, str):
            return text.zfill(int(width or 0))
        return text.rjust(int(width or 0))

    text = _VERB.sub(format_verb, form)
    if remaining:
        text += f"%!(EXTRA {', '.join(map(_format_with_type, remaining))})"
    return text


def _format_with_type(value: object) -> str:
    return f"{_TYPES.get(type(value), 'value')}={plain(value)}"


def _format_value(verb: str, flags: str, precision: str | None, value: object) -> str | None:
    """Return the value without padding, or None if the verb does not support its type."""
    if verb == "v":
        return plain(value)
    if verb == "T":
        return _TYPES.get(type(value), "value")
    if isinstance(value, str):
        if verb in "xX":
            formatted = value.encode("utf-8", "surrogateescape").hex()
            return formatted if verb == "x" else formatted.upper()
        value = value if precision is None else value[: int(precision or 0)]
        return {"s": value, "q": quote(value)}.get(verb)
    sign = "+" if "+" in flags else " " if " " in flags else ""
    if isinstance(value, bool):
        return plain(value) if verb == "t" else None
    if isinstance(value, int):
        if verb == "c":
            return chr(value) if 0 <= value < 0x110000 else "\ufffd"
        return format(value, sign + ("#" if "#" in flags else "") + _BASES[verb]) if verb in _BASES else None
    if isinstance(value, float) and verb in "feEgG":
        return format(value, f"{sign}.{precision or 0 if precision is not None else 6}{verb}")
    return None
