"""UUIDs as keys. As in Consul, only their digits count, not letter case or dashes."""

from __future__ import annotations

import re

from txconsul.errors import InvalidRequest
from txconsul.language.uuids import UUID_TEXT

_UUID_BYTES = 36
_DASHES_MAX = 4
_DIGITS_AND_DASH = frozenset(b"0123456789abcdefABCDEF-")
_WHOLE_BYTES = re.compile(r"([0-9a-f]{2})+")


def digits(id: str) -> str:
    """The table key of a UUID: its digits in lower case."""
    return id.replace("-", "").lower()


def uuid_key(id: str, trying: str = "") -> str:
    """
    Validate a UUID and return its key.

    @param trying: the operation, for the error.
    @raise InvalidRequest: it is invalid; the text is Consul's.
    """
    problem = "" if UUID_TEXT.fullmatch(id) else _uuid_problem(id)
    if problem:
        raise InvalidRequest(f"{trying}{': ' if trying else ''}index error: {problem}")
    return digits(id)


def _uuid_problem(id: str) -> str:
    data = id.encode("utf-8", "surrogateescape")
    if len(data) != _UUID_BYTES:
        return f"UUID must be {_UUID_BYTES} characters"
    dashes = data.count(b"-")
    if dashes > _DASHES_MAX:
        return f'UUID should have maximum of {_DASHES_MAX} "-"; got {dashes}'
    if dashes % 2:
        return "Input (without hyphens) must be even length"
    wrong = next((byte for byte in data if byte not in _DIGITS_AND_DASH), None)
    return "" if wrong is None else f"Invalid UUID: encoding/hex: invalid byte: U+{wrong:04X} '{chr(wrong)}'"


def query_key(id: str) -> str:
    """
    The key of a query: the digits of its id in lower case, without dashes.

    @raise InvalidRequest: the id is not a UUID; the text is Consul's.
    """
    return uuid_key(id, "failed prepared query lookup")


def digits_of_id(text: str) -> str:
    """
    The hexadecimal digits at the start of an id, or an empty string if the text is not a valid prefix. Dashes may be
    anywhere. If the number of characters, with dashes, is odd, the last one is ignored; the digits must then be whole
    bytes.
    """
    even = text[: len(text) // 2 * 2]
    if len(even) > _UUID_BYTES or even.count("-") > _DASHES_MAX:
        return ""
    digits = even.replace("-", "").lower()
    return digits if _WHOLE_BYTES.fullmatch(digits) else ""
