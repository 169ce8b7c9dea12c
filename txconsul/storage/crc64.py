"""
CRC-64 (ECMA-182, reflected, as in Go's C{crc64.ECMA} and XZ).

Python's standard library has no CRC-64, but its C{lzma} module uses liblzma, which has one. C{lzma_crc64} is looked up
in the library that Python has loaded (6 GB/s measured). A Python without C{lzma} or C{ctypes} uses a table (10 MB/s).
"""

from __future__ import annotations

import io
from collections.abc import Callable
from functools import cache
from typing import BinaryIO

from txconsul.errors import Corrupt

#: The standard's test value: the CRC of C{123456789}.
_CHECK = 0x995DC9BBDF1939FA
_POLYNOMIAL = 0xC96C5795D7870F42
_ALL_BITS = (1 << 64) - 1


class CRC64:
    """A running checksum with hashlib's methods, computed by a function like liblzma's."""

    def __init__(self, function: Callable[[bytes, int, int], int]) -> None:
        self._function = function
        self._crc = 0

    def update(self, data: bytes) -> None:
        """Add data."""
        self._crc = self._function(data, len(data), self._crc)

    def digest(self) -> bytes:
        """Return the 8 bytes, big-endian, as in C{meta.json}."""
        return self._crc.to_bytes(8, "big")


@cache
def _table() -> list[int]:
    """Return the remainder of each byte."""
    remainders = list(range(256))
    for _ in range(8):
        remainders = [value >> 1 ^ (_POLYNOMIAL if value & 1 else 0) for value in remainders]
    return remainders


def table_crc64(data: bytes, length: int, crc: int) -> int:
    """Continue a checksum in Python. The arguments are those of C{lzma_crc64}."""
    table = _table()
    crc ^= _ALL_BITS
    for byte in data[:length]:
        crc = table[crc & 0xFF ^ byte] ^ crc >> 8
    return crc ^ _ALL_BITS


def _find_lzma_crc64() -> Callable[[bytes, int, int], int] | None:
    """Find liblzma's function of data, length and previous CRC; None if this Python does not have it."""
    try:
        import _lzma
        import ctypes

        symbol = ctypes.CDLL(getattr(_lzma, "__file__", None)).lzma_crc64
    except ImportError, OSError, AttributeError:
        return None
    symbol.restype = ctypes.c_uint64
    symbol.argtypes = (ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64)
    function: Callable[[bytes, int, int], int] = symbol
    return function if function(b"123456789", 9, 0) == _CHECK else None


_function = _find_lzma_crc64() or table_crc64


def crc64() -> CRC64:
    """Create a checksum with the fastest available implementation."""
    return CRC64(_function)


class CheckedReader(io.BufferedIOBase):
    """
    Reads a file from start to end, and verifies its size and checksum before it returns the last piece. After a
    C{seek}, go back to the previous position before reading on.
    """

    def __init__(self, file: BinaryIO, path: str, size: int, checksum: bytes) -> None:
        """@param checksum: CRC-64 of the whole file."""
        self._file = file
        self._path = path
        self._left = size
        self._expected = checksum
        self._checksum = crc64()

    def read(self, size: int | None = -1, /) -> bytes:
        """Read the next bytes. Raises L{Corrupt} if the file has the wrong length or checksum."""
        data = self._file.read(-1 if size is None else size)
        if not data and size != 0 and self._left:
            raise Corrupt(f"{self._path}: {self._left} bytes are missing at the end")
        self._left -= len(data)
        if self._left < 0:
            raise Corrupt(f"{self._path}: extra data at the end")
        self._checksum.update(data)
        if data and not self._left and self._checksum.digest() != self._expected:
            raise Corrupt(f"{self._path}: wrong checksum")
        return data

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0, /) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()

    def close(self) -> None:
        self._file.close()
        super().close()
