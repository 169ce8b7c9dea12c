"""
Decodes base64 like Go, with Go's error messages.

Source: the documentation of Go's encoding/base64.
"""

from __future__ import annotations

import binascii
from typing import NoReturn

#: Go's padding character. Line breaks are allowed anywhere.
_PAD = "="
_ALPHABET = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/")
_BREAKS = "\r\n"


class BadBase64(ValueError):
    """The string is not valid base64; the message has the offset of the first wrong character."""


def decode_base64(text: str) -> bytes:
    """
    Decode standard base64 with padding; line breaks are skipped.

    @raise BadBase64: there is an invalid character, or the padding is missing or misplaced.
    """
    plain = text.replace("\r", "").replace("\n", "")
    try:
        return binascii.a2b_base64(plain.encode("ascii"), strict_mode=True)
    except ValueError:  # binascii.Error and UnicodeEncodeError are subclasses
        _raise_offset(text)


def _raise_offset(text: str) -> NoReturn:
    """Raise L{BadBase64} with the offset of the first invalid character; in bytes, as in Go."""
    data = _encode(text).decode("latin-1")
    quantum: list[int] = []  # the offsets of the characters in the present group of four
    at = 0
    while at < len(data):
        char = data[at]
        if char in _BREAKS:
            at += 1
            continue
        if char in _ALPHABET:
            quantum = [*quantum, at] if len(quantum) < 4 else [at]
            at += 1
            continue
        if char != _PAD or len(quantum) not in (2, 3):
            raise BadBase64(f"illegal base64 data at input byte {at}")
        missing_padding = 4 - len(quantum)
        while at < len(data) and missing_padding:
            if data[at] not in _BREAKS:
                if data[at] != _PAD:
                    break
                missing_padding -= 1
            at += 1
        while at < len(data) and data[at] in _BREAKS:
            at += 1
        raise BadBase64(f"illegal base64 data at input byte {at}")
    raise BadBase64(f"illegal base64 data at input byte {quantum[0] if 0 < len(quantum) < 4 else len(data)}")


def _encode(text: str) -> bytes:
    """The bytes as Go counts them. A surrogate that does not represent a byte has three."""
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return text.encode("utf-8", "surrogatepass")
