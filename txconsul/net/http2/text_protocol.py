"""HTTP/2 for gRPC and for checks, whose headers are short text."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping

from txconsul.basics.steps import finish
from txconsul.net.http2.errors import ErrorCode, HTTP2Violation
from txconsul.net.http2.frames import DEFAULT_WINDOW, HTTP2Frames, HTTP2Stream
from txconsul.net.http2.header_compression import HeaderDecoder

#: The most bytes of the headers of one response, which may have a long error.
HEADER_BYTES_MAX = 64 << 10
#: The same for a request, as in gRPC's own servers. Each byte takes a microsecond to decode.
REQUEST_HEADER_BYTES_MAX = 16 << 10

_NO_HEADERS: tuple[bytes, Mapping[str, str]] = (b"", {})


class HTTP2Protocol[S: HTTP2Stream](HTTP2Frames[S]):
    """One side of a connection whose headers are decoded at once."""

    #: Of the names and values of headers.
    encoding = "utf-8"

    def __init__(self, *, is_client: bool, window: int = DEFAULT_WINDOW) -> None:
        limit = HEADER_BYTES_MAX if is_client else REQUEST_HEADER_BYTES_MAX
        super().__init__(is_client=is_client, window=window, header_bytes_max=limit)
        self._decoder = HeaderDecoder(limit)
        self._last_headers = _NO_HEADERS

    @abstractmethod
    def on_headers(self, number: int, headers: Mapping[str, str]) -> None:
        """Headers or trailers were received, for an open stream or a client's new one."""

    def on_header_block(self, number: int, encoded: bytes, is_last: bool) -> None:
        last_encoded, headers = self._last_headers
        if encoded != last_encoded or self._decoder.has_table:
            headers = self._decode(encoded)
            self._last_headers = _NO_HEADERS if self._decoder.has_table else (encoded, headers)
        if self.accepts_headers(number):
            self.on_headers(number, headers)
            if is_last and number in self.streams:
                self.receive_end(self.streams[number])

    def _decode(self, encoded: bytes) -> Mapping[str, str]:
        fields = finish(self._decoder.decode(encoded))
        if fields is None:
            raise HTTP2Violation("headers are too large", ErrorCode.ENHANCE_YOUR_CALM)
        try:
            return {name.decode(self.encoding): value.decode(self.encoding) for name, value in fields}
        except UnicodeDecodeError as error:
            raise HTTP2Violation(str(error)) from None
