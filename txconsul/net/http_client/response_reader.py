"""
Reads HTTP/1.1 responses, without I/O: for the agent's own requests, the command line and the Python client.

Source: RFC 9110 and RFC 9112.
"""

from __future__ import annotations

import httptools

from txconsul.language.go.quote import quote
from txconsul.net.http_client.errors import TransportFailed

#: A response whose headers are longer is refused.
HEADER_BYTES_MAX = 64 * 1024
#: Bytes that an error shows of a response that is not HTTP.
_SHOWN_BYTES_MAX = 200
_TOO_LARGE = f"net/http: the response's headers have more than {HEADER_BYTES_MAX} bytes"


class ResponseReader:
    """
    Parses the response to one request. Interim responses are skipped.

    @ivar status: 0 until the headers are complete.
    @ivar headers: by name in lower case.
    @ivar body: the pieces that have arrived. The caller may remove them.
    @ivar is_complete: whether the body has ended where its length or its last chunk says.
    @ivar keeps_connection: whether another request may follow.
    """

    def __init__(self, has_body: bool = True) -> None:
        """@param has_body: false for the response to C{HEAD} or C{CONNECT}, whatever its headers say."""
        self.status = self._header_bytes = self._bytes_without_body = 0
        self.is_complete = self.keeps_connection = self.has_received = False
        self.reason = ""
        self.headers: dict[str, str] = {}
        self.body: list[bytes] = []
        self.on_body = self.body.append
        self._has_body = has_body
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # RFC 9112, section 2.2

    def feed(self, data: bytes) -> None:
        """
        Parse received bytes. Do not call it again once the response is complete.

        @raise TransportFailed: the response is malformed, or more bytes follow it.
        """
        is_first, self.has_received, pieces_before = not self.has_received, True, len(self.body)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade:  # the rest is another protocol
            self.status, self.is_complete, self.keeps_connection = self._parser.get_status_code(), True, False
        except httptools.HttpParserError as error:
            self.keeps_connection = False
            if isinstance(error.__context__, TransportFailed):  # of a callback
                raise error.__context__ from None
            line = data[:_SHOWN_BYTES_MAX].partition(b"\n")[0].strip()
            detail = f" {quote(line)}" if is_first and not line.startswith(b"HTTP/") else f": {error}"
            text = f"net/http: HTTP/1.x transport connection broken: malformed HTTP response{detail}"
            raise TransportFailed(text) from None
        if self.is_complete:
            self.close()
        else:  # httptools keeps an unfinished header in memory
            self._bytes_without_body = 0 if len(self.body) > pieces_before else self._bytes_without_body + len(data)
            if self._bytes_without_body > HEADER_BYTES_MAX:
                raise TransportFailed(_TOO_LARGE)

    def connection_closed(self) -> None:
        """
        Complete a body without a length, which ends with its connection.

        @raise TransportFailed: any other response is cut off.
        """
        self.close()
        if not self.status or "content-length" in self.headers or "transfer-encoding" in self.headers:
            raise TransportFailed("unexpected EOF" if self.has_received else "EOF")
        self.is_complete = True

    def close(self) -> None:
        """Free the parser, which refers to this object, without the garbage collector."""
        self._parser = None  # type: ignore[assignment]

    # ---- called by httptools ----

    def on_message_begin(self) -> None:
        """Forget an interim response."""
        if self.status:
            raise TransportFailed("net/http: more bytes follow the response")
        self.reason = ""
        self.headers.clear()

    def on_status(self, text: bytes) -> None:
        """Keep the status line's text, or a part of it."""
        self.reason += text.decode("latin-1")

    def on_header(self, name: bytes, value: bytes) -> None:
        """Keep a header. Those after the last chunk are ignored."""
        self._header_bytes += len(name) + len(value)
        if self._header_bytes > HEADER_BYTES_MAX:
            raise TransportFailed(_TOO_LARGE)
        if not self.status:
            self.headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        """Set the status, unless it is that of an interim response."""
        if not 100 <= (status := self._parser.get_status_code()) < 200:
            self.status, self.is_complete = status, not self._has_body

    def on_message_complete(self) -> None:
        """End a response, final or interim."""
        if self.status:
            self.is_complete, self.keeps_connection = True, self._parser.should_keep_alive()
