"""
Converts between Go's durations, such as C{"1m30s"}, and nanoseconds.

Source: Go's documentation of time.ParseDuration and Duration.String.
"""

from __future__ import annotations

import re

MICROSECOND = 1_000
MILLISECOND = 1_000_000
SECOND = 1_000_000_000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE

_UNITS = {"ns": 1, "us": MICROSECOND, "µs": MICROSECOND, "μs": MICROSECOND, "ms": MILLISECOND}
_UNITS |= {"s": SECOND, "m": MINUTE, "h": HOUR}
#: A number and the text before the next number, which should be a unit.
_PART = re.compile(r"(?=\.?[0-9])([0-9]*)(?:\.([0-9]*))?([^.0-9]*)")
_NUMBER = r"[0-9]{1,9}(?:\.[0-9]{1,9})?"
_LOW, _HIGH = -(2**63), 2**63 - 1
#: The number of digits of _HIGH. Longer numbers are not converted, because that would take quadratic time.
_DIGITS_MAX = 19
#: Numbers with a unit in one duration. There are only six units, but they may be repeated.
PARTS_MAX = 16
#: Of a duration in an error.
_SHOWN_CHARACTERS_MAX = 8192
_ESCAPES = [
    f"\\{chr(byte)}" if byte in b'"\\' else chr(byte) if 0x20 <= byte < 0x80 else f"\\x{byte:02x}"
    for byte in range(256)
]


class BadDuration(ValueError):
    """The string is not a duration."""


def parse_duration(text: str) -> int:
    """
    Parse a Go duration into nanoseconds.

    @raise BadDuration: it is invalid, or does not fit into 64 bits.

    >>> parse_duration("1m30s"), parse_duration("-1.5ms"), parse_duration("0")
    (90000000000, -1500000, 0)
    """
    unsigned = text[1:] if text[:1] in ("-", "+") else text
    if unsigned == "0":
        return 0
    total = at = part_count = 0
    while at < len(unsigned) or not unsigned:
        match = _PART.match(unsigned, at)
        part_count += 1
        if match is None or part_count > PARTS_MAX:
            raise BadDuration(f"time: invalid duration {_quote(text)}")
        if not match[3]:
            hint = f': write "{text}s" for seconds' if re.fullmatch(_NUMBER, text) else ""
            raise BadDuration(f"time: missing unit in duration {_quote(text)}{hint}")
        unit = _UNITS.get(match[3])
        if unit is None:
            raise BadDuration(f"time: unknown unit {_quote(match[3])} in duration {_quote(text)}")
        digits, fraction = match[1].lstrip("0") or "0", match[2] or ""
        if len(digits) > _DIGITS_MAX:
            raise BadDuration(f"time: invalid duration {_quote(text)}")
        total += int(digits) * unit
        if fraction:
            fraction = fraction[:_DIGITS_MAX]  # further digits are below a nanosecond
            total += int(fraction) * unit // 10 ** len(fraction)
        at = match.end()
    total = -total if text[0] == "-" else total
    if not _LOW <= total <= _HIGH:
        raise BadDuration(f"time: invalid duration {_quote(text)}")
    return total


def check_nanoseconds(number: float) -> None:
    """
    Validate a duration without a unit. Consul's clients send nanoseconds, but a user who writes 5 means 5 seconds.

    @raise BadDuration: it is less than a millisecond, and not 0.
    """
    if 0 < number < MILLISECOND:
        formatted = f"{number:g}" if number < 1 else int(number)
        raise BadDuration(f'time: missing unit in duration {formatted}: write "{formatted}s" for seconds')


def _quote(text: str) -> str:
    """Quote a string like Go's time package: bytes that are not printable ASCII are escaped one by one."""
    shown = text if len(text) <= _SHOWN_CHARACTERS_MAX else f"{text[:_SHOWN_CHARACTERS_MAX]}..."
    return '"' + shown.encode("utf-8", "surrogateescape").decode("latin-1").translate(_ESCAPES) + '"'


def format_duration(nanoseconds: int) -> str:
    """
    Format a duration like Go.

    >>> format_duration(90 * SECOND), format_duration(1_500_000), format_duration(0)
    ('1m30s', '1.5ms', '0s')
    """
    if nanoseconds == 0:
        return "0s"
    sign, rest = ("-", -nanoseconds) if nanoseconds < 0 else ("", nanoseconds)
    for unit, name in ((1, "ns"), (MICROSECOND, "µs"), (MILLISECOND, "ms")):
        if rest < unit * 1000 and rest < SECOND:
            return f"{sign}{_format_decimal(rest, unit)}{name}"
    hours, rest = divmod(rest, HOUR)
    minutes, rest = divmod(rest, MINUTE)
    formatted = f"{hours}h{minutes}m" if hours else f"{minutes}m" if minutes else ""
    return f"{sign}{formatted}{_format_decimal(rest, SECOND)}s"


def _format_decimal(value: int, unit: int) -> str:
    whole, part = divmod(value, unit)
    digits = f"{part:0{len(str(unit)) - 1}d}".rstrip("0") if part else ""
    return f"{whole}.{digits}" if digits else str(whole)
