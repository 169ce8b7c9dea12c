"""
Encrypts and decrypts records without pyOpenSSL's methods, which take as long as the encryption of a small message.

It costs no more than OpenSSL on the socket itself, which would need two system calls to read a record, and one to send
each. L{txconsul.net.tls.records} lists the private names of pyOpenSSL that are used here, and checks them first.
"""

from __future__ import annotations

import threading
from typing import Any

from OpenSSL import SSL
from OpenSSL._util import ffi, lib

#: OpenSSL's buffers never shrink. They are replaced after more bytes than this, so that idle connections stay small.
BUFFER_BYTES_KEPT = 1 << 11
#: Room for a whole record of 16 KiB, with its header and padding.
_SCRATCH_BYTES = 1 << 15

_ssl_read, _ssl_write, _bio_read, _bio_write = lib.SSL_read, lib.SSL_write, lib.BIO_read, lib.BIO_write
_bio_size, _clear_errors = lib.BIO_get_mem_data, lib.ERR_clear_error


class _Scratch(threading.local):
    """Memory that OpenSSL writes its results to."""

    def __init__(self) -> None:
        memory = ffi.new("char[]", _SCRATCH_BYTES)
        self.parts = memory, ffi.buffer(memory)


_scratch = _Scratch()
#: Receives a pointer that is never read.
_UNUSED = ffi.new("char **")


class DirectRecords:
    """See L{txconsul.net.tls.records.Records}."""

    __slots__ = ("_connection", "_incoming", "_outgoing", "_ssl")

    def __init__(self, connection: SSL.Connection) -> None:
        self._connection: Any = connection
        self._ssl = connection._ssl
        self._incoming = connection._into_ssl
        self._outgoing = connection._from_ssl

    def decrypt(self, data: bytes) -> tuple[bytes, SSL.Error | None]:
        ssl, incoming, size = self._ssl, self._incoming, len(data)
        if size and _bio_write(incoming, data, size) != size:
            raise MemoryError()
        memory, view = _scratch.parts
        pieces: list[bytes] = []
        error = None
        _clear_errors()  # or an error that other code has left would turn an incomplete record into a failure
        while (count := _ssl_read(ssl, memory, _SCRATCH_BYTES)) > 0:
            pieces.append(view[:count])
            if not _bio_size(incoming, _UNUSED):
                break
        else:
            error = self._error(count)
        if size > BUFFER_BYTES_KEPT:
            self.shrink()
        return b"".join(pieces), error

    def encrypt(self, data: bytes) -> tuple[bytes, bytes, SSL.Error | None]:
        size = len(data)
        count = _ssl_write(self._ssl, data, size)
        if count == size <= BUFFER_BYTES_KEPT:
            return self.take_output(), b"", None
        pieces, done = [], 0
        with ffi.from_buffer(data) as start:
            while count > 0:  # pyOpenSSL's contexts write one record at a time
                pieces.append(self.take_output())
                done += count
                if done == size:
                    self.shrink()
                    return b"".join(pieces), b"", None
                count = _ssl_write(self._ssl, start + done, size - done)
        error = self._error(count)
        return b"".join(pieces) + self.take_output(), data[done:], error

    @property
    def has_input(self) -> bool:
        return bool(_bio_size(self._incoming, _UNUSED))

    @property
    def has_output(self) -> bool:
        return bool(_bio_size(self._outgoing, _UNUSED))

    def take_output(self) -> bytes:
        memory, view = _scratch.parts
        output = b""
        while (count := _bio_read(self._outgoing, memory, _SCRATCH_BYTES)) == _SCRATCH_BYTES:
            output += view[:]
        return output + view[:count] if count > 0 else output

    def shrink(self) -> None:
        """Replace OpenSSL's input and output buffers by new ones to free memory, if both are empty."""
        if self.has_input or self.has_output:
            return
        incoming, outgoing = lib.BIO_new(lib.BIO_s_mem()), lib.BIO_new(lib.BIO_s_mem())
        if ffi.NULL in (incoming, outgoing):
            raise MemoryError()
        lib.SSL_set_bio(self._ssl, incoming, outgoing)  # this frees the old ones
        self._incoming = self._connection._into_ssl = incoming
        self._outgoing = self._connection._from_ssl = outgoing

    def _error(self, result: int) -> SSL.Error:
        """Return the error of a call that has failed."""
        try:
            self._connection._raise_ssl_error(self._ssl, result)
        except SSL.Error as error:
            return error.with_traceback(None)
        return SSL.Error()
