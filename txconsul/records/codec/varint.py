"""
Protobuf's numbers of variable length.

Source: the protobuf documentation, "Encoding".
"""

from __future__ import annotations

#: The encodings of so many small numbers are kept. They include most lengths.
_KEPT_NUMBERS = 1024
#: The longest encoding of 64 bits.
_BYTES_MAX = 10


class _Varints(dict[int, bytes]):
    """The encodings of numbers that are not negative."""

    def __missing__(self, number: int) -> bytes:
        digits = []
        while number > 127:
            digits.append(number & 127 | 128)
            number >>= 7
        digits.append(number)
        return bytes(digits)


VARINTS = _Varints()
VARINTS.update({number: VARINTS[number] for number in range(_KEPT_NUMBERS)})
#: Encodes a number that is not negative.
varint = VARINTS.__getitem__


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Return the number of 64 bits at a position, and the position after it. @raise ValueError: it has no end."""
    number = shift = 0
    for byte in data[position : position + _BYTES_MAX]:
        number |= (byte & 127) << shift
        shift += 7
        position += 1
        if byte < 128:
            return number & 0xFFFF_FFFF_FFFF_FFFF, position
    raise ValueError("a number is cut short")
