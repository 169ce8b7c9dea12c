"""
CRC-64 (ECMA-182, reflected, as in Go's C{crc64.ECMA} and XZ) at the speed of C.

Python's standard library has no CRC-64, but its C{lzma} module uses liblzma, which has one. C{lzma_crc64} is looked up
in the library that Python has loaded (6 GB/s measured). If it cannot be found, the data is packed into an XZ stream,
which contains this checksum (12 MB/s at worst).
"""

from __future__ import annotations

import ctypes
import io
import lzma
from collections.abc import Callable
from typing import BinaryIO

from txconsul.errors import Corrupt

#: The standard's test value: the CRC of C{123456789}.
_CHECK = 0x995DC9BBDF1939FA


class CRC64:
    """A running checksum with hashlib's methods, computed by liblzma's function."""

    def __init__(self, function: Callable[[bytes, int, int], int]) -> None:
        self._function = function
        self._crc = 0

    def update(self, data: bytes) -> None:
        """Add data."""
        self._crc = self._function(data, len(data), self._crc)

    def digest(self) -> bytes:
        """Return the 8 bytes, big-endian, as in C{meta.json}."""
        return self._crc.to_bytes(8, "big")


class XZCRC64:
    """CRC-64, read from an XZ stream. Its only block ends with the checksum, followed by the index and the footer."""

    #: The least compression effort that liblzma supports.
    _FILTER = {
        "id": lzma.FILTER_LZMA2,
        "preset": 0,
        "dict_size": 4096,
        "mode": lzma.MODE_FAST,
        "mf": lzma.MF_HC3,
        "nice_len": 3,
        "depth": 1,
    }
    _FOOTER_BYTES = 12

    def __init__(self) -> None:
        self._compressor = lzma.LZMACompressor(lzma.FORMAT_XZ, lzma.CHECK_CRC64, filters=[self._FILTER])
        self._end = b""
        self._empty = True

    def update(self, data: bytes) -> None:
        """Add data."""
        self._empty = self._empty and not data
        self._end = (self._end + self._compressor.compress(data))[-256:]

    def digest(self) -> bytes:
        """Return the 8 bytes, big-endian. No data may follow."""
        end = self._end + self._compressor.flush()
        if self._empty:
            return bytes(8)
        index_bytes = 4 * (int.from_bytes(end[-8:-4], "little") + 1)  # from the footer
        position = len(end) - self._FOOTER_BYTES - index_bytes
        return end[position - 8 : position][::-1]


def _find_lzma_crc64() -> Callable[[bytes, int, int], int] | None:
    """Find liblzma's function of data, length and previous CRC; None if this Python does not have it."""
    try:
        import _lzma

        symbol = ctypes.CDLL(getattr(_lzma, "__file__", None)).lzma_crc64
    except (ImportError, OSError, AttributeError):
        return None
    symbol.restype = ctypes.c_uint64
    symbol.argtypes = (ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64)
    function: Callable[[bytes, int, int], int] = symbol
    return function if function(b"123456789", 9, 0) == _CHECK else None


_function = _find_lzma_crc64()


def crc64() -> CRC64 | XZCRC64:
    """Create a checksum with the fastest available implementation."""
    return XZCRC64() if _function is None else CRC64(_function)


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
