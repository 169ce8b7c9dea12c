"""
Encrypts and decrypts the records of an OpenSSL connection whose buffers are in memory.

L{records_of} chooses L{txconsul.net.tls.direct_records} if pyOpenSSL has the private names for that.
"""

from __future__ import annotations

import sys
import typing
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any

from OpenSSL import SSL

from txconsul.net.tls.errors import clear_error_queue
from txconsul.system.private_names import has_private_names
lazy from txconsul.net.tls.direct_records import DirectRecords

#: The most plaintext in one record (RFC 8446, section 5.1).
RECORD_BYTES_MAX = 1 << 14
#: What L{txconsul.net.tls.direct_records} needs of OpenSSL, and of a connection.
_FUNCTIONS = "SSL_read SSL_write SSL_set_bio BIO_read BIO_write BIO_new BIO_s_mem BIO_get_mem_data ERR_clear_error"
_ATTRIBUTES = "_ssl _into_ssl _from_ssl _raise_ssl_error"


class Records(typing.Protocol):
    """The bytes into and out of an L{SSL.Connection} without a socket."""

    def decrypt(self, data: bytes) -> tuple[bytes, SSL.Error | None]:
        """
        Decrypt all complete records, after the handshake.

        @param data: received bytes.
        @return: the plaintext, and None if the bytes are known to end with it. Otherwise L{SSL.WantReadError} if more
            are needed, L{SSL.ZeroReturnError} for the peer's orderly close, or another error.
        """

    def encrypt(self, data: bytes) -> tuple[bytes, bytes, SSL.Error | None]:
        """
        Encrypt data, after the handshake.

        @return: the bytes to send, the data that is left, and the reason for that: L{SSL.WantReadError} if the peer has
            started another handshake.
        """

    @property
    def has_input(self) -> bool:
        """Whether there may be received bytes that OpenSSL has not looked at."""

    @property
    def has_output(self) -> bool:
        """Whether there may be bytes to send."""

    def take_output(self) -> bytes:
        """Return the bytes to send."""

    def shrink(self) -> None:
        """Free the memory of the buffers, if possible."""


class PublicRecords:
    """L{Records} by pyOpenSSL's public methods, which can neither look into the buffers nor replace them."""

    has_input = has_output = True

    def __init__(self, connection: SSL.Connection) -> None:
        self._connection = connection

    def decrypt(self, data: bytes) -> tuple[bytes, SSL.Error | None]:
        if data:
            self._connection.bio_write(data)
        pieces = []
        clear_error_queue()
        try:
            while True:
                pieces.append(self._connection.recv(RECORD_BYTES_MAX))
        except SSL.Error as error:
            return b"".join(pieces), error.with_traceback(None)

    def encrypt(self, data: bytes) -> tuple[bytes, bytes, SSL.Error | None]:
        pieces, done = [], 0
        try:
            while done < len(data):
                done += self._connection.send(data[done : done + RECORD_BYTES_MAX])
                pieces.append(self.take_output())
        except SSL.Error as error:
            return b"".join(pieces) + self.take_output(), data[done:], error.with_traceback(None)
        return b"".join(pieces), b"", None

    def take_output(self) -> bytes:
        pieces = []
        with suppress(SSL.WantReadError):
            while True:
                pieces.append(self._connection.bio_read(2 * RECORD_BYTES_MAX))
        return b"".join(pieces)

    def shrink(self) -> None:
        pass


def records_of(connection: SSL.Connection) -> Records:
    """Return the records of a new connection."""
    return _implementation()(connection)


@cache
def _implementation() -> Callable[[SSL.Connection], Records]:
    def has(owner: object, names: str) -> bool:
        return has_private_names(owner, names, "pyOpenSSL", "TLS needs more CPU time and memory")

    binding: Any = sys.modules.get("OpenSSL._util")
    if (
        has(binding, "ffi lib")
        and has(binding.lib, _FUNCTIONS)
        and has(SSL.Connection(SSL.Context(SSL.TLS_METHOD), None), _ATTRIBUTES)
    ):
        return DirectRecords
    return PublicRecords
