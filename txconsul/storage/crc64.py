"""The checksum of a snapshot's state: CRC-64 (ECMA-182, reflected, as in Go's C{crc64.ECMA} and XZ)."""

from __future__ import annotations

import io
from typing import BinaryIO

from fastcrc.crc64 import xz

from txconsul.errors import Corrupt


class CRC64:
    """A running checksum with hashlib's methods."""

    def __init__(self) -> None:
        self._crc = 0

    def update(self, data: bytes) -> None:
        """Add data."""
        self._crc = xz(data, self._crc)

    def digest(self) -> bytes:
        """Return the 8 bytes, big-endian, as in C{meta.json}."""
        return self._crc.to_bytes(8, "big")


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
        self._checksum = CRC64()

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
