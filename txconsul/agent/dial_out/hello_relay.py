"""
A relay to an instance, which gets only the caller's TLS hello until it has responded with its own.

An address is checked only every few minutes. If another program takes the port meanwhile, this keeps all data from it.

Source: RFC 8446, sections 4 and 5.1; TLS 1.2 begins in the same way.
"""

from __future__ import annotations

from collections.abc import Callable

from txconsul.net.poller import BulkPoller
from txconsul.net.relay import Relay

#: A record has a type, two bytes of version and two of length. Its first byte is the type of a handshake message.
HEADER_BYTES = 5
RECORD_BYTES_MAX = 1 << 14
_HANDSHAKE, _MAJOR_VERSION = 22, 3
#: The start of an alert, by which an instance says why it refuses a hello.
_ALERT = bytes([21, _MAJOR_VERSION])
CLIENT_HELLO, SERVER_HELLO = 1, 2


def hello_size(data: bytes, kind: int) -> int | None:
    """
    Return the size of the record with which data begins; 0 if that is no hello of this kind, None if it is too short.

    >>> hello_size(bytes([22, 3, 1, 0, 200, 1]), CLIENT_HELLO), hello_size(b"SSH-2.0", SERVER_HELLO)
    (205, 0)
    """
    if len(data) <= HEADER_BYTES:
        return None
    length = int.from_bytes(data[3:HEADER_BYTES])
    is_hello = (data[0], data[1], data[HEADER_BYTES]) == (_HANDSHAKE, _MAJOR_VERSION, kind)
    return HEADER_BYTES + length if is_hello and 0 < length <= RECORD_BYTES_MAX else 0


class HelloRelay(Relay):
    """
    Joins its ends only after the caller's hello and a response in TLS. If either begins otherwise, it aborts them.

    @ivar on_stranger: called if the target responds with something else.
    """

    def __init__(self, bulk_poller: BulkPoller, on_end: Callable[[Relay], object]) -> None:
        super().__init__(bulk_poller, on_end)
        self.on_stranger: Callable[[], object] = lambda: None
        self._is_hello_sent = False

    def proceed(self) -> None:
        response_size = hello_size(self.far.early_data, SERVER_HELLO)
        if self._is_hello_sent and (response_size or self.far.early_data.startswith(_ALERT)):
            super().proceed()
        elif response_size is not None:
            self.on_stranger()
            self.abort()
        elif self.near.relay is None or self.far.relay is None:
            self.abort()
        else:
            self._send_hello()
            self.far.resumeProducing()

    def _send_hello(self) -> None:
        """Pass on the caller's hello once it is complete. What follows it stays here."""
        if self._is_hello_sent:
            return
        near = self.near
        size = hello_size(near.early_data, CLIENT_HELLO)
        if size == 0:
            self.abort()
            return
        if size is not None and len(near.early_data) >= size:
            self._is_hello_sent = True
            hello, near.early_data = near.early_data[:size], near.early_data[size:]
            if near.counter is not None:
                near.counter.count += size
            self.far.transport.write(hello)
        if not (self._is_hello_sent and near.early_data):  # only a connection that is read shows its end
            near.resumeProducing()
