"""
Converts Go's 15-byte times and RFC 3339 strings.

The format is that of Go's time.MarshalBinary: C{01}, seconds since year 1 UTC (int64), nanoseconds (int32), offset in
minutes (int16; -1 is UTC).
"""

from __future__ import annotations

import re
import struct
from datetime import UTC, datetime, timedelta

from txconsul.errors import Corrupt
from txconsul.language.duration import SECOND
from txconsul.language.go.quote import quote

_LAYOUT = struct.Struct(">bqih")
_VERSION = 1
_UTC = -1
#: Python would take 24:00:00 for the next day, which Go refuses.
_RFC3339 = re.compile(r"(\d{4}-\d\d-\d\dT(?!24)\d\d:\d\d:\d\d)(?:[.,](\d+))?(?:Z|([+-])(\d\d):(\d\d))", re.ASCII)
#: Seconds from year 1 to 1970.
_EPOCH = 62135596800
#: The first and the last Unix time in nanoseconds that RFC 3339 can express in UTC: the years 1 to 9999.
_FIRST, _LAST = -_EPOCH * SECOND, 253402300800 * SECOND - 1


class BadTime(ValueError):
    """The string is not a valid time."""


def pack_time(nanoseconds: int) -> bytes:
    """Convert a Unix time in nanoseconds to the 15 bytes, in UTC. It ends with the year 9999, as Go's JSON does."""
    seconds, part = divmod(min(nanoseconds, _LAST), SECOND)
    return _LAYOUT.pack(_VERSION, seconds + _EPOCH, part, _UTC)


def is_time(data: bytes) -> bool:
    """Return whether bytes have the form of Go's 15-byte time."""
    return len(data) == _LAYOUT.size and data[0] == _VERSION


def unpack_time(data: bytes) -> int:
    """
    Convert Go's 15-byte time to a Unix time in nanoseconds. The offset only affects the display.

    @raise Corrupt: not a time in 15 bytes.
    """
    if len(data) != _LAYOUT.size or data[0] != _VERSION:
        raise Corrupt("not a time of 15 bytes")
    _, seconds, part, _ = _LAYOUT.unpack(data)
    return int((seconds - _EPOCH) * SECOND + part)


def format_time(data: bytes) -> str:
    """
    Format Go's 15-byte time as RFC 3339 in UTC, with as many digits of the second as necessary.

    A time outside the years 1 to 9999 gives the nearest one within, and invalid bytes give Go's zero time. Requests and
    snapshots can store both, and one such object must not make a whole list fail.

    >>> format_time(pack_time(1_500_000_000))
    '1970-01-01T00:00:01.5Z'
    """
    try:
        nanoseconds = min(max(unpack_time(data), _FIRST), _LAST)
    except Corrupt:
        nanoseconds = _FIRST
    seconds, part = divmod(nanoseconds, SECOND)
    whole = datetime(1970, 1, 1) + timedelta(0, seconds)
    fraction = f".{part:09d}".rstrip("0") if part else ""
    return f"{whole.isoformat()}{fraction}Z"


def parse_time(text: str) -> bytes:
    """
    Parse RFC 3339 into the 15 bytes.

    @raise BadTime: it is invalid.

    >>> format_time(parse_time("1970-01-01T01:00:01.5+01:00"))
    '1970-01-01T00:00:01.5Z'
    """
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise BadTime(f"{quote(text)} is not a time in RFC 3339 format")
    whole, fraction, sign, hours, minutes = match.groups()
    try:
        seconds = (datetime.fromisoformat(f"{whole}+00:00") - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(seconds=1)
    except ValueError as error:
        raise BadTime(f"{quote(text)} is not a valid time: {error}") from None
    offset = (int(hours) * 60 + int(minutes)) * (-60 if sign == "-" else 60) if sign else 0
    return pack_time((seconds - offset) * SECOND + int((fraction or "")[:9].ljust(9, "0")))
