"""
Protobuf's numbers of variable length.

Source: the protobuf documentation, "Encoding".
"""

from __future__ import annotations

#: The encodings of so many small numbers are kept. They include most lengths.
_KEPT_NUMBERS = 1024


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
